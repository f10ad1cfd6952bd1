//! What a member measures of its machine, and when the machine counts as short of memory.

use std::time::Duration;

use super::pool::MACHINE;
use crate::tuning::{self, STALLED_PERCENT};

/// A member's measurements of the machine, which do not come from the ledger.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Readings {
    pub now: Duration,
    /// The control group of the member; 0 if none limits its memory.
    pub group: u64,
    /// The memory that is available in the member's control group; `u64::MAX` if it could not be
    /// read, which triggers no action.
    pub available_bytes: u64,
    /// The memory that is available on the whole machine.
    pub machine_available_bytes: u64,
    /// The part of the last 10 seconds in which all processes were stalled on memory.
    pub stalled_percent: u8,
    /// How many jobs all commands may run together.
    pub jobs: u16,
}

/// The memory that other programs leave.
#[derive(Debug, Clone, Copy)]
pub(super) struct AvailableMemory {
    pub(super) available_bytes: u64,
    /// How much has to stay available to other programs.
    pub(super) machine_reserve_bytes: u64,
    pub(super) stalled_percent: u8,
}

impl Readings {
    /// The memory supply of the control `group` with this budget. Only the group's own members can
    /// measure it, so other members treat it as unlimited. Every member can measure the machine.
    pub(super) fn supply(&self, group: u64, budget_bytes: u64) -> AvailableMemory {
        let machine_reserve_bytes = tuning::machine_reserve_bytes(budget_bytes);
        let (available_bytes, stalled_percent) = if group == self.group {
            (self.available_bytes, self.stalled_percent)
        } else if group == MACHINE {
            (self.machine_available_bytes, 0)
        } else {
            (u64::MAX, 0)
        };
        AvailableMemory { available_bytes, machine_reserve_bytes, stalled_percent }
    }
}

impl AvailableMemory {
    pub(super) fn is_stalled(self) -> bool {
        self.stalled_percent >= STALLED_PERCENT
    }

    /// The memory for new commands, once the running ones have allocated their `unallocated_bytes`.
    pub(super) fn room_bytes(self, unallocated_bytes: u64) -> u64 {
        self.available_bytes.saturating_sub(self.machine_reserve_bytes + unallocated_bytes)
    }
}
