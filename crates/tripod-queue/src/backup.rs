//! Backups: the whole state of a queue at one moment, as one stream of bytes with checksums.
//!
//! A backup has the blocks of a [snapshot] and one more in front, under another magic. So backups
//! and snapshots share one format version. The magic is `TRPDBACK`, and the first block has the
//! number of tasks and the notes, in which a server keeps its `tokens.json`. A restore writes the
//! other blocks as a snapshot with a far higher index and last ID.
//!
//! # Examples
//! ```
//! use tripod_queue::backup::Contents;
//! use tripod_queue::{DurableQueue, NewTask};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let old = tempfile::tempdir()?;
//! # let new = tempfile::tempdir()?;
//! let queue = DurableQueue::open(old.path())?;
//! let added = queue.enqueue(NewTask::new("default", "resize 7.png")).await?;
//! let bytes = queue.backup(b"").collect::<Result<Vec<_>, _>>()?.concat();
//!
//! Contents::read(&bytes[..])?.restore(new.path())?;
//! assert!(DurableQueue::open(new.path())?.task(added.id).is_some());
//! # Ok(())
//! # }
//! ```

use std::fmt;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::codec::{Decode, DecodeError, Encode};
use crate::disk::RealDisk;
use crate::shared::Engine;
use crate::snapshot;
use crate::snapshot::format::{
    BLOCK_HEADER_BYTES, BlockHeader, FILE_HEADER_BYTES, FileHeader, NoHeader, VERSION,
};
use crate::snapshot_thread::BLOCK_BYTES;
use crate::table::Table;
use crate::{log, renumber};

const MAGIC: &[u8; 8] = b"TRPDBACK";

/// Why a backup cannot be made, read or restored.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    /// An I/O error.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The input does not begin with the magic bytes of a backup.
    #[error("it does not begin as a backup does")]
    NoBackup,
    /// The backup was written in a newer format than this version supports.
    #[error(
        "it has format version {version}, but this version of tripod supports only up to {VERSION}; use the version \
         that wrote it, or a newer one"
    )]
    Newer {
        /// The format version of the backup.
        version: u16,
    },
    /// A part is changed or missing.
    #[error("it is damaged or incomplete from byte {offset} on")]
    Damaged {
        /// The start of the first block that is not intact.
        offset: u64,
    },
    /// The backup is intact, but this version cannot decode it.
    #[error("a block {0}; it was probably written by another version of tripod")]
    Foreign(#[from] DecodeError),
    /// The queue has failed. Or, in a cluster, this member's table was replaced by a snapshot from
    /// another member.
    #[error("the queue has failed or was replaced meanwhile; try again")]
    Interrupted,
}

/// A backup that is being made: yields its bytes in parts of some 256 KiB.
///
/// Until the backup is read to its end or dropped, the queue keeps the old state of each task that
/// changes.
pub struct Backup {
    engine: Arc<Engine>,
    reader: u64,
    /// The bytes before the tasks.
    start: Option<Vec<u8>>,
    blocks: u64,
    has_tasks_left: bool,
    has_ended: bool,
}

impl Backup {
    pub(crate) fn begin(engine: Arc<Engine>, notes: &[u8]) -> Self {
        static READERS: AtomicU64 = AtomicU64::new(1);
        let reader = READERS.fetch_add(1, Ordering::SeqCst);
        let mut state = engine.state();
        let index = state.applied;
        let tasks = state.table.len() as u64;
        let queues = state.table.freeze_for(reader);
        drop(state);
        let mut backup =
            Self { engine, reader, start: None, blocks: 0, has_tasks_left: true, has_ended: false };
        let mut front = Vec::new();
        (tasks, Arc::<[u8]>::from(notes)).encode(&mut front);
        let header = FileHeader { index }.encode_as(MAGIC).to_vec();
        backup.start = Some([header, backup.framed(&front), backup.framed(&queues)].concat());
        backup
    }

    /// Returns how much memory the queue spends on the old states of tasks, for all backups and
    /// snapshots under way. A caller that cannot pass the parts on should drop the backup when this
    /// number grows too large.
    #[must_use]
    pub fn kept_bytes(&self) -> u64 {
        self.engine.state().table.kept_bytes()
    }

    fn framed(&mut self, block: &[u8]) -> Vec<u8> {
        self.blocks += 1;
        [&BlockHeader::of(block, self.blocks - 1).encode(), block].concat()
    }

