//! Fields that only some tasks have, in an allocation of their own.

use std::sync::Arc;

use tripod_model::{Magnitude, Priority};

use super::NEVER;
use super::level::QueuePosition;
use super::limiter::{BlockedBy, Rate};
use super::slots::TaskId;

/// Tasks that are cancelled together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum CancelScope {
    /// The children of a task.
    Of(TaskId),
    /// A [`TaskGroup`](crate::TaskGroup).
    Group(u64),
}

/// Why a task is throttled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ThrottleCause {
    /// The task's kind or key is at its limit.
    Limiter(BlockedBy),
    Memory,
    /// The task's heap does not fit. The [`heap`](crate::heap) keeps the order of such tasks.
    Heap,
}

/// Options that only some tasks have, and state that the queue keeps for them.
#[derive(Clone, Debug)]
pub(crate) struct ColdFields {
    pub(crate) memory_bytes: u64,
    /// The time by which the task should start. It only affects the order of tasks.
    pub(crate) deadline_ns: u64,
    /// The earliest time at which the task may start.
    pub(crate) run_at_ns: u64,
    /// When the task expires unless it has started.
    pub(crate) expires_ns: u64,
    /// The time by which the task must have ended; otherwise it times out.
    pub(crate) end_ns: u64,
    pub(crate) tenant: Option<Arc<str>>,
    /// How much of its tenant's share the task uses up, when tenants take turns.
    pub(crate) cost: u32,
    /// The limiter of the task's kind.
    pub(crate) kind: Option<u32>,
    /// The key, and how many tasks with it may run.
    pub(crate) key: Option<(Arc<str>, u32)>,
    /// At which rate tasks with the key may start.
    pub(crate) key_rate: Option<Rate>,
    pub(crate) after: Vec<TaskId>,
    /// Whether the task runs even if a task that it depends on fails.
    pub(crate) runs_anyway: bool,
    pub(crate) families: Vec<CancelScope>,
    /// The name of the task's kind, for searches.
    pub(crate) kind_name: Option<Arc<str>>,
    pub(crate) labels: Vec<Arc<str>>,

    /// The forecast of the task's duration, if there is one.
    pub(crate) expected_ns: Option<u64>,

    /// The task's expected duration, while it is queued by that duration. `record` identifies the
    /// task in the simulations that compare shortest first with order of arrival.
    pub(super) length: Option<Magnitude>,
    pub(super) record: u32,
    /// The number of the queue of the task's tenant.
    pub(super) tenant_queue: u32,
    pub(super) position: QueuePosition,
    /// Orders tasks that were queued at the same time.
    pub(super) arrival: u32,
    /// Whether the task was throttled. If so, it goes before other tasks that were queued at the
    /// same time.
    pub(super) was_held: bool,
    /// The priority with which the task counts at its limiters while it is queued.
    pub(super) rank: Priority,
    pub(super) hold: Option<ThrottleCause>,
    pub(super) key_limiter: Option<u32>,
    /// Whether the task got its memory before a task that was already waiting for memory.
    pub(super) has_overtaken: bool,
    /// Whether the task takes no memory while a task of higher priority waits for memory.
    pub(crate) has_strict_priority: bool,
    pub(super) has_memory: bool,
    /// How many of the task's dependencies have not ended yet.
    pub(super) missing: u32,
    pub(super) dependents: Vec<TaskId>,
    pub(super) error: Option<Arc<str>>,
    /// When the task was told to stop.
    pub(super) stop_requested_ns: u64,
}

impl Default for ColdFields {
    fn default() -> Self {
        Self {
            memory_bytes: 0,

            deadline_ns: NEVER,
            run_at_ns: 0,
            expires_ns: NEVER,
            end_ns: NEVER,
            tenant: None,
            cost: 1,
            kind: None,
            key: None,
            key_rate: None,
            after: Vec::new(),
            runs_anyway: false,
            families: Vec::new(),
            kind_name: None,
            labels: Vec::new(),
            expected_ns: None,
            length: None,
            record: 0,
            tenant_queue: 0,
            position: QueuePosition::Arrival,
            arrival: 0,
            was_held: false,
            rank: Priority::Low,
            hold: None,
            key_limiter: None,
            has_overtaken: false,
            has_strict_priority: false,
            has_memory: false,
            missing: 0,
            dependents: Vec::new(),
            error: None,
            stop_requested_ns: 0,
        }
    }
}

impl ColdFields {
    pub(super) fn lacks_memory(&self) -> bool {
        self.memory_bytes > 0 && !self.has_memory
    }
}
