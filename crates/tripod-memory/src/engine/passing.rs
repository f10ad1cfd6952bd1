//! Serves the waiters that the ledger lets pass, and opens queues that stand still.
//!
//! The patience is learned, so that a program which needs an open queue in each round does not lose a second each time. It
//! falls if the first request is served while others pass it, and rises otherwise.

use std::time::{Duration, Instant};

use super::{Engine, State, collector};
use crate::accounting::ledger::{NodeId, ROOT, Refusal, Ticket};
use crate::accounting::standstills::Standstills;

const PATIENCE_NS_MAX: u64 = 1_000_000_000;
const PATIENCE_NS_MIN: u64 = 2_000_000;
/// The patience is divided by this when giving it up has helped.
const EAGERNESS: u64 = 32;
/// The collector looks at the queue this many times within the patience, or within the age of a standstill.
const REVIEWS: u64 = 4;
/// After so long without a collection, the background thread reviews the queue of any manager.
const NEGLECT: Duration = Duration::from_secs(2);

/// What the collector knows of the queue.
#[derive(Debug)]
pub(super) struct QueueWatch {
    standstills: Standstills<Ticket>,
    patience_ns: u64,
    /// The first requests that others may pass, in order.
    open: Vec<Ticket>,
    /// Whether a request has passed while a queue was open, since a first one was last served.
    has_passed: bool,
    /// Whether a wait has begun since the collector last went to sleep.
    has_new: bool,
    /// After how long the collector comes back by itself.
    sleep_ns: Option<u64>,
    /// When the manager was last collected, or else built.
    collected_at: Instant,
    /// The time that was passed to that collection, which may be of a mock clock.
    collected_for: Option<Instant>,
}

impl QueueWatch {
    pub(super) fn new() -> Self {
        Self {
            standstills: Standstills::default(),
            patience_ns: PATIENCE_NS_MAX,
            open: Vec::new(),
            has_passed: false,
            has_new: false,
            sleep_ns: None,
            collected_at: Instant::now(),
            collected_for: None,
        }
    }

    /// Notes that a request waits, and returns whether the collector has to be told.
    pub(super) fn begin(&mut self) -> bool {
        self.has_new = true;
        let is_unwatched = self.sleep_ns.is_none();
        self.sleep_ns.get_or_insert(0);
        is_unwatched
    }

    pub(super) fn served(&mut self, ticket: Ticket) {
        if self.standstills.remove(&ticket) {
            let patience_ns = match std::mem::take(&mut self.has_passed) {
                true if self.open.binary_search(&ticket).is_ok() => self.patience_ns / EAGERNESS,
                true => self.patience_ns * 2,
                false => self.patience_ns + self.patience_ns / 8,
            };
            self.patience_ns = patience_ns.clamp(PATIENCE_NS_MIN, PATIENCE_NS_MAX);
            if self.sleep_ns > Some(self.patience_ns) {
                self.sleep_ns = Some(0);
                collector::wake();
            }
        }
    }
}

impl Engine {
    /// Reviews the queue as a part of a collection.
    pub(super) fn collect_queue(&self, now: Instant) {
        let mut state = self.lock();
        if state.queue_watch.collected_for.replace(now) != Some(now) {
            state.queue_watch.collected_at = Instant::now();
        }
        drop(state);
        self.review_queue(now);
    }

    /// Reviews the queue unless the program collects by itself: the thread that would do so may be the one that waits.
    /// Returns after how long to look again.
    pub(super) fn review_neglected_queue(&self) -> Option<Duration> {
        let collected_at = self.lock().queue_watch.collected_at;
        let now = Instant::now();
        if now - collected_at >= NEGLECT {
            self.review_queue(now);
        }
        self.lock().plan_queue_review(self.ttl.age_ns(now))
    }

