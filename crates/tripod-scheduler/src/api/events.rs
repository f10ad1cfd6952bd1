//! Streams of changes of tasks.

use std::fmt;
use std::sync::Arc;

use tokio::sync::{Notify, broadcast};

use crate::engine::events::Listener;
use crate::engine::shared::SchedulerCore;
use crate::queue::TaskId;
use crate::reports::status::{TaskEvent, TaskStatus};

/// Why [`TaskEvents::next`] has no event.
///
/// # Examples
/// ```
/// let error = tripod_scheduler::EventsError::Missed { events: 3 };
/// assert_eq!(error.to_string(), "3 events were dropped because the subscriber was too slow");
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EventsError {
    /// The listener was too slow. The next call returns the oldest event that is left.
    #[error("{events} events were dropped because the subscriber was too slow")]
    Missed {
        /// How many events were lost.
        events: u64,
    },
    /// The scheduler is gone.
    #[error("the scheduler is gone")]
    Ended,
}

/// The changes of all tasks from now on; created by
/// [`TaskScheduler::events`](crate::TaskScheduler::events).
///
/// There is an event when a task is submitted, started, postponed, told to stop, and when it has
/// ended. Quick changes may be reported once, with the latest status. Up to 4096 events are kept; a
/// slower listener misses some, and gets an error that says so. While there are listeners, each
/// change of a task costs up to a microsecond.
///
/// # Examples
/// ```
/// use tripod_scheduler::{Task, TaskScheduler, TaskStatus};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let scheduler = TaskScheduler::builder().build()?;
/// let mut events = scheduler.events();
/// let handle = scheduler.submit(Task::new(async {}).kind("index"))?;
/// while events.next().await?.status != TaskStatus::Succeeded {}
/// handle.await?;
/// # Ok(())
/// # }
/// ```
pub struct TaskEvents {
    events: broadcast::Receiver<TaskEvent>,
    _listening: Listener,
}

impl TaskEvents {
    pub(crate) fn new(shared: &SchedulerCore) -> Self {
        let _listening = shared.events.listen();
        Self { events: shared.events.subscribe(), _listening }
    }

    /// Waits for the next change. Cancel-safe.
    ///
    /// # Errors
    /// [`EventsError::Missed`] if events were lost, [`EventsError::Ended`] if there will be no
    /// more.
    pub async fn next(&mut self) -> Result<TaskEvent, EventsError> {
        self.events.recv().await.map_err(|error| match error {
            broadcast::error::RecvError::Lagged(events) => EventsError::Missed { events },
            broadcast::error::RecvError::Closed => EventsError::Ended,
        })
    }
}

impl fmt::Debug for TaskEvents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TaskEvents").finish_non_exhaustive()
    }
}

/// Follows one task; created by [`TaskHandle::watch`](crate::TaskHandle::watch).
///
/// # Examples
/// ```
/// use tripod_scheduler::{Task, TaskScheduler, TaskStatus};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let scheduler = TaskScheduler::builder().build()?;
/// let handle = scheduler.submit(Task::new(async {}))?;
/// let mut watch = handle.watch();
/// let mut last = None;
/// while let Some(status) = watch.next().await {
///     last = Some(status);
/// }
/// assert_eq!(last, Some(TaskStatus::Succeeded));
/// # Ok(())
/// # }
/// ```
pub struct TaskWatch {
    id: TaskId,
    shared: Arc<SchedulerCore>,
    changed: Arc<Notify>,
    last: Option<TaskStatus>,
    _listening: Listener,
}

impl TaskWatch {
    pub(crate) fn new(shared: &Arc<SchedulerCore>, id: TaskId) -> Self {
        let _listening = shared.events.listen();
        let changed = shared.events.watch(id);
        Self { id, shared: Arc::clone(shared), changed, last: None, _listening }
    }

    /// Returns the status at the first call, and then each time it has changed; `None` after a
    /// final status. If the status changes several times between two calls, only the latest is
    /// returned. Cancel-safe.
    pub async fn next(&mut self) -> Option<TaskStatus> {
        loop {
            if self.last.as_ref().is_some_and(TaskStatus::is_final) {
                return None;
            }
            let changed = Arc::clone(&self.changed);
            let mut changed = std::pin::pin!(changed.notified());
            changed.as_mut().enable();
            // A task that was forgotten has ended, but its outcome is unknown.
            let status = self.shared.status(self.id)?;
            if self.last.as_ref() != Some(&status) {
                self.last = Some(status.clone());
                return Some(status);
            }
            changed.await;
        }
    }
}

impl Drop for TaskWatch {
    fn drop(&mut self) {
        self.shared.events.unwatch(self.id, &self.changed);
    }
}

impl fmt::Debug for TaskWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TaskWatch").field("id", &self.id).field("last", &self.last).finish()
    }
}