    fn next_tasks(&mut self) -> Result<Option<Vec<u8>>, BackupError> {
        if !self.has_tasks_left {
            return Ok(None);
        }
        let table = &mut self.engine.state().table;
        if !table.is_frozen_for(self.reader) || self.engine.has_failed() {
            return Err(BackupError::Interrupted);
        }
        let block = table.next_block_for(self.reader, BLOCK_BYTES);
        self.has_tasks_left = table.is_frozen_for(self.reader);
        Ok(block)
    }
}

impl Iterator for Backup {
    type Item = Result<Vec<u8>, BackupError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.has_ended || self.start.is_some() {
            return self.start.take().map(Ok);
        }
        let tasks = self.next_tasks();
        self.has_ended = !matches!(tasks, Ok(Some(_)));
        Some(tasks.map(|tasks| match tasks {
            Some(block) => self.framed(&block),
            None => BlockHeader::end(self.blocks).encode().to_vec(),
        }))
    }
}

impl Drop for Backup {
    fn drop(&mut self) {
        self.engine.state().table.cancel_snapshot_for(self.reader);
    }
}

impl fmt::Debug for Backup {
    /// Omits the tasks, which may be confidential.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backup").field("blocks", &self.blocks).finish_non_exhaustive()
    }
}

/// Reads a backup to its end with little memory, checks it, and returns the number of its tasks.
///
/// # Errors
/// [`BackupError`], for example if it is incomplete.
pub fn verify(input: impl Read) -> Result<u64, BackupError> {
    let mut blocks = Blocks::open(input)?;
    let (tasks, _) = blocks.front()?;
    while blocks.next()?.is_some() {}
    Ok(tasks)
}

/// The tasks and notes of a backup, read into memory.
#[derive(Debug)]
pub struct Contents {
    table: Table,
    commands: u64,
    notes: Arc<[u8]>,
}

impl Contents {
    /// Reads and checks a whole backup.
    ///
    /// # Errors
    /// [`BackupError`], for example if it is damaged.
    pub fn read(input: impl Read) -> Result<Self, BackupError> {
        let mut blocks = Blocks::open(input)?;
        let (tasks, notes) = blocks.front()?;
        let mut table = Table::restore(&blocks.next()?.unwrap_or_default())?;
        while let Some(block) = blocks.next()? {
            table.load(&block)?;
        }
        if table.len() as u64 != tasks {
            return Err(DecodeError::Invalid("number of tasks").into());
        }
        Ok(Self { table, commands: blocks.index, notes })
    }

    /// Returns the table with the tasks of the backup.
    #[must_use]
    pub fn table(&self) -> &Table {
        &self.table
    }

    /// Returns the notes that were stored with the backup.
    #[must_use]
    pub fn notes(&self) -> &[u8] {
        &self.notes
    }

    /// Pauses all queues, so that the restored copy starts no task. Returns the names of the queues
    /// that were not paused before.
    pub fn pause(&mut self) -> Vec<Arc<str>> {
        self.table.pause_all()
    }

    /// Writes these contents to `directory` in one atomic step, so that a single queue (not a
    /// cluster) can open it.
    ///
    /// New tasks of the restored queue get IDs of 16 digits, so they cannot repeat an ID that was
    /// issued after the backup was made.
    ///
    /// # Errors
    /// If the directory cannot be written, or a queue has already used it.
    pub fn restore(self, directory: &Path) -> io::Result<()> {
        let _lock = log::lock(&RealDisk, directory).map_err(io::Error::other)?;
        if log::check(directory).map_or(true, |log| log.segments > 0 || log.damage.is_some())
            || !snapshot::indices(&RealDisk, directory)?.is_empty()
        {
            return Err(io::Error::other("it has a queue already"));
        }
        renumber::save(self.table, self.commands, directory)
    }
}

/// The blocks of a backup, each checked.
struct Blocks<R> {
    input: R,
    index: u64,
    number: u64,
    offset: u64,
}

impl<R: Read> Blocks<R> {
    fn open(input: R) -> Result<Self, BackupError> {
        let mut blocks = Self { input, index: 0, number: 0, offset: 0 };
        let mut header = blocks.read(FILE_HEADER_BYTES)?;
        if !header.starts_with(MAGIC) {
            return Err(BackupError::NoBackup);
        }
        // The header of a later format version may be longer.
        if let Some(&[low, high]) = header.get(10..12) {
            let len = usize::from(u16::from_le_bytes([low, high]));
            header.extend(blocks.read(len.saturating_sub(header.len()))?);
        }
        match FileHeader::decode(MAGIC, &header) {
            Ok((FileHeader { index }, offset)) => Ok(Self { index, offset, ..blocks }),
            Err(NoHeader::Newer(version)) => Err(BackupError::Newer { version }),
            Err(NoHeader::Damaged) => Err(BackupError::Damaged { offset: 0 }),
        }
    }

