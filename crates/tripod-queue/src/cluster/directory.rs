//! Makes a directory a member: the first one of a cluster, a further one, or the first one after a disaster.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, fs};

use openraft::LogIdOptionExt;

use super::host::Host;
use super::image::Image;
use super::machine::Machine;
use super::marks::{Marks, MarksFile};
use super::raft::{LogId, Membership, SnapshotMeta, StoredMembership, Vote, parse};
use super::{Member, store};
use crate::applier::Applier;
use crate::disk::{Disk, RealDisk};
use crate::engine::Engine;
use crate::log::{self, Log, LogOptions, SegmentLog};
use crate::{OpenError, Table, open};

/// The folder with the files of a member, in its directory.
pub const FOLDER: &str = "cluster";

/// The lost members may have granted leases that this copy lacks. No later lease may get one of their tokens.
const TOKENS_SKIPPED: u64 = 1 << 32;

/// Returns whether a directory belongs to a member of a cluster.
#[must_use]
pub fn is_member(directory: &Path) -> bool {
    let (path, mark) = log::member_mark(directory);
    let mut found = vec![0; mark.len()];
    fs::File::open(path).and_then(|mut file| file.read_exact(&mut found)).is_ok() && found == mark
}

/// The contents of a directory that is about to become a member. It is locked meanwhile.
pub struct Seed {
    directory: PathBuf,
    image: Image,
    _lock: Box<dyn Send>,
}

impl Seed {
    /// Reads a directory: a new one, that of a single queue, or that of a member. Of a member it takes all entries, since
    /// the others may have committed those that it does not know to be.
    ///
    /// # Errors
    /// [`OpenError`], for example if another process uses the directory.
    pub fn read(directory: &Path) -> Result<Self, OpenError> {
        // Nothing is appended, so no large file is needed.
        let open = |folder: &Path| {
            SegmentLog::open_on(Arc::new(RealDisk), folder, LogOptions::default(), false)
        };
        let (image, lock): (_, Box<dyn Send>) = if is_member(directory) {
            let (lock, host) = (log::lock(&RealDisk, directory)?, Host::real(directory));
            (replay(&host, &mut open(&host.folder)?).map_err(OpenError::Member)?, Box::new(lock))
        } else {
            let mut log = open(directory)?;
            let open::Restored { table, applied } = open::restore(directory, &mut log)?;
            (Image { table, commands: applied, ..Image::default() }, Box::new(log))
        };
        Ok(Self { directory: directory.to_owned(), image, _lock: lock })
    }

    /// Returns its tasks.
    #[must_use]
    pub fn table(&self) -> &Table {
        &self.image.table
    }

    /// Returns the number of its last command. Of several copies, the one with the highest knows most.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.image.commands
    }

    /// Sets the first [settings](super::Cluster::settings).
    pub fn set_settings(&mut self, settings: &[u8]) {
        self.image.machine.settings = settings.into();
    }

    /// Gives a queue a [reserved](super::Cluster::reserve_queue) name, if it exists.
    pub fn rename_queue(&mut self, old: &str, new: &str) {
        self.image.table.rename_queue(old, new);
    }

    /// Makes the directory the only member of a new cluster, with all its tasks. One that was a member needs a new key.
    ///
    /// # Errors
    /// If it cannot be written. No task is lost then, and it can be tried again.
    pub fn found(mut self, member: &Member) -> io::Result<()> {
        found(&Host::real(&self.directory), &mut self.image, member)?;
        mark(&self.directory)
    }

    /// Makes the directory an empty member, which gets its tasks from the others. What it had is lost.
    ///
    /// # Errors
    /// If it cannot be written, or is a member already.
    pub fn join(self) -> io::Result<()> {
        if is_member(&self.directory) {
            return Err(io::Error::other("it is a member already"));
        }
        let host = Host::real(&self.directory);
        prepare(&host)?;
        // An interrupted `found` may have left a snapshot.
        remove_data(&host.folder, None)?;
        mark(&self.directory)
    }
}

impl fmt::Debug for Seed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Seed").field("directory", &self.directory).finish_non_exhaustive()
    }
}

/// The state after the whole log of a member.
fn replay(host: &Host, log: &mut SegmentLog) -> io::Result<Image> {
    let first = MarksFile::open(host)?.1.purged.next_index();
    let Image { mut machine, commands, table, .. } = Image::newest(host, first)?;
    let last = machine
        .meta
        .last_log_id
        .ok_or_else(|| io::Error::other("this member has never received the tasks"))?;
    let mut applier =
        Applier { engine: Arc::new(Engine::new(table, commands, u64::MAX)), telemetry: None };
    let read = log.read(last.index + 2, &mut |_, entry| {
        machine.apply(parse("an entry of the log", entry)?, &mut applier, host.session)?;
        Ok(())
    });
    read.map_err(store::plain)?;
    let mut state = applier.engine.state();
    Ok(Image {
        machine,
        commands: state.applied,
        table: std::mem::take(&mut state.table),
        ..Image::default()
    })
}

pub(super) fn prepare(host: &Host) -> io::Result<()> {
    host.disk.create_dir(&host.folder)?;
    MarksFile::create(host, Marks::default())
}

/// Writes a snapshot with one member, beyond all entries so far.
pub(super) fn found(host: &Host, image: &mut Image, member: &Member) -> io::Result<()> {
    let last = image.machine.meta.last_log_id;
    let (term, index) = last.map_or((1, 2), |last| (last.leader_id.term + 1, last.index + 1));
    let (id, first) = (member.id(), Some(LogId::new_term_index(term, index)));
    let members = Membership::from(BTreeMap::from([(id, member.clone())]));
    image.commands += last.map_or(0, |_| TOKENS_SKIPPED);
    image.machine = Machine {
        meta: SnapshotMeta {
            last_log_id: first,
            last_membership: StoredMembership::new(first, members),
        },
        roster: vec![member.clone()],
        settings: Arc::clone(&image.machine.settings),
        ..Machine::default()
    };
    host.disk.create_dir(&host.folder)?;
    image.write(host)?;
    MarksFile::create(host, Marks { vote: Some(Vote::new(term, id)), purged: first })
}

/// Closes a directory to single queues in one step, and removes the files that one has left.
fn mark(directory: &Path) -> io::Result<()> {
    let ((path, mark), unfinished) = (log::member_mark(directory), directory.join("mark.tmp"));
    let file = RealDisk.create(&unfinished)?;
    file.write_at(&mark, 0)?;
    file.sync_data()?;
    fs::rename(unfinished, &path)?;
    RealDisk.sync_dir(directory)?;
    remove_data(directory, Some(&path))
}

fn remove_data(folder: &Path, kept: Option<&Path>) -> io::Result<()> {
    let is_data = |name: &String| {
        [("log-", ".tql"), ("spare-", ".tql"), ("snapshot-", ".tqs")]
            .iter()
            .any(|(start, end)| name.starts_with(start) && name.ends_with(end))
    };
    let paths = RealDisk.list(folder)?.into_iter().filter(is_data).map(|name| folder.join(name));
    paths.filter(|path| Some(&**path) != kept).try_for_each(fs::remove_file)?;
    RealDisk.sync_dir(folder)
}
