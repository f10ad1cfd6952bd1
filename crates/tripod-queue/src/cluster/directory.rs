//! Makes a directory a member: the first one of a cluster, a further one, or the first one after a
//! disaster.
//!
//! The directory of a member holds only the header of a segment with version 2, so that a single
//! queue refuses it. The folder `cluster` has the rest: segments, snapshots, and the files
//! [`marks`](super::marks) and [`confirmed`](super::confirmed). A start renames what it cannot use
//! to `*.damaged` or `*.cut-N`; such files may be deleted once the member is healthy.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, fs, io};

use tripod_os::replace::{Durability, RealFileSystem, replace_on};

use super::Member;
use super::host::Host;
use super::image::Image;
use super::machine::ClusterState;
use super::marks::{MarksFile, PersistentState};
use super::ownership::{self, FOLDER, Standing, is_member};
use super::raft::{LogId, Membership, SnapshotMeta, StoredMembership, Vote};
use super::remnants::{Findings, Remnants};
use crate::backup::Backup;
use crate::disk::{Disk, RealDisk};
use crate::log::{self, LogOptions, SegmentLog};
use crate::shared::Engine;
use crate::{OpenError, Table, open, renumber, snapshot};

/// The contents of a directory, read to make it a member or to back it up. The directory is locked
/// while this value exists.
pub struct Seed {
    directory: PathBuf,
    image: Image,
    findings: Findings,
    /// The index of the last entry that any of the member's files mentions; `None` if the image was
    /// not read from a member's files.
    end: Option<u64>,
    _lock: Box<dyn Send>,
}

impl Seed {
    /// Reads a directory that is new, or belongs to a single queue or to a member. From a member's
    /// log it applies all entries, even those not known to be committed, since the other members
    /// may have committed them.
    ///
    /// # Errors
    /// [`OpenError`], for example if another process uses the directory, or damage has destroyed a
    /// part of its data.
    pub fn read(directory: &Path) -> Result<Self, OpenError> {
        match Standing::of(directory) {
            Standing::Member | Standing::Unmarked => return Self::salvage(directory)?.if_whole(),
            // The remaining files are kept, but the new cluster starts without tasks.
            Standing::Remains => {
                let lock = log::lock(&RealDisk, directory)?;
                return Ok(Self::new(directory, Image::default(), Box::new(lock)));
            }
            Standing::Empty | Standing::Single => ownership::keep_out(directory)?,
        }
        // Nothing is appended, so no large file is needed.
        let mut log =
            SegmentLog::open_on(Arc::new(RealDisk), directory, LogOptions::default(), false)?;
        let open::Restored { table, applied } = open::restore(directory, &mut log)?;
        let image = Image { table, commands: applied, ..Image::default() };
        Ok(Self::new(directory, image, Box::new(log)))
    }

    /// Reads whatever is intact in the directory of a member. [`findings`](Self::findings) lists
    /// the damage and the losses.
    ///
    /// # Errors
    /// [`OpenError`], for example if another process uses the directory, or it has neither the log
    /// nor a snapshot of a member.
    pub fn salvage(directory: &Path) -> Result<Self, OpenError> {
        let lock = log::lock(&RealDisk, directory)?;
        let Remnants { image, findings, end, .. } =
            Remnants::read(&Host::real(directory)).map_err(OpenError::Member)?;
        if image.machine.meta.last_log_id.is_none() {
            let text = "this member has neither a log nor a snapshot; it has lost both, or never received the tasks. \
                If that holds for all members, begin anew with empty directories";
            return Err(OpenError::Member(io::Error::other(text)));
        }
        Ok(Self { findings, end: Some(end), ..Self::new(directory, image, Box::new(lock)) })
    }

    fn new(directory: &Path, image: Image, lock: Box<dyn Send>) -> Self {
        let directory = directory.to_owned();
        let findings = Findings::default();
        Self { directory, image, findings, end: None, _lock: lock }
    }

    fn if_whole(self) -> Result<Self, OpenError> {
        let (Some(damage), Some(loss)) =
            (self.findings.damage.first(), self.findings.losses.first())
        else {
            return Ok(self);
        };
        Err(OpenError::Member(io::Error::other(format!("{damage}, which costs {loss}"))))
    }

    /// Returns what is wrong with the files of a member.
    #[must_use]
    pub fn findings(&self) -> &Findings {
        &self.findings
    }

    /// Returns the table with the tasks that were read.
    #[must_use]
    pub fn table(&self) -> &Table {
        &self.image.table
    }

