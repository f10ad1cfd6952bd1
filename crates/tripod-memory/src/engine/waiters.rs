//! Requests that wait, for reservations and for buffers: each is a ticket of the ledger, so all have one order.
//!
//! The ledger grants a buffer together with the memory to commit for it. It knows nothing of slots, so if the root
//! lacks room for that memory, the engine offers a free slot instead; see [`State::grant_free_slot`].

use std::ptr::NonNull;
use std::sync::Arc;
use std::task::Waker;
use std::time::Instant;

use super::{Engine, Size, State};
use crate::accounting::arena::Slot;
use crate::accounting::classes::NO_CLASS;
use crate::accounting::ledger::{Answer, Charge, Ledger, NodeId, ROOT, Ticket, Waits, Want};
use crate::sync::{AtomicBool, Ordering};

/// What a future asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Request {
    pub(super) node: NodeId,
    pub(super) want: Want,
    /// The size class of a buffer, or [`NO_CLASS`].
    class: usize,
}

impl Request {
    pub(crate) fn reservation(node: NodeId, bytes: u64) -> Self {
        Self { node, want: Want::Reservation(bytes), class: NO_CLASS }
    }
}

/// A queued request.
#[derive(Debug)]
pub(super) struct Waiter {
    pub(super) waker: Waker,
    pub(super) request: Request,
    /// When the wait began; `None` while the request may still be granted at once.
    pub(super) since: Option<Instant>,
    /// Whether its future has seen the grant before that was reported.
    pub(super) is_taken: bool,
}

impl Waiter {
    pub(super) fn node(&self) -> NodeId {
        self.request.node
    }
}

/// How a request ended: granted, or larger than a budget.
pub(crate) type Outcome = Result<Grant, TooLarge>;

/// What a granted request holds.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Grant {
    /// All that it wants is charged.
    Charged,
    /// A buffer is charged, and has this slot instead of memory to commit.
    Slot(Slot),
}

/// A request needs more than the limit of a budget.
#[derive(Debug)]
pub(crate) struct TooLarge {
    pub(crate) needed_bytes: u64,
    pub(crate) budget_bytes: u64,
    pub(crate) budget: Arc<str>,
}

/// The state of a request after a poll.
#[derive(Debug)]
pub(crate) enum Progress {
    Waiting(Ticket),
    Ended(Outcome),
}

/// Copies of [`Ledger::waits`]. They are Relaxed: a request that misses a
/// change is concurrent with it, and either order is right.
#[derive(Debug, Default)]
pub(super) struct WaitFlags {
    at_root: AtomicBool,
    any: AtomicBool,
}

impl Engine {
    /// The request for a buffer of `size`.
    pub(crate) fn buffer_request(&self, node: NodeId, size: Size) -> Request {
        let Size { class, capacity_bytes: bytes } = size;
        let commit = if class == NO_CLASS { bytes } else { self.layouts[class].span_bytes as u64 };
        Request { node, want: Want::Buffer { bytes, commit }, class }
    }

    /// Whether a request at `node` may have to queue behind others. It takes no lock.
    pub(crate) fn may_have_queue(&self, node: NodeId) -> bool {
        let flags = &self.wait_flags;
        if node == ROOT { &flags.at_root } else { &flags.any }.load(Ordering::Relaxed)
    }

    pub(super) fn publish_waits(&self, state: &mut State) {
        // A new request must not take what is offered to an earlier one.
        let waits = if state.offers.is_empty() {
            state.ledger.waits()
        } else {
            Waits { at_root: true, any: true }
        };
        if std::mem::replace(&mut state.published_waits, waits) != waits {
            self.wait_flags.at_root.store(waits.at_root, Ordering::Relaxed);
            self.wait_flags.any.store(waits.any, Ordering::Relaxed);
        }
    }

