//! Carries out the decisions of the [queue](crate::accounting::queue).
//!
//! A reservation is charged as soon as it is next. A request for a buffer is only woken when it is
//! next, and takes its memory when it is polled.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Waker;
use std::time::Instant;

use super::record::WaitTimes;
use super::{BufferSize, Engine, State};
use crate::accounting::handle::NO_CLASS;
use crate::accounting::ledger::{Charge, ChargeRefusal, NodeId, ROOT};
use crate::accounting::queue::passing::PassingStep;
use crate::accounting::queue::{GrantPlan, MemoryRequest, Supply, Ticket, WaitQueue};
use crate::sync::{AtomicBool, Ordering};

/// The requests that wait.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    pub(super) queue: WaitQueue<Future>,
    /// The queue's plan as of the last change.
    pub(super) plan: GrantPlan,
    /// Whether a request lacks room at the root, so that memory cached by threads could help. It
    /// stays set while any request queues at the root, because each new revocation would interrupt
    /// all threads.
    pub(super) is_root_short: bool,
    /// How many waiting requests are acquiring their buffers right now. No plan is made meanwhile:
    /// acquiring takes several steps, and between them a plan would count the bytes twice.
    taking: u32,
    /// The errors of requests that have failed, until their futures are polled.
    failures: BTreeMap<Ticket, WaitFailure>,
    /// The wake-ups and statistics to deliver once the lock is released.
    pub(super) notices: Vec<Notice>,
    /// The values that were last stored in the [`WaitFlags`]: whether requests wait at the root,
    /// and whether any wait at all.
    published: [bool; 2],
}

/// The future of a waiting request.
#[derive(Debug, Default)]
pub(super) struct Future {
    /// The future's waker; `None` from a wake-up until the end of the next poll.
    pub(super) waker: Option<Waker>,
    /// When the wait began; `None` during its first poll.
    pub(super) since: Option<Instant>,
}

#[derive(Debug)]
pub(super) enum Notice {
    Wake(Waker),
    /// A request was served. It had been waiting since the given time.
    Served(Arc<WaitTimes>, Instant),
}

/// Why a request gets no memory.
#[derive(Debug)]
pub(crate) enum WaitFailure {
    TooLarge { needed_bytes: u64, budget_bytes: u64, budget: Arc<str> },
    Deadlock { needed_bytes: u64, holders: Arc<str> },
    Stalled { needed_bytes: u64, holders: Arc<str> },
}

/// The state of a request after a poll.
#[derive(Debug)]
pub(crate) enum WaitProgress {
    Waiting,
    /// The request is next. A reservation is already charged. A buffer may be acquired now, and a
    /// call of [`Engine::end_taking`] has to follow.
    Next,
    Failed(WaitFailure),
}

/// Two flags: whether requests wait at the root, and whether any wait at all. Accesses are Relaxed:
/// a request that misses a change is concurrent with it, and either order is right.
#[derive(Debug, Default)]
pub(super) struct WaitFlags {
    at_root: AtomicBool,
    any: AtomicBool,
}

impl Engine {
    /// The request for a buffer of `size`.
    pub(crate) fn buffer_request(&self, node: NodeId, size: BufferSize) -> MemoryRequest {
        let BufferSize { class, capacity_bytes: bytes } = size;
        let root_bytes =
            if class == NO_CLASS { bytes } else { self.layouts[class].span_bytes as u64 };
        MemoryRequest { node, bytes, root_bytes, class: Some(class) }
    }

    /// Whether a request at `node` may have to queue behind others. It takes no lock.
    pub(crate) fn may_have_queue(&self, node: NodeId) -> bool {
        let flags = &self.wait_flags;
        if node == ROOT { &flags.at_root } else { &flags.any }.load(Ordering::Relaxed)
    }

    pub(super) fn publish_waits(&self, waiting: &mut Waiting) {
        let flags = [!waiting.plan.ahead_at(ROOT).is_empty(), !waiting.queue.is_empty()];
        if std::mem::replace(&mut waiting.published, flags) != flags {
            self.wait_flags.at_root.store(flags[0], Ordering::Relaxed);
            self.wait_flags.any.store(flags[1], Ordering::Relaxed);
        }
    }

