//! The file `marks`: a member's vote, where its log begins, and how far it is committed.
//!
//! Its pages are overwritten in place, so a member can vote with a full disk. The first two have the same contents and
//! are written one after the other, so one is whole after a power failure and damage to one loses nothing.

use std::io;
use std::sync::Arc;

use super::host::Host;
use super::raft::{LogId, Vote, bytes_of};
use crate::codec::{Decode, Encode, record};
use crate::disk::DiskFile;

const NAME: &str = "marks";
const PAGE_BYTES: u64 = 4096;
/// A checksum, and a value that is padded with zeros.
const SLOT_BYTES: usize = 64;
const COPIES: [u64; 2] = [0, 1];
const COMMITTED: u64 = 2;

/// What a member must not forget.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Marks {
    pub(super) vote: Option<Vote>,
    /// The entries up to this one are no longer part of the log.
    pub(super) purged: Option<LogId>,
}

record!(Marks { vote, purged });

#[derive(Clone, Debug)]
pub(super) struct MarksFile(Arc<dyn DiskFile>);

impl MarksFile {
    /// Creates the file, or replaces it as a whole.
    pub(super) fn create(host: &Host, marks: Marks) -> io::Result<()> {
        let unfinished = host.folder.join("marks.tmp");
        let file = Self(host.disk.create(&unfinished)?.into());
        file.0.write_at(&[0; 3 * PAGE_BYTES as usize], 0)?;
        file.save(marks)?;
        host.disk.rename(&unfinished, &host.folder.join(NAME))?;
        host.disk.sync_dir(&host.folder)
    }

    pub(super) fn open(host: &Host) -> io::Result<(Self, Marks)> {
        let path = host.folder.join(NAME);
        let lost = |why: &dyn std::fmt::Display| {
            io::Error::other(format!("cannot read {}: {why}", path.display()))
        };
        let file = Self(host.disk.open_to_write(&path).map_err(|error| lost(&error))?.into());
        let marks = COPIES.into_iter().find_map(|page| file.read(page));
        let marks =
            marks.ok_or_else(|| lost(&"it is damaged; remove this member, and add a new one"))?;
        // The last process may have ended between the copies.
        file.save(marks)?;
        Ok((file, marks))
    }

    /// Reads the last entry that the file knows of, without writing to it; `None` if it is damaged or gone.
    pub(super) fn peek(host: &Host) -> Option<Option<LogId>> {
        let file = Self(host.disk.open_to_read(&host.folder.join(NAME)).ok()?.into());
        let marks: Marks = COPIES.into_iter().find_map(|page| file.read(page))?;
        Some(marks.purged.max(file.committed()))
    }

    pub(super) fn save(&self, marks: Marks) -> io::Result<()> {
        COPIES
            .into_iter()
            .try_for_each(|page| self.write(page, &marks).and_then(|()| self.0.sync_data()))
    }

    /// Not synced: after a power failure, the leader tells it again.
    pub(super) fn note_committed(&self, committed: Option<LogId>) -> io::Result<()> {
        self.write(COMMITTED, &committed)
    }

    pub(super) fn committed(&self) -> Option<LogId> {
        self.read(COMMITTED)?
    }

    fn write(&self, page: u64, value: &impl Encode) -> io::Result<()> {
        let mut bytes = bytes_of(value);
        bytes.resize(SLOT_BYTES - 4, 0);
        self.0.write_at(
            &[&crc32c::crc32c(&bytes).to_le_bytes()[..], &bytes].concat(),
            page * PAGE_BYTES,
        )
    }

    fn read<T: Decode>(&self, page: u64) -> Option<T> {
        let mut slot = [0; SLOT_BYTES];
        self.0.read_at(&mut slot, page * PAGE_BYTES).ok()?;
        let (checksum, mut bytes) = slot.split_first_chunk()?;
        (crc32c::crc32c(bytes).to_le_bytes() == *checksum).then(|| T::decode(&mut bytes).ok())?
    }
}
