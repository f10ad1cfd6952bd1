//! Shutdown of a queue together with its scheduler.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::task::JoinHandle;
use tripod_scheduler::{Drain, ShutdownReport};

use super::LeaseThreadOwner;
use super::lease_worker::LeaseEvent;

/// A shutdown that begins when it is first awaited, and continues even if the future is dropped;
/// created by [`TaskQueue::shutdown`](crate::TaskQueue::shutdown).
#[must_use = "a shutdown begins when it is awaited"]
pub struct Shutdown(Stage);

enum Stage {
    Planned { owner: Arc<LeaseThreadOwner>, drain: Drain, scheduler: tripod_scheduler::Shutdown },
    Running(JoinHandle<ShutdownReport>),
    Begins,
}

impl Shutdown {
    pub(super) fn new(owner: Arc<LeaseThreadOwner>, drain: Drain) -> Self {
        let scheduler = owner.scheduler.shutdown(drain);
        Self(Stage::Planned { owner, drain, scheduler })
    }

    /// Limits the time to wait for tasks and their callbacks; default: no limit. See
    /// [`tripod_scheduler::Shutdown::within`].
    ///
    /// Durable tasks that still run then are returned to the queue, even if they cannot be stopped.
    /// Closing the queue also takes as long as its last writes.
    ///
    /// # Examples
    /// ```
    /// use std::time::Duration;
    /// use tripod_queue::{DurableQueue, TaskQueue};
    /// use tripod_scheduler::{Drain, TaskScheduler};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let queue = TaskQueue::new(DurableQueue::open(directory.path())?, &scheduler)?;
    /// let report = queue.shutdown(Drain::FinishRunning).within(Duration::from_secs(10)).await;
    /// assert_eq!(report.total(), 0);
    /// # Ok(())
    /// # }
    /// ```
    pub fn within(self, time: Duration) -> Self {
        self.configure(|scheduler| scheduler.within(time))
    }

    /// Refuses the tasks that running handlers and other tasks submit to the scheduler. See
    /// [`tripod_scheduler::Shutdown::refuse_subtasks`].
    pub fn refuse_subtasks(self) -> Self {
        self.configure(tripod_scheduler::Shutdown::refuse_subtasks)
    }

    /// Accepts the tasks that running handlers and other tasks submit to the scheduler, which is
    /// the default. Durable tasks that they add do not start, but stay in the queue.
    pub fn allow_subtasks(self) -> Self {
        self.configure(tripod_scheduler::Shutdown::allow_subtasks)
    }

    /// Changes the shutdown of the scheduler, unless it has begun.
    fn configure(
        self,
        change: impl FnOnce(tripod_scheduler::Shutdown) -> tripod_scheduler::Shutdown,
    ) -> Self {
        Self(match self.0 {
            Stage::Planned { owner, drain, scheduler } => {
                Stage::Planned { owner, drain, scheduler: change(scheduler) }
            }
            begun => begun,
        })
    }
}

async fn run(
    owner: Arc<LeaseThreadOwner>,
    drain: Drain,
    scheduler: tripod_scheduler::Shutdown,
) -> ShutdownReport {
    // Drain the lease thread first, so that the scheduler's report does not list durable tasks as
    // unfinished.
    owner.ask(|reply| LeaseEvent::Drain(drain, reply)).await;
    let report = scheduler.await;
    owner.ask(LeaseEvent::Close).await;
    if let Some(queue) = owner.source.local() {
        queue.close().await;
    }
    report
}

impl Future for Shutdown {
    type Output = ShutdownReport;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<ShutdownReport> {
        self.0 = match std::mem::replace(&mut self.0, Stage::Begins) {
            Stage::Planned { owner, drain, scheduler } => {
                Stage::Running(tokio::spawn(run(owner, drain, scheduler.begun_here())))
            }
            begun => begun,
        };
        let Stage::Running(running) = &mut self.0 else { unreachable!("it has begun") };
        // This fails only if the runtime ends first, and then nothing reads the report.
        Poll::Ready(ready!(Pin::new(running).poll(cx)).unwrap_or_default())
    }
}

impl fmt::Debug for Shutdown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shutdown = f.debug_struct("Shutdown");
        if let Stage::Planned { drain, scheduler, .. } = &self.0 {
            shutdown.field("drain", drain).field("scheduler", scheduler);
        }
        shutdown.finish_non_exhaustive()
    }
}
