//! A leased task as a task of the scheduler.
//!
//! A *place* ([`SchedulerPlace`]) is a task of the scheduler that runs one leased task, its
//! *occupant*. An occupant that waits for long goes back to its queue. Its place stays, *vacant*,
//! for the next lease. Otherwise smaller tasks could overtake it for ever.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::{Notify, oneshot};
use tripod_scheduler::{Priority, SubmitError, Task, TaskContext, TaskId, TaskScheduler};

use super::attempt::Attempt;
use super::handler_state::StartDecision;
use super::lease_worker::{Handler, LeaseEvent, LeaseEventSender, tell};
use super::leased::{AttemptEnding, Leased};
use super::source::TaskSource;

/// Only a task that has run for at least this long announces its end by [`LeaseEvent::Leaving`], so
/// that a place in the scheduler is kept for the next task. After shorter tasks, the next ones have
/// been leased in advance.
const ANNOUNCES_AFTER: Duration = Duration::from_millis(1);

/// The state that all places of one lease thread share.
pub(super) struct PlaceContext {
    source: TaskSource,
    events: LeaseEventSender,
    /// The index of the lowest priority that a place has had.
    lowest: AtomicUsize,
}

impl PlaceContext {
    pub(super) fn new(source: TaskSource, events: LeaseEventSender) -> Arc<Self> {
        Arc::new(Self { source, events, lowest: AtomicUsize::new(usize::MAX) })
    }

    async fn announce_end(&self, context: &TaskContext, slot: &Slot) {
        if self.lowest.load(Ordering::Relaxed) < context.priority().index()
            && !context.is_cancelled()
            && slot.lock().ready_since.is_some_and(|since| since.elapsed() >= ANNOUNCES_AFTER)
        {
            let (hold, dropped) = oneshot::channel();
            tell(&self.events, LeaseEvent::Leaving(context.id(), hold));
            let _ = dropped.await;
        }
    }
}

pub(super) struct Occupant {
    lease: Leased,
    start: Arc<StartDecision>,
    deadline: Option<Instant>,
}

impl Occupant {
    pub(super) fn new(lease: Leased, start: Arc<StartDecision>) -> Self {
        // The timeout counts from the lease, not from the start, as it does in the table. So the
        // attempt ends before the table can lease the task to another worker.
        let deadline = lease.task.timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        Self { lease, start, deadline }
    }
}

struct Slot {
    content: Mutex<Content>,
    filled: Notify,
    returned: OnceLock<Instant>,
}

struct Content {
    occupant: Option<Occupant>,
    ready_since: Option<Instant>,
}

impl Slot {
    fn lock(&self) -> MutexGuard<'_, Content> {
        self.content.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Marks the place as started, and waits for its occupant. Returns `None` if the place is
    /// cancelled while it is vacant.
    async fn take(&self, context: &TaskContext, events: &LeaseEventSender) -> Option<Occupant> {
        self.lock().ready_since = Some(Instant::now());
        loop {
            if let Some(occupant) = self.lock().occupant.take() {
                return Some(occupant);
            }
            tell(events, LeaseEvent::Room);
            tokio::select! {
                () = self.filled.notified() => {}
                () = context.cancelled() => return None,
            }
        }
    }
}

pub(super) struct SchedulerPlace {
    pub(super) id: TaskId,
    /// The ID of the durable task that last occupied this place.
    pub(super) task: crate::TaskId,
    pub(super) handler: Arc<Handler>,
    pub(super) priority: Priority,
    pub(super) submitted: Instant,
    slot: Arc<Slot>,
}

impl SchedulerPlace {
    /// Submits a place to the scheduler, with or without an occupant. The lease thread gets
    /// [`LeaseEvent::Ended`] when the place ends.
    pub(super) fn submit(
        scheduler: &TaskScheduler,
        handler: Arc<Handler>,
        place_context: &Arc<PlaceContext>,
        (durable, priority): (crate::TaskId, Priority),
        occupant: Option<Occupant>,
    ) -> Result<Self, SubmitError> {
        place_context.lowest.fetch_min(priority.index(), Ordering::Relaxed);
        let content = Mutex::new(Content { occupant, ready_since: None });
        let slot = Arc::new(Slot { content, filled: Notify::new(), returned: OnceLock::new() });
        let own_slot = Arc::clone(&slot);
        let own_handler = Arc::clone(&handler);
        let own_site = Arc::clone(place_context);
        let lease_thread = tokio::runtime::Handle::current();
        let task = Task::with_context(move |context: TaskContext| async move {
            let Some(Occupant { lease, deadline, start }) =
                own_slot.take(&context, &own_site.events).await.filter(|it| it.start.begin())
            else {
                return (AttemptEnding::GivenBack, None);
            };
            if lease.task.attempts_max == 1 {
                let (source, claim, duration) =
                    (own_site.source.clone(), lease.claim, own_handler.lease);
                let begun = lease_thread.spawn(async move { source.begin(claim, duration).await });
                if !matches!(begun.await, Ok(Ok(true))) {
                    return (AttemptEnding::GivenBack, None);
                }
                start.make_final();
            }
            let ending = Attempt::run(
                context.clone(),
                own_site.source.clone(),
                lease_thread,
                (lease, deadline),
                &own_handler,
            )
            .await;
            own_site.announce_end(&context, &own_slot).await;
            own_slot.returned.get_or_init(Instant::now);
            (ending, context.heap_peak_bytes())
        });
        let task = task
            .kind(Arc::clone(&handler.name))
            .priority(priority)
            .cancel_grace(handler.cancel_grace);
        let task = if handler.memory_bytes > 0 {
            task.memory_bytes(handler.memory_bytes).strict_priority()
        } else {
            task
        };
        let handle = scheduler.submit(task)?;
        let id = handle.id();
        let events = place_context.events.clone();
        tokio::spawn(async move { tell(&events, LeaseEvent::Ended(id, handle.await)) });
        Ok(Self { id, task: durable, handler, priority, submitted: Instant::now(), slot })
    }

    /// When the scheduler started this place; `None` while it waits.
    pub(super) fn ready_since(&self) -> Option<Instant> {
        self.slot.lock().ready_since
    }

    /// Whether the attempt in this place had returned by `time`. [`LeaseEvent::Ended`] comes a
    /// little later.
    pub(super) fn has_returned_by(&self, time: Instant) -> bool {
        self.slot.returned.get().is_some_and(|returned| *returned <= time)
    }

    /// Removes the occupant. Returns false if there is none, or if the scheduler has already
    /// started the place.
    pub(super) fn vacate(&self) -> bool {
        let mut content = self.slot.lock();
        content.ready_since.is_none() && content.occupant.take().is_some()
    }

    pub(super) fn suits(&self, handler: &Arc<Handler>, occupant: &Occupant) -> bool {
        Arc::ptr_eq(&self.handler, handler) && self.priority == occupant.lease.task.priority
    }

    pub(super) fn fill(mut self, occupant: Occupant) -> Self {
        self.task = occupant.lease.task.id;
        self.slot.lock().occupant = Some(occupant);
        self.slot.filled.notify_one();
        self
    }
}
