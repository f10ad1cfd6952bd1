//! The file `confirmed`: a separate record of the vote and the last log entry that a member has
//! promised to the others. It reveals when the log or the file `marks` has lost data.
//!
//! The file is written before the other members get their answer, and synced soon after. A second
//! sync in each round would double the time of a round.
//!
//! A copy of the file may be out of date, so copies must be detected. For that, the file records
//! the sum of two creation times: its own and the one of the symbolic link `confirmed.link`. `cp`
//! creates the link again even when it overwrites the file in place.

use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};

use tripod_os::replace::{Durability, replace_on};

use super::host::Host;
use super::locked;
use super::marks::Slot;
use super::raft::{LogId, StoredMembership, Vote};
use crate::codec::record;
use crate::disk::DiskFile;

const NAME: &str = "confirmed";
const LINK: &str = "confirmed.link";
/// The promises fit in one sector, so a power failure cannot tear them.
const PROMISES: Slot = Slot { offset: 0, bytes: 128 };
pub(super) const MEMBERS: Slot = Slot { offset: 4096, bytes: 8192 };

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Promises {
    pub(super) member: u64,
    /// When the file was created, as a number that differs in a copy.
    pub(super) born: Option<u64>,
    pub(super) vote: Option<Vote>,
    /// The last log entry that this member has confirmed to the others.
    pub(super) last: Option<LogId>,
    /// Whether the member may have made promises that this record does not show.
    pub(super) has_forgotten: bool,
    /// The highest level of the rules (see `Action::level`) that all members have been seen to
    /// support.
    pub(super) level: u8,
}

record!(Promises { member, born, vote, last, has_forgotten, level });

/// Why a member cannot vote as others do.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum VoteRestriction {
    /// The member has lost confirmed entries up to this one. It votes only for a candidate whose
    /// log reaches this entry.
    Lacks(LogId),
    /// The member does not know what it has confirmed. It takes no part until it has asked all
    /// other voters.
    Forgotten,
}

#[derive(Debug)]
pub(super) struct Confirmed {
    file: Arc<dyn DiskFile>,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    promises: Promises,
    /// The last entry that the log or the snapshot really has.
    durable: Option<LogId>,
}

/// The contents of the file `confirmed`, as found when the member starts.
#[derive(Debug, Default)]
pub(super) struct ConfirmedFile {
    pub(super) exists: bool,
    pub(super) promises: Option<Promises>,
    pub(super) members: Option<StoredMembership>,
    pub(super) is_copy: bool,
}

/// Reads the promises of a member that is not running; `None` if the file is damaged or gone.
pub(super) fn peek(host: &Host) -> Option<Promises> {
    PROMISES.read(&*host.disk.open_to_read(&host.folder.join(NAME)).ok()?)
}

fn born(host: &Host, file: &Path) -> Option<u64> {
    host.disk.born(file, &host.folder.join(LINK))
}

impl ConfirmedFile {
    pub(super) fn read(host: &Host, member: u64) -> io::Result<Self> {
        let file = match host.disk.open_to_read(&host.folder.join(NAME)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            file => file?,
        };
        let promises: Option<Promises> = PROMISES.read(&*file);
        // A directory that was recovered has a new key, and has promised nothing.
        if promises.is_some_and(|promises| promises.member != member) {
            return Ok(Self::default());
        }
        let times =
            promises.and_then(|promises| promises.born).zip(born(host, &host.folder.join(NAME)));
        let is_copy = times.is_some_and(|(noted, real)| noted != real);
        Ok(Self { exists: true, promises, members: MEMBERS.read(&*file), is_copy })
    }
}

impl Confirmed {
    /// Makes `promises` durable, in the file that was `found` if there is one.
    pub(super) fn open(host: &Host, found: &ConfirmedFile, promises: Promises) -> io::Result<Self> {
        let path = host.folder.join(NAME);
        let unfinished = host.folder.join("confirmed.tmp");
        let file = if found.exists {
            host.disk.open_to_write(&path)?
        } else {
            host.disk.create(&unfinished)?
        };
        let promises = Promises {
            born: born(host, if found.exists { &path } else { &unfinished }),
            ..promises
        };
        let write = || {
            if found.members.is_none() {
                file.write_at(&vec![0; MEMBERS.bytes], MEMBERS.offset)?;
            }
            PROMISES.write(&*file, &promises).map(|()| &*file)
        };
        if found.exists {
            write()?.sync_data()?;
        } else {
            replace_on(&*host.disk, &unfinished, &path, Durability::Durable, write)?;
        }
        Ok(Self { file: file.into(), state: Mutex::new(State { promises, durable: None }) })
    }

    pub(super) fn promises(&self) -> Promises {
        locked(&self.state).promises
    }

    pub(super) fn doubt(&self) -> Option<VoteRestriction> {
        let State { promises, durable } = *locked(&self.state);
        if promises.has_forgotten {
            Some(VoteRestriction::Forgotten)
        } else {
            promises.last.filter(|last| Some(*last) > durable).map(VoteRestriction::Lacks)
        }
    }

    /// Whether the member is known to have lost entries, or has no entries at all.
    pub(super) fn is_incomplete(&self) -> bool {
        let State { promises, durable } = *locked(&self.state);
        durable.is_none() || promises.last > durable
    }

    pub(super) fn change(&self, change: impl FnOnce(&mut Promises)) -> io::Result<()> {
        let promises = &mut locked(&self.state).promises;
        let before = *promises;
        change(promises);
        if *promises == before { Ok(()) } else { PROMISES.write(&*self.file, promises) }
    }

    /// Notes that the entries up to `last` are durable.
    pub(super) fn reach(&self, last: Option<LogId>) -> io::Result<()> {
        let mut state = locked(&self.state);
        state.durable = state.durable.max(last);
        drop(state);
        self.change(|promises| promises.last = promises.last.max(last))
    }

    /// Notes that a leader replaces the entries after `last`. If the member has lost entries
    /// before, its promise to have them is not withdrawn.
    pub(super) fn withdraw(&self, last: Option<LogId>) -> io::Result<()> {
        let is_whole = self.doubt().is_none();
        let mut state = locked(&self.state);
        state.durable = state.durable.min(last);
        drop(state);
        if !is_whole {
            return Ok(());
        }
        self.change(|promises| promises.last = promises.last.min(last))
    }

    /// Saves the list of members, since a member that loses its snapshot must still know the keys
    /// of the others.
    pub(super) fn note_members(&self, members: &StoredMembership) -> io::Result<()> {
        MEMBERS.write(&*self.file, members)
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync_data()
    }
}
