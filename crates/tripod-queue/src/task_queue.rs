//! Durable tasks that run in this process, as functions with typed arguments.
//!
//! A [`TaskQueue`] connects a [`DurableQueue`] with a [`TaskScheduler`]. Leased tasks run in the
//! scheduler, with their own priority and timeout, and with the memory that their handler needs.
//!
//! This module is part of this crate because it manages leases; the crate `tripod` only connects
//! components.

mod attempt;
mod failure;
mod handler_state;
mod items;
mod lease_worker;
mod leased;
#[cfg(feature = "remote")]
pub(crate) mod remote;
mod report;
mod run;
mod scheduled;
mod shutdown;
pub(crate) mod source;
mod steps;
mod timeout;
mod vacancies;

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{mpsc, oneshot};
use tripod_scheduler::{Drain, KindLimits, TaskScheduler};

pub use attempt::Attempt;
pub use failure::Failure;
pub use shutdown::Shutdown;
pub use steps::Children;

use crate::error::{OpenError, QueueError};
use crate::queue::{DurableQueue, Enqueued};
use crate::task::NewTask;
use crate::typed::to_json;
use lease_worker::{Handler, LeaseEvent, LeaseEventSender, LeaseWorker, tell};
use source::TaskSource;

/// A durable queue whose tasks run in this process.
///
/// Each handler serves the queue of its name. A task runs again if the process dies or the attempt
/// fails, so handlers should be idempotent, or save their [steps](Attempt::step).
///
/// - Tasks start by priority, as many as the limits of their handler and the scheduler allow. Tasks
///   that should start within 20 ms are leased ahead, and so start before an urgent task that is
///   added later.
/// - A handler keeps its task as long as the process lives, even if it blocks its thread.
/// - After a crash, the next `TaskQueue` for the directory immediately retries the tasks that were
///   running. That counts as an attempt, so a task that crashes its process is eventually
///   [dead](crate::TaskState::Dead).
///
/// Cheap to clone. When the last clone is dropped without a [`shutdown`](Self::shutdown), running
/// tasks are cancelled and returned to the queue. A handler that holds a clone prevents that; use
/// [`Attempt::enqueue`] to add follow-up tasks. Create only one `TaskQueue` per directory.
///
/// # Examples
/// ```
/// use serde::{Deserialize, Serialize};
/// use tripod_queue::{DurableQueue, NewTask, Priority, TaskQueue};
/// use tripod_scheduler::TaskScheduler;
///
/// #[derive(Serialize, Deserialize)]
/// struct Resize {
///     image: String,
///     width: u32,
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let directory = tempfile::tempdir()?;
/// let scheduler = TaskScheduler::builder().build()?;
/// let queue = TaskQueue::new(DurableQueue::open(directory.path())?, &scheduler)?;
/// queue
///     .register("resize", |_attempt, args: Resize| async move {
///         Ok(format!("{}-{}", args.width, args.image))
///     })
///     .concurrency(4)
///     .await?;
///
/// let resize = Resize { image: "7.png".into(), width: 640 };
/// let added = queue.enqueue("resize", &resize).await?;
/// let ended = queue.durable().wait(added.id).await.expect("it is kept");
/// assert_eq!(ended.result::<String>()?, "640-7.png");
///
/// // With other options:
/// let urgent = NewTask::json("resize", &resize)?.priority(Priority::High).attempts(3);
/// queue.durable().enqueue(urgent).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct TaskQueue {
    owner: Arc<LeaseThreadOwner>,
    queue: DurableQueue,
}

/// Owns the lease thread.
struct LeaseThreadOwner {
    source: TaskSource,
    /// For each queue with handlers, whether they have kinds.
    has_kinds: Mutex<BTreeMap<Arc<str>, bool>>,
    scheduler: TaskScheduler,
    lease_worker: LeaseEventSender,
    /// The runtime of the lease thread.
    #[cfg(feature = "remote")]
    runtime: tokio::runtime::Handle,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl LeaseThreadOwner {
    fn start(source: TaskSource, scheduler: &TaskScheduler) -> Result<Arc<Self>, OpenError> {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime =
            if source.local().is_some() { runtime.enable_time() } else { runtime.enable_all() };
        let runtime = runtime.build().map_err(OpenError::Thread)?;
        let (events, inbox) = mpsc::unbounded_channel();
        let lease_worker = LeaseWorker::new(source.clone(), scheduler.clone(), events.clone());
        #[cfg(feature = "remote")]
        let handle = runtime.handle().clone();
        let work = move || {
            let closed = runtime.block_on(lease_worker.run(inbox));
            // Dropping the runtime drops everything that still used the queue.
            drop(runtime);
            for waiter in closed {
                _ = waiter.send(());
            }
        };
        let thread = thread::Builder::new().name("queue-leases".into()).spawn(work);
        let thread = Mutex::new(Some(thread.map_err(OpenError::Thread)?));
        let scheduler = scheduler.clone();
        Ok(Arc::new(Self {
            source,
            has_kinds: Mutex::default(),
            scheduler,
            lease_worker: events,
            #[cfg(feature = "remote")]
            runtime: handle,
            thread,
        }))
    }

    /// Sends an event to the lease thread, and waits until it is processed or the thread has ended.
    async fn ask(&self, event: impl FnOnce(oneshot::Sender<()>) -> LeaseEvent) {
        let (reply, answer) = oneshot::channel();
        tell(&self.lease_worker, event(reply));
        // Without a response, the thread had already ended.
        let _ = answer.await;
    }
}

impl Drop for LeaseThreadOwner {
    fn drop(&mut self) {
        tell(&self.lease_worker, LeaseEvent::Abandon);
        let thread = self.thread.get_mut().unwrap_or_else(PoisonError::into_inner).take();
        // The lease thread drops the handlers, and the last clone may have been in one of them.
        let thread = thread.filter(|thread| thread.thread().id() != thread::current().id());
        if thread.is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the thread that leases tasks has panicked");
        }
    }
}

