//! The handle to a directory of durable tasks.

mod declare;
mod inspect;
mod save;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use tokio::sync::{broadcast, oneshot};
use tripod_memory::SystemMemory;
use tripod_metrics::{MetricsCollector, PartMetrics};

use crate::backup::Backup;
use crate::clock::{ClockSource, SystemWatch};
use crate::command::{Action, AfterFailure, Claim, QueueSettings, Schedule};
use crate::effect::{Effect, Refusal};
use crate::error::{OpenError, QueueError};
use crate::holder;
use crate::log::{LogOptions, SegmentLog};
use crate::open::restore;
use crate::policy::Policy;
use crate::remark::{Remark, Remarks};
use crate::shared::{Ask, Change, CommandResult, Durability, Engine, Lease, WriterRequest};
use crate::snapshot::SnapshotError;
use crate::snapshot_thread;
use crate::syncer;
use crate::table::{
    Filter, Page, QueueInfo, ScheduleInfo, Search, Summarizer, Summary, TASK_BYTES, Table,
    next_time, shortened,
};
use crate::task::{NewTask, TaskId, TaskInfo, TaskState, whole_ms};
use crate::telemetry::Telemetry;
use crate::time::Timestamp;
use crate::writer::{QueueLog, Writer};
pub use inspect::{Ancestors, Reach};

/// The maximum size in bytes of the tasks that one call adds, or of the steps and children that it
/// saves. A larger batch is refused.
const BATCH_BYTES_MAX: usize = 64 << 20;

/// The maximum size of a name, key or label: 1024 characters in any script. A task or step with a
/// longer one is refused.
const NAME_BYTES_MAX: usize = 4 * 1024;

/// The maximum size of a stored error message. A longer message has its middle cut out.
const ERROR_BYTES_MAX: usize = 64 << 10;

/// While memory or disk space is short, error messages are shortened to this size before they are
/// stored.
const ERROR_BYTES_MAX_IF_FULL: usize = 1 << 10;

/// The number of tasks to check before releasing the table's lock for others.
const LOOKS_MAX: usize = 4096;

/// Builds a [`DurableQueue`]; created by [`DurableQueue::builder`].
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing before open()"]
pub struct DurableQueueBuilder {
    pub(crate) directory: PathBuf,
    pub(crate) log: LogOptions,
    pub(crate) snapshot_after_bytes: u64,
    payload_bytes_max: usize,
    gathers_calls: bool,
    pub(crate) memory_bytes_max: u64,
    pub(crate) metrics: Option<MetricsCollector>,
    #[cfg(feature = "cluster")]
    pub(crate) election_timeout: Duration,
}

impl DurableQueueBuilder {
    /// Sets the size of the log files; default: 32 MiB. One or two more files are preallocated, so
    /// a queue takes at least about three times this size on disk.
    pub fn segment_bytes(mut self, bytes: u64) -> Self {
        self.log.segment_bytes = bytes;
        self
    }

    /// Sets the minimum amount of log data between snapshots; default: 64 MiB. The queue also waits
    /// until the log has twice the size of the last snapshot. The next start reads up to this much
    /// of the log.
    pub fn snapshot_after_bytes(mut self, bytes: u64) -> Self {
        self.snapshot_after_bytes = bytes;
        self
    }

    /// Sets the maximum size of a payload, a result and a progress report; default: 1 MiB.
    pub fn payload_bytes_max(mut self, bytes: usize) -> Self {
        self.payload_bytes_max = bytes.min(BATCH_BYTES_MAX);
        self
    }

    /// Sets the approximate memory limit for tasks; default: half of the memory budget of the
    /// machine or container.
    ///
    /// New tasks beyond the limit are refused with [`QueueError::MemoryFull`]. Workers can still
    /// end their tasks. To make room for the results, the queue forgets the oldest tasks that
    /// succeeded or were cancelled before their retention ends. It begins to do so when tasks take
    /// seven eighths of the limit, and stops when those ended tasks take only an eighth. Unfinished
    /// and dead tasks stay. Beyond the limit, errors are cut to 1 KiB, and new progress of a task
    /// is not stored.
    pub fn memory_bytes_max(mut self, bytes: u64) -> Self {
        self.memory_bytes_max = bytes;
        self
    }

    /// Sets whether a call waits until the other ready tokio tasks on its thread have made their
    /// calls; default: no.
    ///
    /// The calls then share one write, which saves processor time if each task has other work too,
    /// as in a server. A task must not block its thread until its call has taken effect, except
    /// within `block_in_place`: it would wait for itself. The setting has no effect on a member of
    /// a cluster.
    pub fn gather_calls(mut self, gathers: bool) -> Self {
        self.gathers_calls = gathers;
        self
    }

    /// Reports to `metrics`; default: the collector that the scheduler of its
    /// [`TaskQueue`](crate::TaskQueue) or that scheduler's memory manager was given. If those two
    /// have none, they appear in `metrics` too.
    ///
    /// The metrics are, per queue: the number of tasks in each state, how long the next one has
    /// been ready, and the number of added, ended and failed tasks; and overall, the duration of
    /// disk syncs. Use a separate collector for each directory.
    ///
    /// # Examples
    /// ```
    /// use tripod_metrics::MetricsCollector;
    /// use tripod_queue::{DurableQueue, NewTask};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// let metrics = MetricsCollector::new();
    /// let queue = DurableQueue::builder(directory.path()).metrics(&metrics).open()?;
    /// queue.enqueue(NewTask::new("default", "resize 7.png")).await?;
    /// let depth = r#"tripod_queue_tasks{queue="default",state="queued"} 1"#;
    /// assert!(metrics.encode_text().contains(depth));
    /// # Ok(())
    /// # }
    /// ```
    pub fn metrics(mut self, metrics: &MetricsCollector) -> Self {
        self.metrics = Some(metrics.clone());
        self
    }

