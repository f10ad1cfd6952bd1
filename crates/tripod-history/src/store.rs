//! A store of time series in memory and files.
//!
//! Guarantees:
//! - a point is returned exactly as appended, or not at all: damaged data is detected by checksums,
//!   set aside and reported;
//! - a crash loses at most the points since the last flush, and every file is complete;
//! - appending never waits for files or compression, and continues in memory if files cannot be
//!   written;
//! - files and memory stay within their limits.
//!
//! The store has no thread and no clock. Its owner appends ticks and calls [`Store::maintain`].
//!
//! A tick appends a row of plain values. At every flush, the rows become a compressed block that
//! never changes, and small blocks are merged later. Coarser tiers keep real points instead of
//! averages, so increases and peaks stay exact. Values are read with `read`, since truncating a
//! mapped file would raise a signal. A block file is called `STEP-FIRST-LAST.block`, but the store
//! relies only on the header, not on the name. The writing process locks the file `lock`.
//!
//! # Limits
//! - Points in a damaged block are lost unless another tier has them.
//! - When the clock is set back by more than a minute, the new recording hides everything that was
//!   recorded for the same times before, even series that the new recording lacks. If the clock
//!   then jumps ahead again, old points follow new points, and counters seem to restart there.
//! - When the clock jumps ahead, everything looks old and expires.
//! - A counter that resets at every tick keeps every point in every tier.
//! - A gauge that ends and restarts within one interval of a coarser tier shows no gap there.
//! - The byte limit removes the oldest blocks of all tiers together.
//! - Each block repeats its labels, with at least 15 bytes for each series.
//!
//! # Locks
//! Lock order: `pipeline` (during a whole `maintain`), `tiers`, `recording`, then `catalog` or
//! `counts`. Files are read and written only under `pipeline`.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

mod block;
mod column;
mod config;
mod disk;
mod downsample;
mod files;
mod maintain;
mod merge;
mod open;
mod recording;
mod row;
mod select;
mod span;
mod stats;
mod tiers;

use column::Catalog;
pub use column::{ColumnId, ColumnKind};
pub use config::{ConfigError, StoreConfig, Tier};
use disk::{Disk, RealDisk};
use maintain::Pipeline;
pub use maintain::{FlushError, MaintenanceStats};
pub use open::{Finding, OpenError};
use open::{LoadedStore, Unended};
pub use recording::AppendError;
use recording::Recording;
pub(crate) use span::Span;
use stats::MaintenanceCounters;
pub use stats::StoreStats;
use tiers::Tiers;

use crate::labels::Labels;

/// A store of time series, shared between threads by reference or [`Arc`].
///
/// # Examples
/// ```
/// # use tripod_history::{ColumnKind, Labels, Source, Store, StoreConfig};
/// let store = Store::in_memory(StoreConfig::default())?;
/// let requests = Labels::new([("__name__", "requests_total")]);
/// let column = store.column(&requests, ColumnKind::Cumulative);
/// for second in 1..=90 {
///     store.append(second * 1000, &[(column, second as f64 * 7.0)])?;
/// }
/// store.maintain(90_000)?;
/// let series = store.select(&[], 31_000, 60_000, 0)?;
/// assert_eq!((series[0].points.len(), series[0].points[0].value), (30, 217.0));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Store {
    config: StoreConfig,
    dir: Option<PathBuf>,
    disk: Arc<dyn Disk>,
    recording: Mutex<Recording>,
    tiers: RwLock<Tiers>,
    pipeline: Mutex<Pipeline>,
    catalog: Mutex<Catalog>,
    counts: Mutex<MaintenanceCounters>,
}

impl Store {
    /// Creates a store without files.
    ///
    /// # Errors
    /// [`ConfigError`] if the configuration is invalid.
    pub fn in_memory(config: StoreConfig) -> Result<Self, ConfigError> {
        config.check()?;
        let tiers = open::empty_tiers(&config);
        let opened = LoadedStore {
            downsamplers: open::downsamplers(&tiers),
            sequences: vec![1; tiers.all.len()],
            unended: None,
            tiers,
            catalog: Catalog::default(),
            dir_lock: None,
            findings: Vec::new(),
            damaged: 0,
        };
        Ok(Self::new(config, None, Arc::new(RealDisk), opened, None))
    }

