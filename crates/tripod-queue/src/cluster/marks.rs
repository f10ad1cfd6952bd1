//! The file `marks`: a member's vote, where its log begins, and how far it is committed.
//!
//! Its pages are overwritten in place, so a member can vote with a full disk. The first two have
//! the same contents and are written one after the other, so one is whole after a power failure and
//! damage to one loses nothing.

use std::io;
use std::sync::Arc;

use tripod_os::replace::{Durability, replace_on};

use super::host::Host;
use super::raft::{LogId, Vote, bytes_of};
use crate::codec::{Decode, Encode, record};
use crate::disk::DiskFile;

const NAME: &str = "marks";
const FILE_BYTES: usize = 3 * 4096;
const COPIES: [Slot; 2] = [Slot { offset: 0, bytes: 64 }, Slot { offset: 4096, bytes: 64 }];
const COMMITTED: Slot = Slot { offset: 8192, bytes: 64 };
/// The slot that says whether the directory must have the file `confirmed`.
const HAS_CONFIRMED: Slot = Slot { offset: 8192 + 512, bytes: 64 };

/// A place in a file, with a checksum and a value that is padded with zeros.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    pub(super) offset: u64,
    pub(super) bytes: usize,
}

impl Slot {
    pub(super) fn write(self, file: &dyn DiskFile, value: &impl Encode) -> io::Result<()> {
        let mut bytes = bytes_of(value);
        bytes.resize(self.bytes - 4, 0);
        file.write_at(&[&crc32c::crc32c(&bytes).to_le_bytes()[..], &bytes].concat(), self.offset)
    }

    pub(super) fn read<T: Decode>(self, file: &dyn DiskFile) -> Option<T> {
        let mut slot = vec![0; self.bytes];
        file.read_at(&mut slot, self.offset).ok()?;
        let (checksum, mut bytes) = slot.split_first_chunk()?;
        (crc32c::crc32c(bytes).to_le_bytes() == *checksum).then(|| T::decode(&mut bytes).ok())?
    }
}

/// The state that a member must keep across restarts, besides its log.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct PersistentState {
    pub(super) vote: Option<Vote>,
    /// The entries up to this one are no longer part of the log.
    pub(super) purged: Option<LogId>,
}

record!(PersistentState { vote, purged });

#[derive(Clone, Debug)]
pub(super) struct MarksFile(Arc<dyn DiskFile>);

impl MarksFile {
    /// Creates the file, or replaces it as a whole.
    pub(super) fn create(host: &Host, marks: PersistentState) -> io::Result<()> {
        let unfinished = host.folder.join("marks.tmp");
        let file = host.disk.create(&unfinished)?;
        let write = || {
            file.write_at(&[0; FILE_BYTES], 0)?;
            COPIES.into_iter().try_for_each(|slot| slot.write(&*file, &marks))?;
            Ok(&*file)
        };
        replace_on(&*host.disk, &unfinished, &host.folder.join(NAME), Durability::Durable, write)
            .map(drop)
    }

    pub(super) fn open(host: &Host) -> io::Result<(Self, PersistentState)> {
        let path = host.folder.join(NAME);
        let lost = |error: io::Error| {
            io::Error::new(error.kind(), format!("cannot read {}: {error}", path.display()))
        };
        let file = Self(host.disk.open_to_write(&path).map_err(lost)?.into());
        let marks = COPIES.into_iter().find_map(|slot| slot.read(&*file.0));
        let marks = marks
            .ok_or_else(|| lost(io::Error::new(io::ErrorKind::InvalidData, "it is damaged")))?;
        // Write both copies again, since the last process may have ended after writing only the
        // first.
        file.save(marks)?;
        Ok((file, marks))
    }

    /// Reads the last entry that the file knows of and [`has_confirmed`](Self::has_confirmed),
    /// without writing to it; `None` if it is damaged or gone.
    pub(super) fn peek(host: &Host) -> Option<(Option<LogId>, bool)> {
        let file = Self(host.disk.open_to_read(&host.folder.join(NAME)).ok()?.into());
        let marks: PersistentState = COPIES.into_iter().find_map(|slot| slot.read(&*file.0))?;
        Some((marks.purged.max(file.committed()), file.has_confirmed()))
    }

    pub(super) fn save(&self, marks: PersistentState) -> io::Result<()> {
        COPIES
            .into_iter()
            .try_for_each(|slot| slot.write(&*self.0, &marks).and_then(|()| self.sync()))
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    /// Writes the last committed entry without a sync. If a power failure loses it, the leader
    /// sends it again.
    pub(super) fn note_committed(&self, committed: Option<LogId>) -> io::Result<()> {
        COMMITTED.write(&*self.0, &committed)
    }

    pub(super) fn committed(&self) -> Option<LogId> {
        COMMITTED.read(&*self.0)?
    }

    pub(super) fn has_confirmed(&self) -> bool {
        HAS_CONFIRMED.read(&*self.0).unwrap_or(false)
    }

    /// Records that the file `confirmed` exists, so that from now on its absence counts as damage.
    pub(super) fn expect_confirmed(&self) -> io::Result<()> {
        if self.has_confirmed() {
            return Ok(());
        }
        HAS_CONFIRMED.write(&*self.0, &true).and_then(|()| self.sync())
    }
}
