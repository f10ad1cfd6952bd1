//! Takes [servers](super::servers) away from their commands, finds out who uses them, and ends
//! those that are needless.

use std::time::{Duration, Instant};

use tripod_machine::estimates::EndOutlook;
use tripod_machine::rules::accounts::{Account, AccountStage};
use tripod_os::process::daemons::{NamedPipes, Sockets, Visits};
use tripod_os::process::table::{self, Processes};
use tripod_os::process::{busy, groups, spares_leftovers, supervisor};

use super::command::{CommandPhase, MonitoredCommand};
use super::commands::Commands;
use super::servers::Server;
use super::servers::rule::{self, OtherCommands, ServerUsage};
use super::termination::OrphanTermination;

/// How often to look at a server that is being ended, and at most and at least how often at any
/// other. The looks become rarer as the use of a server stays in doubt.
const LEAVING_LOOK_EVERY: Duration = Duration::from_millis(2);
const LOOK_EVERY_MIN: Duration = Duration::from_millis(50);
const LOOK_EVERY: Duration = Duration::from_secs(1);

impl Commands {
    /// Takes the orphan `root` away from the command with this ID if it listens on a socket, and
    /// decides whether it stays. Returns whether it listens.
    pub(super) fn take_server(&mut self, id: u64, root: i32, now: Instant) -> bool {
        let sockets = Sockets::default();
        let server = self.server_at(id, root, &sockets, now);
        let Some(server) = server.filter(|it| it.pipes.is_empty()) else {
            return false;
        };
        let visits = sockets.watch_visits(&server.processes.pids);
        let server = self.judge(Server { visits, ..server }, &sockets, now);
        self.add_server(root, server);
        // A process that has lost its parent as it was paused must be resumed too.
        self.find_orphans(now);
        self.update_server_pauses(now);
        true
    }

