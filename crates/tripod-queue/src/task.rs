//! The types that describe a task, for adding and for reading.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tripod_scheduler::Priority;

use crate::codec::{Decode, DecodeError, Encode, record, variants};
use crate::holder;
use crate::numbered_key;
use crate::table::{HOOK_LABEL, SuccessfulStart};
use crate::task_flags::{TaskFlags, decode_extended, encode_extended};
use crate::time::Timestamp;

/// The ID of a task: 1 for the first one in a queue directory, and never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TaskId(u64);

impl TaskId {
    /// Creates an ID from its number.
    #[must_use]
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    /// Returns the number.
    #[must_use]
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Display for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Encode for TaskId {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }
}

impl Decode for TaskId {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        u64::decode(input).map(Self)
    }
}

/// The state of a task; `docs/task-lifecycle.md` lists the transitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TaskState {
    /// The task depends on tasks that have not succeeded yet, or waits for its children.
    Blocked,
    /// The task waits for its due time, for a limit, or for a worker.
    Queued,
    /// A worker has leased the task.
    Running,
    /// The task is being cancelled, but its worker has not confirmed that yet.
    Stopping,
    /// A worker has completed the task.
    Succeeded,
    /// The task has failed, and has no attempts left or must not be retried automatically; also
    /// known as a dead letter.
    Dead,
    /// The task was cancelled, or one of its dependencies was.
    Cancelled,
}

impl TaskState {
    /// Lists every state.
    pub const ALL: [Self; 7] = [
        Self::Blocked,
        Self::Queued,
        Self::Running,
        Self::Stopping,
        Self::Succeeded,
        Self::Dead,
        Self::Cancelled,
    ];

    /// Returns whether the task has ended. A user can still retry a dead or cancelled task.
    #[must_use]
    pub const fn is_final(self) -> bool {
        matches!(self, Self::Succeeded | Self::Dead | Self::Cancelled)
    }

    pub(crate) const fn can_be_retried(self) -> bool {
        matches!(self, Self::Dead | Self::Cancelled)
    }

    /// Returns whether a worker has leased the task.
    #[must_use]
    pub(crate) const fn is_leased(self) -> bool {
        matches!(self, Self::Running | Self::Stopping)
    }

    /// Returns the name in lower case.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Blocked => "blocked",
            Self::Queued => "queued",
            Self::Running => "running",
            Self::Stopping => "stopping",
            Self::Succeeded => "succeeded",
            Self::Dead => "dead",
            Self::Cancelled => "cancelled",
        }
    }
}

impl fmt::Display for TaskState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// The byte that stands for a state in files. These bytes must not change, even if a state is added
/// between two others.
fn state_byte(state: TaskState) -> u8 {
    match state {
        TaskState::Blocked => 0,
        TaskState::Queued => 1,
        TaskState::Running => 2,
        TaskState::Stopping => 3,
        TaskState::Succeeded => 4,
        TaskState::Dead => 5,
        TaskState::Cancelled => 6,
    }
}

impl Encode for TaskState {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(state_byte(*self));
    }
}

impl Decode for TaskState {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let byte = u8::decode(input)?;
        let found = Self::ALL.into_iter().find(|state| state_byte(*state) == byte);
        found.ok_or(DecodeError::Invalid("state"))
    }
}

/// The number of attempts, and the delay after a failure: exponential with full jitter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Attempts {
    pub(crate) max: u32,
    pub(crate) initial_ms: u32,
    pub(crate) cap_ms: u32,
}

record!(Attempts { max, initial_ms, cap_ms });

impl Attempts {
    pub(crate) fn has_default_backoff(self) -> bool {
        self == Self { max: self.max, ..Self::default() }
    }
}

impl Default for Attempts {
    fn default() -> Self {
        Self { max: 10, initial_ms: 1_000, cap_ms: 3_600_000 }
    }
}

/// A key that prevents duplicate tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Unique {
    pub(crate) key: Arc<str>,
    /// How long the key is in effect after the task was added, even if the task has ended.
    pub(crate) window_ms: u64,
}

record!(Unique { key, window_ms });

/// A dependency of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum After {
    Task {
        id: TaskId,
    },
    /// An earlier task of the same batch, given by its index.
    Earlier {
        place: u32,
    },
}

variants!(After { 0 => Task { id }, 1 => Earlier { place } });

