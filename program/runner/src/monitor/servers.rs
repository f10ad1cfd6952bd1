//! The servers that commands have left behind: processes that listen on a socket, such as the agent
//! of gpg, and daemons that read a named pipe.
//!
//! Other commands may use a server, so it is taken away from its command, and ended when [`rule`]
//! finds it needless. No command starts while a server that it might use is being ended.
//! [`server_review`](super::server_review) finds the facts.

use std::collections::BTreeSet;
use std::time::Instant;

use tripod_os::process::daemons::{NamedPipes, Visits};
use tripod_os::process::table::Processes;

use super::termination::OrphanTermination;
use rule::ServerUsage;

pub(super) mod rule;

#[derive(Debug, Default)]
pub(super) struct Servers {
    pub(super) all: Vec<Server>,
    /// When the servers of paused commands were last looked at.
    pub(super) paused_looked: Option<Instant>,
    pub(super) stopped: StoppedServers,
    /// The kinds of commands and the programs whose servers have turned out not to be shared.
    pub(super) unshared: BTreeSet<(u64, String)>,
}

/// The names of the ended servers that the user has to hear of.
#[derive(Debug, Default)]
pub(crate) struct StoppedServers {
    /// Other commands may yet look for this server.
    pub(crate) unused: Option<String>,
    /// This server was not known to have finished the input of its named pipes.
    pub(crate) unfinished: Option<String>,
}

#[derive(Debug)]
pub(super) struct Server {
    /// Stands for the server among the [orphans](super::orphans), as the marker of a command does.
    pub(super) marker: String,
    /// The command that has started the server, and the marker that the server's processes have
    /// inherited from it.
    pub(super) owner_id: u64,
    pub(super) owner_marker: String,
    pub(super) owner_number: u64,
    pub(super) kind: u64,
    /// The name of the process that listens.
    pub(super) program: String,
    /// The pipes of a server that listens on no socket.
    pub(super) pipes: NamedPipes,
    /// Since when only the unfinished input from those pipes has kept the server.
    pub(super) draining: Option<Instant>,
    /// Shows whether anyone has connected since the server was taken from its owner.
    pub(super) visits: Visits,
    /// Since when a new command has waited to learn whether the server is shared.
    pub(super) awaited: Option<Instant>,
    pub(super) usage: ServerUsage,
    pub(super) taken: Instant,
    pub(super) due: Instant,
    pub(super) processes: Processes,
    pub(super) termination: Option<OrphanTermination>,
    /// Whether other commands have had the chance to rely on the server.
    pub(super) was_offered: bool,
    /// The commands that are paused until the server is gone.
    pub(super) paused_numbers: Vec<u64>,
}

impl Servers {
    /// The name of a server for which a new command of this `kind` has to wait.
    pub(super) fn awaited(&self, kind: u64) -> Option<&str> {
        let is_awaited = |server: &&Server| match server.termination {
            Some(_) => server.was_offered,
            None => server.usage == ServerUsage::Unknown && server.kind == kind,
        };
        self.all.iter().find(is_awaited).map(|server| &*server.program)
    }

    /// The name of a server that is kept only to finish the input of its named pipes.
    pub(super) fn draining(&self) -> Option<&str> {
        let is_draining = |it: &&Server| it.draining.is_some() && it.termination.is_none();
        self.all.iter().find(is_draining).map(|server| &*server.program)
    }

    /// Whether a server of the command with this ID is being ended, and whether one is kept.
    pub(super) fn states_of(&self, owner_id: u64) -> (bool, bool) {
        let own = || self.all.iter().filter(|server| server.owner_id == owner_id);
        (own().any(|it| it.termination.is_some()), own().any(|it| it.termination.is_none()))
    }

    pub(super) fn used_bytes(&self) -> u64 {
        self.all.iter().map(|server| server.processes.used_bytes).sum()
    }

    /// When the next review is due.
    pub(super) fn due(&self) -> Option<Instant> {
        self.all.iter().map(|server| server.due).min()
    }

    /// Makes the review of the servers due whose use is unknown, because a command has ended.
    pub(super) fn hurry_doubtful(&mut self, now: Instant) {
        let doubtful =
            |it: &&mut Server| it.usage == ServerUsage::Unknown && it.termination.is_none();
        self.all.iter_mut().filter(doubtful).for_each(|server| server.due = now);
    }
}