    /// Grants a request, or queues it with `waker`.
    pub(crate) fn request(&self, request: Request, priority: u8, waker: Waker) -> Progress {
        self.housekeeping.update_heaps();
        let mut state = self.lock();
        if request.want.is_buffer() && state.ledger.would_pause(request.node, priority) {
            state.resume_buffers(request.node);
        }
        let ticket = match state.ledger.request(request.node, request.want, priority) {
            Ok(Answer::Waiting(ticket)) => ticket,
            Ok(Answer::Granted) => {
                if request.want == Want::Reservation(0) {
                    state.begin_empty(request.node);
                }
                self.finish(state);
                return Progress::Ended(Ok(Grant::Charged));
            }
            Err(_) => {
                let too_large = state.too_large(request);
                self.finish(state);
                return Progress::Ended(Err(too_large));
            }
        };
        state.waiters.insert(ticket, Waiter { waker, request, since: None, is_taken: false });
        // Reclaims cached and idle memory, which may already be enough.
        self.finish(state);
        self.begin_wait(ticket)
    }

    /// Records that a request waits, unless it has ended.
    fn begin_wait(&self, ticket: Ticket) -> Progress {
        let now = Instant::now();
        let mut state = self.lock();
        let Some(waiter) = state.still_waiting(ticket) else {
            return Progress::Ended(state.take_outcome(ticket));
        };
        waiter.since = Some(now);
        self.meter.waits.inc();
        let is_unwatched = state.queue_watch.begin();
        drop(state);
        if is_unwatched {
            super::collector::watch_queue(&self.own);
        }
        self.wake_for_waiters();
        Progress::Waiting(ticket)
    }

    /// Takes the outcome of `ticket`. If it still waits, `waker` replaces the previous one.
    pub(crate) fn poll_ticket(
        &self,
        request: Request,
        ticket: Ticket,
        mut waker: Waker,
    ) -> Progress {
        let mut state = self.lock();
        while state.offers.has_missed(ticket) {
            state.restore_order(request.node);
            self.finish(state);
            state = self.lock();
        }
        let Some(waiter) = state.still_waiting(ticket) else {
            return Progress::Ended(state.take_outcome(ticket));
        };
        // The previous waker is dropped after the lock.
        std::mem::swap(&mut waiter.waker, &mut waker);
        Progress::Waiting(ticket)
    }

    /// Removes a request from the queue, or releases what it was granted but has not taken.
    pub(crate) fn cancel(&self, request: Request, ticket: Ticket) {
        let mut state = self.lock();
        let waiter = state.waiters.remove(&ticket);
        if !state.ledger.cancel(request.node, ticket) {
            state.give_back_untaken(request, ticket);
        }
        let has_missed = state.offers.has_missed(ticket);
        state.offers.forget(ticket);
        if has_missed {
            state.restore_order(request.node);
        }
        self.finish(state);
        drop(waiter);
    }

    pub(crate) fn read_ledger<R>(&self, read: impl FnOnce(&Ledger) -> R) -> R {
        read(&self.lock().ledger)
    }

    /// See [`Ledger::overtake`].
    pub(crate) fn overtake(
        &self,
        node: NodeId,
        ticket: Ticket,
        holder: NodeId,
        ignored: u64,
    ) -> bool {
        let mut state = self.lock();
        // Idle memory is still there if it is too little for the first request.
        let wanted = state.still_waiting(ticket).map_or(0, |waiter| waiter.request.want.at(ROOT));
        let sum = state.ledger.charged(ROOT).saturating_sub(ignored).saturating_add(wanted);
        let deficit = sum.saturating_sub(state.ledger.limit(ROOT));
        if (1..=state.reclaimable_bytes()).contains(&deficit) {
            state = self.evict(state, deficit);
        }
        let is_granted = state.ledger.overtake(node, ticket, holder, ignored);
        self.finish(state);
        is_granted
    }

    /// Turns a grant into a buffer for `len` bytes; `None` if the system has no memory.
    pub(crate) fn redeem(&self, request: Request, grant: Grant, len: usize) -> Option<NonNull<u8>> {
        let slot = match (grant, request.class) {
            (Grant::Slot(slot), class) => {
                self.count_uncached(class, len);
                Some(self.lock().address(class, slot))
            }
            (Grant::Charged, NO_CLASS) => self.map_large(request.want.bytes() as usize, len),
            (Grant::Charged, _) => return self.redeem_span(request, len),
        };
        if slot.is_none() {
            let mut state = self.lock();
            state.give_back(request, grant);
            self.finish(state);
        }
        slot
    }

