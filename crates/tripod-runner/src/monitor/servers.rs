//! The servers that commands have left behind: processes that listen on a socket, such as the agent of gpg.
//!
//! Other commands may use a server, so it is taken away from its command, and ended when [`rule`] finds it needless. No
//! command starts while a server that it might use is being ended.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tripod_machine::estimates::Activity;
use tripod_machine::rules::accounts::Stage;
use tripod_os::process::daemons::Sockets;
use tripod_os::process::table::{self, Processes};
use tripod_os::process::{groups, spares_leftovers};

use super::command::Phase;
use super::commands::Commands;
use super::termination::Dismissal;
use rule::{Others, Usage};

mod rule;

/// How often to look at a server that is being ended, and at most and at least how often at any other. The looks become
/// rarer as the use of a server stays in doubt.
const LEAVING_LOOK_EVERY: Duration = Duration::from_millis(2);
const LOOK_EVERY_MIN: Duration = Duration::from_millis(50);
const LOOK_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Servers {
    pub(super) all: Vec<Server>,
    /// The kinds of command that start a program as a server for themselves, each with the name of that program.
    private: BTreeSet<(u64, String)>,
    /// When the servers of paused commands were last looked at.
    paused_looked: Option<Instant>,
    /// A server that was ended although no other command is known to have used it.
    pub(super) stopped_unused: Option<String>,
}

#[derive(Debug)]
pub(super) struct Server {
    /// Stands for the server among the [orphans](super::orphans), as the marker of a command does.
    pub(super) marker: String,
    /// The command that has started the server, and the marker that the server's processes have inherited from it.
    owner_id: u64,
    pub(super) owner_marker: String,
    owner_number: u64,
    kind: u64,
    /// The name of the process that listens.
    program: String,
    has_port: bool,
    usage: Usage,
    taken: Instant,
    due: Instant,
    pub(super) processes: Processes,
    dismissal: Option<Dismissal>,
    /// Whether other commands have had the chance to rely on the server.
    was_offered: bool,
}

/// Whether a server may be taken for shared without a connection to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trust {
    /// Its command has failed, and so may have missed to stop it.
    OnlyConnections,
    AlsoPeers,
}

impl Servers {
    fn is_private(&self, server: &Server) -> bool {
        self.private.contains(&(server.kind, server.program.clone()))
    }

    /// The name of a server for which new commands have to wait.
    pub(super) fn awaited(&self) -> Option<&str> {
        let is_awaited = |server: &&Server| match server.dismissal {
            Some(_) => server.was_offered,
            None => server.usage == Usage::Unknown,
        };
        self.all.iter().find(is_awaited).map(|server| &*server.program)
    }

    /// Whether a server of the command with this ID is being ended, and whether one is kept.
    pub(super) fn fates_of(&self, owner_id: u64) -> (bool, bool) {
        let own = || self.all.iter().filter(|server| server.owner_id == owner_id);
        (own().any(|it| it.dismissal.is_some()), own().any(|it| it.dismissal.is_none()))
    }

    pub(super) fn used_bytes(&self) -> u64 {
        self.all.iter().map(|server| server.processes.used_bytes).sum()
    }

    /// When the next [review](Commands::review_servers) is due.
    pub(super) fn due(&self) -> Option<Instant> {
        self.all.iter().map(|server| server.due).min()
    }

    /// Makes a review due, because a command has ended.
    pub(super) fn note_end(&mut self, kind: u64, id: u64, is_success: bool, now: Instant) {
        for server in self.all.iter_mut().filter(|server| server.usage == Usage::Unknown) {
            server.due = now;
            // Some commands of a kind may need no server, and the next one its port.
            if is_success && !server.has_port && server.kind == kind && server.owner_id != id {
                server.usage = Usage::Likely;
            }
        }
    }
}

impl Commands {
    /// Takes the orphan `root` away from the command with this ID if it is a server, and decides whether it stays. Returns
    /// whether it is a server.
    pub(super) fn take_server(&mut self, id: u64, root: i32, trust: Trust, now: Instant) -> bool {
        let sockets = Sockets::default();
        let Some(server) = self.server_at(id, root, trust, &sockets, now) else { return false };
        let server = self.judge(server, &sockets, now);
        self.add_server(root, server);
        true
    }