    /// Returns the number of the last command that was applied to the table.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.image.commands
    }

    /// Returns the term and the index of a member's last entry. The most complete of several
    /// directories is the one with the highest term, and then the highest index. A longer log of an
    /// older term ends in entries that were never acknowledged.
    #[must_use]
    pub fn rank(&self) -> (u64, u64) {
        self.image.machine.meta.last_log_id.map_or((0, 0), |id| (id.leader_id.term, id.index))
    }

    /// Returns the [settings](super::Cluster::settings) of a member; empty if they are lost.
    #[must_use]
    pub fn settings(&self) -> &[u8] {
        &self.image.machine.settings
    }

    /// Turns the contents into a backup instead of a member, as
    /// [`DurableQueue::backup`](crate::DurableQueue::backup) does.
    #[must_use]
    pub fn into_backup(self, notes: &[u8]) -> Backup {
        let Image { table, commands, .. } = self.image;
        Backup::begin(Arc::new(Engine::new(table, commands, u64::MAX)), notes)
    }

    /// Sets the first [settings](super::Cluster::settings).
    pub fn set_settings(&mut self, settings: &[u8]) {
        self.image.machine.settings = settings.into();
    }

    /// Gives a queue a [reserved](super::Cluster::reserve_queue) name, if the queue exists and no
    /// other queue has that name.
    pub fn rename_queue(&mut self, old: &str, new: &str) {
        if self.image.table.queue(new).is_none() {
            self.image.table.rename_queue(old, new);
        }
    }

    /// Returns the folder in which [`found`](Self::found) and [`join`](Self::join) keep the present
    /// files of a member, or `None` if these files hold nothing beyond the data that was read.
    #[must_use]
    pub fn keeps_files_in(&self) -> Option<PathBuf> {
        let folder = self.directory.join(FOLDER);
        let has = |is_it: fn(&str) -> bool| {
            RealDisk.list(&folder).is_ok_and(|all| all.iter().any(|name| is_it(name)))
        };
        let has_more = match self.end {
            Some(_) => {
                !self.findings.is_empty()
                    || has(|name| ownership::is_data(name) && !ownership::is_live_data(name))
            }
            None => has(ownership::is_data),
        };
        let mut names = (1..).map(|number| folder.join(format!("damaged-{number}")));
        names.find(|name| !name.exists()).filter(|_| has_more)
    }

    /// Makes the directory the only member of a new cluster, with all its tasks. A directory that
    /// was a member before needs a new key.
    ///
    /// # Errors
    /// If the directory cannot be written. No task is lost then, and the call can be tried again.
    pub fn found(mut self, member: &Member) -> io::Result<()> {
        let host = Host::real(&self.directory);
        self.keep_files(&host.folder)?;
        match (self.end, &mut self.image.machine.meta.last_log_id) {
            // The new snapshot must be the newest, and no old entry may follow it.
            (Some(end), Some(last)) => last.index = last.index.max(end),
            _ => clear(&host)?,
        }
        forget_promises(&host)?;
        found(&host, &mut self.image, member)?;
        let snapshot = self.image.machine.meta.last_log_id.map_or(0, |id| id.index);
        remove_data(
            &host.folder,
            ownership::is_data,
            Some(&snapshot::path(&host.folder, snapshot)),
        )?;
        mark(&self.directory)
    }

    /// Makes the directory an empty member, which gets its tasks from the others. The tasks that
    /// the directory had are dropped.
    ///
    /// # Errors
    /// If the directory cannot be written, or is a member already.
    pub fn join(self) -> io::Result<()> {
        if is_member(&self.directory) {
            return Err(io::Error::other("it is a member already"));
        }
        let host = Host::real(&self.directory);
        self.keep_files(&host.folder)?;
        clear(&host)?;
        forget_promises(&host)?;
        prepare(&host)?;
        mark(&self.directory)
    }

    /// Links or copies the member's files into a folder for safe keeping. The originals stay until
    /// a snapshot has replaced them.
    fn keep_files(&self, folder: &Path) -> io::Result<()> {
        let Some(kept) = self.keeps_files_in() else { return Ok(()) };
        RealDisk.create_dir(&kept)?;
        let is_wanted =
            |name: &String| ownership::is_data(name) || ownership::PROMISES.contains(&&**name);
        for name in RealDisk.list(folder)?.into_iter().filter(is_wanted) {
            let from = folder.join(&name);
            let to = kept.join(&name);
            if fs::hard_link(&from, &to).is_err() {
                let mut copy =
                    tripod_os::disk::private_file().write(true).create_new(true).open(&to)?;
                io::copy(&mut fs::File::open(&from)?, &mut copy)?;
                tripod_os::disk::sync_all(&copy)?;
            }
        }
        RealDisk.sync_dir(&kept)?;
        RealDisk.sync_dir(folder)
    }
}