    /// Opens the queue, and creates it if necessary.
    ///
    /// Reads the newest snapshot and the log entries after it: about a second per million tasks.
    ///
    /// # Errors
    /// [`OpenError`], for example if another process uses the directory.
    pub fn open(self) -> Result<DurableQueue, OpenError> {
        self.open_at(Box::new(SystemWatch::default()))
    }

    fn open_at(self, watch: Box<dyn ClockSource>) -> Result<DurableQueue, OpenError> {
        #[cfg(feature = "cluster")]
        crate::cluster::keep_out(&self.directory)?;
        let log = SegmentLog::open(&self.directory, self.log.clone())?;
        self.start(Box::new(log), watch)
    }

    fn start(
        self,
        mut log: Box<dyn QueueLog>,
        watch: Box<dyn ClockSource>,
    ) -> Result<DurableQueue, OpenError> {
        let restored = restore(&self.directory, &mut *log)?;
        let engine = Arc::new(Engine::new(restored.table, restored.applied, self.memory_bytes_max));
        let metrics = self.metrics.clone().unwrap_or_default();
        let telemetry = Telemetry::register(&metrics, &engine)?;
        let seconds = telemetry.sync_seconds();
        let syncs = Arc::new(syncer::SyncInbox::new());
        let (snapshot_sender, snapshot_requests) = sync_channel(1);
        let after_bytes = self.snapshot_after_bytes;
        let inbox = Arc::clone(&syncs);
        let writer =
            Writer::new(Arc::clone(&engine), log, watch, after_bytes, inbox, snapshot_sender);
        let writer = writer.reporting_to(telemetry);
        let syncer = spawn("queue-syncer", {
            let engine = Arc::clone(&engine);
            let inbox = Arc::clone(&syncs);
            move || syncer::run(&engine, &inbox, &seconds)
        })?;
        // The writer closes the syncer's inbox when it ends. Without a writer, the syncer would
        // wait for ever.
        let writer = spawn("queue-writer", move || writer.run()).inspect_err(|_| syncs.close())?;
        let snapshots = spawn("queue-snapshots", {
            let engine = Arc::clone(&engine);
            let directory = self.directory.clone();
            move || snapshot_thread::run(&engine, &directory, &snapshot_requests)
        });
        let snapshots = snapshots.inspect_err(|_| engine.close())?;
        Ok(self.into_queue(engine, &metrics, vec![writer, syncer, snapshots]))
    }

    /// Creates the handle to an engine that `threads` drive, and that reports to `metrics`.
    pub(crate) fn into_queue(
        self,
        engine: Arc<Engine>,
        metrics: &MetricsCollector,
        threads: Vec<JoinHandle<()>>,
    ) -> DurableQueue {
        let metrics = PartMetrics::new(metrics, "tripod_queue_", self.metrics.is_some());
        let Self { directory, payload_bytes_max, gathers_calls, .. } = self;
        let gathers_calls = gathers_calls && engine.front.get().is_none();
        let threads = Mutex::new(threads);
        let inner = Inner { engine, gathers_calls, directory, payload_bytes_max, metrics, threads };
        DurableQueue { inner: Arc::new(inner), durability: Durability::default(), remarks: None }
    }
}

pub(crate) fn spawn(
    name: &str,
    work: impl FnOnce() + Send + 'static,
) -> Result<JoinHandle<()>, OpenError> {
    thread::Builder::new().name(name.to_owned()).spawn(work).map_err(OpenError::Thread)
}

/// Durable tasks in named queues, stored in a directory.
///
/// Cheap to clone; clones share the queue. When the last one is dropped, all earlier requests are
/// completed, and the directory can be opened again.
///
/// Every call that changes something is an entry of the log. It takes effect completely or not at
/// all, even if its future is dropped after the first poll.
///
/// All tasks are in memory, with about 400 bytes each plus their payload and other texts. One
/// thread applies all changes.
///
/// # Failures
/// - When the disk fills up, new tasks are refused first: the queue keeps room for its next
///   snapshot and four segments of the log. Tasks can still be leased, ended and pruned. If the
///   queue's own files take most of the disk, ended tasks are forgotten early. If another program
///   takes the reserved room, the log still has one spare segment, which accepts no results above
///   1 KiB. Once that segment is full too, each change fails as a whole, and the time until there
///   is room does not count against leases.
/// - A failed `fdatasync` is not retried, since the kernel may have dropped the pages and marked
///   them clean. Callers learn that the result is unknown, and the queue must be reopened.
/// - Changes of the clock below 2 s are smoothed. After a jump forward, leases move with the clock,
///   and no task is removed for its age for up to an hour. A clock that is set back is followed at
///   once if the tasks show that the earlier time was wrong, and otherwise after an hour.
///
/// # Examples
/// ```
/// use std::time::Duration;
/// use tripod_queue::{DurableQueue, LeaseRequest, NewTask};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let directory = tempfile::tempdir()?;
/// let queue = DurableQueue::open(directory.path())?;
/// let added = queue.enqueue(NewTask::new("default", "resize 7.png")).await?;
///
/// let request = LeaseRequest::new(["default"], "worker 1", Duration::from_secs(30));
/// let lease = queue.lease(&request).await?.remove(0);
/// assert_eq!(lease.task.id, added.id);
/// queue.complete(lease.claim, "done").await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct DurableQueue {
    inner: Arc<Inner>,
    durability: Durability,
    remarks: Option<Arc<BTreeMap<TaskId, Remark>>>,
}

