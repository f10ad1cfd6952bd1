//! The state of one handler: how many tasks it has, and how many more can start soon.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use tokio::task::AbortHandle;

use super::lease_worker::{Event, Events, Handler, tell};

/// Tasks that start within this time may be leased ahead. An urgent task that arrives later waits
/// up to this long for them.
const AHEAD: Duration = Duration::from_millis(20);

/// The maximum number of tasks leased ahead.
const AHEAD_MAX: u128 = 1_000;

pub(super) struct HandlerState {
    pub(super) handler: Arc<Handler>,
    /// Whether it waits for tasks, or for room in the scheduler.
    pub(super) is_waiting: bool,
    /// Ends that wait, if it can be ended.
    pub(super) request: Option<AbortHandle>,
    held: u32,
    /// The tasks that have not started; decremented when a task starts or is returned.
    unstarted: Arc<AtomicU32>,
    /// The moving average of the duration of attempts; `None` before the first one has ended.
    run_time: Option<Duration>,
    events: Events,
}

impl HandlerState {
    pub(super) fn new(handler: Arc<Handler>, events: Events) -> Self {
        let (unstarted, request) = (Arc::default(), None);
        Self { handler, is_waiting: false, request, held: 0, unstarted, run_time: None, events }
    }

    /// The number of tasks to request; 0 while some of its tasks wait for room in the scheduler.
    pub(super) fn room(&self) -> u32 {
        let ahead = self.ahead();
        let room = (self.handler.concurrency + ahead).saturating_sub(self.held);
        let is_crowded = self.unstarted.load(Ordering::Relaxed) > ahead / 2;
        // At least half of the maximum at once; otherwise each result would lease a single task.
        if is_crowded || room < ahead / 2 { 0 } else { room }
    }

    /// How many tasks beyond the limit will start soon, estimated from the average duration.
    fn ahead(&self) -> u32 {
        let Some(run_time) = self.run_time else { return 0 };
        let each = AHEAD.as_nanos() / run_time.as_nanos().max(1);
        (each * u128::from(self.handler.concurrency)).min(AHEAD_MAX) as u32
    }

    pub(super) fn add(&mut self) -> Arc<Start> {
        self.held += 1;
        self.unstarted.fetch_add(1, Ordering::Relaxed);
        let (unstarted, events) = (Arc::clone(&self.unstarted), self.events.clone());
        Arc::new(Start { at: OnceLock::new(), unstarted, events })
    }

    pub(super) fn remove(&mut self, start: &Start) {
        self.held -= 1;
        start.give_back();
        if let Some(Some(at)) = start.at.get() {
            let latest = at.elapsed();
            let before = self.run_time.unwrap_or(latest);
            self.run_time = Some((before * 7 + latest) / 8);
        }
    }
}

/// Decides whether an attempt starts or is returned to the queue; the first decision holds.
pub(super) struct Start {
    /// When it started; `None` if it was returned.
    at: OnceLock<Option<Instant>>,
    unstarted: Arc<AtomicU32>,
    events: Events,
}

impl Start {
    /// Whether the attempt may start.
    pub(super) fn begin(&self) -> bool {
        self.decide(Some(Instant::now()))
    }

    /// Whether the attempt had not started, and never will.
    pub(super) fn give_back(&self) -> bool {
        self.decide(None)
    }

    pub(super) fn is_given_back(&self) -> bool {
        self.at.get() == Some(&None)
    }

    fn decide(&self, at: Option<Instant>) -> bool {
        let is_first = self.at.set(at).is_ok();
        if is_first && self.unstarted.fetch_sub(1, Ordering::Relaxed) == 1 {
            tell(&self.events, Event::Room);
        }
        is_first
    }
}
