//! The state of one handler: how many tasks it has, and how many more can start soon.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use tokio::task::AbortHandle;
use tripod_scheduler::Priority;

use super::lease_worker::{Handler, LeaseEvent, LeaseEventSender, tell};
use super::vacancies::Vacancies;

/// A handler leases as many extra tasks as it is expected to start within this time, so that it
/// need not wait for the queue between tasks. An urgent task that arrives later waits up to this
/// long behind them.
const AHEAD: Duration = Duration::from_millis(20);

/// The maximum number of extra tasks that a handler leases in advance, beyond its concurrency
/// limit.
const AHEAD_MAX: u128 = 1_000;

/// The time within which a leased task is expected to start. The other kinds of its queue wait this
/// long before they lease tasks ahead of it, and it waits at least this long in the scheduler
/// before it counts as late.
pub(super) const STARTS_WITHIN: Duration = Duration::from_millis(50);
/// A handler that has got no task for this long does not limit the size of requests.
const ACTIVE_FOR: Duration = Duration::from_secs(1);
/// For this long after a handler was registered, more handlers for the same queue are expected.
const REGISTERED_WITHIN: Duration = Duration::from_secs(1);

/// A request number that no real request has. It means that the handler waits for room in the
/// scheduler.
pub(super) const FOR_ROOM: u64 = 0;

/// A request for the tasks of one queue. It names all kinds that can start soon, so that the queue
/// decides their order.
pub(super) struct TaskDemand {
    pub(super) queue: Arc<str>,
    pub(super) kinds: Option<Vec<Arc<str>>>,
    pub(super) lease: Duration,
    pub(super) tasks_max: u32,
    /// Whether the request may lack one of the queue's kinds, because the tasks of that kind cannot
    /// start or its handler is not registered yet.
    pub(super) may_overtake: bool,
    /// Whether the request waits if no task is ready.
    pub(super) waits: bool,
}

impl TaskDemand {
    pub(super) fn of(handlers: &[&mut HandlerState], is_complete: bool) -> Option<Self> {
        let asking = handlers.iter().find(|state| state.wants_tasks())?;
        let active = handlers.iter().filter(|state| state.has_leased_within(ACTIVE_FOR));
        let is_new = handlers.iter().any(|state| state.registered.elapsed() < REGISTERED_WITHIN);
        Some(Self {
            queue: Arc::clone(&asking.handler.queue),
            kinds: handlers.iter().map(|state| state.handler.kind.clone()).collect(),
            lease: handlers.iter().map(|state| state.handler.lease).max()?,
            tasks_max: active.map(|state| state.room()).min().unwrap_or(asking.room()).max(1),
            may_overtake: asking.handler.kind.is_some() && (is_new || !is_complete),
            waits: true,
        })
    }
}

pub(super) struct HandlerState {
    pub(super) handler: Arc<Handler>,
    /// The number of the lease request whose answer this handler waits for, or [`FOR_ROOM`].
    pub(super) waits: Option<u64>,
    /// The number of the last request that was sent before this handler returned tasks that had
    /// waited too long in the scheduler.
    pub(super) declined_after: u64,
    registered: Instant,
    leased: Option<Instant>,
    /// The priority of the handler's most recently leased task.
    priority: Priority,
    /// Aborts the wait that `waits` records, if that wait can be aborted.
    pub(super) request: Option<AbortHandle>,
    pub(super) vacancies: Vacancies,
    held: u32,
    /// The number of the handler's leased tasks that have not started. It is decremented when a
    /// task starts or is returned.
    unstarted: Arc<AtomicU32>,
    /// The moving average of the duration of attempts; `None` before the first one has ended.
    run_time: Option<Duration>,
    events: LeaseEventSender,
}

impl HandlerState {
    pub(super) fn new(
        handler: Arc<Handler>,
        vacancies: Vacancies,
        events: LeaseEventSender,
    ) -> Self {
        let unstarted = Arc::default();
        let request = None;
        Self {
            handler,
            waits: None,
            declined_after: 0,
            registered: Instant::now(),
            leased: None,
            priority: Priority::Normal,
            request,
            vacancies,
            held: 0,
            unstarted,
            run_time: None,
            events,
        }
    }