impl TaskQueue {
    /// Runs tasks of `queue` in `scheduler`, once they have handlers.
    ///
    /// # Errors
    /// [`OpenError::Thread`] if a thread cannot be created.
    pub fn new(queue: DurableQueue, scheduler: &TaskScheduler) -> Result<Self, OpenError> {
        scheduler.share_metrics(Some(queue.part_metrics()));
        Ok(Self {
            owner: LeaseThreadOwner::start(TaskSource::Local(queue.clone()), scheduler)?,
            queue,
        })
    }

    /// Registers `handler` for the tasks of queue `name`, once the returned registration is
    /// awaited.
    ///
    /// Creates the queue if necessary; an existing one keeps its settings. A second handler for the
    /// same name and kind replaces the first for tasks that start later.
    ///
    /// The payload is deserialized for the handler; a task with an invalid payload is dead at once.
    /// The handler's result is stored as JSON. After an error, a panic or a timeout, the attempt
    /// has failed; see [`Failure`].
    ///
    /// # Errors
    /// [`QueueError::BadName`] if the name is invalid, [`QueueError::Refused`] if there are too
    /// many queues, and the errors of every call.
    pub fn register<A, R, W>(
        &self,
        name: impl Into<Arc<str>>,
        handler: impl Fn(Attempt, A) -> W + Send + Sync + 'static,
    ) -> Registration<'_>
    where
        A: DeserializeOwned,
        R: Serialize,
        W: Future<Output = Result<R, Failure>> + Send + 'static,
    {
        Registration::new(&self.owner, name.into(), handler)
    }

    /// Adds a task for the handler `name`, with `arguments` as JSON.
    ///
    /// For other options, such as a priority or a delay, and for several tasks at once, pass a
    /// [`NewTask::json`] to the [durable queue](Self::durable).
    ///
    /// # Errors
    /// [`QueueError::Json`], and as [`DurableQueue::enqueue`].
    pub async fn enqueue<A: Serialize + ?Sized>(
        &self,
        name: impl Into<Arc<str>>,
        arguments: &A,
    ) -> Result<Enqueued, QueueError> {
        // Created before the await, so that `arguments` need not be `Sync`.
        let task = NewTask::json(name, arguments);
        self.durable().enqueue(task?).await
    }

    /// Returns the durable queue, to wait for, inspect, cancel and schedule tasks.
    #[must_use]
    pub fn durable(&self) -> &DurableQueue {
        &self.queue
    }

    /// Starts no more tasks, ends running ones as `drain` says, and then closes the scheduler and
    /// the queue.
    ///
    /// Queued tasks stay in the queue for the next process. [`Drain::Finish`] and
    /// [`Drain::FinishRunning`] wait for running ones; [`Drain::Now`] cancels them and returns them
    /// to the queue without using up an attempt, except that a task with a single attempt is dead.
    /// Other tasks of the scheduler end as in [`TaskScheduler::shutdown`], which also describes the
    /// report.
    ///
    /// # Examples
    /// ```
    /// use tripod_queue::{DurableQueue, TaskQueue, TaskState};
    /// use tripod_scheduler::{Drain, TaskScheduler};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let queue = TaskQueue::new(DurableQueue::open(directory.path())?, &scheduler)?;
    /// queue.register("watch", async |_, ()| Ok(std::future::pending::<u32>().await)).await?;
    /// let added = queue.enqueue("watch", &()).await?;
    ///
    /// queue.shutdown(Drain::Now).await;
    /// assert_eq!(queue.durable().task(added.id).map(|task| task.state), Some(TaskState::Queued));
    /// # Ok(())
    /// # }
    /// ```
    pub fn shutdown(&self, drain: Drain) -> Shutdown {
        Shutdown::new(Arc::clone(&self.owner), drain)
    }
}

impl fmt::Debug for LeaseThreadOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LeaseThreadOwner").finish_non_exhaustive()
    }
}

