//! A leased task as a task of the scheduler.
//!
//! A time limit runs from the lease, so a task that waits for long goes back to its queue. Its [`Place`] in the scheduler
//! stays for the next lease. Otherwise smaller tasks could overtake it for ever.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::Notify;
use tripod_scheduler::{Priority, SubmitError, Task, TaskContext, TaskHandle, TaskScheduler};

use super::attempt::Attempt;
use super::handler_state::Start;
use super::lease_worker::{Handler, Measured};
use super::leased::{Ending, Leased};
use super::source::Source;

/// How long a place waits for the next lease. Another worker may have got the task.
pub(super) const VACANT_FOR: Duration = Duration::from_secs(2);

pub(super) struct Occupant {
    lease: Leased,
    start: Arc<Start>,
    deadline: Option<Instant>,
}

impl Occupant {
    pub(super) fn new(lease: Leased, start: Arc<Start>) -> Self {
        // Counted from now, as in the table, which leases the task to no other worker while this attempt runs.
        let deadline = lease.task.timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        Self { lease, start, deadline }
    }
}

struct Slot {
    occupant: Mutex<Option<Occupant>>,
    filled: Notify,
}

impl Slot {
    fn replace(&self, occupant: Option<Occupant>) -> Option<Occupant> {
        std::mem::replace(
            &mut self.occupant.lock().unwrap_or_else(PoisonError::into_inner),
            occupant,
        )
    }

    /// Returns `None` if the place is cancelled while it is vacant.
    async fn take(&self, context: &TaskContext) -> Option<Occupant> {
        loop {
            if let Some(occupant) = self.replace(None) {
                return Some(occupant);
            }
            tokio::select! {
                () = self.filled.notified() => {}
                () = context.cancelled() => return None,
            }
        }
    }
}

pub(super) struct Place {
    pub(super) handle: TaskHandle<Measured>,
    handler: Arc<Handler>,
    priority: Priority,
    slot: Arc<Slot>,
}

impl Place {
    pub(super) fn submit(
        scheduler: &TaskScheduler,
        handler: Arc<Handler>,
        source: Source,
        occupant: Occupant,
    ) -> Result<Self, SubmitError> {
        let priority = occupant.lease.task.priority;
        let slot = Arc::new(Slot { occupant: Mutex::new(Some(occupant)), filled: Notify::new() });
        let (own_slot, own_handler) = (Arc::clone(&slot), Arc::clone(&handler));
        let lease_thread = tokio::runtime::Handle::current();
        let task = Task::with_context(move |context: TaskContext| async move {
            let Some(Occupant { lease, deadline, .. }) =
                own_slot.take(&context).await.filter(|it| it.start.begin())
            else {
                return (Ending::GivenBack, None);
            };
            if let Some(deadline) = deadline {
                context.set_timeout(deadline.saturating_duration_since(Instant::now()));
            }
            let ending =
                Attempt::run(context.clone(), source, lease_thread, lease, &own_handler).await;
            (ending, context.heap_peak_bytes())
        });
        let task = task
            .kind(Arc::clone(&handler.name))
            .priority(priority)
            .cancel_grace(handler.cancel_grace);
        let task =
            if handler.memory_bytes > 0 { task.memory_bytes(handler.memory_bytes) } else { task };
        Ok(Self { handle: scheduler.submit(task)?, handler, priority, slot })
    }

    /// Returns false if the attempt has started.
    pub(super) fn vacate(&self) -> bool {
        self.slot.replace(None).is_some()
    }

    pub(super) fn suits(&self, handler: &Arc<Handler>, occupant: &Occupant) -> bool {
        Arc::ptr_eq(&self.handler, handler) && self.priority == occupant.lease.task.priority
    }

    pub(super) fn fill(self, occupant: Occupant) -> Self {
        self.slot.replace(Some(occupant));
        self.slot.filled.notify_one();
        self
    }
}
