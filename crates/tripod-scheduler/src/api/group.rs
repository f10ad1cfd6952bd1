//! Tasks that are cancelled together.

use std::fmt;
use std::sync::{Arc, Weak};

use crate::engine::current;
use crate::engine::shared::SchedulerCore;
use crate::queue::CancelScope;

/// A group of tasks that are cancelled or awaited together; created by
/// [`TaskScheduler::group`](crate::TaskScheduler::group).
///
/// Cheap to clone. A group does not limit its members or keep the scheduler open, and dropping it
/// has no effect.
///
/// # Examples
/// ```
/// use tripod_scheduler::{Task, TaskScheduler};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let scheduler = TaskScheduler::builder().build()?;
/// let import = scheduler.group();
/// for _ in 0..10 {
///     drop(scheduler.submit(Task::new(std::future::pending::<()>()).group(&import))?);
/// }
/// assert_eq!((import.cancel(), import.cancel()), (10, 0));
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct TaskGroup {
    number: u64,
    shared: Weak<SchedulerCore>,
}

impl TaskGroup {
    pub(crate) fn new(number: u64, shared: &Arc<SchedulerCore>) -> Self {
        Self { number, shared: Arc::downgrade(shared) }
    }

    pub(crate) fn family(&self) -> CancelScope {
        CancelScope::Group(self.number)
    }

    /// Cancels all members that have not ended, and their children. Returns how many tasks this
    /// call has cancelled, whether they were waiting or running.
    pub fn cancel(&self) -> usize {
        self.shared.upgrade().map_or(0, |shared| shared.cancel_family(self.family()))
    }

    /// Waits until all members have ended, including members that are added meanwhile. Returns at
    /// once if the group is empty.
    ///
    /// Cancel-safe. A task that calls this method lends its permits to the members, as when it
    /// awaits a [handle](crate::TaskHandle). That task must not be a member itself, since it would
    /// wait for its own end.
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::{Task, TaskScheduler};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let import = scheduler.group();
    /// for _ in 0..10 {
    ///     drop(scheduler.submit(Task::new(async {}).group(&import))?);
    /// }
    /// import.wait().await;
    /// assert_eq!(scheduler.stats().succeeded, 10);
    /// # Ok(())
    /// # }
    /// ```
    pub async fn wait(&self) {
        let Some(shared) = self.shared.upgrade() else { return };
        let family = self.family();
        let mut lending = None;
        loop {
            let ended = shared.group_ended.notified();
            let mut ended = std::pin::pin!(ended);
            // Registers before the check, so that no end is missed.
            ended.as_mut().enable();
            if !shared.change(|state, _| state.queue.has_members(family)) {
                return;
            }
            if lending.is_none()
                && let Some(awaiter) = current::task()
                && Arc::ptr_eq(awaiter.shared(), &shared)
            {
                shared.change(|state, _| state.queue.add_await_of_all(awaiter.id(), family));
                lending = Some(Lending { shared: &shared, family });
            }
            ended.await;
        }
    }
}

/// A guard that ends the loan of permits to the members of a family when it is dropped.
struct Lending<'a> {
    shared: &'a SchedulerCore,
    family: CancelScope,
}

impl Drop for Lending<'_> {
    fn drop(&mut self) {
        self.shared.change(|state, _| state.queue.remove_await_of_all(self.family));
    }
}

impl fmt::Debug for TaskGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TaskGroup").field("number", &self.number).finish_non_exhaustive()
    }
}