    /// Takes away the servers to which other commands are connected, before the command with this ID is paused or ended.
    /// Returns whether it had any.
    pub(super) fn take_used_servers(&mut self, id: u64, now: Instant) -> bool {
        let Some(command) = self.all.iter().find(|command| command.id == id) else { return false };
        // A signal for the command goes to its whole process group.
        let is_apart =
            |root: &i32| groups::group_of(*root).map(Phase::Running) != Some(command.phase());
        let roots = Vec::from_iter(self.orphans.of(&command.marker).filter(is_apart));
        let (sockets, count) = (Sockets::default(), self.servers.all.len());
        for root in roots {
            let server = self.server_at(id, root, Trust::OnlyConnections, &sockets, now);
            if let Some(server) = server.filter(|server| self.is_connected(server, &sockets)) {
                self.add_server(root, Server { usage: Usage::Seen, was_offered: true, ..server });
            }
        }
        self.servers.all.len() > count
    }

    /// Ends the servers that are no longer needed, and forgets those that are gone.
    pub(super) fn review_servers(&mut self, now: Instant) {
        if self.has_paused() && self.servers.paused_looked.is_none_or(|at| now >= at + LOOK_EVERY) {
            self.servers.paused_looked = Some(now);
            let paused = self.all.iter().filter(|command| command.paused_for().is_some());
            for id in Vec::from_iter(paused.map(|command| command.id)) {
                self.take_used_servers(id, now);
            }
        }
        if self.servers.due().is_none_or(|due| now < due) {
            return;
        }
        self.find_orphans(now);
        let sockets = Sockets::default();
        while let Some(index) = self.servers.all.iter().position(|server| now >= server.due) {
            let mut server = self.servers.all.swap_remove(index);
            let is_left = match &mut server.dismissal {
                Some(dismissal) => dismissal.advance(now),
                None => {
                    server.processes = family(self.orphans.of(&server.marker));
                    self.orphans.of(&server.marker).next().is_some()
                }
            };
            if is_left {
                let server = self.judge(server, &sockets, now);
                self.servers.all.push(server);
            }
        }
    }

    /// Makes the review of all servers due. Returns whether any is left that will be ended.
    pub(super) fn hurry_servers(&mut self, now: Instant) -> bool {
        self.servers.all.iter_mut().for_each(|server| server.due = server.due.min(now));
        !self.servers.all.is_empty() && !spares_leftovers()
    }

    fn server_at(
        &self,
        id: u64,
        root: i32,
        trust: Trust,
        sockets: &Sockets,
        now: Instant,
    ) -> Option<Server> {
        let command = self.all.iter().find(|command| command.id == id)?;
        let processes = family([root]);
        let program = table::name(*processes.pids.iter().find(|pid| sockets.listens(**pid))?)?;
        let kind = self.accounts[command.entry.number].request.features.kind;
        let has_port = sockets.has_port(&processes.pids);
        // A script that says `server --port 8000 &` relies on the end of that server. And a named resource, such as a
        // port, goes to the next command now.
        let is_private = trust == Trust::OnlyConnections
            || (has_port && !groups::has_left_session(root))
            || !command.entry.uses.is_empty()
            || self.servers.private.contains(&(kind, program.clone()));
        Some(Server {
            marker: format!("{}/{root}", command.marker),
            owner_id: id,
            owner_marker: command.marker.clone(),
            owner_number: command.entry.number,
            kind,
            program,
            has_port,
            usage: if is_private { Usage::Private } else { Usage::Unknown },
            taken: now,
            due: now,
            processes,
            dismissal: None,
            was_offered: !is_private,
        })
    }

    fn add_server(&mut self, root: i32, server: Server) {
        self.orphans.reassign(root, &server.marker);
        if let Some(owner) = self.get(server.owner_id) {
            owner.tree.give_up(root, &server.processes.pids);
        }
        self.servers.all.push(server);
    }

