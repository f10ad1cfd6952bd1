//! Every start of a task, and why it has ended. These are rules of level 6 (see `Action::level`).
//!
//! Most tasks start once and succeed, so that start is kept in 16 bytes, as a [`SuccessfulStart`].
//! The latest failures are the task's [failed attempts](super::failures). All other starts are in
//! its [`Past`].

use std::borrow::Borrow;
use std::sync::Arc;

use super::Table;
use super::failures::{ERROR_BYTES_MAX, FailedAttempt, shortened};
use super::record::Task;
use super::why::{Count, Seconds};
use crate::codec::{Decode, DecodeError, Encode, record, variants};
use crate::remark::Remark;
use crate::task::{TaskId, TaskState, whole_ms};
use crate::task_flags::TaskFlags;
use crate::time::Timestamp;

/// How many starts a task keeps beside its failed attempts: the first, and the latest ones.
const STARTS_MAX: usize = 100;
/// The table forgets the names of workers that no task refers to once it has this many more.
const NAMES_SPARE: usize = 1024;

/// The starts of a task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct History {
    /// The starts in their order. A lease that has not ended is the last one.
    pub starts: Vec<Start>,
    /// How many starts are no longer kept. A task keeps at least its first one, and its last 99.
    pub omitted: u32,
    /// When the task is cancelled unless it has started.
    pub expires_at: Option<Timestamp>,
}

/// One time that a worker has run a task.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Start {
    /// The number of the attempt, from 1. Only a failure uses up an attempt.
    pub attempt: u32,
    /// The name of the worker.
    pub worker: Arc<str>,
    /// When it began.
    pub started_at: Timestamp,
    /// How long it took, in milliseconds; 0 while it runs.
    pub duration_ms: u64,
    /// How it has ended.
    pub outcome: StartOutcome,
    /// The error, or else why it has ended; may be empty.
    pub detail: Arc<str>,
    /// The most memory that it has used, if its worker has told.
    pub memory_peak_bytes: Option<u64>,
}

record!(Start { attempt, worker, started_at, duration_ms, outcome, detail, memory_peak_bytes });

/// How a [`Start`] has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StartOutcome {
    /// It has not ended.
    Running,
    /// The task has succeeded.
    Succeeded,
    /// The attempt has failed.
    Failed,
    /// The task went to sleep, or began to wait for its children.
    Waited,
    /// The worker gave the task back unfinished, without using up an attempt.
    Returned,
    /// The task was cancelled.
    Cancelled,
}

variants!(StartOutcome {
    0 => Running {},
    1 => Succeeded {},
    2 => Failed {},
    3 => Waited {},
    4 => Returned {},
    5 => Cancelled {},
});

/// The start with which a task has succeeded. It has ended when the task did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SuccessfulStart {
    worker: WorkerName,
    /// At most 49 days.
    duration_ms: u32,
    peak_kib: u32,
}

record!(SuccessfulStart { worker, duration_ms, peak_kib });

/// A name that tasks share. Its pointer has half the size of an `Arc<str>`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WorkerName(Arc<Arc<str>>);

impl Borrow<str> for WorkerName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl Encode for WorkerName {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }
}

impl Decode for WorkerName {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        Ok(Self(Arc::new(Decode::decode(input)?)))
    }
}

/// The fields of a task that has started several times, or that expires.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Past {
    pub(super) starts: Vec<Start>,
    omitted: u32,
    /// Present until the task has started or ended.
    pub(super) expires_at: Option<Timestamp>,
}

record!(Past { starts, omitted, expires_at });

impl Past {
    fn add(&mut self, start: Start) {
        if self.starts.len() >= STARTS_MAX {
            self.starts.remove(1);
            self.omitted = self.omitted.saturating_add(1);
        }
        // Grow by only one, since most tasks have few starts.
        self.starts.reserve_exact(1);
        let place = self.starts.partition_point(|it| it.started_at <= start.started_at);
        self.starts.insert(place, start);
    }
}

fn peak_bytes(kib: u32) -> Option<u64> {
    (kib > 0).then(|| u64::from(kib) << 10)
}

impl From<&FailedAttempt> for Start {
    fn from(failure: &FailedAttempt) -> Self {
        Self {
            attempt: failure.attempt,
            worker: Arc::clone(&failure.worker),
            started_at: failure.at.minus_ms(failure.duration_ms),
            duration_ms: failure.duration_ms,
            outcome: StartOutcome::Failed,
            detail: Arc::clone(&failure.error),
            memory_peak_bytes: peak_bytes(failure.peak_kib),
        }
    }
}

impl Task {
    pub(super) fn past(&self) -> Option<&Past> {
        self.cold.as_ref()?.past.as_deref()
    }

    pub(super) fn past_mut(&mut self) -> &mut Past {
        self.cold.get_or_insert_default().past.get_or_insert_default()
    }

    fn running_start(&self) -> Option<Start> {
        let lease = self.lease.as_ref().filter(|_| !self.marks.has(TaskFlags::TENTATIVE))?;
        Some(Start {
            attempt: self.attempts,
            worker: Arc::clone(&lease.worker),
            started_at: lease.started_at,
            duration_ms: 0,
            outcome: StartOutcome::Running,
            detail: "".into(),
            memory_peak_bytes: None,
        })
    }