    /// Finds a slot for a buffer whose span is charged. The span is committed only if no slot is idle.
    fn redeem_span(
        &self,
        Request { node, want, class }: Request,
        len: usize,
    ) -> Option<NonNull<u8>> {
        let span_bytes = self.layouts[class].span_bytes as u64;
        if let Some(slot) = self.own_cache().and_then(|cache| self.cached_slot(&cache, class, len))
        {
            self.uncommit(span_bytes);
            return Some(slot);
        }
        let mut state = self.lock();
        if state.arenas[class].sums().free_slots > 0 {
            state.ledger.uncommit(span_bytes);
        } else {
            state = match self.commit_charged(state, class) {
                Ok(state) => state,
                Err(mut state) => {
                    state.release_buffer(node, want.bytes());
                    self.finish(state);
                    return None;
                }
            };
        }
        let slot = state.take(class, 1).pop();
        self.finish(state);
        self.count_uncached(class, len);
        self.meter.watch_class(&self.own, class);
        slot
    }
}

impl State {
    /// Whether a waiter wants a buffer that has a free slot.
    pub(super) fn has_slot_for(&self, ticket: Ticket) -> bool {
        let class = self.waiters[&ticket].request.class;
        class != NO_CLASS && self.has_slot(class)
    }

    /// Serves a waiter that has room below the root, if there is a free slot for it.
    pub(super) fn grant_free_slot(&mut self, ticket: Ticket) -> bool {
        let has_slot = self.has_slot_for(ticket);
        if has_slot {
            let Request { node, class, .. } = self.waiters[&ticket].request;
            self.arenas[class].take(1, &mut self.slots);
            self.outcomes.extend(self.slots.pop().map(|slot| (ticket, Ok(Grant::Slot(slot)))));
            self.ledger.grant_without_commit(node, ticket);
        }
        has_slot
    }

    /// Records that the ledger has refused a waiting request; returns its waker.
    pub(super) fn refuse(&mut self, ticket: Ticket) -> Option<Waker> {
        let waiter = self.waiters.remove(&ticket)?;
        self.outcomes.insert(ticket, Err(self.too_large(waiter.request)));
        Some(waiter.waker)
    }

    /// The waiter of `ticket`, unless the ledger has granted it, which another thread may be about to report.
    fn still_waiting(&mut self, ticket: Ticket) -> Option<&mut Waiter> {
        self.waiters.get_mut(&ticket).filter(|waiter| self.ledger.is_waiting(waiter.node(), ticket))
    }

    /// Takes back what was granted to a future that has not been polled since.
    pub(super) fn give_back_untaken(&mut self, request: Request, ticket: Ticket) {
        if let Ok(grant) = self.outcomes.remove(&ticket).unwrap_or(Ok(Grant::Charged)) {
            self.give_back(request, grant);
        }
    }

    fn take_outcome(&mut self, ticket: Ticket) -> Outcome {
        self.offers.forget(ticket);
        self.waiters.entry(ticket).and_modify(|waiter| waiter.is_taken = true);
        self.outcomes.remove(&ticket).unwrap_or(Ok(Grant::Charged))
    }

    fn give_back(&mut self, Request { node, want, class }: Request, grant: Grant) {
        let Want::Buffer { bytes, commit } = want else {
            return self.ledger.release(Charge::Reserved, node, want.bytes());
        };
        match grant {
            Grant::Charged => self.ledger.uncommit(commit),
            Grant::Slot(slot) => self.arenas[class].put(slot, self.collection.tick()),
        }
        self.release_buffer(node, bytes);
    }

    /// Releases the charge of a buffer. The root counts committed memory instead.
    pub(super) fn release_buffer(&mut self, node: NodeId, bytes: u64) {
        if node != ROOT {
            self.ledger.release(Charge::Used, node, bytes);
        }
    }

    pub(super) fn too_large(&self, Request { node, want, .. }: Request) -> TooLarge {
        let node = if want.at(node) > self.ledger.limit(node) { node } else { ROOT };
        let budget = self.records[node].path.clone();
        TooLarge { needed_bytes: want.at(node), budget_bytes: self.ledger.limit(node), budget }
    }
}
