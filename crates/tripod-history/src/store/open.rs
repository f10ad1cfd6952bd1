//! Opens an existing directory.
//!
//! Every byte of every file is verified. A damaged file is renamed, so that it is not read again
//! and can be inspected; all others are used. Lower resolutions are written less often, so missing
//! parts are derived again from the finer ones.

use std::fmt;
use std::fs::TryLockError;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use super::block::{Block, ReadError};
use super::column::{Catalog, Column};
use super::config::{ConfigError, StoreConfig};
use super::disk::{Disk, FileLock};
use super::downsample::Downsampler;
use super::tiers::{TierBlocks, Tiers};
use crate::codec::BlockError;
use crate::codec::block::{Parsed, VERSION};
use crate::source::is_stale;

pub(super) const LOCK_NAME: &str = "lock";
/// A range that is longer than any file, for reading a whole file.
const WHOLE: std::ops::Range<u64> = 0..u64::MAX;

/// A problem with a file, which the store ignores.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// The original path of the file.
    pub path: PathBuf,
    /// The new path; `None` if it was not renamed.
    pub set_aside: Option<PathBuf>,
    /// The problem.
    pub why: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.path.display(), self.why)?;
        match &self.set_aside {
            Some(path) => write!(f, "; set aside as {}", path.display()),
            None => Ok(()),
        }
    }
}

/// Why [`Store::open`](super::Store::open) failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// Another process, or another store of this one, uses the directory.
    #[error("the history in {} is in use by another process", path.display())]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// A file has the format of a newer version.
    #[error(
        "{} has format version {version}, but this program supports only up to {VERSION}; \
         use a newer one, or another directory", path.display()
    )]
    Newer {
        /// The first such file.
        path: PathBuf,
        /// The format version of that file.
        version: u16,
    },
    /// The directory cannot be read.
    #[error("cannot open the history in {}: {source}", path.display())]
    Io {
        /// The directory or the file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
}

/// The state of a store, as loaded from its directory.
pub(super) struct LoadedStore {
    pub(super) tiers: Tiers,
    pub(super) catalog: Catalog,
    pub(super) downsamplers: Vec<Downsampler>,
    pub(super) sequences: Vec<u64>,
    pub(super) unended: Option<Unended>,
    pub(super) dir_lock: Option<FileLock>,
    pub(super) findings: Vec<Finding>,
    /// The number of files that were renamed or ignored.
    pub(super) damaged: u64,
}

/// Series that the previous process did not end, because it was killed.
pub(super) struct Unended {
    /// The time of the last row that the previous process flushed.
    pub(super) last_ms: i64,
    pub(super) columns: Vec<Column>,
}

/// Opens a directory, and creates it if necessary.
pub(super) fn open(
    dir: &Path,
    config: &StoreConfig,
    disk: &dyn Disk,
    now_ms: i64,
) -> Result<LoadedStore, OpenError> {
    let mut findings = Vec::new();
    let dir_lock = lock_dir(dir, disk, &mut findings)?;
    let mut catalog = Catalog::default();
    let mut tiers = empty_tiers(config);
    let unlocked = findings.len();
    for path in list(dir, disk)? {
        match path.extension().and_then(|extension| extension.to_str()) {
            // Only an interrupted write leaves such a file.
            Some("tmp") if dir_lock.is_some() => drop(disk.remove(&path)),
            Some("block") => match load(&path, disk, &mut catalog) {
                Ok(block) => add_to_tier(&mut tiers, block),
                Err(LoadError::Newer(version)) => return Err(OpenError::Newer { path, version }),
                Err(LoadError::Damaged(why)) if dir_lock.is_some() => {
                    findings.push(set_aside(disk, &path, why));
                }
                Err(LoadError::Damaged(why) | LoadError::Unreadable(why)) => {
                    findings.push(Finding { path, set_aside: None, why });
                }
            },
            _ => {}
        }
    }
    remove_merged(&mut tiers, dir_lock.as_ref().map(|_| disk));
    tiers.all.iter_mut().for_each(share_series);
    let damaged = (findings.len() - unlocked) as u64;
    // Without the lock, another process may write blocks with the next numbers.
    let ahead = if dir_lock.is_some() { 0 } else { 1 << 32 };
    let sequences =
        tiers.all.iter().map(|tier_blocks| next_sequence(tier_blocks) + ahead).collect();
    let downsamplers = derive_again(&mut tiers, config, disk);
    // Without the lock, another process may still be recording these series, so they must not be
    // ended.
    let unended = dir_lock.as_ref().and_then(|_| unended(&tiers, disk, now_ms));
    Ok(LoadedStore {
        tiers,
        catalog,
        downsamplers,
        sequences,
        unended,
        dir_lock,
        findings,
        damaged,
    })
}

