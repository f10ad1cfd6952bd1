//! Finds out to which command an orphaned process belongs, and whether it is a leftover.
//!
//! This process adopts orphans as a child subreaper. The variable [`MARKER`] in their environment
//! names their command. An orphan without that variable (after `env -i`, or of a run within a
//! command) may be in the process group of a command, or have been in its tree at an earlier scan.
//! Otherwise it can only belong to a command that was started before the orphan was found. The
//! orphans of a [server](super::servers) belong to that server.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use tripod_os::process::table;
use tripod_os::signal::Signal;

use super::command::{CommandPhase, MonitoredCommand, unknown_children};
use super::commands::SAMPLE_INTERVAL_MAX;
use super::servers::Server;
use super::{MARKER, is_own};

/// Linux gives orphans to the first thread. But a command that clones itself with `CLONE_PARENT`
/// gives a child to the thread that has started the command.
const THREADS_READ_EVERY: Duration = Duration::from_secs(1);

/// The adopted processes as of the last scan.
#[derive(Debug, Default)]
pub(super) struct Orphans {
    known: HashMap<i32, OrphanOrigin>,
    /// The processes found in the trees of commands, with the markers of the commands.
    members: HashMap<i32, String>,
    scanned: Option<Instant>,
    /// When the children of all threads were last read.
    threads_read: Option<Instant>,
    /// The name of a process that was killed and belonged to no command in particular.
    pub(super) killed_stray: Option<String>,
}

/// The command from which an adopted process comes.
#[derive(Debug, Clone, PartialEq, Eq)]
enum OrphanOrigin {
    /// The command with this marker.
    Marked(String),
    /// Any command whose position in the order of starts is at most this number.
    UpTo(u64),
}

impl Orphans {
    /// Takes the regular [scan](Self::scan). While nothing was adopted, that reads one file instead
    /// of one per thread.
    pub(super) fn scan_if_due(
        &mut self,
        now: Instant,
        commands: &mut [MonitoredCommand],
        servers: &[Server],
        started: u64,
    ) {
        if self.scanned.is_some_and(|last| now < last + SAMPLE_INTERVAL_MAX) {
            return;
        }
        let are_threads_due = self.threads_read.is_none_or(|last| now >= last + THREADS_READ_EVERY);
        if are_threads_due || !self.known.is_empty() || table::may_have_adopted() {
            self.scan(now, commands, servers, started);
        } else {
            self.assign(&[], now, commands, servers, started);
        }
    }

    /// Gives adopted processes to their commands, and kills those whose command has ended.
    /// Processes that cannot be read for lack of resources are left for the next scan.
    pub(super) fn scan(
        &mut self,
        now: Instant,
        commands: &mut [MonitoredCommand],
        servers: &[Server],
        started: u64,
    ) {
        let Ok(children) = unknown_children(commands) else { return };
        self.threads_read = Some(now);
        self.assign(&children, now, commands, servers, started);
    }

    /// The part of a scan that follows the search for the unknown `children` of this process.
    fn assign(
        &mut self,
        children: &[i32],
        now: Instant,
        commands: &mut [MonitoredCommand],
        servers: &[Server],
        started: u64,
    ) {
        self.scanned = Some(now);
        let of_commands = commands.iter().map(|it| (&it.marker, it.tree.pids()));
        let trees = of_commands.chain(servers.iter().map(|it| (&it.marker, &*it.processes.pids)));
        let mut current = HashSet::new();
        for (marker, pids) in trees {
            pids.iter().for_each(|pid| self.members.entry(*pid).or_default().clone_from(marker));
            current.extend(pids.iter().copied());
        }
        let mut known = HashMap::new();
        for &pid in children {
            let owner = self.owner(pid, commands, started);
            let belongs = belongs_to(&owner, commands);
            let is_its_server = |server: &&Server| match &owner {
                OrphanOrigin::Marked(marker) => {
                    self.members.get(&pid) == Some(&server.marker)
                        || server.marker == *marker
                        || (server.owner_marker == *marker && belongs == Belongs::Nobody)
                }
                OrphanOrigin::UpTo(_) => false,
            };
            if let Some(server) = servers.iter().find(is_its_server) {
                known.insert(pid, OrphanOrigin::Marked(server.marker.clone()));
                continue;
            }
            match belongs {
                // The child may be the main process of a command that is just starting.
                Belongs::Starting => continue,
                Belongs::Nobody if tripod_os::process::spares_leftovers() => continue,
                // Processes that escape this signal are found again as orphans.
                Belongs::Nobody => {
                    self.note_if_stray(pid, &owner);
                    let _ = table::signal_child_tree(pid, Signal::KILL);
                }
                Belongs::Running => {}
            }
            known.insert(pid, owner);
        }
        self.members.retain(|pid, _| known.contains_key(pid) || current.contains(pid));
        self.known = known;
        for command in commands {
            command.tree.set_orphans(self.of(&command.marker).collect());
        }
    }

    /// The roots of the adopted trees that belong to the command with this marker.
    pub(super) fn of(&self, own: &str) -> impl Iterator<Item = i32> {
        self.known.iter().filter_map(move |(pid, owner)| match owner {
            OrphanOrigin::Marked(marker) if marker == own => Some(*pid),
            _ => None,
        })
    }

    pub(super) fn has(&self, pid: i32) -> bool {
        self.known.contains_key(&pid)
    }

