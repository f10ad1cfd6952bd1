//! A task as stored in the table: small while it waits, with boxes for rarely used fields.

use std::collections::BTreeSet;
use std::sync::Arc;

use tripod_scheduler::Priority;

use super::failures::FailedAttempt;
use super::family::FlowFields;
use super::history::{Past, SuccessfulStart};
use crate::codec::{Decode, DecodeError, Encode, record};
use crate::task::{Attempts, EndInfo, LeaseInfo, TaskId, TaskState, Unique};
use crate::task_flags::{TaskFlags, decode_extended, encode_extended};
use crate::time::Timestamp;

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Task {
    /// The index of its queue.
    pub(super) queue: u32,
    pub(super) state: TaskState,
    pub(super) priority: Priority,
    pub(super) marks: TaskFlags,
    pub(super) attempts: u32,
    pub(super) rule: Attempts,
    pub(super) timeout_ms: u64,
    pub(super) added_at: Timestamp,
    /// The earliest start. Together with its ID, this is its position in the ready queue.
    pub(super) due: Timestamp,
    pub(super) kind: Arc<str>,
    pub(super) payload: Arc<[u8]>,
    /// Present exactly while the task is leased.
    pub(super) lease: Option<Box<LeaseInfo>>,
    pub(super) end: Option<Box<EndInfo>>,
    pub(super) cold: Option<Box<ColdFields>>,
}

/// The fields of a task that level 6 has added, wherever they are in memory.
#[derive(Debug, Default, PartialEq)]
struct Extension {
    marks: TaskFlags,
    run: Option<SuccessfulStart>,
    past: Option<Box<Past>>,
    /// The peak of each failure; empty if none is known.
    peaks_kib: Vec<u32>,
}

record!(Extension { marks, run, past, peaks_kib });

impl Encode for Task {
    fn encode(&self, out: &mut Vec<u8>) {
        let peaks_kib = self.failures().iter().map(|failure| failure.peak_kib);
        let has_peaks = peaks_kib.clone().any(|kib| kib > 0);
        let extension = Extension {
            marks: self.marks,
            run: self.end.as_ref().and_then(|end| end.run.clone()),
            past: self.cold.as_ref().and_then(|cold| cold.past.clone()),
            peaks_kib: peaks_kib.filter(|_| has_peaks).collect(),
        };
        self.queue.encode(out);
        self.state.encode(out);
        encode_extended(self.priority, &extension, out);
        let Self {
            attempts, rule, timeout_ms, added_at, due, kind, payload, lease, end, cold, ..
        } = self;
        let rest: [&dyn Encode; 10] =
            [attempts, rule, timeout_ms, added_at, due, kind, payload, lease, end, cold];
        rest.iter().for_each(|field| field.encode(out));
        if let Some(lease) = lease.as_ref().filter(|_| self.marks.has(TaskFlags::OUTAGE)) {
            lease.back_after_ms.encode(out);
        }
    }
}

impl Decode for Task {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let (queue, state) = Decode::decode(input)?;
        let (priority, Extension { marks, run, past, peaks_kib }) = decode_extended(input)?;
        let mut task = Self {
            queue,
            state,
            priority,
            marks,
            attempts: Decode::decode(input)?,
            rule: Decode::decode(input)?,
            timeout_ms: Decode::decode(input)?,
            added_at: Decode::decode(input)?,
            due: Decode::decode(input)?,
            kind: Decode::decode(input)?,
            payload: Decode::decode(input)?,
            lease: Decode::decode(input)?,
            end: Decode::decode(input)?,
            cold: Decode::decode(input)?,
        };
        if let Some(lease) = task.lease.as_mut().filter(|_| marks.has(TaskFlags::OUTAGE)) {
            lease.back_after_ms = Decode::decode(input)?;
        }
        if let Some(end) = &mut task.end {
            end.run = run;
        }
        if let Some(cold) = &mut task.cold {
            cold.past = past;
            cold.failures.iter_mut().zip(peaks_kib).for_each(|(it, kib)| it.peak_kib = kib);
        }
        Ok(task)
    }
}

/// Fields that few tasks have.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ColdFields {
    pub(super) key: Option<Arc<str>>,
    pub(super) unique: Option<Unique>,
    pub(super) labels: Vec<(Arc<str>, Arc<str>)>,
    /// All dependencies of the task.
    pub(super) after: Vec<TaskId>,
    /// The dependencies that have not succeeded yet.
    pub(super) waits_for: BTreeSet<TaskId>,
    /// The tasks that wait for this one to succeed. Emptied when it does.
    pub(super) needed_by: BTreeSet<TaskId>,
    /// The task's retention is over, and it is kept only for its unique key, without payload or
    /// result.
    pub(super) is_stub: bool,
    pub(super) failures: Vec<FailedAttempt>,
    pub(super) family: Option<Box<FlowFields>>,
    /// It is encoded with the task's other fields of level 6.
    pub(super) past: Option<Box<Past>>,
}

