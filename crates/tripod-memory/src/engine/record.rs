//! The properties of a budget that are read without the engine's lock.

use std::sync::{Arc, OnceLock};

use tripod_metrics::Histogram;

use crate::accounting::handle;
use crate::accounting::ledger::{ChargeRefusal, NodeId, ROOT};
use crate::api::buffer::AcquireError;
use crate::api::buffer::Buffer;
use crate::engine::limits::LimitStatus;
use crate::engine::pointers::EnginePtr;
use crate::engine::{Denied, Engine, Shortage, local};
use crate::sync::AtomicU64;

/// The name of the topmost budget.
pub(crate) const ROOT_NAME: &str = "root";

/// The properties of a budget, and its waits.
#[derive(Debug)]
pub(crate) struct BudgetRecord {
    /// The budget's engine. `entry` is that engine's index in the per-thread tables.
    pub(crate) engine: EnginePtr,
    pub(crate) entry: u8,
    /// The bits that the handles of all this budget's buffers have in common.
    pub(crate) tag: u64,
    pub(crate) node: NodeId,
    pub(crate) parent: Option<NodeId>,
    pub(crate) name: Arc<str>,
    pub(crate) path: Arc<str>,
    pub(crate) limit_status: Arc<LimitStatus>,
    /// How many reservations without bytes refer to this budget. Changed only under the engine's
    /// lock.
    pub(crate) empties: AtomicU64,
    pub(crate) waits: Arc<WaitTimes>,
}

/// How long the requests to a budget have waited for memory.
#[derive(Debug)]
pub(crate) struct WaitTimes {
    pub(crate) budget: Arc<str>,
    /// The histogram of waiting times, which is created with the first wait.
    pub(crate) histogram: OnceLock<Histogram>,
}

impl WaitTimes {
    fn of(budget: &Arc<str>) -> Arc<Self> {
        Arc::new(Self { budget: budget.clone(), histogram: OnceLock::new() })
    }
}

impl BudgetRecord {
    pub(crate) fn root(engine: *const Engine, entry: u8, limit_bytes: u64, wipes: bool) -> Self {
        let name: Arc<str> = ROOT_NAME.into();
        Self {
            engine: EnginePtr::new(engine),
            entry,
            tag: Buffer::tag(entry, ROOT, wipes),
            node: ROOT,
            parent: None,
            waits: WaitTimes::of(&name),
            path: name.clone(),
            name,
            limit_status: LimitStatus::new(limit_bytes),
            empties: AtomicU64::new(0),
        }
    }

    pub(crate) fn child(
        parent: &Self,
        name: Arc<str>,
        node: NodeId,
        limit_bytes: u64,
        wipes: bool,
    ) -> Self {
        let path = if parent.node == ROOT {
            name.clone()
        } else {
            format!("{}/{name}", parent.path).into()
        };
        Self {
            tag: Buffer::tag(parent.entry, node, wipes || parent.wipes()),
            node,
            parent: Some(parent.node),
            name,
            waits: WaitTimes::of(&path),
            path,
            limit_status: LimitStatus::new(limit_bytes),
            empties: AtomicU64::new(0),
            engine: parent.engine,
            entry: parent.entry,
        }
    }

    /// The error for a buffer that is larger than the whole budget.
    pub(crate) fn unsatisfiable(&self, needed_bytes: u64) -> AcquireError {
        AcquireError::Unsatisfiable {
            needed_bytes,
            budget_bytes: self.limit_bytes(),
            budget: self.path.clone(),
        }
    }

    /// Explains why there is no memory for a buffer of this budget.
    pub(crate) fn acquire_error(&self, Denied { shortage, needed_bytes }: Denied) -> AcquireError {
        match shortage {
            Shortage::System => AcquireError::OutOfMemory { needed_bytes },
            Shortage::Refused(ChargeRefusal::Unsatisfiable) => self.unsatisfiable(needed_bytes),
            Shortage::Refused(ChargeRefusal::Short { node, free }) => {
                let short = self.engine.record(node);
                if needed_bytes > short.limit_bytes() {
                    return short.unsatisfiable(needed_bytes);
                }
                AcquireError::OverBudget {
                    needed_bytes,
                    free_bytes: free,
                    budget: short.path.clone(),
                }
            }
        }
    }

    /// Whether this budget's buffers are wiped on release.
    pub(crate) fn wipes(&self) -> bool {
        handle::entry(self.tag) == local::WIPING_ENTRY
    }

    pub(crate) fn limit_bytes(&self) -> u64 {
        self.limit_status.limit_bytes()
    }

    /// The most released bytes that a thread may keep charged to this budget for reuse (its
    /// *credit*). This is a small share, so that the credits of many threads leave most of the
    /// budget free.
    pub(crate) fn credit_max(&self) -> u32 {
        (self.limit_bytes() / 32).min(16 << 20) as u32
    }
}