    /// The number of tasks to request; 0 while some of its tasks wait for room in the scheduler.
    fn room(&self) -> u32 {
        let ahead = self.ahead();
        let room = (self.handler.concurrency + ahead).saturating_sub(self.held);
        // Wait until there is room for half of the tasks that may be leased ahead. Otherwise each
        // result would cause a request for a single task.
        if self.is_crowded() || room < ahead / 2 { 0 } else { room }
    }

    pub(super) fn wants_tasks(&self) -> bool {
        self.waits.is_none() && self.room() > 0
    }

    pub(super) fn is_crowded(&self) -> bool {
        self.unstarted.load(Ordering::Relaxed) > self.ahead() / 2 || self.vacancies.are_waiting()
    }

    pub(super) fn is_below_limit(&self) -> bool {
        self.held < self.handler.concurrency
    }

    pub(super) fn unstarted_priority(&self) -> Option<Priority> {
        self.has_unstarted().then_some(self.priority)
    }

    pub(super) fn has_unstarted(&self) -> bool {
        self.unstarted.load(Ordering::Relaxed) > 0
    }

    /// Whether this handler has more tasks than it asked for. That happens when a request made for
    /// another kind returns tasks of this kind.
    pub(super) fn is_overfull(&self) -> bool {
        self.handler.kind.is_some()
            && self.is_crowded()
            && self.held > self.handler.concurrency + self.ahead()
    }

    pub(super) fn has_leased_within(&self, time: Duration) -> bool {
        self.leased.is_some_and(|leased| leased.elapsed() < time)
    }

    /// How many tasks beyond the limit will start soon, estimated from the average duration.
    pub(super) fn ahead(&self) -> u32 {
        let Some(run_time) = self.run_time else { return 0 };
        let each = AHEAD.as_nanos() / run_time.as_nanos().max(1);
        (each * u128::from(self.handler.concurrency)).min(AHEAD_MAX) as u32
    }

    pub(super) fn add(&mut self, priority: Priority) -> Arc<StartDecision> {
        self.priority = priority;
        (self.held, self.leased) = (self.held + 1, Some(Instant::now()));
        self.unstarted.fetch_add(1, Ordering::Relaxed);
        let unstarted = Arc::clone(&self.unstarted);
        let events = self.events.clone();
        Arc::new(StartDecision {
            at: OnceLock::new(),
            is_final: AtomicBool::new(false),
            unstarted,
            events,
        })
    }

    pub(super) fn remove(&mut self, start: &StartDecision) {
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
pub(super) struct StartDecision {
    /// When the attempt started; `None` if it was returned to the queue. Unset until that is
    /// decided.
    at: OnceLock<Option<Instant>>,
    /// Whether the task has begun its only attempt. It orders no other memory: the scheduler
    /// reports the end of the attempt before this is read.
    is_final: AtomicBool,
    unstarted: Arc<AtomicU32>,
    events: LeaseEventSender,
}

impl StartDecision {
    /// Marks the attempt as started. Returns false if it was already returned to the queue.
    pub(super) fn begin(&self) -> bool {
        self.decide(Some(Instant::now()))
    }

    /// Marks the attempt as returned, so that it never starts. Returns false if it had already
    /// started or been returned.
    pub(super) fn give_back(&self) -> bool {
        self.decide(None)
    }

    /// Marks the attempt as one that must not be repeated.
    pub(super) fn make_final(&self) {
        self.is_final.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_final(&self) -> bool {
        self.is_final.load(Ordering::Relaxed)
    }

    pub(super) fn is_given_back(&self) -> bool {
        self.at.get() == Some(&None)
    }

    fn decide(&self, at: Option<Instant>) -> bool {
        let is_first = self.at.set(at).is_ok();
        if is_first && self.unstarted.fetch_sub(1, Ordering::Relaxed) == 1 {
            tell(&self.events, LeaseEvent::Room);
        }
        is_first
    }
}