impl fmt::Debug for DurableQueue {
    /// Omits the tasks, which are many and may be confidential.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurableQueue")
            .field("directory", &self.inner.directory)
            .field("durability", &self.durability)
            .finish_non_exhaustive()
    }
}

#[derive(Debug)]
struct Inner {
    engine: Arc<Engine>,
    gathers_calls: bool,
    directory: PathBuf,
    payload_bytes_max: usize,
    metrics: PartMetrics,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl Inner {
    fn post(&self, request: WriterRequest) {
        if self.gathers_calls {
            self.engine.post_with_others(request);
        } else {
            self.engine.post(request);
        }
    }

    /// Waits for the writer to finish all queued requests, then runs `last`, unless the queue was
    /// already stopped.
    fn stop<T>(&self, last: impl FnOnce() -> T) -> Option<T> {
        self.engine.close();
        // Locked until everything is done, so that a concurrent stop waits too.
        let mut threads = self.threads.lock().unwrap_or_else(PoisonError::into_inner);
        let is_first = !threads.is_empty();
        for thread in threads.drain(..) {
            if thread.join().is_err() {
                tracing::error!("a thread of the queue has panicked");
            }
        }
        is_first.then(last)
    }

    /// Stops, and writes a snapshot, unless the table may contain more than is on disk. A member of
    /// a cluster writes no snapshot here, since its snapshots have another layout.
    fn close(&self) -> Result<(), SnapshotError> {
        let snapshot = || {
            if self.engine.has_failed() || self.engine.front.get().is_some() {
                Ok(())
            } else {
                snapshot_thread::take(&self.engine, &self.directory, false)
            }
        };
        self.stop(snapshot).unwrap_or(Ok(()))
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.stop(|| ());
    }
}

/// The result of adding a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Enqueued {
    /// The task.
    pub id: TaskId,
    /// False if no task was added, because an existing one has the same unique key.
    pub is_new: bool,
}

/// For each given task, its new state, or why it has not changed.
pub type Answers = Vec<Result<TaskState, Refusal>>;

/// A worker's request for tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseRequest {
    queues: Vec<Arc<str>>,
    kinds: Option<Vec<Arc<str>>>,
    worker: Arc<str>,
    owner: Option<u64>,
    tasks_max: u32,
    duration_ms: u64,
    is_tentative: bool,
}

impl LeaseRequest {
    /// Requests one task from any of `queues`, leased for `duration` unless renewed.
    ///
    /// `worker` is a name for display, and for [`DurableQueue::abandon`].
    pub fn new(
        queues: impl IntoIterator<Item = impl Into<Arc<str>>>,
        worker: impl Into<Arc<str>>,
        duration: Duration,
    ) -> Self {
        let queues = queues.into_iter().map(Into::into).collect();
        let duration_ms = whole_ms(duration).max(1);
        let worker = worker.into();
        Self {
            queues,
            kinds: None,
            worker,
            owner: None,
            tasks_max: 1,
            duration_ms,
            is_tentative: false,
        }
    }

    /// Promises to call [`begin`](DurableQueue::begin) before running a task that has a single
    /// attempt. If the lease of such a task is lost before that call, the task returns to its queue
    /// instead of dying.
    #[must_use]
    pub fn tentative(mut self) -> Self {
        self.is_tentative = true;
        self
    }

    /// Sets the maximum number of tasks; default: 1, and 0 counts as 1.
    #[must_use]
    pub fn tasks_max(mut self, tasks: u32) -> Self {
        self.tasks_max = tasks.max(1);
        self
    }

    /// Sets the owner of the leases, any number; default: none.
    ///
    /// The queue stores the owner with each lease, even across restarts, but does not check it:
    /// anyone who has the claim can end the task. A server with several clients can check the owner
    /// first; see [`Table::lease_of`].
    #[must_use]
    pub fn owner(mut self, owner: u64) -> Self {
        self.owner = Some(owner);
        self
    }

    /// Requests only tasks of these kinds; default: all. Tasks of other kinds stay in line for
    /// other workers.
    #[must_use]
    pub fn kinds(mut self, kinds: impl IntoIterator<Item = impl Into<Arc<str>>>) -> Self {
        let kinds: BTreeSet<_> = kinds.into_iter().map(Into::into).collect();
        self.kinds = Some(kinds.into_iter().collect());
        self
    }

    pub(crate) fn action(&self) -> Action {
        let Self { queues, kinds, worker, owner, tasks_max, duration_ms, is_tentative } =
            self.clone();
        let worker = holder::join(&worker, owner);
        let action = match kinds {
            None => Action::Lease { queues, worker, tasks_max, duration_ms },
            Some(kinds) => Action::LeaseKinds { queues, kinds, worker, tasks_max, duration_ms },
        };
        if is_tentative {
            action.remarked(Remarks { is_tentative, ..Remarks::default() })
        } else {
            action
        }
    }
}

impl DurableQueue {
    pub(crate) fn part_metrics(&self) -> &PartMetrics {
        &self.inner.metrics
    }

    /// Opens the queue in `directory`, and creates it if necessary.
    ///
    /// # Errors
    /// As [`DurableQueueBuilder::open`].
    pub fn open(directory: impl Into<PathBuf>) -> Result<Self, OpenError> {
        Self::builder(directory).open()
    }

    /// Returns a builder of a queue in `directory`.
    pub fn builder(directory: impl Into<PathBuf>) -> DurableQueueBuilder {
        DurableQueueBuilder {
            directory: directory.into(),
            log: LogOptions::default(),
            snapshot_after_bytes: 64 << 20,
            payload_bytes_max: 1 << 20,
            gathers_calls: false,
            memory_bytes_max: SystemMemory::new().budget_bytes().map_or(u64::MAX, |all| all / 2),
            metrics: None,
            #[cfg(feature = "cluster")]
            election_timeout: crate::cluster::ELECTION_TIMEOUT,
        }
    }