    /// Queues a request. Returns no ticket if it is a reservation that was charged at once.
    pub(crate) fn join_queue(
        &self,
        request: MemoryRequest,
        priority: u8,
    ) -> Result<Option<Ticket>, WaitFailure> {
        let mut state = self.lock();
        state.check_size(request)?;
        let is_charged = !request.is_buffer()
            && (state.waiting.queue.is_empty() || request.bytes == 0)
            && state.try_request(request, true).is_ok();
        let ticket =
            (!is_charged).then(|| state.waiting.queue.push(request, priority, Future::default()));
        // Reclaims cached and idle memory, which may already be enough.
        self.finish(state);
        Ok(ticket)
    }

    /// Returns the state of the request `ticket`. If it is still waiting, `waker` replaces its
    /// previous waker.
    pub(crate) fn poll_ticket(&self, ticket: Ticket, waker: Waker) -> WaitProgress {
        let mut state = self.lock();
        let was_set_aside = state.waiting.queue.is_set_aside(ticket);
        let is_called = state.waiting.plan.called.contains(&ticket);
        let Some(future) = state.waiting.queue.note_polled(ticket) else {
            return state
                .waiting
                .failures
                .remove(&ticket)
                .map_or(WaitProgress::Next, WaitProgress::Failed);
        };
        if was_set_aside {
            // The request has its place in the queue back, and may be next.
            self.finish(state);
            return self.poll_ticket(ticket, waker);
        }
        if is_called {
            state.waiting.taking += 1;
            return WaitProgress::Next;
        }
        let previous = future.waker.replace(waker);
        if future.since.is_none() {
            future.since = Some(Instant::now());
            self.begin_wait(state, ticket);
        } else {
            drop(state);
        }
        // Dropping a waker runs user code, so it happens after the lock is released.
        drop(previous);
        WaitProgress::Waiting
    }

    /// Lets a buffer request that keeps waiting try to [pass](crate::accounting::queue::passing)
    /// within its line. Its future is woken for each further step.
    pub(crate) fn probe_line(&self, ticket: Ticket) {
        let mut state = self.lock();
        // While a line waits at a full child, threads keep their caches, which may be all that is
        // in the way.
        let reclaims = !state.waiting.is_root_short
            && state.with_queue(|queue, supply| queue.is_short_only_at_root(ticket, supply));
        if reclaims {
            state = self.hold_caches(state);
            self.empty_depots(&mut state);
            state.holds -= 1;
        }
        match state.with_queue(|queue, supply| queue.probe(ticket, supply)) {
            PassingStep::Wait if !reclaims => return,
            PassingStep::Wake(tickets) => {
                tickets.into_iter().for_each(|ticket| state.wake_buffer(ticket))
            }
            PassingStep::Wait | PassingStep::Pass => {}
        }
        self.finish(state);
    }

    /// Ends a waiting request's attempt to acquire its buffer, and lets the queue serve the next
    /// requests. If `is_done` is false, the request keeps its place in the queue.
    pub(crate) fn end_taking(&self, ticket: Ticket, is_done: bool) {
        let mut state = self.lock();
        state.waiting.taking -= 1;
        state.waiting.plan.called.retain(|called| *called != ticket);
        if is_done {
            state.waiting.failures.remove(&ticket);
            state.serve(ticket);
        }
        self.finish(state);
    }

    /// Removes a request from the queue. If the request was already granted, this releases the
    /// bytes that it has not taken.
    pub(crate) fn cancel(&self, request: MemoryRequest, ticket: Ticket) {
        let mut state = self.lock();
        let waiter = state.waiting.queue.remove(ticket);
        if waiter.is_none() && state.waiting.failures.remove(&ticket).is_none() {
            state.ledger.release(Charge::Reserved, request.node, request.bytes);
        }
        self.finish(state);
        drop(waiter);
    }
}

