//! Writing blocks to files, and removing files.
//!
//! File operations run without the locks that ticks and queries need; their results are then
//! published under these locks.

use std::collections::HashSet;
use std::fs::TryLockError;
use std::io;
use std::path::Path;
use std::sync::Arc;

use super::block::{Block, ReadError};
use super::maintain::{FlushError, MaintenanceStats, Pipeline};
use super::open::{Finding, LOCK_NAME, set_aside};
use super::{Store, lock, merge, read, write};

impl Store {
    /// Tries again to lock the directory, if locking failed when the store was opened.
    pub(super) fn take_lock(&self, pipeline: &mut Pipeline) -> Result<(), FlushError> {
        let Some(dir) = self.dir.as_ref().filter(|_| pipeline.dir_lock.is_none()) else {
            return Ok(());
        };
        let path = dir.join(LOCK_NAME);
        let locked = match self.disk.create_dir(dir) {
            Ok(()) => self.disk.lock(&path),
            Err(error) => Err(TryLockError::Error(error)),
        };
        let blocks_waiting = self.waiting().len();
        pipeline.dir_lock = Some(locked.map_err(|error| match error {
            TryLockError::WouldBlock => FlushError::InUse { path: dir.clone() },
            TryLockError::Error(source) => FlushError::Io { path, source, blocks_waiting },
        })?);
        Ok(())
    }

    /// Writes every block that is only in memory.
    pub(super) fn write_waiting(
        &self,
        dir: &Path,
        done: &mut MaintenanceStats,
    ) -> Result<(), FlushError> {
        let waiting = self.waiting();
        for (number, block) in waiting.iter().enumerate() {
            let left = waiting.len() - number;
            self.write_block(dir, block, done).map_err(|source| FlushError::Io {
                path: dir.join(block.file_name()),
                source,
                blocks_waiting: left,
            })?;
        }
        Ok(())
    }

    /// Replaces each block that has a file by a copy in memory, and removes the file.
    pub(super) fn move_files_to_memory(&self) -> Result<(), FlushError> {
        for tier in 0..self.config.tiers.len() {
            let blocks = read(&self.tiers).all[tier].blocks.clone();
            for block in blocks.into_iter().filter(|block| block.file().is_some()) {
                self.merge_group(None, tier, &[block], &mut MaintenanceStats::default())?;
            }
        }
        Ok(())
    }

    fn waiting(&self) -> Vec<Arc<Block>> {
        let tiers = read(&self.tiers);
        tiers.blocks().filter(|block| block.memory_bytes() > 0).cloned().collect()
    }

    /// Writes a block to its file, completely or not at all.
    fn write_block(
        &self,
        dir: &Path,
        block: &Block,
        done: &mut MaintenanceStats,
    ) -> io::Result<()> {
        let Some(bytes) = block.memory() else { return Ok(()) };
        let path = dir.join(block.file_name());
        self.disk.replace(&path, &bytes)?;
        block.moved_to(&path);
        done.blocks_written += 1;
        done.bytes_written += bytes.len() as u64;
        Ok(())
    }

