//! The file of the ledger, its locks, and the directory with the files of its members.
//!
//! The file is `ledger-1`, where 1 is the version. A member has the files `member-ID.json` with its
//! command and directory, `member-ID.bell` while it waits, `member-ID.jobs`, the named pipe of its
//! jobserver, and the directory `member-ID.nested` with the ledger of the runs within its commands;
//! ID is 16 hexadecimal digits. Users who may write in the directory can use the ledger and the
//! doorbells, and the rest is private.
//!
//! Record `n` belongs to the member that has a lock on byte `n` of the file. The locks are open
//! file description locks (fcntl(2)): forked processes share them, and the kernel releases them
//! when the last of these processes has ended. The last member locks the whole file and removes it,
//! so a member checks that the file still has a name once it has a lock. On FreeBSD each lock is a
//! file, `member-N.lock`.
//!
//! Other users may be able to write in the directory. So no link is followed, and the file is not
//! mapped.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{Ordering, fence};
use std::time::Duration;

use tripod_os::byte_lock::ByteLocks;
use tripod_os::fifo;
use tripod_os::private::{self, NotPrivate, PrivateFolder};
use tripod_os::process::table;

use super::record::{RECORD_BYTES, RecordState};
use super::settings::Directory;
use crate::rules::Entry;

/// The name of the file, with the version of the format.
const FILE: &str = "ledger-1";
/// The prefix of the names of all other files in the directory.
const PREFIX: &str = "member-";
const RECORDS_MAX: usize = 1 << 16;
/// How often to try, and how long to wait, while another member writes a record or removes the
/// file.
const TRIES_MAX: u32 = 500;
const TRY_AFTER: Duration = Duration::from_micros(200);

/// A file that a member can have.
#[derive(Debug, Clone, Copy)]
pub(crate) enum MemberFile {
    Label,
    PausedJobs,
    Doorbell,
    Presence,
    Jobserver,
    /// A directory, which the runs within the member's commands create.
    Nested,
}

#[derive(Debug)]
pub(super) struct LedgerStore {
    directory: Directory,
    folder: File,
    locks: ByteLocks,
    /// The mode of files that all members write: open to the users who may write in the directory.
    shared_mode: u32,
    /// The records that are locked through this store's open file description.
    own: BTreeSet<usize>,
}

impl LedgerStore {
    /// Opens the ledger, or creates it.
    pub(super) fn open(directory: &Directory) -> io::Result<Self> {
        // The last member may remove the file and the directory at any moment, so retry.
        let tries = (0..TRIES_MAX).map(|_| Self::create(directory));
        let is_race = |error: &io::Error| {
            matches!(error.kind(), ErrorKind::NotFound | ErrorKind::AlreadyExists)
        };
        let mut results = tries.filter(|result| !result.as_ref().is_err_and(is_race));
        results.next().unwrap_or_else(|| Err(ErrorKind::NotFound.into()))
    }