impl State {
    pub(super) fn with_queue<R>(
        &mut self,
        decide: impl FnOnce(&mut WaitQueue<Future>, Supply<'_>) -> R,
    ) -> R {
        let has_slot = |class: usize| {
            class != NO_CLASS
                && self.arenas[class].sums().free_slots > 0
                && self.ledger.excess(ROOT) == 0
        };
        let held_up_to = |class: usize| {
            let Some(arenas) = self.arenas.get(..=class) else { return u64::MAX };
            let sums = arenas.iter().map(|arena| arena.sums());
            sums.map(|sums| sums.committed_bytes.saturating_sub(sums.reclaimable_bytes)).sum()
        };
        let supply = Supply {
            ledger: &self.ledger,
            idle_bytes: self.reclaimable_bytes(),
            has_slot: &has_slot,
            held_up_to: &held_up_to,
        };
        decide(&mut self.waiting.queue, supply)
    }

    /// Serves the requests that are next. Returns how many idle bytes must go back to the system
    /// before another reservation can be granted.
    pub(super) fn serve_queue(&mut self) -> u64 {
        if self.waiting.taking > 0
            || (self.waiting.queue.is_empty() && self.waiting.plan.is_empty())
        {
            return 0;
        }
        loop {
            let plan = self.with_queue(WaitQueue::plan);
            self.waiting.is_root_short &= !plan.ahead_at(ROOT).is_empty();
            self.waiting.is_root_short |= plan.shortages.contains_key(&ROOT);
            plan.called.iter().for_each(|&ticket| self.wake_buffer(ticket));
            let grant =
                plan.grant.and_then(|ticket| Some((ticket, self.waiting.queue.request(ticket)?)));
            self.waiting.plan = plan;
            let Some((ticket, request)) = grant else { return 0 };
            match self.ledger.take(Charge::Reserved, request.node, request.bytes) {
                Ok(()) => self.serve(ticket),
                Err(_) => return request.bytes - self.ledger.room(ROOT),
            }
        }
    }

    pub(super) fn wake_buffer(&mut self, ticket: Ticket) {
        let waker = self.waiting.queue.note_woken(ticket).and_then(|future| future.waker.take());
        self.waiting.notices.extend(waker.map(Notice::Wake));
    }

    fn serve(&mut self, ticket: Ticket) {
        let Some(waiter) = self.waiting.queue.serve(ticket, &self.ledger) else { return };
        let served =
            |since| Notice::Served(Arc::clone(&self.records[waiter.request.node].waits), since);
        self.waiting.notices.extend(waiter.data.since.map(served));
        self.waiting.notices.extend(waiter.data.waker.map(Notice::Wake));
    }

    pub(super) fn fail(&mut self, ticket: Ticket, failure: WaitFailure) {
        if let Some(waiter) = self.waiting.queue.remove(ticket) {
            self.waiting.failures.insert(ticket, failure);
            self.waiting.notices.extend(waiter.data.waker.map(Notice::Wake));
        }
    }

    /// Charges a reservation unless it lacks room or others come first; see
    /// [`WaitQueue::obstacle`].
    pub(super) fn try_request(
        &mut self,
        request: MemoryRequest,
        can_wait: bool,
    ) -> Result<(), ChargeRefusal> {
        if request.bytes == 0 {
            self.begin_empty(request.node);
            return Ok(());
        }
        if !self.waiting.queue.is_empty() {
            self.ledger.check(Charge::Reserved, request.node, request.bytes)?;
            if let Some(node) =
                self.with_queue(|queue, supply| queue.obstacle(request, can_wait, supply))
            {
                return Err(ChargeRefusal::Short { node, free: self.ledger.room(node) });
            }
        }
        self.ledger.take(Charge::Reserved, request.node, request.bytes)
    }

    pub(super) fn check_size(&self, request: MemoryRequest) -> Result<(), WaitFailure> {
        let Some(node) = request.too_large_for(&self.ledger) else { return Ok(()) };
        let budget = self.records[node].path.clone();
        Err(WaitFailure::TooLarge {
            needed_bytes: request.at(node),
            budget_bytes: self.ledger.limit(node),
            budget,
        })
    }
}