    /// Merges small blocks in every tier, as long as there are enough of them.
    pub(super) fn merge_files(
        &self,
        dir: Option<&Path>,
        done: &mut MaintenanceStats,
    ) -> Result<(), FlushError> {
        for tier in 0..self.config.tiers.len() {
            loop {
                let group = {
                    let tiers = read(&self.tiers);
                    merge::group(&tiers.all[tier].blocks, self.config.merge_rows)
                };
                let Some(group) = group else { break };
                if !self.merge_group(dir, tier, &group, done)? {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Merges `group` into one block, writes that block to its file in `dir`, and removes the
    /// original blocks. Returns false if one of them is damaged.
    fn merge_group(
        &self,
        dir: Option<&Path>,
        tier: usize,
        group: &[Arc<Block>],
        done: &mut MaintenanceStats,
    ) -> Result<bool, FlushError> {
        let mut merged = match merge::merge(&*self.disk, group) {
            Ok(merged) => merged,
            Err(ReadError::Damaged) => return Ok(false),
            Err(ReadError::Io(path, source)) => {
                return Err(FlushError::Io { path, source, blocks_waiting: 0 });
            }
        };
        let before = read(&self.tiers).all[tier].blocks.first().cloned();
        if let Some(before) = &before {
            merged.share_series(before);
        }
        if let Some(dir) = dir {
            // If this fails, the small blocks remain.
            self.write_block(dir, &merged, done).map_err(|source| FlushError::Io {
                path: dir.join(merged.file_name()),
                source,
                blocks_waiting: 0,
            })?;
        }
        self.remove(group, Some((tier, Arc::new(merged))));
        done.blocks_merged += group.len();
        Ok(true)
    }

    /// Removes blocks from their tiers, inserts a replacement, and then removes their files.
    fn remove(&self, blocks: &[Arc<Block>], instead: Option<(usize, Arc<Block>)>) {
        let gone: HashSet<_> = blocks.iter().map(Arc::as_ptr).collect();
        {
            let mut tiers = write(&self.tiers);
            for tier_blocks in &mut tiers.all {
                tier_blocks.blocks.retain(|block| !gone.contains(&Arc::as_ptr(block)));
            }
            if let Some((tier, block)) = instead {
                tiers.all[tier].insert(block);
            }
        }
        let failures = blocks
            .iter()
            .filter_map(|block| block.file())
            .filter(|path| self.disk.remove(path).is_err())
            .count();
        lock(&self.counts).remove_failures += failures as u64;
    }

    /// Removes blocks by age, and the oldest ones beyond the limits. `waiting_bytes` is the memory
    /// of rows without a block. Files are only removed if the directory is locked, since they could
    /// belong to another process.
    pub(super) fn expire(
        &self,
        now_ms: i64,
        waiting_bytes: usize,
        may_write: bool,
        done: &mut MaintenanceStats,
    ) {
        let mut old = Vec::new();
        let mut rest = Vec::new();
        for tier_blocks in &read(&self.tiers).all {
            let oldest_ms = now_ms.saturating_sub(tier_blocks.keep_ms);
            let mine =
                tier_blocks.blocks.iter().filter(|block| may_write || block.memory_bytes() > 0);
            for block in mine {
                let list = if block.span().to_ms < oldest_ms { &mut old } else { &mut rest };
                list.push(Arc::clone(block));
            }
        }
        let excess = self.excess(rest, waiting_bytes);
        done.blocks_dropped += excess.len();
        let mut gone = [old, excess].concat();
        let hidden = self.hidden_by(&gone).into_iter();
        gone.extend(hidden.filter(|block| may_write || block.memory_bytes() > 0));
        done.blocks_expired += gone.len() - done.blocks_dropped;
        self.remove(&gone, None);
    }

    /// The older blocks that the blocks in `gone` hide, because they were recorded for the same
    /// times before the clock was set back. Their points would reappear if only `gone` were
    /// removed.
    fn hidden_by(&self, gone: &[Arc<Block>]) -> Vec<Arc<Block>> {
        let is_gone = |block: &Arc<Block>| gone.iter().any(|other| Arc::ptr_eq(block, other));
        let mut hidden = Vec::new();
        for tier_blocks in &read(&self.tiers).all {
            for (number, newer) in
                tier_blocks.blocks.iter().enumerate().filter(|(_, own)| is_gone(own))
            {
                let older = tier_blocks.blocks[..number].iter();
                let older = older.filter(|older| older.overlaps(newer) && !is_gone(older));
                hidden.extend(older.cloned());
            }
        }
        hidden.sort_by_key(Arc::as_ptr);
        hidden.dedup_by_key(|block| Arc::as_ptr(block));
        hidden
    }

    /// The oldest blocks that must be removed to meet the limits.
    fn excess(&self, mut blocks: Vec<Arc<Block>>, waiting_bytes: usize) -> Vec<Arc<Block>> {
        blocks.sort_by_key(|block| block.span().to_ms);
        let total: usize = blocks.iter().map(|block| block.memory_bytes()).sum();
        let mut memory_over = (total + waiting_bytes).saturating_sub(self.config.memory_bytes_max);
        let total: u64 = blocks.iter().map(|block| block.bytes).sum();
        let disk_over = total.saturating_sub(self.config.disk_bytes_max);
        let mut disk_over = if self.dir.is_some() { disk_over } else { 0 };
        blocks.retain(|block| {
            let memory = block.memory_bytes();
            let excess = disk_over > 0 || (memory > 0 && memory_over > 0);
            if excess {
                memory_over = memory_over.saturating_sub(memory);
                disk_over = disk_over.saturating_sub(block.bytes);
            }
            excess
        });
        blocks
    }

    /// Renames the files that queries found damaged.
    pub(super) fn set_damaged_aside(&self, done: &mut MaintenanceStats) {
        let damaged: Vec<_> = {
            let mut tiers = write(&self.tiers);
            let damaged = tiers.blocks().filter(|block| block.is_damaged()).cloned().collect();
            for tier_blocks in &mut tiers.all {
                tier_blocks.blocks.retain(|block| !block.is_damaged());
            }
            damaged
        };
        for block in damaged {
            let why = "it is not as it was when it was opened".to_owned();
            done.findings.push(match block.file() {
                Some(path) => set_aside(&*self.disk, &path, why),
                None => Finding { path: block.file_name().into(), set_aside: None, why },
            });
        }
    }
}