    /// The number of tasks, and the notes.
    fn front(&mut self) -> Result<(u64, Arc<[u8]>), BackupError> {
        Ok(Decode::decode_all(&self.next()?.unwrap_or_default())?)
    }

    fn next(&mut self) -> Result<Option<Vec<u8>>, BackupError> {
        let damaged = BackupError::Damaged { offset: self.offset };
        let Ok(header) = self.read(BLOCK_HEADER_BYTES)?.try_into().map(BlockHeader::decode) else {
            return Err(damaged);
        };
        if header.is_end(self.number) {
            return if self.read(1)?.is_empty() { Ok(None) } else { Err(damaged) };
        }
        let block = self.read(header.length as usize)?;
        if block.len() != header.length as usize || !header.fits(&block, self.number) {
            return Err(damaged);
        }
        self.number += 1;
        self.offset += (BLOCK_HEADER_BYTES + block.len()) as u64;
        Ok(Some(block))
    }

    /// Reads `len` bytes, or fewer at the end of the input. `len` may come from a damaged header,
    /// so memory is allocated only for bytes that really arrive.
    fn read(&mut self, len: usize) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.input.by_ref().take(len as u64).read_to_end(&mut bytes)?;
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::{DurableQueue, NewTask, TaskState};

    fn bytes_of(parts: impl Iterator<Item = Result<Vec<u8>, BackupError>>) -> Vec<u8> {
        parts.flat_map(Result::unwrap).collect()
    }

    #[tokio::test]
    async fn a_backup_has_the_state_at_its_beginning() {
        let directory = tempfile::tempdir().unwrap();
        let builder = DurableQueue::builder(directory.path()).segment_bytes(1 << 20);
        let queue = builder.open().unwrap();
        let tasks = vec![NewTask::new("default", vec![7; BLOCK_BYTES / 2]); 8];
        let ids = Vec::from_iter(queue.enqueue_all(tasks).await.unwrap().iter().map(|own| own.id));
        let expected = bytes_of(queue.backup(b"notes"));
        let mut first = queue.backup(b"notes");
        let start = bytes_of(first.by_ref().take(2));

        queue.cancel(&ids).await.unwrap();
        let second = queue.backup(b"");
        queue.prune(&ids[4..]).await.unwrap();
        queue.enqueue(NewTask::new("default", "late")).await.unwrap();
        // This writes a snapshot beside both.
        queue.close().await;
        assert!([start, bytes_of(first)].concat() == expected, "it has later changes");
        let second = Contents::read(&bytes_of(second)[..]).unwrap();
        let states = ids.iter().map(|id| second.table().task(*id).map(|task| task.state));
        assert_eq!(Vec::from_iter(states), [Some(TaskState::Cancelled); 8]);
        assert_eq!(Contents::read(&expected[..]).unwrap().notes(), b"notes");
        assert!(second.restore(directory.path()).is_err());
    }

    #[test]
    fn a_backup_of_a_table_that_was_replaced_fails() {
        let engine = Arc::new(Engine::new(Table::default(), 0, u64::MAX));
        let backup = Backup::begin(Arc::clone(&engine), b"");
        engine.state().table = Table::default();
        assert_matches!(backup.last(), Some(Err(BackupError::Interrupted)));
    }

    #[tokio::test]
    async fn every_cut_and_every_flipped_bit_is_noticed() {
        let directory = tempfile::tempdir().unwrap();
        let builder = DurableQueue::builder(directory.path()).segment_bytes(1 << 16);
        let queue = builder.open().unwrap();
        queue.enqueue(NewTask::new("default", "one")).await.unwrap();
        let whole = bytes_of(queue.backup(b"notes"));
        assert_eq!(verify(&whole[..]).unwrap(), 1);
        let cut = (0..whole.len()).map(|len| whole[..len].to_vec());
        let flipped = (0..8 * whole.len()).map(|bit| {
            let mut bytes = whole.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            bytes
        });
        for bytes in cut.chain(flipped).chain([[&whole[..], b"\n"].concat()]) {
            assert!(
                verify(&bytes[..]).is_err() && Contents::read(&bytes[..]).is_err(),
                "{bytes:?}"
            );
        }
    }
}
