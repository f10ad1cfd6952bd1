//! Tasks that run repeatedly.

use std::fmt;
use std::panic::Location;
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use tokio::sync::SetOnce;
use tokio::time::sleep;

use crate::api::recurrence::Recurrence;
use crate::api::scheduler::TaskScheduler;
use crate::api::task::{IntoTask, Task};
use crate::engine::panics::catch;
use crate::engine::shared::SchedulerCore;
use crate::reports::error::SubmitError;

/// The longest sleep before the system clock is read again, because it may have been set.
const SLEEP_MAX: Duration = Duration::from_secs(600);

/// A task that runs repeatedly until it is cancelled; created by [`TaskScheduler::repeat`].
///
/// Dropping this has no effect on the task.
#[derive(Clone)]
pub struct RecurringTask(Arc<SetOnce<()>>);

impl RecurringTask {
    /// Starts no further runs. Runs that wait or have started continue. Returns true if the
    /// repetition had not already ended.
    pub fn cancel(&self) -> bool {
        self.0.set(()).is_ok()
    }

    /// Whether there will be no further runs, because the task was cancelled, the scheduler is
    /// shutting down, or the recurrence has no more times.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.0.initialized()
    }
}

impl fmt::Debug for RecurringTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecurringTask").field("has_ended", &self.has_ended()).finish()
    }
}

impl TaskScheduler {
    /// Submits a new task at each time of `recurrence`; `make` creates it.
    ///
    /// A run that takes longer than the interval does not delay the next one. Give the tasks a
    /// common [key](Task::key) if no two may run at once. A run is skipped with a warning in the
    /// log if the queue is full or `make` panics. Every kind of [shutdown](crate::Drain) ends the
    /// repetition. Between runs it only costs a timer of the runtime.
    ///
    /// # Errors
    /// [`SubmitError::ShuttingDown`] after a [`shutdown`](Self::shutdown) has begun.
    ///
    /// # Examples
    /// ```
    /// use std::time::Duration;
    /// use tripod_scheduler::{Recurrence, Task, TaskScheduler};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let (tell, mut told) = tokio::sync::mpsc::unbounded_channel();
    /// let beat = scheduler.repeat(Recurrence::every(Duration::from_millis(2))?, move || {
    ///     let tell = tell.clone();
    ///     Task::new(async move { tell.send("beat") }).kind("beat")
    /// })?;
    /// assert_eq!((told.recv().await, told.recv().await), (Some("beat"), Some("beat")));
    /// assert!(beat.cancel() && beat.has_ended());
    /// # Ok(())
    /// # }
    /// ```
    #[track_caller]
    pub fn repeat<W: IntoTask>(
        &self,
        recurrence: Recurrence,
        mut make: impl FnMut() -> W + Send + 'static,
    ) -> Result<RecurringTask, SubmitError> {
        let location = Location::caller();
        let make = move || make().into_task().submitted_at(location);
        let shared = self.shared();
        let end = shared.add_schedule().ok_or(SubmitError::ShuttingDown)?;
        let ended = Arc::clone(&end);
        let runs = run(Arc::downgrade(shared), recurrence, make, shared.clock.system_now());
        shared.runtime.spawn(async move {
            tokio::select! {
                biased;
                _ = ended.wait() => {}
                () = runs => drop(ended.set(())),
            }
        });
        Ok(RecurringTask(end))
    }
}

async fn run<T, M>(
    shared: Weak<SchedulerCore>,
    recurrence: Recurrence,
    mut make: M,
    begin: SystemTime,
) where
    T: Send + 'static,
    M: FnMut() -> Task<T> + Send + 'static,
{
    let mut previous = begin;
    loop {
        let rest = {
            let Some(shared) = shared.upgrade() else { return };
            let plan = recurrence.plan(previous, shared.clock.system_now());
            previous = plan.previous;
            for _ in plan.runs {
                match catch(|| make().submit_to(&shared)) {
                    Ok(Ok(_)) => {}
                    Ok(Err(error)) => {
                        tracing::warn!(%error, "skipped a run of a recurring task");
                    }
                    Err(panic) => panic.log("what makes a recurring task"),
                }
            }
            let Some(next) = plan.next else { return };
            next.duration_since(shared.clock.system_now()).unwrap_or_default()
        };
        sleep(rest.min(SLEEP_MAX)).await;
    }
}
