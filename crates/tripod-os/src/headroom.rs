//! How much memory the machine and the control groups can hold for this process, swap included.
//!
//! A `root` is the directory in which `proc` and `sys` are mounted. Outside Linux, nothing is known.

use std::path::Path;

use crate::cgroup::{Cgroup, Version};
use crate::kernel_file;

/// The memory of a Linux machine.
#[derive(Clone, Copy, Debug)]
pub struct MachineMemory {
    pub total_bytes: u64,
    /// The memory that programs can get without swapping.
    pub available_bytes: u64,
    pub free_swap_bytes: u64,
}

impl MachineMemory {
    pub fn read(root: &Path) -> Option<Self> {
        let text = kernel_file::read(root.join("proc/meminfo")).ok()?;
        let field = |key| kernel_file::kibibytes(&text, key);
        let total_bytes = field("MemTotal:")?;
        Some(Self {
            total_bytes,
            available_bytes: field("MemAvailable:")
                .map_or(total_bytes, |bytes| bytes.saturating_add(zfs_cache_bytes(root))),
            free_swap_bytes: field("SwapFree:").unwrap_or(0),
        })
    }
}

/// The part of the cache of ZFS that shrinks on demand. Linux does not count it as available.
pub(crate) fn zfs_cache_bytes(root: &Path) -> u64 {
    let text = kernel_file::read(root.join("proc/spl/kstat/zfs/arcstats")).unwrap_or_default();
    let field = |key| {
        let row = text.lines().find_map(|row| row.strip_prefix(key));
        row.and_then(|row| row.rsplit(' ').next()?.parse::<u64>().ok()).unwrap_or(0)
    };
    field("size ").saturating_sub(field("c_min "))
}

impl Cgroup {
    /// How much more the group may move to swap; `None` if the group sets no limit.
    pub fn free_swap_bytes(&self) -> Option<u64> {
        let used_bytes = |file| self.read_bytes(file).unwrap_or(0);
        if self.version == Version::V2 {
            let limit_bytes = self.read_bytes("memory.swap.max")?;
            return Some(limit_bytes.saturating_sub(used_bytes("memory.swap.current")));
        }
        let memory_bytes = self.limits().hard_bytes?;
        if self.read_bytes("memory.swappiness") == Some(0) {
            return Some(0);
        }
        // In version 1, the files `memsw` count memory and swap together.
        let both_bytes = self.read_bytes("memory.memsw.limit_in_bytes")?;
        let swapped_bytes = used_bytes("memory.memsw.usage_in_bytes")
            .saturating_sub(used_bytes("memory.usage_in_bytes"));
        Some(both_bytes.saturating_sub(memory_bytes).saturating_sub(swapped_bytes))
    }
}