    fn create(directory: &Directory) -> io::Result<Self> {
        let folder = match directory {
            Directory::Own(path) | Directory::Nested(path) => {
                own_folder(PrivateFolder::open(path))?
            }
            Directory::Given(path) => {
                private::create_folders(path).and_then(|()| File::open(path))?
            }
        };
        let within = private::path_of(&folder);
        let file = match open_file(&within) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                // The file gets its name only once other members have permission to open it.
                let new = tempfile::Builder::new().prefix(PREFIX).tempfile_in(&within)?;
                new.as_file().set_permissions(Permissions::from_mode(shared_mode(&folder)?))?;
                new.persist_noclobber(within.join(FILE))?
            }
            opened => opened?,
        };
        Self::new(directory, folder, file)
    }

    fn new(directory: &Directory, folder: File, file: File) -> io::Result<Self> {
        let directory = directory.clone();
        let shared_mode = shared_mode(&folder)?;
        let locks = ByteLocks::new(file, &folder, PREFIX)?;
        Ok(Self { directory, folder, locks, shared_mode, own: BTreeSet::new() })
    }

    /// Opens the ledger if there is one.
    pub(super) fn open_existing(directory: &Directory) -> io::Result<Option<Self>> {
        let folder = match directory {
            Directory::Own(path) | Directory::Nested(path) => {
                own_folder(PrivateFolder::open_existing(path))
            }
            Directory::Given(path) => File::open(path),
        };
        let store = folder.and_then(|folder| {
            let file = open_file(&private::path_of(&folder))?;
            Self::new(directory, folder, file)
        });
        match store {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            store => store.map(Some),
        }
    }

    /// Whether the file was removed, so that new members use another.
    pub(super) fn is_gone(&self) -> bool {
        self.locks.file().metadata().is_ok_and(|file| file.nlink() == 0)
    }

    /// Whether the process `pid` has the file open, as each member does.
    pub(super) fn is_open_in(&self, pid: i32) -> bool {
        table::has_open(pid, self.locks.file())
    }

    /// Locks an empty record; `None` if the file [is gone](Self::is_gone).
    pub(super) fn take(&mut self) -> io::Result<Option<usize>> {
        for _ in 0..TRIES_MAX {
            let bytes = self.read_bytes()?;
            let is_empty =
                |slot: &usize| bytes.get(slot * RECORD_BYTES).is_none_or(|state| *state == 0);
            let end = (bytes.len() / RECORD_BYTES + self.own.len() + 64).min(RECORDS_MAX);
            for slot in (0..end).filter(|slot| is_empty(slot) && !self.own.contains(slot)) {
                if self.locks.lock(slot)? {
                    self.own.insert(slot);
                    return Ok((!self.is_gone()).then_some(slot));
                }
            }
            if self.is_gone() {
                return Ok(None);
            }
            std::thread::sleep(TRY_AFTER);
        }
        Err(io::Error::other("it has no free record"))
    }

    pub(super) fn write(&self, slot: usize, entry: &Entry) -> io::Result<()> {
        self.locks.file().write_all_at(&entry.encode(), (slot * RECORD_BYTES) as u64)?;
        // A claim must be visible before the next read begins.
        fence(Ordering::SeqCst);
        Ok(())
    }

    /// Empties and unlocks a record.
    pub(super) fn release(&mut self, slot: usize) {
        // A record without a lock does not count, whatever it holds.
        let _ = self.locks.file().write_all_at(&[0; RECORD_BYTES], (slot * RECORD_BYTES) as u64);
        self.locks.unlock(slot);
        self.own.remove(&slot);
    }

    /// All entries and their slots, including those of members that have ended.
    pub(super) fn read(&mut self) -> io::Result<Vec<(usize, Entry)>> {
        let bytes = self.read_bytes()?;
        let mut tries_left = TRIES_MAX;
        let mut entries = Vec::with_capacity(bytes.len() / RECORD_BYTES);
        for (slot, record) in bytes.as_chunks().0.iter().enumerate() {
            let mut record = *record;
            loop {
                match RecordState::check(&record) {
                    RecordState::Whole => {
                        entries.extend(Entry::decode(&record).map(|entry| (slot, entry)))
                    }
                    RecordState::Torn if tries_left > 0 && !self.sweep(slot, None)? => {
                        tries_left -= 1;
                        std::thread::sleep(TRY_AFTER);
                        self.locks
                            .file()
                            .read_exact_at(&mut record, (slot * RECORD_BYTES) as u64)?;
                        continue;
                    }
                    RecordState::Torn | RecordState::Empty => {}
                }
                break;
            }
        }
        Ok(entries)
    }

    fn read_bytes(&self) -> io::Result<Vec<u8>> {
        let len = usize::try_from(self.locks.file().metadata()?.len()).unwrap_or(usize::MAX);
        let mut bytes = vec![0; len.min(RECORDS_MAX * RECORD_BYTES)];
        self.locks.file().read_exact_at(&mut bytes, 0)?;
        Ok(bytes)
    }

    /// Empties the record in `slot` if no member has locked it, and returns whether it was
    /// unlocked. If the record belonged to `member`, also removes that member's files.
    pub(super) fn sweep(&mut self, slot: usize, member: Option<u64>) -> io::Result<bool> {
        if self.own.contains(&slot) || !self.locks.lock(slot)? {
            return Ok(false);
        }
        let mut record = [0; RECORD_BYTES];
        let read = self.locks.file().read_exact_at(&mut record, (slot * RECORD_BYTES) as u64);
        // A living member empties its record itself, and may still have other records. So remove
        // its files only if the record was left filled.
        let left = read.ok().and_then(|()| Entry::decode(&record)).map(|entry| entry.member);
        if let Some(member) = member.filter(|member| left == Some(*member)) {
            self.remove_files(member);
        }
        self.release(slot);
        Ok(true)
    }

    pub(super) fn remove_files(&self, member: u64) {
        for kind in [
            MemberFile::Label,
            MemberFile::PausedJobs,
            MemberFile::Doorbell,
            MemberFile::Presence,
            MemberFile::Jobserver,
        ] {
            let _ = fs::remove_file(self.path(member, kind));
        }
        let _ = fs::remove_dir_all(self.path(member, MemberFile::Nested));
    }

    /// The path of a member's file, through this process's handle of the directory. Only this
    /// process can use the path, and no other can redirect it.
    pub(super) fn path(&self, member: u64, kind: MemberFile) -> PathBuf {
        private::path_of(&self.folder).join(name(member, kind))
    }

    /// The path of a member's file in a form that other processes can use.
    pub(super) fn public_path(&self, member: u64, kind: MemberFile) -> PathBuf {
        self.directory.path().join(name(member, kind))
    }

    /// Creates a named pipe, and opens it for reading and writing without blocking.
    pub(super) fn create_pipe(&self, member: u64, kind: MemberFile) -> io::Result<File> {
        let path = self.path(member, kind);
        let _ = fs::remove_file(&path);
        let pipe = fifo::create(&path)?;
        if matches!(kind, MemberFile::Doorbell | MemberFile::Presence) {
            pipe.set_permissions(Permissions::from_mode(self.shared_mode))?;
        }
        Ok(pipe)
    }

    /// Releases all records, and removes the ledger if no other member has any.
    pub(super) fn close(mut self) {
        for slot in self.own.clone() {
            self.release(slot);
        }
        self.locks.while_alone(|| {
            if self.is_gone() {
                return;
            }
            let within = private::path_of(&self.folder);
            let files = fs::read_dir(&within).into_iter().flatten().flatten();
            for file in files.filter(|file| file.file_name().to_string_lossy().starts_with(PREFIX))
            {
                let _ = fs::remove_file(file.path()).or_else(|_| fs::remove_dir_all(file.path()));
            }
            let _ = fs::remove_file(within.join(FILE));
            if let Directory::Own(path) | Directory::Nested(path) = &self.directory {
                let _ = fs::remove_dir(path);
            }
        });
    }
}

