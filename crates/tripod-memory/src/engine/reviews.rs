//! Drives the [timer of the queue](crate::accounting::queue::turns), and reports a queue that
//! stands still.

use std::cmp::Reverse;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use super::waiters::WaitFailure;
use super::{Engine, State, collector};
use crate::accounting::ledger::NodeId;
use crate::accounting::queue::Ticket;
use crate::accounting::queue::turns::{FirstWaiter, STANDSTILL_NS, TURN_NS};
use crate::sync::MutexGuard;

/// How often the queue is reviewed while requests wait.
pub const REVIEW_EVERY: Duration = Duration::from_nanos(TURN_NS / 4);
/// A report of a stuck queue names at most this many of the budgets that hold memory.
const NAMED_BUDGETS: usize = 5;

/// The interface of a scheduler, which knows which tasks wait and which hold reservations. The
/// engine holds no lock while it calls these methods.
pub trait Watcher: Send + Sync {
    /// Called within the poll in which a request begins to wait.
    fn note_wait(&self, ticket: Ticket);

    /// Names the tasks that hold memory; `None` if there are none.
    fn holders(&self) -> Option<String>;
}

/// The state of one clock that drives the queue: the clock's time at its last review, and the
/// queue's time at that moment. The queue follows the fastest clock, so it also works under the
/// mock clocks of tests.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stopwatch(Option<(Instant, u64)>);

/// The facts about a waiting request that a scheduler needs.
#[derive(Clone, Copy, Debug)]
pub struct WaitingRequest {
    /// The request's place in the queue.
    pub ticket: Ticket,
    /// The most bytes that the scheduler's tasks may hold while still leaving room for this
    /// request.
    pub leaves_bytes: u64,
    /// The most bytes that the scheduler's tasks may hold while still leaving room for each request
    /// at the front of the queue.
    pub first_leaves_bytes: u64,
    /// Whether the request has waited for at least a second.
    pub has_had_a_turn: bool,
    /// Whether the queue is stuck at one of the request's budgets, and currently lets any request
    /// that fits pass there (an *open turn*).
    pub is_in_open_standstill: bool,
}

#[derive(Debug, Default)]
pub(super) struct Reviews {
    stall_timeout_ns: Option<u64>,
    watchers: Vec<Weak<dyn Watcher>>,
    /// Whether the background thread already plans another review, so that it need not be woken.
    is_planned: bool,
    /// The clock of the times that are passed to `collect`. `of_thread` is the background thread's
    /// clock, which shows the real time.
    of_collections: Stopwatch,
    of_thread: Stopwatch,
}

fn nanos(time: Duration) -> u64 {
    time.as_nanos().try_into().unwrap_or(u64::MAX)
}

impl Engine {
    pub(crate) fn set_stall_timeout(&self, timeout: Duration) {
        self.lock().reviews.stall_timeout_ns = Some(nanos(timeout));
    }

    /// Keeps the background thread from reviewing the queue. It marks a review as planned, because
    /// a new wait calls that thread only while none is planned.
    pub(crate) fn leave_reviews_to_collections(&self) {
        self.lock().reviews.is_planned = true;
    }

    pub(crate) fn add_watcher(&self, watcher: Weak<dyn Watcher>) {
        let watchers = &mut self.lock().reviews.watchers;
        watchers.retain(|known| known.strong_count() > 0);
        watchers.push(watcher);
    }

    /// Tells the collector, the schedulers and the spillers that a request has begun to wait.
    pub(super) fn begin_wait(&self, mut state: MutexGuard<'_, State>, ticket: Ticket) {
        let is_planned = std::mem::replace(&mut state.reviews.is_planned, true);
        let watchers = state.reviews.watchers.clone();
        self.meter.waits.inc();
        drop(state);
        if !is_planned {
            collector::watch_queue(&self.own);
        }
        watchers.iter().filter_map(Weak::upgrade).for_each(|watcher| watcher.note_wait(ticket));
        self.wake_for_waiters();
    }

    /// Reviews the queue as a part of a collection.
    pub(super) fn collect_queue(&self, now: Instant) {
        let mut stopwatch = self.lock().reviews.of_collections;
        self.review_queue(&mut stopwatch, now);
        self.lock().reviews.of_collections = stopwatch;
    }

    /// Reviews the queue in real time, even if the program collects by itself: the thread that
    /// would call `collect` may itself be waiting. Returns the time until the next review.
    pub(super) fn review_in_background(&self) -> Option<Duration> {
        let mut stopwatch = self.lock().reviews.of_thread;
        self.review_queue(&mut stopwatch, Instant::now());
        let mut state = self.lock();
        state.reviews.of_thread = stopwatch;
        state.plan_review()
    }

    /// Advances the queue's timer, reports standstills and fails stalled requests. Returns whether
    /// further reviews are needed.
    pub(crate) fn review_queue(&self, stopwatch: &mut Stopwatch, now: Instant) -> bool {
        let mut state = self.lock();
        let last = stopwatch.0.take();
        if !state.waiting.queue.needs_reviews() {
            return false;
        }
        let own_ns = last
            .map_or(0, |(then, ns)| ns.saturating_add(nanos(now.saturating_duration_since(then))));
        let now_ns = own_ns.max(state.waiting.queue.now_ns());
        stopwatch.0 = Some((now, now_ns));
        let new_turns = state.with_queue(|queue, supply| queue.review(now_ns, supply));
        if !new_turns.is_empty() {
            let buffers = state.waiting.queue.requests().filter(|(_, request)| request.is_buffer());
            Vec::from_iter(buffers).into_iter().for_each(|(ticket, _)| state.wake_buffer(ticket));
        }
        self.finish(state);
        for report in new_turns.iter().filter_map(|first_waiter| self.standstill(first_waiter.node))
        {
            tracing::warn!("{report}");
        }
        while let Some(stalled) = self.stalled() {
            let holders = self.holders(stalled.node).into();
            self.fail_request(stalled.first, |needed_bytes| WaitFailure::Stalled {
                needed_bytes,
                holders,
            });
        }
        true
    }