    /// Gives the orphan `pid` to the command or server with this marker.
    pub(super) fn reassign(&mut self, pid: i32, marker: &str) {
        self.known.insert(pid, OrphanOrigin::Marked(marker.to_owned()));
    }

    /// Gives the command with this ID, which is ending, the daemons that no other running command
    /// can own. A daemon that rewrites its title, as ssh and Redis do, has lost its marker.
    pub(super) fn claim_daemons(&mut self, id: u64, commands: &mut [MonitoredCommand]) {
        let runs = |it: &&MonitoredCommand| {
            matches!(it.phase(), CommandPhase::Starting | CommandPhase::Running(_))
        };
        let oldest = commands.iter().filter(runs).map(|it| it.id).find(|other| *other != id);
        let Some(command) = commands.iter_mut().find(|command| command.id == id) else { return };
        for (pid, origin) in &mut self.known {
            if matches!(*origin, OrphanOrigin::UpTo(last) if (id..oldest.unwrap_or(u64::MAX)).contains(&last))
                && tripod_os::process::groups::has_left_session(*pid)
            {
                *origin = OrphanOrigin::Marked(command.marker.clone());
            }
        }
        command.tree.set_orphans(self.of(&command.marker).collect());
    }

    /// The roots of the adopted trees that no single command can be charged with.
    pub(super) fn unattributed(&self) -> impl Iterator<Item = i32> {
        self.known.iter().filter_map(|(pid, owner)| match owner {
            OrphanOrigin::UpTo(_) => Some(*pid),
            OrphanOrigin::Marked(_) => None,
        })
    }

    fn note_if_stray(&mut self, pid: i32, owner: &OrphanOrigin) {
        let mut tree = table::Processes::default();
        // A process that is ending by itself has lost its marker together with its memory.
        if matches!(owner, OrphanOrigin::UpTo(_))
            && tree.add_child_tree(pid).is_ok()
            && tree.used_bytes > 0
        {
            self.killed_stray = table::name(pid);
        }
    }

    fn owner(&mut self, pid: i32, commands: &[MonitoredCommand], started: u64) -> OrphanOrigin {
        let before = self.known.remove(&pid);
        if let Some(OrphanOrigin::Marked(marker)) = before {
            return OrphanOrigin::Marked(marker);
        }
        // The marker is read again at each scan, because the environment is empty in the middle of
        // an exec.
        let marker = table::environment_variable(pid, MARKER).filter(|marker| is_own(marker));
        let marker = marker.or_else(|| self.members.get(&pid).cloned());
        let marker = marker.or_else(|| marker_of_group(pid, commands));
        marker.map(OrphanOrigin::Marked).or(before).unwrap_or(OrphanOrigin::UpTo(started))
    }
}

/// The marker of the command in whose process group `pid` is.
fn marker_of_group(pid: i32, commands: &[MonitoredCommand]) -> Option<String> {
    let group = tripod_os::process::groups::group_of(pid)?;
    let leads =
        |phase| phase == CommandPhase::Running(group) || phase == CommandPhase::Finishing(group);
    commands.iter().find(|command| leads(command.phase())).map(|command| command.marker.clone())
}

#[derive(Debug, PartialEq, Eq)]
enum Belongs {
    Starting,
    Running,
    Nobody,
}

fn belongs_to(owner: &OrphanOrigin, commands: &[MonitoredCommand]) -> Belongs {
    let comes_from = |command: &&MonitoredCommand| match owner {
        OrphanOrigin::Marked(marker) => command.marker == *marker,
        OrphanOrigin::UpTo(id) => command.id <= *id,
    };
    let possible = || commands.iter().filter(comes_from).map(|command| command.phase());
    if possible().any(|phase| phase == CommandPhase::Starting) {
        Belongs::Starting
    } else if possible()
        .any(|phase| matches!(phase, CommandPhase::Running(_) | CommandPhase::Finishing(_)))
    {
        Belongs::Running
    } else {
        Belongs::Nobody
    }
}

#[cfg(test)]
mod tests {
    use super::super::command::tests::command;
    use super::*;

    // Decided on a table, not on processes: the children of other tests are own children too.
    #[test]
    fn a_process_is_a_leftover_once_no_command_can_own_it() {
        let marked = |id: u64| OrphanOrigin::Marked(format!("marker-{id}"));
        let starting = CommandPhase::Starting;
        let running = CommandPhase::Running(4711);
        let ended = CommandPhase::Ended;
        for (owner, phases, expected) in [
            (marked(1), &[][..], Belongs::Nobody),
            (marked(1), &[running], Belongs::Running),
            (marked(1), &[ended], Belongs::Nobody),
            (marked(1), &[ended, running], Belongs::Nobody),
            // What is being started bears its marker before its process is known.
            (marked(1), &[starting, running], Belongs::Starting),
            (marked(2), &[starting, running], Belongs::Running),
            // Without a marker, it may belong to any command up to this one.
            (OrphanOrigin::UpTo(2), &[ended, running, running], Belongs::Running),
            (OrphanOrigin::UpTo(2), &[ended, ended, running], Belongs::Nobody),
            (OrphanOrigin::UpTo(0), &[running], Belongs::Nobody),
        ] {
            let commands: Vec<_> =
                (1..).zip(phases).map(|(id, phase)| command(id, *phase)).collect();
            assert_eq!(belongs_to(&owner, &commands), expected, "{owner:?} {phases:?}");
        }
    }
}
