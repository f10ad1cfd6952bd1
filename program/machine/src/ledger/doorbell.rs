//! Wakes waiting members. Each waiting member has a named pipe, its doorbell, to which other
//! members write a byte.
//!
//! The pipe also shows the member's state. It has no reader once the member has stopped waiting or
//! has ended. A byte that stays unread shows that the member is stopped, for example by Ctrl-Z.
//!
//! Only Linux wakes the writer of a pipe when the reader has gone. On other systems the member also
//! holds a second pipe that stays empty, called its presence. The next member in the queue waits
//! for that pipe to close.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsFd;
use std::time::Duration;

use tripod_os::fifo::{self, ReadingEnd};
use tripod_os::portable;

use super::store::{LedgerStore, MemberFile};

/// A member that does not answer for this long keeps its place in the queue, but no longer delays
/// the members behind it.
const ABSENT_AFTER: Duration = Duration::from_secs(2);

/// The doorbell of this member: a pipe in the ledger's directory, and one in that of its mirror in
/// `/dev/shm`.
#[derive(Debug)]
pub(super) struct Doorbell {
    pipes: Vec<File>,
    _presence: Option<File>,
}

impl Doorbell {
    pub(super) fn install(
        store: &LedgerStore,
        mirror: Option<&LedgerStore>,
        member: u64,
    ) -> io::Result<Self> {
        let presence = portable::is_selected()
            .then(|| store.create_pipe(member, MemberFile::Presence))
            .transpose()?;
        let create = |store: &LedgerStore| store.create_pipe(member, MemberFile::Doorbell);
        let mut pipes = vec![create(store)?];
        pipes.extend(mirror.and_then(|mirror| create(mirror).ok()));
        Ok(Self { pipes, _presence: presence })
    }

    /// Reads the pending rings, and returns whether there were any.
    pub(super) fn answer(&self) -> bool {
        let has_rung = |mut pipe: &File| pipe.read(&mut [0; 4096]).is_ok_and(|len| len > 0);
        self.pipes.iter().filter(|pipe| has_rung(pipe)).count() > 0
    }

    /// Waits until the doorbell rings, the member `ahead` stops waiting, or `timeout` has passed.
    pub(super) fn wait(&self, ahead: Option<&RemoteDoorbell>, timeout: Duration) {
        let of_ahead = if portable::is_selected() {
            ahead.and_then(|door| door.presence.as_ref()).map(AsFd::as_fd)
        } else {
            // The writing end of a pipe reports an error once it has no reader (poll(2)).
            ahead.map(|door| door.pipe.as_fd())
        };
        let ends = self.pipes.iter().map(File::as_fd).chain(of_ahead);
        fifo::wait_for_any(&Vec::from_iter(ends), Some(timeout));
    }
}

/// The doorbell of another member.
#[derive(Debug)]
pub(super) struct RemoteDoorbell {
    pipe: File,
    presence: Option<ReadingEnd>,
}

impl RemoteDoorbell {
    /// Opens the doorbell of `member`; `None` if that member is not waiting.
    pub(super) fn of(store: &LedgerStore, member: u64) -> Option<Self> {
        let presence =
            portable::is_selected().then(|| watch_presence(store, member).ok()).flatten();
        let pipe = fifo::open_writer(&store.path(member, MemberFile::Doorbell)).ok()?;
        Some(Self { pipe, presence })
    }

    pub(super) fn ring(&self) {
        // The modification time of the pipe has to remain the time of the first unanswered ring.
        if !self.is_ringing() {
            let _ = fifo::write_with_time(&self.pipe, b"!");
        }
    }

    pub(super) fn is_absent(&self) -> bool {
        let rung = || self.pipe.metadata().and_then(|pipe| pipe.modified()).ok();
        // The bell may have been rung before the clock was set back.
        let age =
            |rung: std::time::SystemTime| rung.elapsed().unwrap_or_else(|early| early.duration());
        self.is_ringing() && rung().is_some_and(|rung| age(rung) > ABSENT_AFTER)
    }

    fn is_ringing(&self) -> bool {
        ReadingEnd::of(&self.pipe).is_ok_and(|end| end.is_readable())
    }
}

/// Opens the presence pipe of `member`. A reader sees the end of a pipe only if the pipe has had a
/// writer. The member may just have left, so this process acts as a writer for a moment.
fn watch_presence(store: &LedgerStore, member: u64) -> io::Result<ReadingEnd> {
    ReadingEnd::of(&fifo::open_no_link(&store.path(member, MemberFile::Presence), true)?)
}

#[cfg(test)]
mod tests {
    use std::time::{Instant, SystemTime};

    use super::super::settings::Directory;
    use super::*;

    /// A ledger with the doorbells of the members 0 and 1.
    fn two_waiters() -> (tempfile::TempDir, LedgerStore, [Doorbell; 2]) {
        let folder = tempfile::tempdir().unwrap();
        let store = LedgerStore::open(&Directory::Given(folder.path().to_owned())).unwrap();
        let bells = [0, 1].map(|member| Doorbell::install(&store, None, member).unwrap());
        (folder, store, bells)
    }

    #[test]
    fn a_member_is_absent_while_an_old_ring_is_unanswered() {
        let (_folder, store, [bell, _]) = two_waiters();
        let door = RemoteDoorbell::of(&store, 0).unwrap();
        door.ring();
        door.pipe.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        door.ring();
        assert!(door.is_absent());
        assert!(bell.answer());
        assert!(!door.is_absent());
    }

    #[test]
    fn a_wait_ends_when_the_member_ahead_leaves_but_not_when_it_is_rung() {
        let (_folder, store, [ahead, behind]) = two_waiters();
        let door = RemoteDoorbell::of(&store, 0).unwrap();
        let times_out = |timeout| {
            let start = Instant::now();
            behind.wait(Some(&door), timeout);
            start.elapsed() >= timeout
        };
        door.ring();
        assert!(times_out(Duration::from_millis(5)));
        drop(ahead);
        store.remove_files(0);
        assert!(!times_out(Duration::from_secs(30)));
        assert!(RemoteDoorbell::of(&store, 0).is_none());
    }
}
