//! What a worker tells the queue beside a request, mostly for the [history](crate::Table::history)
//! of a task.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::codec::record;
use crate::task::TaskId;

/// A reason is cut off after this many bytes.
const REASON_BYTES_MAX: usize = 256;

/// Describes how a lease ends; see [`DurableQueue::remarking`](crate::DurableQueue::remarking).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Remark {
    pub(crate) peak_kib: u32,
    pub(crate) reason: Option<Arc<str>>,
    pub(crate) is_unstarted: bool,
}

record!(Remark { peak_kib, reason, is_unstarted });

impl Remark {
    /// Sets the most memory that the task has used under the lease, if that is known.
    pub fn memory_peak_bytes(mut self, bytes: Option<u64>) -> Self {
        self.peak_kib = bytes.unwrap_or(0).div_ceil(1024).try_into().unwrap_or(u32::MAX);
        self
    }

    /// Says why the task is released, in a phrase of up to 256 bytes.
    pub fn reason(mut self, reason: &str) -> Self {
        let reason = &reason[..reason.floor_char_boundary(REASON_BYTES_MAX)];
        self.reason = (!reason.is_empty()).then(|| reason.into());
        self
    }

    /// Says whether the task is released before any of its code has run. The history leaves such a
    /// lease out.
    pub fn unstarted(mut self, is_unstarted: bool) -> Self {
        self.is_unstarted = is_unstarted;
        self
    }
}

/// The additions of level 6 to an action of an earlier level.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Remarks {
    /// For a request for leases: the worker will say when it begins a task with a single attempt.
    pub(crate) is_tentative: bool,
    /// For a heartbeat: the worker begins the tasks now.
    pub(crate) begins: bool,
    /// For the ends of leases.
    pub(crate) ends: BTreeMap<TaskId, Remark>,
}

record!(Remarks { is_tentative, begins, ends });
