//! The slow work, done without the lock for appending: rows become blocks, blocks are written to
//! files and merged, and old ones are removed.
//!
//! The order of the steps keeps the files consistent at any time. A file gets its name after it was
//! written and synced. Merged blocks are removed after the new one is durable; until they are
//! removed, the new block takes precedence. Lower resolutions are written before the rows that they
//! are derived from expire; if a crash loses them, they are derived again on opening.

use std::path::PathBuf;
use std::sync::Arc;

use super::block::Block;
use super::config::millis;
use super::disk::FileLock;
use super::downsample::Downsampler;
use super::open::Finding;
use super::row::{Row, Rows};
use super::span::Span;
use super::{Store, lock, read, write};
use crate::codec::block::Descriptor;

/// The state that [`Store::maintain`] keeps between calls.
#[derive(Debug)]
pub(super) struct Pipeline {
    /// One downsampler for every tier except the finest.
    pub(super) downsamplers: Vec<Downsampler>,
    /// The number of the next block in each tier.
    pub(super) sequences: Vec<u64>,
    pub(super) flushed_ms: Option<i64>,
    /// The number of flushes since the store was opened.
    pub(super) flushes: u32,
    /// The lock of the directory; `None` if it is not writable.
    pub(super) dir_lock: Option<FileLock>,
    /// Whether all blocks stay in memory for now, although the store has a directory.
    pub(super) is_off_disk: bool,
}

/// The results of a call of [`Store::maintain`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MaintenanceStats {
    /// The number of blocks written to files, including merged ones.
    pub blocks_written: usize,
    /// The total size of the blocks that were written.
    pub bytes_written: u64,
    /// The number of blocks that were merged into others.
    pub blocks_merged: usize,
    /// The number of blocks removed because of their age.
    pub blocks_expired: usize,
    /// The number of blocks removed early to stay within a limit.
    pub blocks_dropped: usize,
    /// Damaged files that queries found since the last call; they were renamed.
    pub findings: Vec<Finding>,
}

/// Why [`Store::maintain`] could not write files. No data is lost yet: points stay in memory, and
/// the next call retries. Beyond `memory_bytes_max` the oldest are dropped.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FlushError {
    /// A file cannot be written or read.
    #[error("{}: {source}; {blocks_waiting} blocks are only in memory", path.display())]
    Io {
        /// The path of the file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
        /// The number of blocks that are not in a file.
        blocks_waiting: usize,
    },
    /// The directory was not writable when it was opened, and another process uses it now.
    #[error("{} is in use by another process", path.display())]
    InUse {
        /// The directory.
        path: PathBuf,
    },
}

impl Store {
    /// Runs all maintenance that is due at `now_ms`: creates blocks from rows, and writes, merges
    /// and removes files.
    ///
    /// Call it often, such as every second, on a thread of your own. It does nothing until the
    /// flush interval has passed or rows fill half of the memory limit; then it takes about 100 ns
    /// per point. Ticks and queries can continue in the meantime. In a directory, the first
    /// intervals are shorter: 1 s, 2 s, 4 s and so on.
    ///
    /// # Errors
    /// [`FlushError`] if files cannot be written, which [`Store::stats`] also counts. All other
    /// maintenance is still done.
    pub fn maintain(&self, now_ms: i64) -> Result<MaintenanceStats, FlushError> {
        self.run(now_ms, false)
    }

    /// Runs all maintenance immediately, due or not. Call it before the program ends.
    ///
    /// # Errors
    /// As [`Store::maintain`].
    pub fn flush(&self, now_ms: i64) -> Result<MaintenanceStats, FlushError> {
        self.run(now_ms, true)
    }

    /// Gives the store's room on disk to others, or takes it again. With `is_off_disk`, the next
    /// [`Store::maintain`] reads all files into memory and removes them, and no file is written
    /// until this is called with `false`. `memory_bytes_max` limits the history meanwhile.
    pub fn keep_off_disk(&self, is_off_disk: bool) {
        let mut pipeline = lock(&self.pipeline);
        if std::mem::replace(&mut pipeline.is_off_disk, is_off_disk) != is_off_disk {
            pipeline.flushed_ms = None;
        }
    }

    fn run(&self, now_ms: i64, all: bool) -> Result<MaintenanceStats, FlushError> {
        let mut pipeline = lock(&self.pipeline);
        let mut done = MaintenanceStats::default();
        if !all && !self.is_due(&pipeline, now_ms) {
            return Ok(done);
        }
        pipeline.flushed_ms = Some(now_ms);
        pipeline.flushes = pipeline.flushes.saturating_add(1);
        let locked = self.take_lock(&mut pipeline);
        let may_write = locked.is_ok();
        if may_write {
            self.set_damaged_aside(&mut done);
        }
        self.seal(&mut pipeline, now_ms, all);
        let dir = self.dir.as_deref().filter(|_| !pipeline.is_off_disk);
        let written = locked
            .and_then(|()| match dir {
                Some(dir) => self.write_waiting(dir, &mut done),
                None => self.move_files_to_memory(),
            })
            .and_then(|()| self.merge_files(dir, &mut done));
        let waiting_bytes =
            pipeline.downsamplers.iter().map(|downsampler| downsampler.waiting_bytes()).sum();
        self.expire(now_ms, waiting_bytes, may_write, &mut done);
        lock(&self.catalog).purge();
        let mut counts = lock(&self.counts);
        counts.flush_failures += u64::from(written.is_err());
        counts.waiting_bytes = waiting_bytes;
        counts.add(&done);
        written.map(|()| done)
    }