/// A task to add to a queue.
///
/// # Examples
/// ```
/// use std::time::Duration;
/// use tripod_queue::{NewTask, Priority};
///
/// let task = NewTask::new("thumbnails", r#"{"image":7}"#)
///     .priority(Priority::High)
///     .delay(Duration::from_secs(60))
///     .attempts(3)
///     .unique("image-7", Duration::ZERO);
/// ```
#[derive(Clone, Debug, PartialEq)]
#[must_use = "a task does nothing before it is added to a queue"]
pub struct NewTask {
    pub(crate) queue: Arc<str>,
    pub(crate) kind: Arc<str>,
    pub(crate) payload: Arc<[u8]>,
    pub(crate) priority: Priority,
    pub(crate) run_at: Timestamp,
    pub(crate) delay_ms: u64,
    pub(crate) attempts: Attempts,
    /// The time limit of an attempt. With 0 there is no limit, and the attempt lasts as long as its
    /// lease is renewed.
    pub(crate) timeout_ms: u64,
    pub(crate) key: Option<Arc<str>>,
    pub(crate) unique: Option<Unique>,
    pub(crate) after: Vec<After>,
    pub(crate) labels: Vec<(Arc<str>, Arc<str>)>,
    pub(crate) extension: Extension,
}

/// The fields of a new task that level 6 has added.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Extension {
    pub(crate) marks: TaskFlags,
    pub(crate) expiry: Option<Expiry>,
}

record!(Extension { marks, expiry });

/// When a task that has not started is cancelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Expiry {
    /// This long after its earliest start.
    After {
        ms: u64,
    },
    At {
        time: Timestamp,
    },
}

variants!(Expiry { 0 => After { ms }, 1 => At { time } });

impl Expiry {
    pub(crate) fn time(self, due: Timestamp) -> Timestamp {
        match self {
            Self::After { ms } => due.plus_ms(ms),
            Self::At { time } => time,
        }
    }
}

impl Encode for NewTask {
    fn encode(&self, out: &mut Vec<u8>) {
        let Self { queue, kind, payload, run_at, delay_ms, attempts, timeout_ms, .. } = self;
        let Self { key, unique, after, labels, .. } = self;
        let first: [&dyn Encode; 3] = [queue, kind, payload];
        first.iter().for_each(|field| field.encode(out));
        encode_extended(self.priority, &self.extension, out);
        let rest: [&dyn Encode; 8] =
            [run_at, delay_ms, attempts, timeout_ms, key, unique, after, labels];
        rest.iter().for_each(|field| field.encode(out));
    }
}

impl Decode for NewTask {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let (queue, (kind, payload)) = Decode::decode(input)?;
        let (priority, extension) = decode_extended(input)?;
        Ok(Self {
            queue,
            kind,
            payload,
            priority,
            extension,
            run_at: Decode::decode(input)?,
            delay_ms: Decode::decode(input)?,
            attempts: Decode::decode(input)?,
            timeout_ms: Decode::decode(input)?,
            key: Decode::decode(input)?,
            unique: Decode::decode(input)?,
            after: Decode::decode(input)?,
            labels: Decode::decode(input)?,
        })
    }
}

impl NewTask {
    /// Creates a task for `queue`. The payload can be any bytes, by default at most 1 MiB.
    pub fn new(queue: impl Into<Arc<str>>, payload: impl AsRef<[u8]>) -> Self {
        let queue = queue.into();
        Self {
            kind: Arc::clone(&queue),
            queue,
            payload: payload.as_ref().into(),
            priority: Priority::default(),
            run_at: Timestamp::default(),
            delay_ms: 0,
            attempts: Attempts::default(),
            timeout_ms: 0,
            key: None,
            unique: None,
            after: Vec::new(),
            labels: Vec::new(),
            extension: Extension::default(),
        }
    }

    /// Sets the kind of task, by which workers and handlers can select tasks, and for searches and
    /// statistics; default: the name of the queue.
    pub fn kind(mut self, kind: impl Into<Arc<str>>) -> Self {
        self.kind = kind.into();
        self
    }

    /// Sets the priority; within a queue, tasks of higher priority start first.
    pub fn priority(mut self, priority: Priority) -> Self {
        self.priority = priority;
        self.extension.marks.set(TaskFlags::OWN_PRIORITY, priority == Priority::default());
        self
    }

    /// Sets the earliest start; default: immediately.
    pub fn run_at(mut self, time: impl Into<Timestamp>) -> Self {
        self.run_at = time.into();
        self
    }