    fn review_queue(&self, now: Instant) {
        let mut guard = self.lock();
        let (now_ns, idle, state) = (self.ttl.age_ns(now), guard.unused_bytes(), &mut *guard);
        let QueueWatch { standstills, patience_ns, open, .. } = &mut state.queue_watch;
        standstills.hand_on(|first| state.waiters.contains_key(first));
        open.clear();
        for (first, node) in state.ledger.firsts() {
            let used =
                state.ledger.charged(node).saturating_sub(if node == ROOT { idle } else { 0 });
            open.extend(standstills.is_open(first, now_ns, *patience_ns, used).then_some(first));
        }
        let (is_open, patience_ns) = (!open.is_empty(), *patience_ns);
        let has_resumed = state.end_long_pauses(now_ns);
        let has_withdrawn = state.withdraw_expired(now_ns, patience_ns);
        let served = state.ledger.served();
        if !(is_open || has_resumed || has_withdrawn) {
            return;
        }
        self.finish(guard);
        let mut state = self.lock();
        if has_withdrawn && state.ledger.served() > served {
            state.queue_watch.patience_ns = (patience_ns / EAGERNESS).max(PATIENCE_NS_MIN);
        }
    }
}

impl State {
    /// After how long the collector has to review the queue.
    pub(super) fn plan_queue_review(&mut self, now_ns: u64) -> Option<Duration> {
        let watch = &mut self.queue_watch;
        let age_ns = watch.standstills.latest_ns().map(|since_ns| now_ns.saturating_sub(since_ns));
        let is_watched = std::mem::take(&mut watch.has_new)
            || self.ledger.waiting() > 0
            || age_ns.is_some()
            || !self.offers.is_empty();
        watch.sleep_ns = is_watched
            .then(|| age_ns.unwrap_or(0).clamp(watch.patience_ns, PATIENCE_NS_MAX) / REVIEWS);
        watch.sleep_ns.map(Duration::from_nanos)
    }

    /// Reserves `bytes` if a request of priority 0 would be served at once, in its turn or by passing.
    pub(super) fn try_request(&mut self, node: NodeId, bytes: u64) -> Result<(), Refusal> {
        self.ledger.try_request(node, bytes).or_else(|refusal| {
            let (idle, watch) = (self.unused_bytes(), &mut self.queue_watch);
            self.ledger.try_to_pass(node, bytes, idle, &watch.open).unwrap_or(Err(refusal))?;
            watch.has_passed |= !watch.open.is_empty();
            Ok(())
        })
    }

    /// Serves a waiter that may pass and returns 0, or returns how many idle bytes are in its way. `None` if there is none.
    pub(super) fn let_one_pass(&mut self) -> Option<u64> {
        if self.ledger.waiting() < 2 {
            return None;
        }
        let reclaimable = self.reclaimable_bytes();
        let passer = (self.ledger.passers(self.unused_bytes(), &self.queue_watch.open))
            .find(|passer| passer.deficit <= reclaimable || self.has_slot_for(passer.ticket))?;
        let is_served = self.grant_free_slot(passer.ticket)
            || self.ledger.overtake(passer.node, passer.ticket, ROOT, 0);
        self.queue_watch.has_passed |= is_served && !self.queue_watch.open.is_empty();
        if is_served { Some(0) } else { Some(passer.deficit).filter(|&bytes| bytes > 0) }
    }

    /// Whether a waiter may pass at its own budget but lacks room at the root, which no request has closed.
    pub(super) fn is_root_short_for_passer(&self) -> bool {
        self.ledger.waiting() > 1
            && self.ledger.passers(0, &self.queue_watch.open).any(|passer| passer.deficit > 0)
    }

    pub(super) fn unused_bytes_at(&self, node: NodeId) -> u64 {
        if node == ROOT { self.unused_bytes() } else { 0 }
    }

    /// Committed bytes that hold no buffer.
    fn unused_bytes(&self) -> u64 {
        self.reclaimable_bytes() + self.leaving_bytes
    }
}