    fn is_due(&self, pipeline: &Pipeline, now_ms: i64) -> bool {
        let passed = match pipeline.flushed_ms {
            // If the clock went back, the elapsed time is unknown.
            Some(flushed) if flushed <= now_ms => {
                now_ms.saturating_sub(flushed) >= self.flush_interval_ms(pipeline.flushes)
            }
            _ => true,
        };
        let recording = lock(&self.recording);
        passed
            || recording.row_count() >= self.config.merge_rows
            || recording.bytes() >= self.config.memory_bytes_max / 2
    }

    /// The time between flushes. In a directory it starts at 1 s and doubles with each flush, up to
    /// the configured interval. So even a process that keeps crashing leaves a history.
    fn flush_interval_ms(&self, flushes: u32) -> i64 {
        let interval_ms = millis(self.config.flush_interval);
        if self.dir.is_none() { interval_ms } else { interval_ms.min(1000 << flushes.min(20)) }
    }

    /// Creates blocks from the newest rows, and from the rows that lower resolutions derive from
    /// them.
    fn seal(&self, pipeline: &mut Pipeline, now_ms: i64, all: bool) {
        let (rows, mark) = lock(&self.recording).sealed(all);
        let blocks = self.blocks_of(pipeline, 0, &rows);
        {
            let mut tiers = write(&self.tiers);
            let gone = lock(&self.recording).forget(mark);
            blocks.into_iter().for_each(|block| tiers.all[0].insert(block));
            tiers.note_pending(1, &rows);
            drop(tiers);
            drop(gone);
        }
        let mut finer = rows;
        for tier in 1..self.config.tiers.len() {
            pipeline.downsamplers[tier - 1].feed(&finer);
            finer = if all || self.is_tier_due(tier, &pipeline.downsamplers[tier - 1], now_ms) {
                pipeline.downsamplers[tier - 1].drain()
            } else {
                Rows::default()
            };
            let blocks = self.blocks_of(pipeline, tier, &finer);
            let pending = pipeline.downsamplers[tier - 1].pending();
            let mut tiers = write(&self.tiers);
            blocks.into_iter().for_each(|block| tiers.all[tier].insert(block));
            tiers.all[tier].pending = pending;
            tiers.note_pending(tier + 1, &finer);
        }
    }

    /// Whether the waiting rows of a tier must be written now. That is the case if the finer rows
    /// that they were derived from may expire soon, or if enough rows are waiting.
    fn is_tier_due(&self, tier: usize, downsampler: &Downsampler, now_ms: i64) -> bool {
        let keep_ms = millis(self.config.tiers[tier - 1].keep);
        let Some(since_ms) = downsampler.waiting_since() else { return false };
        now_ms.saturating_sub(since_ms) >= keep_ms / 4
            || now_ms < since_ms
            || downsampler.waiting_rows() >= self.config.merge_rows
            || downsampler.waiting_bytes() >= self.config.memory_bytes_max / 8
    }

    fn blocks_of(&self, pipeline: &mut Pipeline, tier: usize, rows: &Rows) -> Vec<Arc<Block>> {
        let like = read(&self.tiers).all[tier].blocks.last().cloned();
        let mut blocks = Vec::new();
        for ascending in rows.ascending() {
            let descriptor = self.describe(tier, pipeline.sequences[tier], ascending);
            let Some(mut block) = Block::from_rows(ascending, &rows.table, descriptor) else {
                continue;
            };
            pipeline.sequences[tier] += 1;
            if let Some(like) = &like {
                block.share_series(like);
            }
            blocks.push(Arc::new(block));
        }
        blocks
    }

    fn describe(&self, tier: usize, sequence: u64, ascending: &[Arc<Row>]) -> Descriptor {
        let step_ms = millis(self.config.tiers[tier].step);
        let first_ms = ascending.first().map_or(0, |row| row.time_ms);
        let last_ms = ascending.last().map_or(0, |row| row.time_ms);
        let covers = match tier {
            0 => Span::new(first_ms, last_ms),
            _ => Downsampler::covers(step_ms, first_ms, last_ms),
        };
        Descriptor {
            step_ms: step_ms as u64,
            sequence_first: sequence,
            sequence_last: sequence,
            covers,
        }
    }
}
