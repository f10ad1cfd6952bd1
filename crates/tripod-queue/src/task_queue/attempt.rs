//! What a handler can access while it processes a task.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::runtime::Handle;
use tripod_scheduler::TaskContext;

use super::failure::Failure;
use super::lease_worker::Handler;
use super::leased::{AttemptEnding, Leased};
use super::run::HandlerRun;
use super::source::TaskSource;
use super::timeout::{AttemptTimeout, Wait};
use crate::command::Claim;
use crate::error::QueueError;
use crate::queue::{DurableQueue, Enqueued};
use crate::task::{NewTask, TaskInfo};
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
///     attempt.enqueue(tripod_queue::NewTask::json("publish", &pages)?).await?;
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
    pub(super) held: Arc<AttemptShared>,
}

/// The state that the clones of an attempt share.
#[derive(Debug)]
pub(super) struct AttemptShared {
    source: TaskSource,
    timeout: Option<AttemptTimeout>,
    lease_thread: Handle,
    pub(super) lease: Leased,
    pub(super) duration: Duration,
    /// Whether the handler was registered for one kind of task, rather than for the whole queue.
    pub(super) has_kind: bool,
    pub(super) run: HandlerRun,
}

impl AttemptShared {
    fn wait_for_source(&self) -> Option<Wait<'_>> {
        self.timeout.as_ref().map(AttemptTimeout::wait)
    }

    /// Runs a change of the queue on the lease thread. Memory is charged to the task that allocates
    /// it until it is freed. If the handler's task made the change, the data that the queue keeps
    /// would fill the budget long after the task has ended.
    pub(super) async fn write<T, W>(
        &self,
        change: impl FnOnce(TaskSource) -> W,
    ) -> Result<T, QueueError>
    where
        T: Send + 'static,
        W: Future<Output = Result<T, QueueError>> + Send + 'static,
    {
        let _wait = self.wait_for_source();
        self.lease_thread
            .spawn(change(self.source.clone()))
            .await
            .unwrap_or(Err(QueueError::Closed))
    }
}

impl Attempt {
    /// Runs the handler of a leased task.
    pub(super) async fn run(
        context: TaskContext,
        source: TaskSource,
        lease_thread: Handle,
        (mut lease, deadline): (Leased, Option<Instant>),
        handler: &Handler,
    ) -> AttemptEnding {
        let timeout = deadline.map(|deadline| AttemptTimeout::start(context.clone(), deadline));
        let timeout = timeout.filter(|_| source.local().is_none());
        if lease.omits_outcomes {
            let _wait = timeout.as_ref().map(AttemptTimeout::wait);
            // Boxed, since few tasks need this large future.
            match Box::pin(source.outcomes(&lease.task)).await {
                Ok(outcomes) => lease.outcomes = outcomes,
                Err(error) => return AttemptEnding::Failed(error.into()),
            }
        }
        lease.task.after = lease.outcomes.inputs.iter().map(|input| input.task).collect();
        let duration = handler.lease;
        let has_kind = handler.kind.is_some();
        let held = Arc::new(AttemptShared {
            source,
            timeout,
            lease_thread,
            lease,
            duration,
            has_kind,
            run: HandlerRun::default(),
        });
        held.run
            .drive(&held.lease_thread, (handler.run)(Self { context, held: Arc::clone(&held) }))
            .await
    }

    /// Returns the task as it was when the attempt began. A server does not send `added_at`,
    /// `run_at`, `lease`, `end` and `unique_key`, so they are zero or `None` for its tasks.
    #[must_use]
    pub fn task(&self) -> &TaskInfo {
        &self.held.lease.task
    }

    /// Returns the proof that this attempt has the lease. Its token increases with each lease, so
    /// other systems can use it as a fencing token: they refuse any token that is smaller than one
    /// they have already seen.
    #[must_use]
    pub fn claim(&self) -> Claim {
        self.held.lease.claim
    }

    /// Returns the scheduler's context: cancellation, reserved memory, and state that handlers
    /// share.
    #[must_use]
    pub fn context(&self) -> &TaskContext {
        &self.context
    }

    /// Returns the results of the tasks that this one comes [after](NewTask::after), in the order
    /// in which they were given.
    ///
    /// # Errors
    /// If a result cannot be deserialized as `T`, or is no longer kept. If the handler returns that
    /// failure, the task is dead at once.
    pub fn inputs<T: DeserializeOwned>(&self) -> Result<Vec<T>, Failure> {
        self.held.lease.outcomes.inputs.iter().map(|input| input.parse("an input")).collect()
    }

    /// Returns the durable queue.
    ///
    /// # Panics
    /// If the task comes from a server, through a `RemoteQueue`. [`enqueue`](Self::enqueue) works
    /// there too.
    #[must_use]
    pub fn queue(&self) -> &DurableQueue {
        self.held
            .source
            .local()
            .expect("a task of a server has no queue in this process; use Attempt::enqueue")
    }

    /// Adds a follow-up task. The current task does not wait for it.
    ///
    /// # Errors
    /// As [`DurableQueue::enqueue`], or `RemoteQueue::enqueue` for the task of a server.
    pub async fn enqueue(&self, task: NewTask) -> Result<Enqueued, QueueError> {
        self.held.write(async move |source| source.enqueue(task).await).await
    }

    /// Stores the progress of the task as JSON, visible to everyone who reads the task. A power
    /// failure may lose it.
    ///
    /// # Errors
    /// [`QueueError::Refused`] if the lease is no longer valid, so the handler should stop;
    /// [`QueueError::Json`], [`QueueError::TooLarge`], and the errors of every call.
    pub async fn progress<P: Serialize + ?Sized>(&self, progress: &P) -> Result<(), QueueError> {
        let progress = to_json("progress", progress)?;
        let _wait = self.held.wait_for_source();
        self.held.source.progress(self.claim(), &progress, self.held.duration).await.map(drop)
    }

    pub(super) fn arguments<A: DeserializeOwned>(&self) -> Result<A, Failure> {
        serde_json::from_slice(&self.task().payload).map_err(|error| {
            Failure::new(format!("the payload is not what the handler takes: {error}"))
                .never_retry()
        })
    }
}
