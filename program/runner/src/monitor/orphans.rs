//! Finds out to which command an orphaned process belongs.
//!
//! This process adopts orphans as a child subreaper. The variable [`MARKER`] in their environment
//! names their command. An orphan without that variable (after `env -i`, or of a run within a
//! command) may be in the process group of a command, or have been in its tree at an earlier scan.
//! Otherwise it belongs to one of the commands that ran when it was found.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use tripod_os::process::{groups, table};

use super::command::{CommandPhase, MonitoredCommand, unknown_children};
use super::pace::SAMPLE_INTERVAL_MAX;
use crate::marker::{MARKER, is_own};

/// Linux gives orphans to the first thread. But a command that clones itself with `CLONE_PARENT`
/// gives a child to the thread that has started the command.
const THREADS_READ_EVERY: Duration = Duration::from_secs(1);

/// The adopted processes as of the last scan.
#[derive(Debug, Default)]
pub(super) struct Orphans {
    known: HashMap<i32, Owner>,
    /// The processes found in the trees of commands, with the IDs of the commands.
    members: HashMap<i32, u64>,
    scanned: Option<Instant>,
    /// When the children of all threads were last read.
    threads_read: Option<Instant>,
}

/// The command from which an adopted process comes, by its ID.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Owner {
    Command(u64),
    OneOf(Vec<u64>),
    /// The process has outlived its command, and is left alone.
    Nobody,
}

impl Orphans {
    /// Takes the regular [scan](Self::scan). While nothing was adopted, that reads one file instead
    /// of one per thread.
    pub(super) fn scan_if_due(&mut self, now: Instant, commands: &mut [MonitoredCommand]) {
        if self.scanned.is_some_and(|last| now < last + SAMPLE_INTERVAL_MAX) {
            return;
        }
        let are_threads_due = self.threads_read.is_none_or(|last| now >= last + THREADS_READ_EVERY);
        if are_threads_due || !self.known.is_empty() || table::may_have_adopted() {
            self.scan(now, commands);
        } else {
            self.assign(&[], now, commands);
        }
    }

    /// Gives adopted processes to their commands. Processes that cannot be read for lack of
    /// resources are left for the next scan.
    pub(super) fn scan(&mut self, now: Instant, commands: &mut [MonitoredCommand]) {
        let Ok(children) = unknown_children(commands) else { return };
        self.threads_read = Some(now);
        self.assign(&children, now, commands);
    }

    /// The part of a scan that follows the search for the unknown `children` of this process.
    fn assign(&mut self, children: &[i32], now: Instant, commands: &mut [MonitoredCommand]) {
        self.scanned = Some(now);
        let in_trees =
            commands.iter().flat_map(|it| it.tree.pids().iter().map(|pid| (*pid, it.id)));
        let in_trees = HashMap::from_iter(in_trees);
        self.members.extend(&in_trees);
        let owner = |&pid: &i32| Some((pid, self.owner(pid, commands)?));
        self.known = children.iter().filter_map(owner).collect();
        self.members = in_trees;
        for command in commands {
            command.tree.set_orphans(self.of(command.id));
        }
    }

    /// The roots of the adopted trees that belong to the command with this ID.
    pub(super) fn of(&self, id: u64) -> Vec<i32> {
        let own = self.known.iter().filter(|(_, owner)| **owner == Owner::Command(id));
        own.map(|(pid, _)| *pid).collect()
    }

    /// The roots of the adopted trees that no single command can be charged with.
    pub(super) fn unattributed(&self) -> impl Iterator<Item = i32> {
        let shared = self.known.iter().filter(|(_, owner)| matches!(owner, Owner::OneOf(_)));
        shared.map(|(pid, _)| *pid)
    }

    /// Gives a command that is being terminated the orphans that no other command can own. A
    /// daemon that rewrites its title, as ssh and Redis do, has lost its marker.
    pub(super) fn claim(&mut self, id: u64) {
        for owner in self.known.values_mut() {
            if let Owner::OneOf(ids) = owner {
                ids.retain(|other| *other != id);
                if ids.is_empty() {
                    *owner = Owner::Command(id);
                }
            }
        }
    }

    /// Leaves alone each orphan that may come from a command which has ended by itself.
    pub(super) fn release(&mut self, id: u64) {
        for owner in self.known.values_mut().filter(|owner| owner.may_be(id)) {
            *owner = Owner::Nobody;
        }
    }

    /// `None` if `pid` may be the first process of a command that is just starting.
    fn owner(&self, pid: i32, commands: &[MonitoredCommand]) -> Option<Owner> {
        let before = self.known.get(&pid).cloned();
        if matches!(before, Some(Owner::Command(_) | Owner::Nobody)) {
            return before;
        }
        // The marker is read again at each scan, because the environment is empty in the middle of
        // an exec.
        let by_marker =
            table::environment_variable(pid, MARKER).filter(|it| is_own(it)).map(|marker| {
                let marked = commands.iter().find(|command| command.marker == marker);
                marked.map_or(Owner::Nobody, |command| Owner::Command(command.id))
            });
        let by_place = || self.members.get(&pid).copied().or_else(|| leader_of(pid, commands));
        let owner = by_marker.or_else(|| by_place().map(Owner::Command)).or(before);
        let owner = owner.unwrap_or_else(|| match commands {
            [] => Owner::Nobody,
            _ => Owner::OneOf(commands.iter().map(|command| command.id).collect()),
        });
        let mut starting = commands.iter().filter(|it| it.phase() == CommandPhase::Starting);
        (!starting.any(|command| owner.may_be(command.id))).then_some(owner)
    }
}

impl Owner {
    fn may_be(&self, id: u64) -> bool {
        match self {
            Self::Command(own) => *own == id,
            Self::OneOf(ids) => ids.contains(&id),
            Self::Nobody => false,
        }
    }
}

/// The ID of the command in whose process group `pid` is.
fn leader_of(pid: i32, commands: &[MonitoredCommand]) -> Option<u64> {
    let group = groups::group_of(pid)?;
    let leading = [CommandPhase::Running(group), CommandPhase::Finishing(group)];
    commands.iter().find(|command| leading.contains(&command.phase())).map(|command| command.id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unmarked_orphan_is_ended_only_if_all_its_possible_owners_are_terminated() {
        let after = |end_first: fn(&mut Orphans, u64)| {
            let known = HashMap::from([(4711, Owner::OneOf(vec![1, 2]))]);
            let mut orphans = Orphans { known, ..Orphans::default() };
            end_first(&mut orphans, 1);
            orphans.claim(2);
            [1, 2].map(|id| orphans.of(id).len())
        };
        assert_eq!([after(Orphans::claim), after(Orphans::release)], [[0, 1], [0, 0]]);
    }
}