    /// Takes away the servers to which other commands are connected, before the command with this
    /// ID is paused or ended, or its leftovers are. Returns whether it had any.
    pub(super) fn take_used_servers(&mut self, id: u64, now: Instant) -> bool {
        let Some(command) = self.all.iter().find(|command| command.id == id) else { return false };
        // A signal for the command goes to its whole process group.
        let is_apart = |root: &i32| {
            groups::group_of(*root).map(CommandPhase::Running) != Some(command.phase())
        };
        let roots = Vec::from_iter(self.orphans.of(&command.marker).filter(is_apart));
        let (sockets, count) = (Sockets::default(), self.servers.all.len());
        for root in roots {
            let server = self.server_at(id, root, &sockets, now);
            if let Some(server) =
                server.filter(|it| self.is_connected(it, self.twins(it, &sockets) == 0, &sockets))
            {
                self.add_server(
                    root,
                    Server { usage: ServerUsage::Seen, was_offered: true, ..server },
                );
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
            let is_left = match &mut server.termination {
                Some(termination) => termination.advance(now),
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
        self.update_server_pauses(now);
    }

    /// Makes the review of all servers due. Returns whether any is left that will be ended.
    pub(super) fn hurry_servers(&mut self, now: Instant) -> bool {
        self.servers.all.iter_mut().for_each(|server| server.due = server.due.min(now));
        !self.servers.all.is_empty() && !spares_leftovers()
    }

    fn server_at(&self, id: u64, root: i32, sockets: &Sockets, now: Instant) -> Option<Server> {
        let command = self.all.iter().find(|command| command.id == id)?;
        let processes = family([root]);
        let pids = || processes.pids.iter().copied();
        let (listener, pipes) = match pids().find(|pid| sockets.listens(*pid)) {
            Some(listener) => (listener, NamedPipes::default()),
            None => pids().map(|pid| (pid, NamedPipes::of(pid))).find(|(_, it)| !it.is_empty())?,
        };
        let program = table::name(listener)?;
        let kind = self.accounts[command.entry.number].request.features.kind;
        // Scripts rely on what they have started with `&` being gone after the command, and on a
        // free resource.
        let is_private = (!groups::has_left_session(listener)
            && supervisor::is_in_background(root) == Some(true))
            || !command.entry.uses.is_empty();
        let is_private = is_private || self.servers.unshared.contains(&(kind, program.clone()));
        let usage = match (is_private, sockets.has_port(&processes.pids)) {
            (true, _) => ServerUsage::Private,
            (false, true) => ServerUsage::UnknownOnPort,
            (false, false) => ServerUsage::Unknown,
        };
        Some(Server {
            marker: format!("{}/{root}", command.marker),
            owner_id: id,
            owner_marker: command.marker.clone(),
            owner_number: command.entry.number,
            kind,
            program,
            pipes,
            draining: None,
            visits: Visits::default(),
            awaited: None,
            usage,
            taken: now,
            due: now,
            processes,
            termination: None,
            was_offered: false,
            paused_numbers: Vec::new(),
        })
    }

    fn add_server(&mut self, root: i32, server: Server) {
        self.orphans.reassign(root, &server.marker);
        if let Some(owner) = self.get(server.owner_id) {
            owner.tree.give_up(root, &server.processes.pids);
        }
        self.servers.all.push(server);
    }

    /// Updates what is known of a `server` that is not in the list, and begins to end it if it is
    /// needless.
    fn judge(&mut self, mut server: Server, sockets: &Sockets, now: Instant) -> Server {
        self.follow_doubt(&mut server, now);
        let is_needless = server.termination.is_none()
            && !self.is_needed(&mut server, sockets)
            && !self.has_late_client(&mut server, sockets, now);
        let has_input = is_needless && self.has_unfinished_input(&server);
        server.draining = has_input.then(|| server.draining.unwrap_or(now));
        if is_needless && server.draining.is_none_or(|since| now >= since + rule::DRAIN_LASTS) {
            server.termination = Some(OrphanTermination::begin(&self.roots_of(&server)));
            if has_input {
                self.servers.stopped.unfinished = Some(server.program.clone());
            } else if server.usage != ServerUsage::Seen || !server.pipes.is_empty() {
                // A later writer that opens the pipe with `1<>` would not notice the end.
                self.servers.stopped.unused = Some(server.program.clone());
            }
        }
        server.due = now
            + match server.termination {
                Some(_) => LEAVING_LOOK_EVERY,
                None if has_input => LOOK_EVERY_MIN,
                None if server.usage == ServerUsage::Unknown => {
                    (now.saturating_duration_since(server.taken) / 20)
                        .clamp(LOOK_EVERY_MIN, LOOK_EVERY)
                }
                None => LOOK_EVERY,
            };
        server
    }

    fn roots_of(&self, server: &Server) -> Vec<i32> {
        server.processes.pids.iter().copied().filter(|pid| self.orphans.has(*pid)).collect()
    }

    /// Whether `server` may have yet to read or to handle what was written to its named pipes. A
    /// writer gets no answer, so it may end before that.
    fn has_unfinished_input(&self, server: &Server) -> bool {
        let is_busy = |root: i32| !busy::is_tree_out_of_input(root, &family([root]));
        !server.pipes.is_empty()
            && (server.pipes.has_unread() || self.roots_of(server).into_iter().any(is_busy))
    }

    /// Ends the doubt about a `server` once somebody has connected to it, or new commands have
    /// waited long enough.
    fn follow_doubt(&mut self, server: &mut Server, now: Instant) {
        if server.usage != ServerUsage::Unknown || server.termination.is_some() {
            return;
        }
        let is_held = |(_, it): (u64, &Account)| {
            it.stage == AccountStage::Admitted && it.request.features.kind == server.kind
        };
        server.awaited = server.awaited.or(self.accounts.all().any(is_held).then_some(now));
        if server.visits.has_any() {
            server.usage = ServerUsage::Seen;
        } else if server.awaited.is_some_and(|since| now >= since + rule::DOUBT_LASTS) {
            server.usage = ServerUsage::Private;
            self.servers.unshared.insert((server.kind, server.program.clone()));
        }
    }

    fn is_needed(&self, server: &mut Server, sockets: &Sockets) -> bool {
        let is_seen = server.usage == ServerUsage::Seen;
        if spares_leftovers()
            || (is_seen && rule::is_needed(server.usage, self.others_of(server, 0)))
        {
            return true;
        }
        let is_private = server.usage == ServerUsage::Private;
        let twins = if is_private { 0 } else { self.twins(server, sockets) };
        let is_connected = self.is_connected(server, twins == 0, sockets);
        let others = OtherCommands { is_connected, ..self.others_of(server, twins) };
        server.usage = if is_connected { ServerUsage::Seen } else { server.usage };
        let is_needed = rule::is_needed(server.usage, others);
        server.was_offered |= is_needed || (twins == 0 && !is_private);
        is_needed
    }

    /// Pauses the commands that may be about to use a daemon on a port, and reads the connections
    /// once more: reading the `sockets` has taken milliseconds. Returns whether a command has
    /// connected meanwhile. Otherwise the commands stay paused until the daemon is gone.
    fn has_late_client(&mut self, server: &mut Server, sockets: &Sockets, now: Instant) -> bool {
        // A daemon that cleans up may take a second, and such pauses would add up.
        if server.usage != ServerUsage::UnknownOnPort
            || !server.processes.pids.iter().copied().all(table::dies_of_sigterm)
        {
            return false;
        }
        // Commands that each start their own daemon need no pause, now or later.
        if self.twins(server, sockets) > 0 {
            self.servers.unshared.insert((server.kind, server.program.clone()));
            return false;
        }
        // The accounts also know the commands that are just being started.
        let may_connect = |(number, account): &(u64, &Account)| {
            *number != server.owner_number
                && account.stage == AccountStage::Running
                && account.request.may_pause
                && account.request.features.kind == server.kind
        };
        let numbers = Vec::from_iter(self.accounts.all().filter(may_connect).map(|(it, _)| it));
        let peers = self.all.iter_mut().filter(|it| numbers.contains(&it.entry.number));
        peers.filter(|it| it.has_first_process()).for_each(|command| command.pause_for_server(now));
        let has_client = !numbers.is_empty() && self.is_needed(server, &Sockets::default());
        if !has_client {
            server.paused_numbers = numbers;
        }
        has_client
    }

    /// Repeats the pauses that servers still want, and ends the others.
    fn update_server_pauses(&mut self, now: Instant) {
        for command in &mut self.all {
            let number = command.entry.number;
            if self.servers.all.iter().any(|server| server.paused_numbers.contains(&number))
                && command.has_first_process()
            {
                command.pause_for_server(now);
            } else if command.end_server_pause(now) && self.suspended.is_none() {
                command.apply(command.verdict, now);
            }
        }
    }

    /// The other commands, of which `twins` have a server like this one.
    fn others_of(&self, server: &Server, twins: usize) -> OtherCommands {
        let has_owner_ended = server.usage != ServerUsage::Seen;
        let (mut any_runs, mut any_waits, mut any_works, mut peers) = (false, false, false, 0);
        for (number, account) in self.accounts.all().filter(|(_, it)| !it.request.is_service) {
            match account.stage {
                AccountStage::Waiting | AccountStage::Admitted => any_waits = true,
                AccountStage::Running if !(has_owner_ended && number == server.owner_number) => {
                    let works = account.end_outlook() != EndOutlook::Lasting;
                    any_runs = true;
                    any_works |= works;
                    peers += usize::from(works && account.request.features.kind == server.kind);
                }
                AccountStage::Running | AccountStage::Resting | AccountStage::Ending => {}
            }
        }
        let is_next_due = any_waits && !any_runs;
        OtherCommands { is_connected: false, any_works, peer_lacks_one: peers > twins, is_next_due }
    }

    /// Whether another command than the owner is connected to `server`, or may be waiting for a
    /// connection. A connection to a server that hides its sockets counts only if the server
    /// `is_unique`.
    fn is_connected(&self, server: &Server, is_unique: bool, sockets: &Sockets) -> bool {
        let (pids, clients) =
            (&server.processes.pids, || self.processes_of_others(server).concat());
        self.all.iter().any(|command| command.id != server.owner_id)
            && ((is_unique && sockets.may_be_connected(pids, clients))
                || sockets.are_connected(pids, clients)
                || sockets.has_waiting_client(pids)
                || server.pipes.has_writer(clients))
    }

    /// How many other commands run the program of `server` as a server too, at another address.
    fn twins(&self, server: &Server, sockets: &Sockets) -> usize {
        let is_twin = |&pid: &i32| {
            table::name(pid).as_ref() == Some(&server.program)
                && sockets.listens(pid)
                && !sockets.share_address(&[pid], &server.processes.pids)
        };
        let strays = self.orphans.unattributed().map(|root| family([root]).pids);
        let all = self.processes_of_others(server).into_iter().chain(strays);
        all.filter(|pids| pids.iter().any(is_twin)).count()
    }

    /// The present processes of each command but the owner of `server`.
    fn processes_of_others(&self, server: &Server) -> Vec<Vec<i32>> {
        let of = |command: &MonitoredCommand| {
            let first =
                if let CommandPhase::Running(pid) = command.phase() { Some(pid) } else { None };
            family(first.into_iter().chain(self.orphans.of(&command.marker))).pids
        };
        self.all.iter().filter(|command| command.id != server.owner_id).map(of).collect()
    }
}

/// The processes below these children of this process. After an error, some are missing until the
/// next review.
fn family(roots: impl IntoIterator<Item = i32>) -> Processes {
    let mut processes = Processes::default();
    roots.into_iter().for_each(|root| drop(processes.add_child_tree(root)));
    processes
}