    /// Returns a handle to the same queue whose calls have this durability.
    #[must_use]
    pub fn with(&self, durability: Durability) -> Self {
        Self { durability, ..self.clone() }
    }

    /// Returns a handle that adds remarks to the [history](Table::history) of these tasks when it
    /// ends their leases.
    #[must_use]
    pub fn remarking(&self, remarks: impl IntoIterator<Item = (TaskId, Remark)>) -> Self {
        let remarks = remarks.into_iter().filter(|(_, remark)| *remark != Remark::default());
        Self { remarks: Some(Arc::new(remarks.collect())), ..self.clone() }
    }

    /// Returns the directory.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.inner.directory
    }

    pub(crate) fn is_member(&self) -> bool {
        self.inner.engine.member.get().is_some()
    }

    /// The worker name of the tasks that handlers in this process lease. The next process finds the
    /// tasks of its predecessor by this name, so each member of a cluster has its own.
    pub(crate) fn own_worker(&self) -> String {
        const NAME: &str = "in-process";
        self.inner
            .engine
            .member
            .get()
            .map_or(NAME.to_owned(), |member| format!("{NAME} on {member}"))
    }

    /// Adds a task.
    ///
    /// # Errors
    /// As [`enqueue_all`](Self::enqueue_all).
    pub async fn enqueue(&self, task: NewTask) -> Result<Enqueued, QueueError> {
        Ok(self.enqueue_all(vec![task]).await?.remove(0))
    }

    /// Adds all tasks or none; returns one result for each.
    ///
    /// # Errors
    /// [`QueueError::Refused`] if a queue does not exist, is closed or is full, or a dependency
    /// does not exist or was cancelled; [`QueueError::TooLarge`]; [`QueueError::MemoryFull`]; and
    /// the errors of every call: [`QueueError::DiskFull`], [`QueueError::Broken`],
    /// [`QueueError::Closed`].
    pub async fn enqueue_all(&self, tasks: Vec<NewTask>) -> Result<Vec<Enqueued>, QueueError> {
        if tasks.is_empty() {
            return Ok(Vec::new());
        }
        match self.check(&tasks).await {
            // A call that is sent again must learn that its tasks were added, even if they have
            // filled the queue.
            Err(_) if self.look(|table| tasks.iter().all(|task| table.has_answered(task))) => {}
            checked => checked?,
        }
        let effects = self.act(Action::Enqueue { tasks }).await?;
        let added = effects.into_iter().map(|effect| match effect {
            Effect::Added(id) => Ok(Enqueued { id, is_new: true }),
            Effect::Existing(id) => Ok(Enqueued { id, is_new: false }),
            other => Err(refusal(other)),
        });
        added.collect()
    }

    /// Leases tasks; waits until there is at least one.
    ///
    /// Workers that wait for the same queues are served first come, first served. If the future is
    /// dropped, leased tasks return to their queue.
    ///
    /// # Errors
    /// [`QueueError::Refused`] if a queue does not exist, and the errors of every call.
    pub async fn lease(&self, request: &LeaseRequest) -> Result<Vec<Lease>, QueueError> {
        self.ask_lease(request, true).await
    }

    /// Leases tasks without waiting; there may be none.
    ///
    /// # Errors
    /// As [`lease`](Self::lease).
    pub async fn try_lease(&self, request: &LeaseRequest) -> Result<Vec<Lease>, QueueError> {
        self.ask_lease(request, false).await
    }

    async fn ask_lease(
        &self,
        request: &LeaseRequest,
        waits: bool,
    ) -> Result<Vec<Lease>, QueueError> {
        let (ask, answer) = self.ask(request.action());
        self.inner.post(WriterRequest::Lease { ask, waits });
        let answer = self.answer(answer).await?;
        if let [Effect::Refused(refusal)] = &answer.effects[..] {
            return Err(refusal.clone().into());
        }
        Ok(answer.grant.map_or_else(Vec::new, |grant| grant.take()))
    }

    /// Renews leases for `duration` from now; returns the state of each task.
    ///
    /// [`TaskState::Stopping`] asks the worker to stop: the task was cancelled.
    ///
    /// # Errors
    /// The errors of every call. A lease that is no longer valid does not fail the call; the result
    /// for its task has the refusal.
    pub async fn heartbeat(
        &self,
        claims: &[Claim],
        duration: Duration,
    ) -> Result<Answers, QueueError> {
        let held = claims.iter().map(|claim| (*claim, None)).collect();
        let action = Action::Heartbeat { held, duration_ms: whole_ms(duration) };
        self.each(action, claims.len()).await
    }

    /// Says that the worker is about to run these tasks, and renews their leases like
    /// [`heartbeat`](Self::heartbeat). After a [tentative](LeaseRequest::tentative) lease, run a
    /// task with a single attempt only if the answer is [`Running`](TaskState::Running). It is safe
    /// to repeat the call.
    ///
    /// # Errors
    /// The errors of every call.
    pub async fn begin(&self, claims: &[Claim], duration: Duration) -> Result<Answers, QueueError> {
        let held = claims.iter().map(|claim| (*claim, None)).collect();
        let action = Action::Heartbeat { held, duration_ms: whole_ms(duration) };
        self.each(action.remarked(Remarks { begins: true, ..Remarks::default() }), claims.len())
            .await
    }

    /// Renews a lease and stores the task's progress, in a format of the worker's choice.
    ///
    /// # Errors
    /// [`QueueError::Refused`] if the lease is no longer valid; [`QueueError::TooLarge`]; and the
    /// errors of every call.
    pub async fn progress(
        &self,
        claim: Claim,
        progress: impl AsRef<[u8]>,
        duration: Duration,
    ) -> Result<TaskState, QueueError> {
        let progress = self.bounded("progress", progress.as_ref())?;
        let held = vec![(claim, (!self.is_short()).then_some(progress))];
        self.one(Action::Heartbeat { held, duration_ms: whole_ms(duration) }).await
    }

    /// Ends a task as succeeded. Repeating the call has no effect and returns the same result.
    /// After the task's timeout, the attempt fails instead, and the call is refused.
    ///
    /// # Errors
    /// [`QueueError::Refused`] if the lease is no longer valid; [`QueueError::TooLarge`];
    /// [`QueueError::MemoryFull`] for a result above 1 KiB that another task needs, if tasks exceed
    /// their memory by a quarter; and the errors of every call.
    pub async fn complete(
        &self,
        claim: Claim,
        result: impl AsRef<[u8]>,
    ) -> Result<TaskState, QueueError> {
        let result = self.checked_result(claim, result.as_ref())?;
        self.one(Action::Complete { held: vec![(claim, result)] }).await
    }

    /// Ends several tasks as succeeded; returns a result for each.
    ///
    /// # Errors
    /// As [`heartbeat`](Self::heartbeat), and [`QueueError::TooLarge`] and
    /// [`QueueError::MemoryFull`] as [`complete`](Self::complete).
    pub async fn complete_all(
        &self,
        results: Vec<(Claim, Vec<u8>)>,
    ) -> Result<Answers, QueueError> {
        let len = results.len();
        let held: Result<Vec<_>, QueueError> = results
            .into_iter()
            .map(|(claim, result)| Ok((claim, self.checked_result(claim, &result)?)))
            .collect();
        self.each(Action::Complete { held: held? }, len).await
    }

    /// Ends an attempt as failed; returns the new state of the task.
    ///
    /// An `error` longer than 64 KiB loses its middle, and gets a note at its end.
    ///
    /// # Errors
    /// [`QueueError::Refused`] if the lease is no longer valid, and the errors of every call.
    pub async fn fail(
        &self,
        claim: Claim,
        error: &str,
        retry: AfterFailure,
    ) -> Result<TaskState, QueueError> {
        let error = self.stored_error(error);
        self.one(Action::Fail { held: claim, error, retry }).await
    }

    /// Returns leased tasks to their queue without using up an attempt; returns a result for each.
    ///
    /// # Errors
    /// As [`heartbeat`](Self::heartbeat).
    pub async fn release(&self, claims: &[Claim]) -> Result<Answers, QueueError> {
        self.each(Action::Release { held: claims.to_vec() }, claims.len()).await
    }

    /// [Releases](Self::release) leased tasks that the worker has not begun to run. Their keys keep
    /// their turn. Rate limits get the starts back, less the part that they have regained since.
    /// Until all members of a cluster are upgraded, this is a plain release.
    ///
    /// # Errors
    /// As [`heartbeat`](Self::heartbeat).
    pub async fn decline(&self, claims: &[Claim]) -> Result<Answers, QueueError> {
        self.each(Action::Decline { held: claims.to_vec() }, claims.len()).await
    }

    /// Ends the attempts of all tasks leased to `worker` as failed. Call it when the worker is
    /// known to have ended.
    ///
    /// # Errors
    /// The errors of every call.
    pub async fn abandon(&self, worker: impl Into<Arc<str>>) -> Result<(), QueueError> {
        self.act(Action::Abandon { worker: worker.into() }).await.map(drop)
    }

    /// Cancels tasks. A leased task is cancelled when its worker has stopped, any other task at
    /// once. Unfinished children are cancelled with their parent. Returns a result for each task.
    ///
    /// # Errors
    /// As [`heartbeat`](Self::heartbeat).
    pub async fn cancel(&self, tasks: &[TaskId]) -> Result<Answers, QueueError> {
        self.each(Action::Cancel { tasks: tasks.to_vec() }, tasks.len()).await
    }

    /// Requeues dead and cancelled tasks with a fresh set of attempts; returns a result for each.
    ///
    /// Each task waits again for its dependencies. The retry is refused if a dependency had not
    /// succeeded and is no longer kept. Saved steps stay, and so does the rest of a sleep. Dead and
    /// cancelled children are retried too, unless the task has saved a step after them.
    ///
    /// # Errors
    /// As [`heartbeat`](Self::heartbeat).
    pub async fn retry(&self, tasks: &[TaskId]) -> Result<Answers, QueueError> {
        self.each(Action::Retry { tasks: tasks.to_vec() }, tasks.len()).await
    }

    /// Changes the earliest start of queued and blocked tasks; returns a result for each.
    ///
    /// # Errors
    /// As [`heartbeat`](Self::heartbeat).
    pub async fn reschedule(
        &self,
        tasks: &[TaskId],
        run_at: impl Into<Timestamp>,
    ) -> Result<Answers, QueueError> {
        let action = Action::Reschedule { tasks: tasks.to_vec(), run_at: run_at.into() };
        self.each(action, tasks.len()).await
    }

    /// Removes ended tasks before their retention ends; returns a result for each.
    ///
    /// A child cannot be removed while its parent is unfinished or dead, nor a succeeded task while
    /// such a task depends on it. A dead task that is removed in the same call does not count.
    /// Removing a task that has not succeeded cancels the tasks that wait for it.
    ///
    /// # Errors
    /// As [`heartbeat`](Self::heartbeat).
    pub async fn prune(&self, tasks: &[TaskId]) -> Result<Answers, QueueError> {
        self.each(Action::Prune { tasks: tasks.to_vec() }, tasks.len()).await
    }

    /// Changes the settings of a queue, and creates it if necessary.
    ///
    /// # Errors
    /// [`QueueError::BadName`] unless the name has 1 to 100 letters, digits and `._-`;
    /// [`QueueError::Refused`] if there are too many queues; and the errors of every call.
    pub async fn configure(
        &self,
        queue: impl Into<Arc<str>>,
        settings: QueueSettings,
    ) -> Result<(), QueueError> {
        let queue = queue.into();
        // An existing queue may have an invalid name: a cluster reserves such names, so that no
        // caller can create these queues.
        if !is_queue_name(&queue) && self.look(|table| table.queue(&queue).is_none()) {
            return Err(QueueError::BadName { name: queue });
        }
        let settings = Box::new(settings);
        self.act(Action::Configure { queue: Arc::clone(&queue), settings }).await?;
        self.remove_surplus(&queue).await
    }

    /// Removes the ended tasks beyond the limits of a queue. The removals are separate log entries,
    /// so that each version replays the log to the same table.
    async fn remove_surplus(&self, queue: &str) -> Result<(), QueueError> {
        let mut last = None;
        // Stop if the same action comes twice: its tasks cannot be removed, and the loop would
        // never end.
        while let Some(action) = self.look(|table| table.surplus(queue))
            && last.replace(action.clone()).as_ref() != Some(&action)
        {
            self.act(action).await?;
        }
        Ok(())
    }

    /// Replaces the policy of a queue. [`configure`](Self::configure) leaves it alone.
    ///
    /// # Errors
    /// [`QueueError::Refused`] if the queue or a recipient does not exist;
    /// [`QueueError::TooLarge`]; [`QueueError::NotUpgraded`]; and the errors of every call.
    pub async fn set_policy(
        &self,
        queue: impl Into<Arc<str>>,
        policy: Policy,
    ) -> Result<(), QueueError> {
        policy
            .recipients()
            .try_for_each(|recipient| self.limit("payload", recipient.fields.len()))?;
        self.act(Action::SetPolicy { queue: queue.into(), policy: Box::new(policy) })
            .await
            .map(drop)
    }

    /// Pauses or resumes a queue. A paused queue gives no tasks to workers, but accepts new ones.
    ///
    /// # Errors
    /// [`QueueError::Refused`] if the queue does not exist, and the errors of every call.
    pub async fn pause(&self, queue: impl Into<Arc<str>>, paused: bool) -> Result<(), QueueError> {
        self.act(Action::Pause { queue: queue.into(), paused }).await.map(drop)
    }

    /// Closes a queue for new tasks, so that it drains, or opens it again.
    ///
    /// # Errors
    /// As [`pause`](Self::pause).
    pub async fn close_queue(
        &self,
        queue: impl Into<Arc<str>>,
        closed: bool,
    ) -> Result<(), QueueError> {
        self.act(Action::Close { queue: queue.into(), closed }).await.map(drop)
    }

    /// Removes a queue that has no schedule and no tasks, not even ended ones, and that no other
    /// queue's [`Policy`] names as a recipient.
    ///
    /// # Errors
    /// [`QueueError::Refused`] if the queue is in use or does not exist, and the errors of every
    /// call.
    pub async fn remove_queue(&self, queue: impl Into<Arc<str>>) -> Result<(), QueueError> {
        self.act(Action::RemoveQueue { queue: queue.into() }).await.map(drop)
    }

    /// Adds `task` at each time of a cron expression in the time zone `zone`. Replaces a schedule
    /// of the same name. Returns the first time.
    ///
    /// If several scheduled times pass while this `DurableQueue` is not open, the task is added
    /// once for all of them.
    ///
    /// # Errors
    /// [`QueueError::Recurrence`] if the expression or the zone is invalid, and as
    /// [`enqueue`](Self::enqueue).
    pub async fn schedule(
        &self,
        name: impl Into<Arc<str>>,
        cron: &str,
        zone: &str,
        task: NewTask,
    ) -> Result<Timestamp, QueueError> {
        self.check(std::slice::from_ref(&task)).await?;
        let now = Timestamp::from(std::time::SystemTime::now())
            .max(self.inner.engine.state().table.now());
        let next = next_time(cron, zone, now)?;
        let schedule = Box::new(Schedule { cron: cron.into(), zone: zone.into(), task, next });
        self.act(Action::Schedule { name: name.into(), schedule }).await?;
        Ok(next)
    }

    /// Adds the task of a schedule now. Its next time stays the same.
    ///
    /// # Errors
    /// [`QueueError::Refused`] if the schedule does not exist, and as [`enqueue`](Self::enqueue).
    pub async fn run_schedule(&self, name: impl Into<Arc<str>>) -> Result<Enqueued, QueueError> {
        let name = name.into();
        let Some(task) = self.look(|table| table.scheduled_task(&name).cloned()) else {
            return Err(QueueError::Refused(Refusal::UnknownSchedule { name }));
        };
        self.enqueue(task).await
    }

    /// Pauses or resumes a schedule. A paused schedule skips its times, and stays paused if it is
    /// replaced.
    ///
    /// # Errors
    /// [`QueueError::Refused`] if the schedule does not exist, and the errors of every call.
    pub async fn pause_schedule(
        &self,
        name: impl Into<Arc<str>>,
        paused: bool,
    ) -> Result<(), QueueError> {
        self.act(Action::PauseSchedule { name: name.into(), paused }).await.map(drop)
    }

    /// Removes a schedule; tasks that it has added stay.
    ///
    /// # Errors
    /// [`QueueError::Refused`] if the schedule does not exist, and the errors of every call.
    pub async fn unschedule(&self, name: impl Into<Arc<str>>) -> Result<(), QueueError> {
        self.act(Action::Unschedule { name: name.into() }).await.map(drop)
    }

    /// Returns a task, or `None` if it does not exist or is no longer kept.
    #[must_use]
    pub fn task(&self, id: TaskId) -> Option<TaskInfo> {
        self.inner.engine.state().table.task(id)
    }

    /// Returns up to `tasks_max` tasks that match `filter`, newest first. With `below`, only tasks
    /// with a lower ID.
    ///
    /// Checks tasks until enough match, which takes about 30 ms per million. Other calls can use
    /// the table in between.
    ///
    /// # Errors
    /// [`QueueError::Refused`] if the filter names a queue that does not exist.
    pub fn tasks(
        &self,
        filter: &Filter,
        below: Option<TaskId>,
        tasks_max: usize,
    ) -> Result<Page, QueueError> {
        self.search(&filter.clone().into(), below, tasks_max)
    }

    /// As [`tasks`](Self::tasks), for a [`Search`], which can also require a text or an error.
    ///
    /// # Errors
    /// [`QueueError::Refused`] if the filter names a queue that does not exist.
    pub fn search(
        &self,
        search: &Search,
        below: Option<TaskId>,
        tasks_max: usize,
    ) -> Result<Page, QueueError> {
        let mut page = Page { tasks: Vec::new(), next: below };
        loop {
            let rest = tasks_max - page.tasks.len();
            let more = self.look(|table| table.search(search, page.next, rest, LOOKS_MAX))?;
            page.tasks.extend(more.tasks);
            page.next = more.next;
            if page.next.is_none() || page.tasks.len() == tasks_max {
                return Ok(page);
            }
        }
    }

    /// Returns how many tasks match, by state and by what they wait for, and the `errors_max` most
    /// frequent errors of their last attempts.
    ///
    /// Checks all tasks, which takes about 30 ms per million, and longer for those with errors.
    /// Other calls can use the table in between, so tasks that change meanwhile may be counted in
    /// either state.
    ///
    /// # Errors
    /// [`QueueError::Refused`] if the filter names a queue that does not exist.
    pub fn summary(&self, search: &Search, errors_max: usize) -> Result<Summary, QueueError> {
        let now = Timestamp::from(std::time::SystemTime::now());
        let mut summary = Summarizer::default();
        let mut below = None;
        loop {
            below =
                self.look(|table| table.summarize(now, search, below, LOOKS_MAX, &mut summary))?;
            if below.is_none() {
                return Ok(summary.finish(errors_max));
            }
        }
    }

    /// Returns all queues, the oldest first.
    #[must_use]
    pub fn queues(&self) -> Vec<QueueInfo> {
        self.look(|table| table.queues().collect())
    }

    /// Returns all schedules, by name.
    #[must_use]
    pub fn schedules(&self) -> Vec<ScheduleInfo> {
        self.look(|table| table.schedules().collect())
    }

    /// Calls `look` with the table and returns its result. The table is locked meanwhile, so `look`
    /// should be quick.
    pub fn look<T>(&self, look: impl FnOnce(&Table) -> T) -> T {
        look(&self.inner.engine.state().table)
    }

    /// Waits until a task has ended, and returns it; `None` if it does not exist or is no longer
    /// kept.
    ///
    /// A dead task counts as ended, even if it is retried later. If the queue is closed or fails
    /// first, the task is returned in its current state.
    pub async fn wait(&self, id: TaskId) -> Option<TaskInfo> {
        let ended = {
            let mut state = self.inner.engine.state();
            let task = state.table.task(id)?;
            if task.state.is_final() || state.is_over {
                return Some(task);
            }
            let (reply, ended) = oneshot::channel();
            let waiting = state.ends.entry(id).or_default();
            waiting.retain(|reply: &oneshot::Sender<()>| !reply.is_closed());
            waiting.push(reply);
            ended
        };
        // Whatever ended the wait, return the current state.
        let _ = ended.await;
        self.task(id)
    }

    /// Begins a backup with every change that was acknowledged so far, while the queue keeps
    /// running. A member of a cluster should catch up first. `notes` are bytes of the program's
    /// choice, which the backup keeps.
    #[must_use]
    pub fn backup(&self, notes: &[u8]) -> Backup {
        Backup::begin(Arc::clone(&self.inner.engine), notes)
    }

    /// Returns the changes of all tasks from now on, in order, once they are durable; without
    /// `Fsync` that can take 50 ms. A subscriber that falls behind by several thousand changes
    /// misses some, and the channel reports how many.
    #[must_use]
    pub fn changes(&self) -> broadcast::Receiver<Change> {
        self.inner.engine.changes.subscribe()
    }

    /// Refuses new requests, completes queued ones, and writes a snapshot to speed up the next
    /// start. A member of a cluster writes no snapshot. This closes all clones.
    pub async fn close(&self) {
        let inner = Arc::clone(&self.inner);
        match tokio::task::spawn_blocking(move || inner.close()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot write a snapshot; the next start will take longer")
            }
            Err(error) => tracing::error!(%error, "cannot close the queue"),
        }
    }

    /// Performs an action that is accepted or refused as a whole.
    async fn act(&self, action: Action) -> Result<Vec<Effect>, QueueError> {
        let (ask, answer) = self.ask(action);
        self.inner.post(WriterRequest::Act(ask));
        let mut effects = self.answer(answer).await?.effects;
        match &effects[..] {
            [Effect::Refused(_)] => Err(refusal(effects.remove(0))),
            _ => Ok(effects),
        }
    }

    /// Performs an action on one task.
    async fn one(&self, action: Action) -> Result<TaskState, QueueError> {
        match self.act(action).await?.into_iter().next() {
            Some(Effect::Done(_, state)) => Ok(state),
            Some(other) => Err(refusal(other)),
            None => Err(QueueError::Closed),
        }
    }

    /// Performs an action on `len` tasks.
    async fn each(&self, action: Action, len: usize) -> Result<Answers, QueueError> {
        let (ask, answer) = self.ask(action);
        self.inner.post(WriterRequest::Act(ask));
        let effects = self.answer(answer).await?.effects;
        Ok(effects.into_iter().take(len).map(state).collect())
    }

    fn ask(&self, action: Action) -> (Ask, oneshot::Receiver<Result<CommandResult, QueueError>>) {
        let needs_level_6 = match &action {
            Action::Enqueue { tasks } => tasks.iter().any(|task| task.delay_ms > 0),
            Action::Complete { .. }
            | Action::Fail { .. }
            | Action::Release { .. }
            | Action::Save { .. } => true,
            _ => false,
        };
        let wants_level_7 = match &action {
            Action::Enqueue { tasks } => tasks.iter().any(NewTask::wants_level_7),
            Action::Declare { .. } => true,
            _ => action.tasks_max() > 0,
        };
        let remarks = || Remarks {
            ends: self.remarks.as_deref().cloned().unwrap_or_default(),
            ..Remarks::default()
        };
        let action = if needs_level_6 { action.remarked(remarks()) } else { action };
        let action = if wants_level_7 { action.raising() } else { action };
        let (reply, answer) = oneshot::channel();
        (Ask { action, durability: self.durability, reply }, answer)
    }

    async fn answer(
        &self,
        answer: oneshot::Receiver<Result<CommandResult, QueueError>>,
    ) -> Result<CommandResult, QueueError> {
        answer.await.unwrap_or_else(|_| Err(self.inner.engine.stopped()))
    }

    /// Refuses tasks that exceed a size limit, or for which memory or disk have no room.
    async fn check(&self, tasks: &[NewTask]) -> Result<(), QueueError> {
        let Engine { memory, disk, .. } = &*self.inner.engine;
        let new_bytes = self.text_bytes(tasks)? as u64 + TASK_BYTES * tasks.len() as u64;
        memory.admit(new_bytes)?;
        self.ask_disk(|| disk.admit_tasks(memory.bytes(), new_bytes)).await
    }

    /// Runs a check against the last measurement of the disk. If it fails, measures the disk again
    /// and repeats the check, since space may have been freed.
    async fn ask_disk(&self, ask: impl Fn() -> Result<(), QueueError>) -> Result<(), QueueError> {
        if ask().is_ok() {
            return Ok(());
        }
        let (reply, looked) = oneshot::channel();
        self.inner.engine.post(WriterRequest::LookAtDisk(reply));
        let _ = looked.await;
        ask()
    }

    /// Whether memory or disk are so short that progress is dropped, and errors are shortened.
    fn is_short(&self) -> bool {
        self.inner.engine.memory.is_over() || !self.inner.engine.disk.takes_large_results()
    }

    /// Returns the total length of all payloads and names. Fails if any of them, or the total,
    /// exceeds its limit.
    fn text_bytes(&self, tasks: &[NewTask]) -> Result<usize, QueueError> {
        let mut all_bytes = 0;
        for task in tasks {
            self.limit("payload", task.payload.len())?;
            for name in task.names() {
                limit("name, key or label", name.len(), NAME_BYTES_MAX)?;
                all_bytes += name.len();
            }
            all_bytes += task.payload.len() + 10 * task.after.len();
        }
        limit("batch", all_bytes, BATCH_BYTES_MAX).map(|()| all_bytes)
    }

    fn stored_error(&self, error: &str) -> Arc<str> {
        shortened(error, if self.is_short() { ERROR_BYTES_MAX_IF_FULL } else { ERROR_BYTES_MAX })
    }

    fn checked_result(&self, claim: Claim, result: &[u8]) -> Result<Arc<[u8]>, QueueError> {
        let bounded = self.bounded("result", result)?;
        let memory = &self.inner.engine.memory;
        self.inner.engine.disk.admit_result(result.len())?;
        if memory.is_over() {
            self.look(|table| memory.admit_result(table, claim.task, result.len()))?;
        }
        Ok(bounded)
    }

    fn bounded(&self, what: &'static str, bytes: &[u8]) -> Result<Arc<[u8]>, QueueError> {
        self.limit(what, bytes.len()).map(|()| bytes.into())
    }

    fn limit(&self, what: &'static str, bytes: usize) -> Result<(), QueueError> {
        limit(what, bytes, self.inner.payload_bytes_max)
    }
}

pub(crate) fn is_queue_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    (1..=100).contains(&name.len()) && name.bytes().all(is_allowed)
}

fn limit(what: &'static str, bytes: usize, bytes_max: usize) -> Result<(), QueueError> {
    if bytes > bytes_max { Err(QueueError::TooLarge { what, bytes, bytes_max }) } else { Ok(()) }
}

/// The result for one task.
fn state(effect: Effect) -> Result<TaskState, Refusal> {
    match effect {
        Effect::Done(_, state) => Ok(state),
        Effect::Refused(refusal) => Err(refusal),
        other => unreachable!("{other:?} is not the result of a task"),
    }
}

fn refusal(effect: Effect) -> QueueError {
    match effect {
        Effect::Refused(refusal) => refusal.into(),
        other => unreachable!("{other:?} is not a refusal"),
    }
}