    /// Sets the earliest start to `delay` after the task is added.
    pub fn delay(mut self, delay: Duration) -> Self {
        self.delay_ms = whole_ms(delay);
        self.extension.marks.set(TaskFlags::OWN_DELAY, self.delay_ms == 0);
        self
    }

    /// Cancels the task if it has not started within `time` after its earliest start; default: it
    /// waits for ever.
    pub fn expires(mut self, time: Duration) -> Self {
        self.extension.expiry = Some(Expiry::After { ms: whole_ms(time).max(1) });
        self
    }

    /// Cancels the task if it has not started before `time`.
    pub fn expires_at(mut self, time: impl Into<Timestamp>) -> Self {
        self.extension.expiry = Some(Expiry::At { time: time.into() });
        self
    }

    /// Sets the maximum number of attempts, including the first; default: 10, and 0 counts as 1.
    /// After that many failures, the task is [dead](TaskState::Dead).
    pub fn attempts(mut self, max: u32) -> Self {
        self.attempts.max = max.max(1);
        self.extension.marks.set(TaskFlags::OWN_ATTEMPTS, max == Attempts::default().max);
        self
    }

    /// Sets the maximum delay before a retry: `initial` after the first failure, doubled with each
    /// further failure, up to `cap`; default: 1 s and 1 h. The actual delay is a random part of
    /// that maximum.
    pub fn backoff(mut self, initial: Duration, cap: Duration) -> Self {
        let short = |duration| u32::try_from(whole_ms(duration)).unwrap_or(u32::MAX);
        self.attempts.initial_ms = short(initial);
        self.attempts.cap_ms = short(cap);
        self.extension.marks.set(TaskFlags::OWN_BACKOFF, self.attempts.has_default_backoff());
        self
    }

    /// Sets the time limit of an attempt, at least 1 ms; default: none while its worker renews the
    /// lease.
    ///
    /// Once the time is over, renewals are refused, which tells the worker to stop. The attempt
    /// fails when the worker ends its lease in any way, or after 5 s more. Until then, the task
    /// keeps its place in all limits.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout_ms = whole_ms(timeout).max(1);
        self
    }

    /// Leaves the attempts without a time limit, even if the task's [function](crate::Function) has
    /// one.
    pub fn without_timeout(mut self) -> Self {
        self.timeout_ms = 0;
        self.extension.marks.set(TaskFlags::OWN_TIMEOUT, true);
        self
    }

    /// Sets a concurrency key, such as a customer ID. A queue can limit the running tasks and the
    /// rate of starts per key, and let keys take turns.
    pub fn key(mut self, key: impl Into<Arc<str>>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Adds the task only if its queue has no unfinished task with the same `key`, and none added
    /// less than `window` ago. With a window, a call can safely be repeated after a lost response.
    /// A cancelled task counts as finished while its worker is still stopping.
    pub fn unique(mut self, key: impl Into<Arc<str>>, window: Duration) -> Self {
        self.unique = Some(Unique { key: key.into(), window_ms: whole_ms(window) });
        self
    }

    /// Makes this task start only after `task` has succeeded; can be called repeatedly.
    pub fn after(mut self, task: TaskId) -> Self {
        self.after.push(After::Task { id: task });
        self
    }

    /// Makes this task start only after another task of the same batch, given by its index from 0.
    pub fn after_earlier(mut self, place: u32) -> Self {
        self.after.push(After::Earlier { place });
        self
    }

    /// Adds a label to search for.
    pub fn label(mut self, name: impl Into<Arc<str>>, value: impl Into<Arc<str>>) -> Self {
        self.labels.push((name.into(), value.into()));
        self
    }

    /// Whether the task has the default of every option.
    pub(crate) fn is_plain(&self) -> bool {
        let plain = Self::new(Arc::clone(&self.queue), []).kind(Arc::clone(&self.kind));
        *self == Self { payload: Arc::clone(&self.payload), ..plain }
    }

    /// Whether the task has a [numbered key](crate::numbered_key) or a [hook](crate::HOOK_LABEL).
    pub(crate) fn wants_level_7(&self) -> bool {
        self.unique.as_ref().is_some_and(|it| it.key.starts_with(numbered_key::PREFIX))
            || self.has_hook()
    }

    pub(crate) fn has_hook(&self) -> bool {
        self.labels.iter().any(|(name, _)| name.starts_with(HOOK_LABEL))
    }

    pub(crate) fn is_extended(&self) -> bool {
        self.extension != Extension::default()
    }

    /// All its texts except the payload.
    pub(crate) fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        let unique = self.unique.as_ref().map(|unique| &unique.key);
        let labels = self.labels.iter().flat_map(|(name, value)| [name, value]);
        [&self.queue, &self.kind].into_iter().chain(&self.key).chain(unique).chain(labels)
    }

    /// The earliest start if it is added `now`.
    pub(crate) fn due(&self, now: Timestamp) -> Timestamp {
        self.run_at.max(now.plus_ms(self.delay_ms))
    }
}

