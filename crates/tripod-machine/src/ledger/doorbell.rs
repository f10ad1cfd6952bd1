//! How a member that waits is woken: it has a named pipe, to which others write a byte.
//!
//! The pipe also tells others about the member. It has no reader once the member has stopped waiting or has ended. And
//! a byte that stays in it shows that the member is stopped, as by Ctrl-Z.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::time::Duration;

use tripod_os::fifo;

use super::store::{MemberFile, Store};

/// A member that does not answer for this long keeps its place in the queue, but holds up nobody.
const ABSENT_AFTER: Duration = Duration::from_secs(2);

/// The doorbell of this member: a pipe beside the ledger, and one beside its mirror.
#[derive(Debug)]
pub(super) struct Doorbell(Vec<File>);

impl Doorbell {
    pub(super) fn install(store: &Store, mirror: Option<&Store>, member: u64) -> io::Result<Self> {
        let create = |store: &Store| store.create_pipe(member, MemberFile::Doorbell);
        let mut pipes = vec![create(store)?];
        pipes.extend(mirror.and_then(|mirror| create(mirror).ok()));
        Ok(Self(pipes))
    }

    /// Returns whether it has rung.
    pub(super) fn answer(&self) -> bool {
        let has_rung = |mut pipe: &File| pipe.read(&mut [0; 4096]).is_ok_and(|len| len > 0);
        self.0.iter().filter(|pipe| has_rung(pipe)).count() > 0
    }

    /// Waits until it rings, the member `ahead` stops waiting, or `timeout` has passed.
    pub(super) fn wait(&self, ahead: Option<&RemoteDoorbell>, timeout: Duration) {
        // The writing end of a pipe reports an error once it has no reader (poll(2)).
        let pipes = self.0.iter().chain(ahead.map(|door| &door.0));
        fifo::wait_for_any(&Vec::from_iter(pipes.map(File::as_fd)), Some(timeout));
    }
}

/// The doorbell of another member.
#[derive(Debug)]
pub(super) struct RemoteDoorbell(File);

impl RemoteDoorbell {
    /// `None` if the member does not wait.
    pub(super) fn of(store: &Store, member: u64) -> Option<Self> {
        fifo::open_writer(&store.path(member, MemberFile::Doorbell)).ok().map(Self)
    }

    pub(super) fn ring(&self) {
        // The modification time of the pipe has to remain that of the first unanswered ring.
        if !self.is_ringing() {
            let _ = (&self.0).write(b"!");
        }
    }

    pub(super) fn is_absent(&self) -> bool {
        let rung = || self.0.metadata().and_then(|pipe| pipe.modified()).ok();
        // The bell may have been rung before the clock was set back.
        let age =
            |rung: std::time::SystemTime| rung.elapsed().unwrap_or_else(|early| early.duration());
        self.is_ringing() && rung().is_some_and(|rung| age(rung) > ABSENT_AFTER)
    }

    fn is_ringing(&self) -> bool {
        fifo::unread_bytes(&self.0) > 0
    }
}
