//! The statistics of a store.

use super::maintain::MaintenanceStats;
use super::{Store, lock, read};

/// Counters since the store was created, and current sizes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoreStats {
    /// Ticks accepted.
    pub ticks: u64,
    /// Points accepted.
    pub samples: u64,
    /// Ticks refused: not later than the previous one, or over the memory limit.
    pub ticks_dropped: u64,
    /// Points ignored because their series was retired.
    pub samples_of_retired: u64,
    /// How often the clock went back by more than a minute.
    pub clock_jumps: u64,
    /// Currently registered series.
    pub columns: usize,
    /// Current number of blocks.
    pub blocks: usize,
    /// Current size of the files.
    pub disk_bytes: u64,
    /// Current memory of points.
    pub memory_bytes: usize,
    /// Files written, including merged blocks.
    pub blocks_written: u64,
    /// Blocks removed because of their age.
    pub blocks_expired: u64,
    /// Blocks removed early to stay within a limit.
    pub blocks_dropped: u64,
    /// Files found damaged or unreadable.
    pub blocks_damaged: u64,
    /// Calls of `maintain` or `flush` that could not write files.
    pub flush_failures: u64,
    /// Files that could not be removed; they are loaded again when the directory is reopened.
    pub remove_failures: u64,
}

/// The counters of maintenance. The counters of appending are in the `Recording`.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct MaintenanceCounters {
    pub(super) blocks_written: u64,
    pub(super) blocks_expired: u64,
    pub(super) blocks_dropped: u64,
    pub(super) blocks_damaged: u64,
    pub(super) flush_failures: u64,
    pub(super) remove_failures: u64,
    /// The memory of derived rows that are not in blocks yet.
    pub(super) waiting_bytes: usize,
}

impl MaintenanceCounters {
    pub(super) fn add(&mut self, done: &MaintenanceStats) {
        self.blocks_written += done.blocks_written as u64;
        self.blocks_expired += done.blocks_expired as u64;
        self.blocks_dropped += done.blocks_dropped as u64;
        self.blocks_damaged += done.findings.len() as u64;
    }
}

impl Store {
    /// Returns the counters and sizes.
    #[must_use]
    pub fn stats(&self) -> StoreStats {
        let tiers = read(&self.tiers);
        let recording = lock(&self.recording);
        let seen = recording.counts;
        let counts = *lock(&self.counts);
        let in_files = tiers.blocks().filter(|block| block.memory_bytes() == 0);
        let in_memory: usize = tiers.blocks().map(|block| block.memory_bytes()).sum();
        StoreStats {
            ticks: seen.ticks,
            samples: seen.samples,
            ticks_dropped: seen.ticks_dropped,
            samples_of_retired: seen.samples_of_retired,
            clock_jumps: seen.clock_jumps,
            columns: recording.columns(),
            blocks: tiers.blocks().count(),
            disk_bytes: in_files.map(|block| block.bytes).sum(),
            memory_bytes: recording.bytes() + in_memory + counts.waiting_bytes,
            blocks_written: counts.blocks_written,
            blocks_expired: counts.blocks_expired,
            blocks_dropped: counts.blocks_dropped,
            blocks_damaged: counts.blocks_damaged,
            flush_failures: counts.flush_failures,
            remove_failures: counts.remove_failures,
        }
    }
}