pub(super) fn name(member: u64, kind: MemberFile) -> String {
    let extension = match kind {
        MemberFile::Label => "json",
        MemberFile::PausedJobs => "paused",
        MemberFile::Doorbell => "bell",
        MemberFile::Presence => "here",
        MemberFile::Jobserver => "jobs",
        MemberFile::Nested => "nested",
    };
    format!("{PREFIX}{member:016x}.{extension}")
}

fn own_folder(opened: Result<PrivateFolder, NotPrivate>) -> io::Result<File> {
    opened.map(|folder| folder.handle).map_err(|problem| match problem {
        NotPrivate::System { error, .. } => error,
        problem => io::Error::other(problem),
    })
}

/// The file mode that grants reading and writing to each class of users that may write in `folder`.
fn shared_mode(folder: &File) -> io::Result<u32> {
    let writers = folder.metadata()?.mode() & 0o222;
    Ok(private::FILE_MODE | writers | writers << 1)
}

fn open_file(folder: &Path) -> io::Result<File> {
    let file = fifo::open_no_link(&folder.join(FILE), true)?;
    let metadata = file.metadata()?;
    if !metadata.is_file() || metadata.nlink() > 1 {
        return Err(io::Error::other(format!("{FILE} is not a plain file")));
    }
    Ok(file)
}
