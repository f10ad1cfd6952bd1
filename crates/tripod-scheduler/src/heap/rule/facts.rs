//! What the rule is told about a task, and about the memory of the process.

use tripod_memory::heap::{Load, Margin};

use super::{LITTLE_PARTS, SMALL_PARTS};
use crate::heap::forecast::HeapNeed;

/// The *headroom* is `1 / HEADROOM_PARTS` of the budget beyond it. A request that can still be
/// refused stays within it, and a task uses it without a long wait.
pub(crate) const HEADROOM_PARTS: u64 = 5;

/// A task, as the rule sees it at the moment.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct GateFacts {
    pub(crate) need: HeapNeed,
    pub(crate) size_bytes: u64,
    /// The memory that the body of the task's response is expected to hold.
    pub(crate) body_bytes: u64,
    /// The heap of the task's class, including memory that ended tasks have left behind.
    pub(crate) class_bytes: u64,
    /// How much the task's next poll adds, if the task has outgrown its forecast and goes on as
    /// before.
    pub(crate) step_bytes: u64,
    /// How much more the task may need until its end, if it has outgrown its forecast.
    pub(crate) unforeseen_bytes: u64,
    pub(crate) is_request: bool,
    /// Whether the task is a request that has grown beyond the usual need of its route.
    pub(crate) is_outlier: bool,
    /// Whether other code frees the task's memory.
    pub(crate) is_producer: bool,
    /// Whether the task frees the memory of other tasks.
    pub(crate) is_consumer: bool,
    /// Whether the task is a request that can still be refused with a 503.
    pub(crate) may_refuse: bool,
    /// Whether the task's next poll is a [trial](super::TRIAL_NS): its need is unknown, so only a
    /// few such polls may be under way at once.
    pub(crate) is_trial: bool,
    /// The most heap that a similar task has had. Unlike `need`, it is never a guess.
    pub(crate) seen_bytes: u64,
    /// Whether the task has started, and is paused only for the trials of its class.
    pub(crate) only_tries: bool,
    /// Whether the task is a request or the item of a batch, and its class already has one for each
    /// processor. No other task needs it, so it can wait.
    pub(crate) is_extra: bool,
    /// Whether the task may be quite unlike the others of its class: only its place in the source
    /// says what it is, or it is one of a crowd that has started, as sessions are. Its forecast
    /// then holds it back less long at a standstill.
    pub(crate) has_loose_forecast: bool,
    /// Whether the task's result has to wait for the result of an earlier task, which frees memory
    /// by itself.
    pub(crate) is_ahead: bool,
}

pub(crate) trait GatedTask: Clone {
    fn class(&self) -> usize;
    fn claim(&self) -> GateFacts;
    fn activity(&self) -> WorkEvidence;
}

/// The evidence that a started task is at work.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WorkEvidence {
    /// When the task last grew or was let through.
    pub(crate) moved_ns: u64,
    /// The longest time between two steps of the task's growth.
    pub(crate) gap_ns: u64,
    /// Whether the task has been polled since it has had memory, as the stage of a pipeline has.
    pub(crate) is_lively: bool,
    /// When the task ends, if it takes as long as the longest recent task of its class.
    pub(crate) ends_ns: u64,
}

/// The memory that a started task holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HeldMemory {
    /// The task's heap or its reservation, whichever is more.
    pub(crate) own_bytes: u64,
    pub(crate) outside_bytes: u64,
    /// The part of `own_bytes` and `outside_bytes` that is, or will be, the body of the task's
    /// response.
    pub(crate) body_bytes: u64,
    /// The task's native memory or its reservation for that, whichever is more, and the part that
    /// is not resident yet.
    pub(crate) native_bytes: u64,
    pub(crate) coming_native_bytes: u64,
    /// When the task's trial began.
    pub(crate) trial_ns: Option<u64>,
    /// Whether the task waits for its client to send or to read, or for its caller to poll it.
    /// That may take any time.
    pub(crate) is_with_client: bool,
}

impl HeldMemory {
    pub(in crate::heap) fn bytes(self) -> u64 {
        self.own_bytes + self.outside_bytes
    }
}

/// The time and the state of memory at the moment of a decision.
pub(crate) struct HeapSituation<'a> {
    pub(crate) now_ns: u64,
    pub(crate) load: Load,
    /// The lowest value that the heap outside of tasks has had. It consists of data that stays, for
    /// example data that `main` has loaded.
    pub(crate) initial_bytes: u64,
    /// The memory that tasks have reserved and not yet allocated.
    pub(crate) promised_bytes: u64,
    /// The resident memory of the process; `u64::MAX` if that is unknown.
    pub(crate) resident_bytes: u64,
    /// How much of the tasks' memory other code has freed so far.
    pub(crate) consumed_bytes: u64,
    pub(crate) is_strict: bool,
    /// Whether the allocator counts the heap. If not, all memory of tasks is native.
    pub(crate) is_counted: bool,
    /// Whether the control group of the process has room for the given number of additional
    /// resident bytes.
    pub(crate) fits_group: &'a dyn Fn(u64, Margin) -> bool,
}

impl HeapSituation<'_> {
    pub(super) fn small_bytes(&self) -> u64 {
        self.load.limit_bytes / SMALL_PARTS
    }

    pub(super) fn little_bytes(&self) -> u64 {
        self.load.limit_bytes / LITTLE_PARTS
    }

    /// The most that the lasting heap outside of tasks takes from tasks.
    pub(super) fn lasting_bytes_max(&self) -> u64 {
        let Load { limit_bytes, spare_bytes, .. } = self.load;
        (limit_bytes - limit_bytes / HEADROOM_PARTS).saturating_add(spare_bytes)
    }

    /// The most memory that requests may fill. The heap that existed before the first request is
    /// added, so that it cannot shut out all requests.
    pub(super) fn headroom_bytes(&self, may_exceed: bool) -> u64 {
        let Load { limit_bytes, spare_bytes, .. } = self.load;
        if self.is_strict {
            return limit_bytes;
        }
        let exemption_bytes = if may_exceed { limit_bytes / HEADROOM_PARTS } else { 0 };
        limit_bytes.saturating_add(exemption_bytes + self.initial_bytes.saturating_sub(spare_bytes))
    }

    pub(super) fn allocated_bytes(&self) -> u64 {
        let Load { used_bytes, outside_bytes, spare_bytes, .. } = self.load;
        used_bytes.saturating_sub(self.promised_bytes) + outside_bytes.saturating_sub(spare_bytes)
    }

    pub(super) fn fits_safe_limit(&self, bytes: u64) -> bool {
        (!self.is_strict || self.allocated_bytes() + bytes <= self.load.limit_bytes)
            && (self.fits_group)(bytes, Margin::Narrow)
    }
}