pub(super) fn empty_tiers(config: &StoreConfig) -> Tiers {
    let tier_blocks = |tier: &super::Tier| TierBlocks {
        step_ms: super::config::millis(tier.step),
        keep_ms: super::config::millis(tier.keep),
        pending: Vec::new(),
        blocks: Vec::new(),
    };
    Tiers { all: config.tiers.iter().map(tier_blocks).collect() }
}

pub(super) fn downsamplers(tiers: &Tiers) -> Vec<Downsampler> {
    tiers.all.iter().skip(1).map(|tier_blocks| Downsampler::new(tier_blocks.step_ms)).collect()
}

/// Locks the directory. A directory that is not writable is not an error, since its history can
/// still be read.
fn lock_dir(
    dir: &Path,
    disk: &dyn Disk,
    findings: &mut Vec<Finding>,
) -> Result<Option<FileLock>, OpenError> {
    let locked = match disk.create_dir(dir) {
        Ok(()) => lock_with_retries(disk, &dir.join(LOCK_NAME)),
        Err(error) => Err(TryLockError::Error(error)),
    };
    match locked {
        Ok(lock) => Ok(Some(lock)),
        Err(TryLockError::WouldBlock) => Err(OpenError::InUse { path: dir.to_owned() }),
        Err(TryLockError::Error(error)) if is_unwritable(&error) => {
            let why = format!("{error}; points are kept in memory only until it can be written");
            findings.push(Finding { path: dir.to_owned(), set_aside: None, why });
            Ok(None)
        }
        Err(TryLockError::Error(source)) => Err(OpenError::Io { path: dir.to_owned(), source }),
    }
}

/// Locks a file. A process that was killed holds its locks for as long as the kernel needs to free
/// its memory, so this waits for up to a second.
fn lock_with_retries(disk: &dyn Disk, path: &Path) -> Result<FileLock, TryLockError> {
    for _ in 0..100 {
        match disk.lock(path) {
            Err(TryLockError::WouldBlock) => thread::sleep(Duration::from_millis(10)),
            outcome => return outcome,
        }
    }
    disk.lock(path)
}

fn is_unwritable(error: &io::Error) -> bool {
    use io::ErrorKind;
    matches!(
        error.kind(),
        ErrorKind::PermissionDenied
            | ErrorKind::ReadOnlyFilesystem
            | ErrorKind::StorageFull
            | ErrorKind::QuotaExceeded
    )
}