/// A handler with its options, registered when this is awaited; created by [`TaskQueue::register`].
///
/// # Examples
/// ```
/// use std::time::Duration;
/// use tripod_queue::{DurableQueue, TaskQueue};
/// use tripod_scheduler::TaskScheduler;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let directory = tempfile::tempdir()?;
/// let scheduler = TaskScheduler::builder().build()?;
/// let queue = TaskQueue::new(DurableQueue::open(directory.path())?, &scheduler)?;
/// queue
///     .register("encode", async |_, film: String| Ok(film.replace("mov", "mkv")))
///     .concurrency(2)
///     .cancel_grace(Duration::from_secs(5))
///     .lease(Duration::from_secs(30))
///     .await?;
/// assert_eq!(scheduler.kind_concurrency("encode"), Some(2));
/// # Ok(())
/// # }
/// ```
#[must_use = "a handler gets no tasks before its registration is awaited"]
pub struct Registration<'a> {
    owner: &'a LeaseThreadOwner,
    handler: Handler,
}

impl<'a> Registration<'a> {
    fn new<A, R, W>(
        owner: &'a LeaseThreadOwner,
        queue: Arc<str>,
        handler: impl Fn(Attempt, A) -> W + Send + Sync + 'static,
    ) -> Self
    where
        A: DeserializeOwned,
        R: Serialize,
        W: Future<Output = Result<R, Failure>> + Send + 'static,
    {
        let run = move |attempt: Attempt| -> lease_worker::HandlerFuture {
            let work = attempt.arguments().map(|arguments| handler(attempt, arguments));
            Box::pin(async move { Ok(to_json("result", &work?.await?)?) })
        };
        let concurrency = thread::available_parallelism().map_or(1, |threads| threads.get() as u32);
        let handler = Handler {
            name: Arc::clone(&queue),
            queue,
            kind: None,
            run: Box::new(run),
            concurrency,
            memory_bytes: 0,
            cancel_grace: Duration::ZERO,
            lease: Duration::from_secs(60),
        };
        Self { owner, handler }
    }

    /// Gives the handler only the tasks of this [kind](NewTask::kind); default: all tasks of its
    /// queue.
    ///
    /// A queue can have a handler for each kind, and other kinds are left to other workers. In the
    /// scheduler, the tasks have the kind `QUEUE/KIND`. The registration fails with
    /// [`QueueError::MixedHandlers`] if the queue would have handlers both with and without a kind.
    pub fn kind(mut self, kind: impl Into<Arc<str>>) -> Self {
        let kind = kind.into();
        self.handler.name = format!("{}/{kind}", self.handler.queue).into();
        self.handler.kind = Some(kind);
        self
    }

    /// Sets the maximum number of concurrent tasks of the handler; default: the available
    /// parallelism, and 0 counts as 1.
    ///
    /// This replaces the concurrency limit of the handler's kind in the scheduler, which is `QUEUE`
    /// or `QUEUE/KIND`.
    pub fn concurrency(mut self, tasks: u32) -> Self {
        self.handler.concurrency = tasks.max(1);
        self
    }

    /// Sets the bytes of memory reserved for each task before it starts; default: 0.
    ///
    /// This requires a scheduler with a memory manager. An attempt that needs more than the whole
    /// budget fails.
    pub fn memory_bytes(mut self, bytes: u64) -> Self {
        self.handler.memory_bytes = bytes;
        self
    }

    /// Sets how long a cancelled task may continue before it is dropped, as [for all
    /// tasks](tripod_scheduler::Task::cancel_grace); default: zero, which drops it at its next
    /// await.
    pub fn cancel_grace(mut self, grace: Duration) -> Self {
        self.handler.cancel_grace = grace;
        self
    }

    /// Sets the lease time of a task; default: 60 s, at least 10 ms. The lease is renewed three
    /// times in that period, whatever the handler does.
    pub fn lease(mut self, duration: Duration) -> Self {
        self.handler.lease = duration.max(Duration::from_millis(10));
        self
    }

    async fn complete(self) -> Result<(), QueueError> {
        let Self { owner, handler } = self;
        owner.source.create(&handler.queue).await?;
        let queue = Arc::clone(&handler.queue);
        let has_kind = handler.kind.is_some();
        let mut has_kinds = owner.has_kinds.lock().unwrap_or_else(PoisonError::into_inner);
        if *has_kinds.entry(Arc::clone(&queue)).or_insert(has_kind) != has_kind {
            return Err(QueueError::MixedHandlers { queue });
        }
        drop(has_kinds);
        let limits = KindLimits::new().concurrency(handler.concurrency);
        owner.scheduler.limit_kind(Arc::clone(&handler.name), limits);
        let registered = owner.lease_worker.send(LeaseEvent::Register(Arc::new(handler)));
        registered.map_err(|_| QueueError::Closed)
    }
}

impl<'a> IntoFuture for Registration<'a> {
    type Output = Result<(), QueueError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send + 'a>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.complete())
    }
}

impl fmt::Debug for Registration<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Handler { queue, kind, concurrency, memory_bytes, .. } = &self.handler;
        f.debug_struct("Registration")
            .field("queue", queue)
            .field("kind", kind)
            .field("concurrency", concurrency)
            .field("memory_bytes", memory_bytes)
            .finish_non_exhaustive()
    }
}
