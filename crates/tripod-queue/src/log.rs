//! The log of a queue: numbered entries, appended in batches.
//!
//! The rest of the crate uses the trait [`Log`]; [`SegmentLog`] implements it on disk.
//!
//! [`SegmentLog`] guarantees:
//! - entries acknowledged by [`sync`](Log::sync) survive a power failure, and any later ones that
//!   survive follow them without gaps;
//! - an entry is read as it was appended or not at all, and a truncated entry never comes back;
//! - a durable entry that is damaged is an error, never the end of the log.
//!
//! After a power failure or `kill -9`, damage to the entries of the last [`sync`](Log::sync) looks
//! like an incomplete write, since no later record proves that they were durable. A log that is
//! dropped normally writes an end mark as that proof.
//!
//! Besides the segments, the directory has `log.lock`, which the process with the open log locks
//! (`flock`) and fills with its ID; `spare-N.tql`, which is space for a later segment; and
//! `*.tql.cut-N`, the entries that a repair has removed. Only the owner can use the directory and
//! its files.

use std::fmt;
use std::io;
use std::path::PathBuf;

#[cfg(fuzzing)]
pub(crate) mod fuzz;
mod preallocated;
mod record;
mod repair;
mod salvage;
mod scan;
mod segment;
mod segmented;
mod syncing;
#[cfg(test)]
mod tests;

pub(crate) use repair::repair_truncate;
pub use repair::{Repaired, Report, check};
pub(crate) use salvage::salvage;
pub use scan::TornTail;
pub(crate) use segmented::lock;
pub(crate) use segmented::{LogOptions, SegmentLog};
pub(crate) use syncing::Syncing;
#[cfg(feature = "cluster")]
pub(crate) use {
    repair::repair_truncate_on, salvage::salvage_file, segment::member_mark, segmented::is_full,
};

/// The maximum index and epoch. A header with a higher value counts as damaged. The limit is low
/// enough that adding two such values cannot overflow.
const INDEX_MAX: u64 = u64::MAX / 4;

/// The memory that an emptied batch keeps; the rest is freed.
const BATCH_BYTES_KEPT: usize = 1 << 20;

/// Entries that are appended together.
#[derive(Debug, Default, Clone)]
pub(crate) struct Batch {
    /// A record for each entry. Until the batch is appended, each header has only the entry's
    /// length and checksum.
    records: Vec<u8>,
    len: usize,
}

impl Batch {
    /// Adds an entry; `write` appends its content to the given buffer.
    ///
    /// # Panics
    /// If `write` shortens the buffer, or appends 4 GiB or more.
    pub(crate) fn push(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let start = self.records.len();
        self.records.extend_from_slice(&[0; record::HEADER_BYTES]);
        write(&mut self.records);
        let record = self.records.get_mut(start..).filter(|r| r.len() >= record::HEADER_BYTES);
        record::describe(record.expect("an entry is only appended"));
        self.len += 1;
    }

    /// Returns the number of entries.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Returns whether there are no entries.
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the entries, in the order in which they were pushed.
    #[cfg(test)]
    pub(crate) fn entries(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &self.records[..];
        std::iter::from_fn(move || {
            let (record, after) = rest.split_at_checked(record_bytes(rest)?)?;
            rest = after;
            Some(&record[record::HEADER_BYTES..])
        })
    }

    /// Removes all entries.
    pub(crate) fn clear(&mut self) {
        self.records.clear();
        self.records.shrink_to(BATCH_BYTES_KEPT);
        self.len = 0;
    }

    /// Completes the records for their position in a log, and returns the bytes to write.
    fn seal(&mut self, key: record::SegmentKey, first: u64, durable: u64) -> &[u8] {
        let mut rest = &mut self.records[..];
        let mut index = first;
        while let Some(bytes) = record_bytes(rest) {
            let (record, after) = rest.split_at_mut(bytes);
            if let Some(header) = record.first_chunk_mut() {
                record::seal(header, key, index, pending(index, durable));
            }
            rest = after;
            index += 1;
        }
        &self.records
    }
}

/// The length of the first record; `None` if there is none.
fn record_bytes(records: &[u8]) -> Option<usize> {
    (!records.is_empty()).then(|| record::HEADER_BYTES + record::described_bytes(records))
}

/// The number of entries before `index` that are not yet durable. It fits in 32 bits, because all
/// entries are synced before the next segment begins.
fn pending(index: u64, durable: u64) -> u32 {
    u32::try_from(index - durable).unwrap_or(u32::MAX)
}

/// A callback for each entry, with its index.
pub(crate) type Visit<'a> = &'a mut dyn FnMut(u64, &[u8]) -> Result<(), LogError>;

