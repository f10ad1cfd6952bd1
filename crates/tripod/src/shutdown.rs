//! Shutdown of all components.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

#[cfg(feature = "durable")]
use crate::queue;
use crate::scheduler::{self, ShutdownReport};

/// A shutdown that begins when it is first awaited, and continues even if the future is dropped;
/// created by [`Tripod::shutdown`](crate::Tripod::shutdown).
///
/// # Examples
/// ```
/// use std::time::Duration;
/// use tripod::{Drain, Tripod};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), tripod::Error> {
/// let tripod = Tripod::new()?;
/// drop(tripod.submit(std::future::pending::<()>())?);
/// // After 10 ms, running tasks are cancelled.
/// let report = tripod.shutdown(Drain::Finish).within(Duration::from_millis(10)).await;
/// assert_eq!((report.aborted, report.total()), (1, 1));
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "a shutdown begins when it is awaited"]
pub struct Shutdown(ComponentShutdown);

#[derive(Debug)]
enum ComponentShutdown {
    Scheduler(scheduler::Shutdown),
    #[cfg(feature = "durable")]
    Queue(queue::Shutdown),
}

impl Shutdown {
    pub(crate) fn of_scheduler(shutdown: scheduler::Shutdown) -> Self {
        Self(ComponentShutdown::Scheduler(shutdown))
    }

    #[cfg(feature = "durable")]
    pub(crate) fn of_queue(shutdown: queue::Shutdown) -> Self {
        Self(ComponentShutdown::Queue(shutdown))
    }

    /// Refuses the submissions of running tasks too, which ends tasks that submit their successors
    /// for ever. See [`scheduler::Shutdown::refuse_subtasks`].
    pub fn refuse_subtasks(self) -> Self {
        match self.0 {
            ComponentShutdown::Scheduler(inner) => Self::of_scheduler(inner.refuse_subtasks()),
            #[cfg(feature = "durable")]
            ComponentShutdown::Queue(inner) => Self::of_queue(inner.refuse_subtasks()),
        }
    }

    /// Accepts the tasks that running tasks submit, which is the default.
    pub fn allow_subtasks(self) -> Self {
        match self.0 {
            ComponentShutdown::Scheduler(inner) => Self::of_scheduler(inner.allow_subtasks()),
            #[cfg(feature = "durable")]
            ComponentShutdown::Queue(inner) => Self::of_queue(inner.allow_subtasks()),
        }
    }

    /// Limits the time to wait for tasks and their callbacks; default: no limit. See
    /// [`scheduler::Shutdown::within`].
    pub fn within(self, time: Duration) -> Self {
        match self.0 {
            ComponentShutdown::Scheduler(inner) => Self::of_scheduler(inner.within(time)),
            #[cfg(feature = "durable")]
            ComponentShutdown::Queue(inner) => Self::of_queue(inner.within(time)),
        }
    }
}

impl Future for Shutdown {
    type Output = ShutdownReport;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<ShutdownReport> {
        match &mut self.0 {
            ComponentShutdown::Scheduler(inner) => Pin::new(inner).poll(cx),
            #[cfg(feature = "durable")]
            ComponentShutdown::Queue(inner) => Pin::new(inner).poll(cx),
        }
    }
}