    /// Updates what is known of a `server` that is not in the list, and begins to end it if it is needless.
    fn judge(&mut self, mut server: Server, sockets: &Sockets, now: Instant) -> Server {
        if server.dismissal.is_none() && !self.is_needed(&mut server, sockets) {
            let is_root = |pid: &i32| self.orphans.has(*pid);
            let roots = Vec::from_iter(server.processes.pids.iter().copied().filter(is_root));
            server.dismissal = Some(Dismissal::begin(&roots));
            if matches!(server.usage, Usage::Private | Usage::Unknown) {
                self.servers.stopped_unused = Some(server.program.clone());
            }
        }
        server.due = now
            + match server.dismissal {
                Some(_) => LEAVING_LOOK_EVERY,
                None if server.usage == Usage::Unknown => {
                    (now.saturating_duration_since(server.taken) / 20)
                        .clamp(LOOK_EVERY_MIN, LOOK_EVERY)
                }
                None => LOOK_EVERY,
            };
        server
    }

    fn is_needed(&mut self, server: &mut Server, sockets: &Sockets) -> bool {
        let mut others = self.others_of(server);
        if spares_leftovers()
            || (server.usage == Usage::Seen && rule::is_needed(server.usage, others))
        {
            return true;
        }
        if server.usage != Usage::Seen
            && !self.servers.is_private(server)
            && self.has_twin(server, sockets)
        {
            self.servers.private.insert((server.kind, server.program.clone()));
        }
        if server.usage != Usage::Seen && self.servers.is_private(server) {
            server.usage = Usage::Private;
        }
        others.is_connected = self.is_connected(server, sockets);
        if others.is_connected {
            (server.usage, server.was_offered) = (Usage::Seen, true);
        }
        rule::is_needed(server.usage, others)
    }

    fn others_of(&self, server: &Server) -> Others {
        let has_owner_ended = server.usage != Usage::Seen;
        let mut others = Others::default();
        let (mut any_runs, mut any_waits) = (false, false);
        for (number, account) in self.accounts.all().filter(|(_, it)| !it.request.is_service) {
            match account.stage {
                Stage::Waiting | Stage::Admitted => any_waits = true,
                Stage::Running if !(has_owner_ended && number == server.owner_number) => {
                    let works = account.activity() != Activity::Lasting;
                    any_runs = true;
                    others.any_works |= works;
                    others.peer_works |= works && account.request.features.kind == server.kind;
                }
                Stage::Running | Stage::Resting | Stage::Ending => {}
            }
        }
        Others { is_next_due: any_waits && !any_runs, ..others }
    }

    /// Whether another command than the owner is connected to `server`, or may be waiting for a connection.
    fn is_connected(&self, server: &Server, sockets: &Sockets) -> bool {
        let (pids, clients) = (&server.processes.pids, || self.processes_of_others(server));
        self.all.iter().any(|command| command.id != server.owner_id)
            && ((!self.servers.is_private(server) && sockets.may_be_connected(pids, clients))
                || sockets.are_connected(pids, clients)
                || sockets.has_waiting_client(pids))
    }

    /// Whether another command runs the program of `server` as a server too, at another address.
    fn has_twin(&self, server: &Server, sockets: &Sockets) -> bool {
        let is_twin = |pid: i32| {
            table::name(pid).as_ref() == Some(&server.program)
                && sockets.listens(pid)
                && !sockets.share_address(&[pid], &server.processes.pids)
        };
        let others = self.servers.all.iter().filter(|other| other.owner_id != server.owner_id);
        let mut pids = self.processes_of_others(server);
        pids.extend(others.flat_map(|other| &other.processes.pids));
        pids.extend(family(self.orphans.unattributed()).pids);
        pids.into_iter().any(is_twin)
    }

    /// The present processes of all commands but the owner of `server`.
    fn processes_of_others(&self, server: &Server) -> Vec<i32> {
        let others = self.all.iter().filter(|command| command.id != server.owner_id);
        let roots = others.flat_map(|command| {
            let first = if let Phase::Running(pid) = command.phase() { Some(pid) } else { None };
            first.into_iter().chain(self.orphans.of(&command.marker))
        });
        family(roots).pids
    }
}

/// The processes below these children of this process. After an error, some are missing until the next review.
fn family(roots: impl IntoIterator<Item = i32>) -> Processes {
    let mut processes = Processes::default();
    roots.into_iter().for_each(|root| drop(processes.add_child_tree(root)));
    processes
}