/// A sequence of entries whose indices have no gaps.
pub(crate) trait Log: Send {
    /// Returns the index of the oldest entry.
    fn first(&self) -> u64;

    /// Returns the index of the next appended entry.
    fn next(&self) -> u64;

    /// Appends the entries of `batch`, and empties it. They survive the end of the process
    /// immediately, and a power failure after the next [`sync`](Self::sync).
    ///
    /// # Errors
    /// [`LogError::Full`] if nothing was appended; the log and the batch are unchanged. Other
    /// errors are as for `sync`.
    fn append(&mut self, batch: &mut Batch) -> Result<(), LogError>;

    /// Makes all appended entries durable.
    ///
    /// # Errors
    /// After any error except [`LogError::Full`], the log accepts no more entries: it must be
    /// reopened to find out what is on disk.
    fn sync(&mut self) -> Result<(), LogError>;

    /// Begins to make appended entries durable. [`Syncing::finish`] completes the sync, on any
    /// thread, while more entries are appended. The sync must complete before the log is truncated.
    /// The default implementation syncs immediately.
    ///
    /// # Errors
    /// As [`sync`](Self::sync).
    fn begin_sync(&mut self) -> Result<Syncing, LogError> {
        self.sync().map(|()| Syncing::default())
    }

    /// Calls `visit` for each entry from `from` on.
    ///
    /// # Errors
    /// [`LogError::Released`] if `from` is before [`first`](Self::first); a read error; or an error
    /// of `visit`.
    fn read(&mut self, from: u64, visit: Visit<'_>) -> Result<(), LogError>;

    /// Removes the entries from `from` on. The removal is durable when this returns.
    ///
    /// # Errors
    /// As [`append`](Self::append).
    #[cfg_attr(not(any(test, feature = "cluster")), expect(dead_code, reason = "Raft needs it"))]
    fn truncate(&mut self, from: u64) -> Result<(), LogError>;

    /// Removes all entries, and continues with index `next`, at least 1. This is for a log that
    /// ends before its snapshot, because the log was repaired, or the snapshot came from a backup
    /// or another member of a cluster.
    ///
    /// # Errors
    /// As [`append`](Self::append). The default implementation always fails as unsupported.
    fn restart(&mut self, next: u64) -> Result<(), LogError> {
        let text = format!("this log cannot go on with entry {next}");
        Err(LogError::Io(io::Error::new(io::ErrorKind::Unsupported, text)))
    }

    /// Frees the space of entries before index `before`. Some of these entries may stay, if
    /// removing them would free nothing.
    ///
    /// # Errors
    /// As [`sync`](Self::sync).
    fn release(&mut self, before: u64) -> Result<(), LogError>;
}

/// Why a log operation failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LogError {
    /// The disk is full.
    #[error("no space left for the log: {0}")]
    Full(io::Error),
    /// An I/O error.
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The log failed earlier.
    #[error("the log has failed and must be reopened; its last entries may not be on disk: {0}")]
    Broken(String),
    /// Another process uses the log.
    #[error("the log in {} is in use by {holder}", directory.display())]
    InUse {
        /// The directory of the log.
        directory: PathBuf,
        /// The process that holds the lock, as a phrase with its ID if that is known.
        holder: String,
    },
    /// A file has the format of a newer version.
    #[error(
        "{} has format version {version}, but this version of tripod supports only up to \
         {supported}; use the version that wrote it, or a newer one", file.display()
    )]
    Newer {
        /// The file.
        file: PathBuf,
        /// The format version of the file.
        version: u16,
        /// The newest supported format.
        supported: u16,
    },
    /// The requested entry was already removed.
    #[error("log entry {index} was removed; the oldest is {first}")]
    Released {
        /// The entry.
        index: u64,
        /// The oldest remaining entry.
        first: u64,
    },
    /// A durable entry cannot be read.
    #[error("{0}")]
    Damaged(Damage),
}

/// The first damaged position in the durable part of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Damage {
    /// The file.
    pub file: PathBuf,
    /// The position in the file, in bytes.
    pub offset: u64,
    /// The index of the damaged or missing entry.
    pub index: u64,
    /// The number of later entries that are intact.
    pub intact_after: u64,
}

impl fmt::Display for Damage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { file, offset, index, intact_after } = self;
        let directory = file.parent().unwrap_or(file).display();
        write!(
            formatter,
            "{} is damaged at byte {offset}: entry {index} is lost, although it was durable; \
             {intact_after} later entries are intact. Restore the directory from a copy; or inspect \
             it with `tripod data check {directory}`, and discard entry {index} and all later ones \
             with `tripod data repair --truncate {directory}`",
            file.display(),
        )
    }
}
