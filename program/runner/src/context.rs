//! The parts of the runner that all commands share.

use std::sync::Arc;

use tripod_os::process::cgroup::CommandGroups;
use tripod_os::process::reaper::Reaper;

use crate::gate::Gate;
use crate::messages::Messages;
use crate::monitor::MemoryMonitor;
use crate::sharing::Sharing;
use crate::slots::Slots;

#[derive(Debug)]
pub struct RunnerContext {
    /// The budget of the run at its start.
    pub(crate) budget_bytes: u64,
    pub reaper: Reaper,
    pub monitor: Arc<MemoryMonitor>,
    /// The parent of the commands' control groups, if the system permits them.
    pub groups: Option<CommandGroups>,
    pub slots: Slots,
    pub gate: Arc<Gate>,
    pub sharing: Sharing,
    pub(crate) messages: Messages,
}