fn list(dir: &Path, disk: &dyn Disk) -> Result<Vec<PathBuf>, OpenError> {
    match disk.list(dir) {
        Ok(mut names) => {
            names.sort();
            Ok(names.iter().map(|name| dir.join(name)).collect())
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(source) => Err(OpenError::Io { path: dir.to_owned(), source }),
    }
}

enum LoadError {
    Newer(u16),
    Damaged(String),
    Unreadable(String),
}

fn load(path: &Path, disk: &dyn Disk, catalog: &mut Catalog) -> Result<Block, LoadError> {
    let bytes = disk.read(path, WHOLE).map_err(|error| LoadError::Unreadable(error.to_string()))?;
    let parsed = Parsed::new(&bytes).map_err(|error| match error {
        BlockError::Newer { version } => LoadError::Newer(version),
        error => LoadError::Damaged(error.to_string()),
    })?;
    let columns = parsed
        .series
        .into_iter()
        .map(|(labels, kind)| Column { labels: catalog.intern(labels), kind });
    let series = columns.collect();
    let path = path.to_owned();
    let len = bytes.len() as u64;
    Ok(Block::in_file(parsed.descriptor, parsed.times, series, parsed.extents, path, len))
}

/// Renames a file so that it is not read again; the finding tells whether that worked.
pub(super) fn set_aside(disk: &dyn Disk, path: &Path, why: String) -> Finding {
    let mut name = path.as_os_str().to_owned();
    name.push(".damaged");
    let aside = PathBuf::from(name);
    let set_aside = disk.rename(path, &aside).ok().map(|()| aside);
    Finding { path: path.to_owned(), set_aside, why }
}

/// Adds a block to the coarsest tier whose step is at most the block's step. The steps need not be
/// equal, because the tiers may have been reconfigured.
fn add_to_tier(tiers: &mut Tiers, block: Block) {
    let step_ms = i64::try_from(block.descriptor.step_ms).unwrap_or(i64::MAX);
    let tier =
        tiers.all.iter().rposition(|tier_blocks| tier_blocks.step_ms <= step_ms).unwrap_or(0);
    tiers.all[tier].insert(Arc::new(block));
}

/// Removes blocks that were merged into another one before a crash. With a writable `disk`, also
/// removes their files.
fn remove_merged(tiers: &mut Tiers, disk: Option<&dyn Disk>) {
    for tier_blocks in &mut tiers.all {
        let all = tier_blocks.blocks.clone();
        tier_blocks.blocks.retain(|block| {
            let merged = all.iter().any(|other| other.contains(block));
            if merged && let (Some(disk), Some(path)) = (disk, block.file()) {
                // If this fails, the file is removed when the store is next opened.
                let _ = disk.remove(&path);
            }
            !merged
        });
    }
}

/// Makes adjacent blocks share their lists of series, which are usually equal.
fn share_series(tier_blocks: &mut TierBlocks) {
    for next in 1..tier_blocks.blocks.len() {
        let (front, back) = tier_blocks.blocks.split_at_mut(next);
        if let (Some(before), Some(block)) = (front.last(), Arc::get_mut(&mut back[0])) {
            block.share_series(before);
        }
    }
}

fn next_sequence(tier_blocks: &TierBlocks) -> u64 {
    tier_blocks.blocks.iter().map(|block| block.descriptor.sequence_last + 1).max().unwrap_or(1)
}

/// Feeds each tier's downsampler the rows of the next finer tier that are newer than the tier's own
/// last block.
fn derive_again(tiers: &mut Tiers, config: &StoreConfig, disk: &dyn Disk) -> Vec<Downsampler> {
    let mut downsamplers = downsamplers(tiers);
    for tier in 1..config.tiers.len() {
        let known = tiers.all[tier].blocks.last();
        let known_ms = known.map_or(i64::MIN, |block| block.descriptor.covers.to_ms);
        for block in newest_stretch(&tiers.all[tier - 1], known_ms) {
            match block.rows(disk, known_ms) {
                Ok(rows) => downsamplers[tier - 1].feed(&rows),
                // Damage is marked, and handled by the next `maintain`.
                Err(ReadError::Damaged | ReadError::Io(..)) => {}
            }
        }
        tiers.all[tier].pending = downsamplers[tier - 1].pending();
    }
    downsamplers
}

/// The series in the newest block whose last point is not a stale marker.
///
/// Returns `None` if the clock was set back earlier, so that another block has later points.
/// Markers would then form one time range with the rows that follow them, and hide everything that
/// was recorded for the time in between.
fn unended(tiers: &Tiers, disk: &dyn Disk, now_ms: i64) -> Option<Unended> {
    let block = tiers.all.iter().find_map(|tier_blocks| tier_blocks.blocks.last())?;
    let last_ms = block.span().to_ms;
    let is_past = |other: &Block| other.span().from_ms <= now_ms;
    if tiers.blocks().any(|other| is_past(other) && other.span().to_ms > last_ms) {
        return None;
    }
    let all: Vec<u32> = (0..block.series.len() as u32).collect();
    let mut columns = Vec::new();
    let read = block.read(disk, &all, |column, _, values| {
        if values.last().is_some_and(|last| !is_stale(*last)) {
            columns.push(block.series[column as usize].clone());
        }
    });
    // Damage is marked, and handled by the next `maintain`.
    read.ok().map(|()| Unended { last_ms: block.span().to_ms, columns })
}

/// The longest run of blocks at the end of a tier in which time never jumps back. Blocks that end
/// at or before `after_ms` are left out.
fn newest_stretch(tier_blocks: &TierBlocks, after_ms: i64) -> &[Arc<Block>] {
    let blocks = &tier_blocks.blocks;
    let mut first = blocks.len();
    while first > 0
        && blocks[first - 1].span().to_ms > after_ms
        && blocks.get(first).is_none_or(|next| blocks[first - 1].span().to_ms < next.span().from_ms)
    {
        first -= 1;
    }
    &blocks[first..]
}