    /// Opens the history in a directory, which is created if missing, and reports problems with its
    /// files. Reads and verifies every file once.
    ///
    /// Series that the previous process did not end, because it was killed, get a stale marker 1 ms
    /// after its last flushed tick.
    ///
    /// If the directory is not writable, that is reported as a finding, not an error: its history
    /// can be queried, and new ticks stay in memory. A damaged file is also a finding; it is
    /// renamed to `*.damaged`.
    ///
    /// # Errors
    /// [`OpenError`] if the configuration is invalid, the directory is in use by another process or
    /// cannot be read, or it contains a newer format version.
    pub fn open(
        dir: &Path,
        config: StoreConfig,
        now_ms: i64,
    ) -> Result<(Self, Vec<Finding>), OpenError> {
        Self::open_on(Arc::new(RealDisk), dir, config, now_ms)
    }

    fn open_on(
        disk: Arc<dyn Disk>,
        dir: &Path,
        config: StoreConfig,
        now_ms: i64,
    ) -> Result<(Self, Vec<Finding>), OpenError> {
        config.check()?;
        let mut opened = open::open(dir, &config, &*disk, now_ms)?;
        let findings = std::mem::take(&mut opened.findings);
        let store = Self::new(config, Some(dir.to_owned()), disk, opened, Some(now_ms));
        Ok((store, findings))
    }

    fn new(
        config: StoreConfig,
        dir: Option<PathBuf>,
        disk: Arc<dyn Disk>,
        opened: LoadedStore,
        flushed_ms: Option<i64>,
    ) -> Self {
        let LoadedStore {
            tiers, catalog, downsamplers, sequences, unended, dir_lock, damaged, ..
        } = opened;
        let mut recording = Recording::default();
        if let Some(Unended { last_ms, columns }) = unended {
            columns.into_iter().for_each(|column| recording.end(column, last_ms.saturating_add(1)));
        }
        let pipeline = Pipeline {
            downsamplers,
            sequences,
            flushed_ms,
            flushes: 0,
            dir_lock,
            is_off_disk: false,
        };
        Self {
            config,
            dir,
            disk,
            recording: Mutex::new(recording),
            tiers: RwLock::new(tiers),
            pipeline: Mutex::new(pipeline),
            catalog: Mutex::new(catalog),
            counts: Mutex::new(MaintenanceCounters {
                blocks_damaged: damaged,
                ..MaintenanceCounters::default()
            }),
        }
    }

    /// Registers a series, or returns the existing one with these labels, which keeps its kind.
    /// Data that an earlier run has stored under the same labels belongs to the same series.
    pub fn column(&self, labels: &Labels, kind: ColumnKind) -> ColumnId {
        let mut recording = lock(&self.recording);
        let labels = lock(&self.catalog).intern(labels.clone());
        recording.column(labels, kind)
    }

    /// Appends a tick: values of some or all series at the same time. If a series occurs more than
    /// once, the last value applies; omitted series have no point at that time.
    ///
    /// Takes a few nanoseconds per value, under a lock that all other users also hold only briefly.
    /// Values for retired series are ignored and counted.
    ///
    /// Times must increase. A tick that is up to a minute too early is refused and counted. After a
    /// larger jump back, recording continues at the new time, and replaces earlier points with the
    /// same times.
    ///
    /// # Errors
    /// [`AppendError`] if the tick was refused.
    pub fn append(&self, time_ms: i64, points: &[(ColumnId, f64)]) -> Result<(), AppendError> {
        lock(&self.recording).append(time_ms, points, self.config.memory_bytes_max)
    }

    /// Ends a series: a stale marker follows its last point, and `column` becomes invalid.
    ///
    /// The marker has the time `time_ms`, or 1 ms after the newest tick if that is later. Series
    /// retired between two ticks share the time of the first marker. Has no effect if the series is
    /// already retired. Its history remains, and it can be registered again.
    pub fn retire(&self, column: ColumnId, time_ms: i64) {
        lock(&self.recording).retire(column, time_ms);
    }
}

/// Ignores poisoning: after a panic, continuing matters more than a partly finished update.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn read<T>(lock: &RwLock<T>) -> RwLockReadGuard<'_, T> {
    lock.read().unwrap_or_else(PoisonError::into_inner)
}

fn write<T>(lock: &RwLock<T>) -> RwLockWriteGuard<'_, T> {
    lock.write().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
