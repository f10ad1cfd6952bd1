//! What a handler can access while it processes a task.

use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tripod_scheduler::TaskContext;

use super::failure::Failure;
use crate::command::Claim;
use crate::engine::{Durability, Lease};
use crate::error::QueueError;
use crate::queue::DurableQueue;
use crate::task::TaskInfo;
use crate::typed::to_json;

/// An attempt at a durable task; cheap to clone.
///
/// # Examples
/// ```
/// use tripod_queue::{Attempt, DurableQueue, Failure, TaskQueue};
/// use tripod_scheduler::TaskScheduler;
///
/// async fn index(attempt: Attempt, pages: u32) -> Result<u32, Failure> {
///     for page in 0..pages {
///         if attempt.context().is_cancelled() {
///             return Err(Failure::new("told to stop"));
///         }
///         attempt.progress(&page).await?;
///     }
///     attempt.queue().enqueue(tripod_queue::NewTask::json("publish", &pages)?).await?;
///     Ok(pages)
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let directory = tempfile::tempdir()?;
/// let scheduler = TaskScheduler::builder().build()?;
/// let queue = TaskQueue::new(DurableQueue::open(directory.path())?, &scheduler)?;
/// queue.register("publish", async |_, pages: u32| Ok(pages)).await?;
/// queue.register("index", index).await?;
/// let added = queue.enqueue("index", &3).await?;
/// let ended = queue.durable().wait(added.id).await.expect("it is kept");
/// assert_eq!(ended.result::<u32>()?, 3);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Attempt {
    context: TaskContext,
    queue: DurableQueue,
    lease: Arc<Lease>,
    duration: Duration,
}

impl Attempt {
    pub(super) fn new(
        context: TaskContext,
        queue: DurableQueue,
        lease: Arc<Lease>,
        duration: Duration,
    ) -> Self {
        Self { context, queue, lease, duration }
    }

    /// Returns the task as it was when the attempt began.
    #[must_use]
    pub fn task(&self) -> &TaskInfo {
        &self.lease.task
    }

    /// Returns the proof that this attempt has the lease. Its token increases with each lease, so
    /// other systems can use it as a fencing token: they refuse a smaller one than they have seen.
    #[must_use]
    pub fn claim(&self) -> Claim {
        self.lease.claim
    }

    /// Returns the scheduler's context: cancellation, reserved memory, and state that handlers
    /// share.
    #[must_use]
    pub fn context(&self) -> &TaskContext {
        &self.context
    }

    /// Returns the durable queue, to add follow-up tasks.
    #[must_use]
    pub fn queue(&self) -> &DurableQueue {
        &self.queue
    }

    /// Stores the progress of the task as JSON, visible to everyone who reads the task. A power
    /// failure may lose it.
    ///
    /// # Errors
    /// [`QueueError::Refused`] if the lease is no longer valid, so the handler should stop;
    /// [`QueueError::Json`], [`QueueError::TooLarge`], and the errors of every call.
    pub async fn progress<P: Serialize + ?Sized>(&self, progress: &P) -> Result<(), QueueError> {
        let progress = to_json("progress", progress)?;
        let queue = self.queue.with(Durability::Written);
        queue.progress(self.claim(), progress, self.duration).await.map(drop)
    }

    pub(super) fn arguments<A: DeserializeOwned>(&self) -> Result<A, Failure> {
        serde_json::from_slice(&self.task().payload).map_err(|error| {
            Failure::new(format!("the payload is not what the handler takes: {error}"))
                .never_retry()
        })
    }
}
