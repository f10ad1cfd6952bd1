//! What the code of a worker says about a kind of task.

use std::sync::Arc;

use tripod_scheduler::RecurrenceError;

use crate::codec::{Encode, record};
use crate::command::Schedule;
use crate::table::next_time;
use crate::task::NewTask;
use crate::time::Timestamp;

/// The options and the schedules of a kind of task; see
/// [`DurableQueue::declare`](crate::DurableQueue::declare).
///
/// # Examples
/// ```
/// use tripod_queue::{Function, NewTask};
///
/// let payout = NewTask::new("default", "").kind("payout");
/// let function = Function::new(payout.clone().attempts(1)).schedule("payouts", "0 6 * * *", "UTC", payout);
/// ```
#[derive(Clone, Debug, PartialEq)]
#[must_use]
pub struct Function {
    pub(crate) options: NewTask,
    code: Arc<str>,
    changed_at: Timestamp,
    /// The times of these schedules are not computed yet.
    pub(crate) schedules: Vec<(Arc<str>, Schedule)>,
}

impl Function {
    /// Describes the tasks with the queue and the kind of `options`. They get each of its options
    /// that they lack: the priority, delay, attempts, backoff, timeout, expiry, key, unique key and
    /// labels.
    pub fn new(options: NewTask) -> Self {
        Self { options, code: "".into(), changed_at: Timestamp::default(), schedules: Vec::new() }
    }

    /// Identifies the version of the code, for example by a hash, and says when it was written.
    pub fn code(mut self, version: impl Into<Arc<str>>, changed_at: impl Into<Timestamp>) -> Self {
        (self.code, self.changed_at) = (version.into(), changed_at.into());
        self
    }

    /// Adds a schedule, with the arguments of
    /// [`DurableQueue::schedule`](crate::DurableQueue::schedule).
    pub fn schedule(
        mut self,
        name: impl Into<Arc<str>>,
        cron: &str,
        zone: &str,
        task: NewTask,
    ) -> Self {
        let next = Timestamp::default();
        self.schedules
            .push((name.into(), Schedule { cron: cron.into(), zone: zone.into(), task, next }));
        self
    }

    pub(crate) fn declaration(self, now: Timestamp) -> Result<Declaration, RecurrenceError> {
        let Self { options, code, changed_at, mut schedules } = self;
        let mut bytes = Vec::new();
        let parts: [&dyn Encode; 3] = [&options, &code, &schedules];
        parts.iter().for_each(|part| part.encode(&mut bytes));
        for (_, schedule) in &mut schedules {
            schedule.next = next_time(&schedule.cron, &schedule.zone, now)?;
        }
        Ok(Declaration { options, version: crc32c::crc32c(&bytes), changed_at, schedules })
    }
}

/// A [`Function`] as the log has it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Declaration {
    pub(crate) options: NewTask,
    /// A checksum of the options, the schedules and the code.
    pub(crate) version: u32,
    pub(crate) changed_at: Timestamp,
    pub(crate) schedules: Vec<(Arc<str>, Schedule)>,
}

record!(Declaration { options, version, changed_at, schedules });