    fn successful_start(&self) -> Option<Start> {
        let end = self.end.as_ref()?;
        let SuccessfulStart { worker, duration_ms, peak_kib } = end.run.as_ref()?;
        Some(Start {
            attempt: self.attempts,
            worker: Arc::clone(&worker.0),
            started_at: end.at.minus_ms((*duration_ms).into()),
            duration_ms: (*duration_ms).into(),
            outcome: StartOutcome::Succeeded,
            detail: "".into(),
            memory_peak_bytes: peak_bytes(*peak_kib),
        })
    }
}

impl Table {
    /// Returns the starts of a task; `None` if there is no such task. Of the starts under releases
    /// that kept no history, it has only the failures.
    #[must_use]
    pub fn history(&self, id: TaskId) -> Option<History> {
        let task = self.tasks.get(id)?;
        let Past { mut starts, omitted, expires_at } = task.past().cloned().unwrap_or_default();
        starts.extend(task.failures().iter().map(Start::from));
        starts.sort_by_key(|start| (start.started_at, start.duration_ms));
        starts.extend(task.successful_start().or_else(|| task.running_start()));
        Some(History { starts, omitted, expires_at })
    }

    /// What the current command says about the end of the task's lease; `None` if the command is
    /// below level 6.
    fn remark(&self, id: TaskId) -> Option<Remark> {
        Some(self.remarks.as_ref()?.ends.get(&id).cloned().unwrap_or_default())
    }

    /// Describes the lease of a task that is about to succeed.
    pub(super) fn run_of(&mut self, id: TaskId) -> Option<SuccessfulStart> {
        let peak_kib = self.remark(id)?.peak_kib;
        let lease = self.tasks.get(id)?.lease.as_ref()?;
        let duration_ms = whole_ms(self.now.since(lease.started_at)).try_into().unwrap_or(u32::MAX);
        let worker = Arc::clone(&lease.worker);
        Some(SuccessfulStart { worker: self.worker_name(worker), duration_ms, peak_kib })
    }

    /// Lets a task from a snapshot share the name of its worker.
    pub(super) fn intern_worker(&mut self, task: &mut Task) {
        if let Some(run) = task.end.as_mut().and_then(|end| end.run.as_mut()) {
            run.worker = self.worker_name(Arc::clone(&run.worker.0));
        }
    }

    fn worker_name(&mut self, name: Arc<str>) -> WorkerName {
        if let Some(known) = self.workers.get(&*name) {
            return known.clone();
        }
        if self.workers.len() >= self.workers_max {
            self.workers.retain(|name| Arc::strong_count(&name.0) > 1);
            self.workers_max = 2 * self.workers.len() + NAMES_SPARE;
        }
        let name = WorkerName(Arc::new(name));
        self.workers.insert(name.clone());
        name
    }

    /// Records that the attempt of a leased task fails.
    pub(super) fn note_failure(&mut self, id: TaskId, error: &Arc<str>) {
        let (now, remark) = (self.now, self.remark(id));
        let Some(task) = self.tasks.get_mut(id) else { return };
        // An attempt that was asked to stop has not failed.
        if task.state == TaskState::Stopping {
            return self.note_release(id);
        }
        // Earlier levels keep only the beginning of a long error, and so lose the exception of a
        // traceback.
        let is_long = remark.is_some() && error.len() > ERROR_BYTES_MAX;
        let error = if is_long { &shortened(error, ERROR_BYTES_MAX) } else { error };
        let removed = task.note_failure(now, error, remark.as_ref().map_or(0, |it| it.peak_kib));
        if let Some(failure) = removed.filter(|_| remark.is_some() || task.past().is_some()) {
            task.past_mut().add((&failure).into());
        }
        task.forget_expiry();
    }

    /// Records that the lease of a task ends without a success or a failure.
    pub(super) fn note_release(&mut self, id: TaskId) {
        let now = self.now;
        let Some(remark) = self.remark(id).filter(|remark| !remark.is_unstarted) else { return };
        let Some(task) = self.tasks.get_mut(id) else { return };
        let Some(start) = task.running_start() else { return };
        let (outcome, detail) = match remark.reason {
            _ if task.state == TaskState::Stopping => (StartOutcome::Cancelled, String::new()),
            Some(reason) => (StartOutcome::Returned, reason.to_string()),
            None if task.unfinished_children() > 0 => {
                let children = Count(task.unfinished_children().into(), "task");
                (StartOutcome::Waited, format!("waits for {children}"))
            }
            None if task.due > now => (
                StartOutcome::Waited,
                format!("sleeps for {}", Seconds(whole_ms(task.due.since(now)))),
            ),
            None => (StartOutcome::Returned, String::new()),
        };
        task.forget_expiry();
        task.past_mut().add(Start {
            duration_ms: whole_ms(now.since(start.started_at)),
            outcome,
            detail: detail.into(),
            memory_peak_bytes: peak_bytes(remark.peak_kib),
            ..start
        });
    }
}
