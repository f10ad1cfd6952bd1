//! Shutdown of all components.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use crate::queue;
use crate::scheduler::{self, ShutdownReport};

/// A shutdown that begins when it is first awaited, and continues even if the future is dropped;
/// created by [`Tripod::shutdown`](crate::Tripod::shutdown).
///
/// # Examples
/// ```
/// use std::time::Duration;
/// use tripod::{Drain, Task, Tripod};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), tripod::Error> {
/// let tripod = Tripod::builder().build()?;
/// drop(tripod.submit(Task::new(std::future::pending::<()>()))?);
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
    Queue(queue::Shutdown),
}

impl Shutdown {
    /// Lets running tasks submit further tasks during [`Drain::Finish`](crate::Drain::Finish);
    /// default: every submission is refused. See [`scheduler::Shutdown::allow_subtasks`].
    pub fn allow_subtasks(self) -> Self {
        match self.0 {
            ComponentShutdown::Scheduler(shutdown) => shutdown.allow_subtasks().into(),
            ComponentShutdown::Queue(shutdown) => shutdown.allow_subtasks().into(),
        }
    }

    /// Limits the time to wait for tasks and their callbacks; default: no limit. See
    /// [`scheduler::Shutdown::within`].
    pub fn within(self, time: Duration) -> Self {
        Self(match self.0 {
            ComponentShutdown::Scheduler(shutdown) => {
                ComponentShutdown::Scheduler(shutdown.within(time))
            }
            ComponentShutdown::Queue(shutdown) => ComponentShutdown::Queue(shutdown.within(time)),
        })
    }
}

impl From<scheduler::Shutdown> for Shutdown {
    fn from(shutdown: scheduler::Shutdown) -> Self {
        Self(ComponentShutdown::Scheduler(shutdown))
    }
}

impl From<queue::Shutdown> for Shutdown {
    fn from(shutdown: queue::Shutdown) -> Self {
        Self(ComponentShutdown::Queue(shutdown))
    }
}

impl Future for Shutdown {
    type Output = ShutdownReport;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<ShutdownReport> {
        match &mut self.0 {
            ComponentShutdown::Scheduler(shutdown) => Pin::new(shutdown).poll(cx),
            ComponentShutdown::Queue(shutdown) => Pin::new(shutdown).poll(cx),
        }
    }
}