/// Gives a member that is [unmarked](Standing::Unmarked) its mark again: the file that keeps single
/// queues out of its directory. The mark holds no data, so nothing is lost.
///
/// # Errors
/// If the directory is in use or cannot be written, or if a single queue has used it meanwhile.
pub fn restore_mark(directory: &Path) -> Result<(), OpenError> {
    if Standing::of(directory) != Standing::Unmarked {
        return Ok(());
    }
    let _lock = log::lock(&RealDisk, directory)?;
    if ownership::has_single_queue(directory) {
        return Err(OpenError::Member(io::Error::other(format!(
            "{} has the files of a member in its folder `{FOLDER}`, and those of a single server beside it (log-*, \
             snapshot-*); move those away that are not meant",
            directory.display()
        ))));
    }
    mark(directory).map_err(OpenError::Member)
}

impl fmt::Debug for Seed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Seed").field("directory", &self.directory).finish_non_exhaustive()
    }
}

/// Removes the data files left by an interrupted attempt or by an earlier member.
fn clear(host: &Host) -> io::Result<()> {
    host.disk.create_dir(&host.folder)?;
    remove_data(&host.folder, ownership::is_data, None)
}

/// Removes the files with the vote and the confirmed entries, because those promises were made
/// under another key.
fn forget_promises(host: &Host) -> io::Result<()> {
    let paths = ownership::PROMISES.map(|name| host.folder.join(name));
    paths.iter().filter(|path| path.exists()).try_for_each(fs::remove_file)
}

pub(super) fn prepare(host: &Host) -> io::Result<()> {
    host.disk.create_dir(&host.folder)?;
    MarksFile::create(host, PersistentState::default())
}

/// The index of the first entry of a new cluster. A recovered cluster continues after its old
/// entries instead.
pub(super) const FIRST_INDEX: u64 = 2;

/// Writes the first snapshot of a cluster whose only member is `member`. Its term and index are
/// above all earlier entries.
pub(super) fn found(host: &Host, image: &mut Image, member: &Member) -> io::Result<()> {
    let last = image.machine.meta.last_log_id;
    let (term, index) =
        last.map_or((1, FIRST_INDEX), |last| (last.leader_id.term + 1, last.index + 1));
    let id = member.id();
    let first = Some(LogId::new_term_index(term, index));
    let members = Membership::from(BTreeMap::from([(id, member.clone())]));
    if last.is_some() {
        // The other members of the old cluster may have issued higher task IDs and lease tokens.
        image.commands = renumber::skip_lost(&mut image.table, image.commands);
        // They may also have run tasks that wait here.
        image.table.pause_all();
    }
    image.machine = ClusterState {
        meta: SnapshotMeta {
            last_log_id: first,
            last_membership: StoredMembership::new(first, members),
        },
        roster: vec![member.clone()],
        settings: Arc::clone(&image.machine.settings),
        ..ClusterState::default()
    };
    host.disk.create_dir(&host.folder)?;
    image.write(host)?;
    MarksFile::create(host, PersistentState { vote: Some(Vote::new(term, id)), purged: first })
}

/// Writes the mark that keeps single queues out of a directory, in one atomic step. Then removes
/// the files that a single queue has left there.
fn mark(directory: &Path) -> io::Result<()> {
    let ((path, mark), unfinished) = (log::member_mark(directory), directory.join("mark.tmp"));
    let file = RealDisk.create(&unfinished)?;
    let write = || file.write_at(&mark, 0).map(|()| &*file);
    replace_on(&RealFileSystem, &unfinished, &path, Durability::Durable, write)?;
    remove_data(directory, ownership::is_live_data, Some(&path))
}

fn remove_data(folder: &Path, is_data: fn(&str) -> bool, kept: Option<&Path>) -> io::Result<()> {
    let is_old =
        |name: &String| is_data(name) || (name.starts_with("spare-") && name.ends_with(".tql"));
    let paths = RealDisk.list(folder)?.into_iter().filter(is_old).map(|name| folder.join(name));
    paths.filter(|path| Some(&**path) != kept).try_for_each(fs::remove_file)?;
    RealDisk.sync_dir(folder)
}
