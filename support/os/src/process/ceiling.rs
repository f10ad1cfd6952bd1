//! The ceiling: a limit in the kernel that keeps commands from taking the last memory of the
//! machine.
//!
//! Other programs grow and shrink, so each caller of Tripod recomputes the ceiling from the same
//! figures.

use std::path::Path;

use super::cgroup::{read_number, resident_bytes};
use crate::capacity;
use crate::headroom::MachineMemory;

/// The memory that the ceiling keeps free for other programs, out of the `capacity_bytes` that
/// commands use or could get. With less, the kernel drops the code of running programs, and the
/// desktop stalls.
fn reserve_bytes(capacity_bytes: u64) -> u64 {
    (capacity_bytes / 20).clamp(16 << 20, 2 << 30)
}

/// The ceiling that `group` should have now; `None` if the kernel does not report the figures.
pub(super) fn due_bytes(group: &Path) -> Option<u64> {
    let MachineMemory { available_bytes, total_bytes, .. } = capacity::machine()?;
    let present_bytes = read_number(group, "memory.max").unwrap_or(u64::MAX);
    Some(renewed(present_bytes, resident_bytes(group)?, available_bytes, total_bytes))
}

fn renewed(present_bytes: u64, used_bytes: u64, available_bytes: u64, total_bytes: u64) -> u64 {
    let capacity_bytes = used_bytes + available_bytes;
    let reserve_bytes = reserve_bytes(capacity_bytes);
    // When another program takes the memory, commands keep what they have, and a little room.
    let kept_bytes = present_bytes.min(used_bytes + reserve_bytes).max(total_bytes / 16);
    let bytes = capacity_bytes.saturating_sub(reserve_bytes).max(kept_bytes);
    if bytes.abs_diff(present_bytes) > reserve_bytes / 8 { bytes } else { present_bytes }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_ceiling_follows_other_programs_and_never_a_runaway() {
        let renewed_mib = |present: u64, used: u64, available: u64| {
            super::renewed(present << 20, used << 20, available << 20, 16_000 << 20) >> 20
        };
        assert_eq!(renewed_mib(1 << 40, 0, 10_000), 9500);
        assert_eq!(renewed_mib(9500, 9500, 500), 9500, "a runaway has reached it");
        assert_eq!(renewed_mib(9500, 2000, 12_000), 13_300, "the browser has ended");
        assert_eq!(renewed_mib(9500, 2000, 0), 2100, "the browser has taken the rest");
    }
}