    fn stalled(&self) -> Option<FirstWaiter> {
        let mut state = self.lock();
        let timeout_ns = state.reviews.stall_timeout_ns?;
        state.with_queue(|queue, supply| queue.review(queue.now_ns(), supply));
        state
            .waiting
            .queue
            .stalled_for(timeout_ns)
            .filter(|it| !state.waiting.plan.called.contains(&it.first))
    }

    pub(crate) fn fail_request(&self, ticket: Ticket, failure: impl FnOnce(u64) -> WaitFailure) {
        let mut state = self.lock();
        if let Some(request) = state.waiting.queue.request(ticket) {
            state.fail(ticket, failure(request.bytes));
            self.finish(state);
        }
    }

    /// Lets a waiting request go before all others if it fits, and returns whether it fits.
    pub(crate) fn urge(&self, ticket: Ticket) -> bool {
        let mut state = self.lock();
        let fits = state.with_queue(|queue, supply| queue.urge(ticket, supply));
        if fits {
            self.finish(state);
        }
        fits
    }

    pub(crate) fn node_of(&self, ticket: Ticket) -> Option<NodeId> {
        Some(self.lock().waiting.queue.request(ticket)?.node)
    }

    /// Describes a request for a scheduler whose tasks reserve at `holder`; `None` if the request
    /// is no longer waiting.
    pub(crate) fn waiting_request(&self, ticket: Ticket, holder: NodeId) -> Option<WaitingRequest> {
        let state = self.lock();
        let ledger = &state.ledger;
        let queue = &state.waiting.queue;
        let request = queue.request(ticket)?;
        let common = || ledger.path(request.node).filter(|&node| ledger.is_on_path(node, holder));
        let leaves =
            |node, ticket| Some(ledger.limit(node).saturating_sub(queue.request(ticket)?.bytes));
        let of_firsts = common().flat_map(|node| {
            state.waiting.plan.ahead_at(node).iter().filter_map(move |&first| leaves(node, first))
        });
        let mut first_waiters =
            ledger.path(request.node).filter_map(|node| queue.first_waiter(node));
        Some(WaitingRequest {
            ticket,
            leaves_bytes: common().filter_map(|node| leaves(node, ticket)).min()?,
            first_leaves_bytes: of_firsts.fold(u64::MAX, u64::min),
            has_had_a_turn: queue.waited_ns(ticket) >= TURN_NS,
            is_in_open_standstill: first_waiters.any(FirstWaiter::is_open_standstill),
        })
    }

    /// Describes the first waiting request and the holders of the memory, if the queue is stuck at
    /// `node` or a budget above it.
    pub(crate) fn standstill(&self, node: NodeId) -> Option<String> {
        let state = self.lock();
        let queue = &state.waiting.queue;
        let first_waiter = state
            .ledger
            .path(node)
            .find_map(|node| queue.first_waiter(node).filter(|it| it.age_ns >= STANDSTILL_NS))?;
        let request = queue.request(first_waiter.first)?;
        let sort = if request.is_buffer() { "buffer" } else { "reservation" };
        let seconds = first_waiter.age_ns / TURN_NS;
        drop(state);
        Some(format!(
            "the queue for memory has stood still for {seconds} s, at a {sort} of {} bytes: {}",
            request.bytes,
            self.holders(first_waiter.node)
        ))
    }

    fn holders(&self, node: NodeId) -> String {
        let mut state = self.lock();
        let used = state.with_queue(|_, supply| supply.used(node));
        let State { ledger, records, reviews, .. } = &*state;
        let path = &records[node].path;
        let limit = ledger.limit(node);
        let reserved = ledger.reserved(node);
        let mut parts = vec![format!(
            "of the {limit} bytes of budget `{path}`, reservations hold {reserved} and buffers {}",
            used.saturating_sub(reserved)
        )];
        let children =
            records.iter().filter(|it| it.parent == Some(node) && ledger.charged(it.node) > 0);
        let mut children = Vec::from_iter(
            children.map(|it| (Reverse(ledger.charged(it.node)), Arc::clone(&it.path))),
        );
        let watchers = reviews.watchers.clone();
        drop(state);
        children.sort();
        parts.extend(
            children
                .iter()
                .take(NAMED_BUDGETS)
                .map(|(Reverse(bytes), path)| format!("budget `{path}` holds {bytes}")),
        );
        parts.extend(watchers.iter().filter_map(|watcher| watcher.upgrade()?.holders()));
        parts.join("; ")
    }
}

impl State {
    /// Returns the time until the background thread's next review of the queue, if one is needed,
    /// and records whether one is planned.
    pub(super) fn plan_review(&mut self) -> Option<Duration> {
        self.reviews.is_planned = self.waiting.queue.needs_reviews();
        self.reviews.is_planned.then_some(REVIEW_EVERY)
    }
}