/// The milliseconds of `duration`, rounded up.
pub(crate) fn whole_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

/// A copy of a task's data and state at one moment.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct TaskInfo {
    /// Its ID.
    pub id: TaskId,
    /// Its queue.
    pub queue: Arc<str>,
    /// Its kind.
    pub kind: Arc<str>,
    /// Its state.
    pub state: TaskState,
    /// Its priority.
    pub priority: Priority,
    /// The data for its worker; empty if the task's retention is over, and it is kept only for its
    /// unique key.
    pub payload: Arc<[u8]>,
    /// When it was added.
    pub added_at: Timestamp,
    /// The earliest start.
    pub run_at: Timestamp,
    /// The number of attempts started, not counting those that were released. Saving a step resets
    /// it to one, and a retry by hand to zero.
    pub attempts: u32,
    /// The maximum number of attempts.
    pub attempts_max: u32,
    /// The time limit of an attempt, if any.
    pub timeout: Option<Duration>,
    /// Its lease, while a worker has it.
    pub lease: Option<LeaseInfo>,
    /// How the task ended, or else how its last failed attempt ended.
    pub end: Option<EndInfo>,
    /// Its concurrency key.
    pub key: Option<Arc<str>>,
    /// Its unique key, which prevents duplicates.
    pub unique_key: Option<Arc<str>>,
    /// Its dependencies.
    pub after: Vec<TaskId>,
    /// Its labels.
    pub labels: Vec<(Arc<str>, Arc<str>)>,
    /// The parent task, if this task was added as a child.
    pub parent: Option<TaskId>,
}

/// The lease of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeaseInfo {
    /// The token that proves the lease, larger than the token of any earlier lease.
    pub token: u64,
    /// The name of the worker.
    pub worker: Arc<str>,
    /// The owner set by [`LeaseRequest::owner`](crate::LeaseRequest::owner).
    pub owner: Option<u64>,
    /// When the lease began.
    pub started_at: Timestamp,
    /// When it expires unless it is renewed.
    pub until: Timestamp,
    /// The last reported progress; empty if none.
    pub progress: Arc<[u8]>,
    /// If an outage has stopped the timeout: how long after the start the worker was back, once it
    /// is. It is encoded after the task.
    pub(crate) back_after_ms: Option<u64>,
}

/// The end of an attempt or of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EndInfo {
    /// The time of the end.
    pub at: Timestamp,
    /// The token of the attempt's lease; 0 if the task ended outside an attempt, as when it is
    /// cancelled while it waits.
    pub token: u64,
    /// The result; empty if the attempt failed.
    pub result: Arc<[u8]>,
    /// The error; empty if the attempt succeeded.
    pub error: Arc<str>,
    /// The start with which the task has succeeded. It is encoded with the task's other fields of
    /// level 6.
    pub(crate) run: Option<SuccessfulStart>,
}

impl EndInfo {
    pub(crate) fn new(at: Timestamp, token: u64, result: Arc<[u8]>, error: Arc<str>) -> Self {
        Self { at, token, result, error, run: None }
    }
}

impl Encode for LeaseInfo {
    fn encode(&self, out: &mut Vec<u8>) {
        self.token.encode(out);
        holder::join(&self.worker, self.owner).encode(out);
        self.started_at.encode(out);
        self.until.encode(out);
        self.progress.encode(out);
    }
}

impl Decode for LeaseInfo {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let token = u64::decode(input)?;
        let (worker, owner) = holder::split(&Decode::decode(input)?);
        let started_at = Decode::decode(input)?;
        let until = Decode::decode(input)?;
        let progress = Decode::decode(input)?;
        Ok(Self { token, worker, owner, started_at, until, progress, back_after_ms: None })
    }
}

record!(EndInfo { at, token, result, error } without run);