/// A tag in the encoding of `ColdFields`, the fields that few tasks have. The tag says which
/// optional data follows, and this value means none. Snapshots of version 1 have a flag in its
/// place, so they use only `NOTHING` and `STUB`.
const NOTHING: u8 = 0;
const STUB: u8 = 1;
const FAILURES: u8 = 2;
/// The tag that says that the failures and then the family follow. Only commands of level 3 give a
/// task a family.
const FAMILY: u8 = 3;

impl Encode for ColdFields {
    fn encode(&self, out: &mut Vec<u8>) {
        let Self {
            key,
            unique,
            labels,
            after,
            waits_for,
            needed_by,
            is_stub,
            failures,
            family,
            ..
        } = self;
        let fields: [&dyn Encode; 6] = [key, unique, labels, after, waits_for, needed_by];
        fields.iter().for_each(|field| field.encode(out));
        match family {
            _ if *is_stub => out.push(STUB),
            Some(family) => {
                out.push(FAMILY);
                failures.encode(out);
                family.encode(out);
            }
            None if failures.is_empty() => out.push(NOTHING),
            None => {
                out.push(FAILURES);
                failures.encode(out);
            }
        }
    }
}

impl Decode for ColdFields {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let (key, unique) = Decode::decode(input)?;
        let (labels, after) = Decode::decode(input)?;
        let (waits_for, needed_by) = Decode::decode(input)?;
        let (is_stub, failures, family) = match u8::decode(input)? {
            NOTHING => (false, Vec::new(), None),
            STUB => (true, Vec::new(), None),
            FAILURES => (false, Vec::decode(input)?, None),
            FAMILY => (false, Vec::decode(input)?, Some(Box::decode(input)?)),
            _ => return Err(DecodeError::Invalid("task")),
        };
        let past = None;
        Ok(Self {
            key,
            unique,
            labels,
            after,
            waits_for,
            needed_by,
            is_stub,
            failures,
            family,
            past,
        })
    }
}

impl Task {
    /// Whether its fields are consistent with its state.
    pub(super) fn is_whole(&self) -> bool {
        self.lease.is_some() == self.state.is_leased()
            && (self.attempts > 0 || !self.state.is_leased())
            && (self.end.is_some() || !self.state.is_final())
            && (self.waits() || self.state != TaskState::Blocked)
            && (self.state.is_final() || !self.is_stub())
            && (!self.state.is_final() || self.expires_at().is_none())
    }

    /// Whether it waits for dependencies or children.
    pub(super) fn waits(&self) -> bool {
        self.cold.as_ref().is_some_and(|cold| !cold.waits_for.is_empty())
            || self.unfinished_children() > 0
    }

    pub(super) fn key(&self) -> Option<&Arc<str>> {
        self.cold.as_ref()?.key.as_ref()
    }

    pub(super) fn unique(&self) -> Option<&Unique> {
        self.cold.as_ref()?.unique.as_ref()
    }

    /// Whether its unique key still blocks other tasks. From level 7 on, a cancel frees the key at
    /// once. A new task would otherwise be taken for the cancelled one, and never run.
    pub(super) fn is_unique_at(&self, now: Timestamp, has_level_7: bool) -> bool {
        let has_ended = self.state.is_final() || (has_level_7 && self.state == TaskState::Stopping);
        !has_ended || self.unique_until() > now
    }

    /// Until when the task's unique key stays in effect after the task has ended.
    pub(super) fn unique_until(&self) -> Timestamp {
        self.unique().map_or(Timestamp::default(), |unique| self.added_at.plus_ms(unique.window_ms))
    }

    pub(super) fn is_stub(&self) -> bool {
        self.cold.as_ref().is_some_and(|cold| cold.is_stub)
    }

    /// Whether the task has not succeeded and can never be retried.
    pub(super) fn is_lost(&self) -> bool {
        self.is_stub() && self.state != TaskState::Succeeded
    }

    /// If the task or its last attempt ended exactly `at` this time, returns the index of its queue
    /// and whether an attempt ended.
    pub(super) fn ended_at(&self, at: Timestamp) -> Option<(u32, bool)> {
        let end = self.end.as_ref().filter(|end| end.at == at)?;
        Some((self.queue, end.token > 0))
    }

    /// Whether `token` belongs to its lease.
    pub(super) fn is_held_by(&self, token: u64) -> bool {
        self.lease.as_ref().is_some_and(|lease| lease.token == token)
    }

    /// Whether `token` belongs to the last ended attempt.
    pub(super) fn was_held_by(&self, token: u64) -> bool {
        token > 0 && self.end.as_ref().is_some_and(|end| end.token == token)
    }
}
