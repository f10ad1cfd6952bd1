//! Opens the files of a member, whatever has happened to them.
//!
//! Unreadable files are set aside, and the rest becomes a consistent but older state. Before that,
//! the file `confirmed` records which entries the member should have, so that it does not
//! [vote](super::doubt) as if the older state were complete.

use std::io;
use std::sync::Arc;

use openraft::LogIdOptionExt;

use super::confirmed::{Confirmed, ConfirmedFile, Promises};
use super::host::Host;
use super::image::{self, Image};
use super::marks::{MarksFile, PersistentState};
use super::raft::{LogId, NOBODY, StoredMembership, Vote};
use super::store::{self, Store, plain};
use crate::log::{self, Log, LogError, LogOptions, SegmentLog};
use crate::snapshot;

#[derive(Debug)]
pub(super) struct OpenedMember {
    pub(super) store: Arc<Store>,
    pub(super) image: Image,
    /// The list of members from this member's last run.
    pub(super) members: Option<StoredMembership>,
}

pub(super) fn open(host: &Host, options: &LogOptions, member: u64) -> io::Result<OpenedMember> {
    let marked = read_marks(host)?;
    let found = ConfirmedFile::read(host, member)?;
    if found.is_copy {
        tracing::warn!("{} is a copy, which may be out of date", host.folder.display());
    }
    let confirmed = Confirmed::open(host, &found, promises(marked.as_ref(), &found, member))?;
    let mut log = open_log(host, options, || {
        // Without the file `confirmed`, it is unknown how much of the log was confirmed.
        confirmed.change(|promises| promises.has_forgotten |= !found.exists)?;
        confirmed.sync()
    })?;
    let reader = snapshot::newest_on(&*host.disk, &host.folder, 0).map_err(image::plain)?;
    let image = reader.map_or_else(|| Ok(Image::default()), Image::read)?;
    let base = image.machine.meta.last_log_id;
    if !continues(&mut log, base)? {
        tracing::warn!("{} has no intact snapshot that its log continues", host.folder.display());
        drop(log);
        set_log_aside(host)?;
        log = open_log(host, options, || Ok(()))?;
    }
    let last = log.next().checked_sub(2).map(|index| store::id_in(&mut log, index));
    let last = last.transpose()?.flatten().max(base);
    let purged = marked.as_ref().map(|(_, marks)| marks.purged);
    let purged = purged.filter(|own| *own <= base && log.first() <= own.next_index() + 1);
    let votes = [confirmed.promises().vote, last.map(|id| Vote::new(id.leader_id.term, NOBODY))];
    let marks = PersistentState { vote: latest(votes), purged: purged.unwrap_or(base) };
    let file = write_marks(host, marked, marks)?;
    confirmed.reach(last)?;
    let store = Store::new(host, options, log, (file, marks), confirmed);
    Ok(OpenedMember { store, image, members: found.members })
}

fn read_marks(host: &Host) -> io::Result<Option<(MarksFile, PersistentState)>> {
    use io::ErrorKind::{InvalidData, NotFound};
    match MarksFile::open(host) {
        Err(error) if matches!(error.kind(), InvalidData | NotFound) => {
            tracing::warn!("{error}");
            Ok(None)
        }
        opened => opened.map(Some),
    }
}

fn write_marks(
    host: &Host,
    old: Option<(MarksFile, PersistentState)>,
    new: PersistentState,
) -> io::Result<MarksFile> {
    let (file, old) = match old {
        Some(old) => old,
        None => MarksFile::create(host, new).and_then(|()| MarksFile::open(host))?,
    };
    if old != new {
        file.save(new)?;
    }
    file.expect_confirmed()?;
    Ok(file)
}

/// Combines the files `marks` and `confirmed`, taking the later vote and the later entry.
fn promises(
    marked: Option<&(MarksFile, PersistentState)>,
    found: &ConfirmedFile,
    member: u64,
) -> Promises {
    let is_first_start = !found.exists && marked.is_some_and(|(file, _)| !file.has_confirmed());
    let noted = found.promises.unwrap_or(Promises {
        member,
        has_forgotten: !is_first_start,
        ..Promises::default()
    });
    let (committed, marks) =
        marked.map(|(file, marks)| (file.committed(), *marks)).unwrap_or_default();
    Promises {
        vote: latest([marks.vote, noted.vote]),
        last: noted.last.max(committed).max(marks.purged),
        has_forgotten: noted.has_forgotten || found.is_copy,
        ..noted
    }
}

/// Returns the second vote if it is later than the first, and otherwise the first.
fn latest([first, second]: [Option<Vote>; 2]) -> Option<Vote> {
    if second > first { second } else { first }
}

/// Opens the log, and cuts it before any damage.
fn open_log(
    host: &Host,
    options: &LogOptions,
    before_cut: impl FnOnce() -> io::Result<()>,
) -> io::Result<SegmentLog> {
    let open = || {
        let in_background = host.latency.is_none();
        SegmentLog::open_on(Arc::clone(&host.disk), &host.folder, options.clone(), in_background)
    };
    let damage = match open() {
        Err(LogError::Damaged(damage)) => damage,
        opened => return opened.map_err(plain),
    };
    tracing::warn!("{} is damaged at byte {}", damage.file.display(), damage.offset);
    before_cut()?;
    log::repair_truncate_on(Arc::clone(&host.disk), &host.folder, options.clone())
        .and_then(|_| open())
        .map_err(plain)
}

/// Whether the log and the snapshot after `base` are of one history, without a gap.
fn continues(log: &mut SegmentLog, base: Option<LogId>) -> io::Result<bool> {
    if log.first() > base.next_index() + 1 {
        return Ok(false);
    }
    let Some(base) = base else { return Ok(true) };
    let at = store::id_in(log, base.index)?;
    let after = store::id_in(log, base.index + 1)?;
    Ok(at.is_none_or(|id| id == base) && after.is_none_or(|id| id > base))
}

fn set_log_aside(host: &Host) -> io::Result<()> {
    let names = host.disk.list(&host.folder)?;
    for name in names.iter().filter(|name| name.starts_with("log-") && name.ends_with(".tql")) {
        host.disk.rename(&host.folder.join(name), &host.folder.join(format!("{name}.damaged")))?;
    }
    host.disk.sync_dir(&host.folder)
}
