//! Whether this process is a part of a command that the ledger accounts for.
//!
//! Such a process must not ask for memory. It would be counted twice, and could wait for the
//! enclosing command, which in turn waits for it. An environment variable tells the process that it
//! is nested. Programs such as tox drop variables, so the process also looks for its ancestors in
//! the ledger.
//!
//! Without any accounting, each nested run of many commands would take the whole budget. So the
//! runs within one command share a ledger of their own.

use std::ffi::OsString;

use tripod_os::process::{own_id, own_namespace, table};

use super::settings::Directory;
use super::store::{self, LedgerStore, MemberFile};
use crate::resources::Use;
use crate::rules::{Entry, LedgerView};

/// The environment variable that holds the ID and the PID namespace of the process that measures
/// the enclosing command.
const VARIABLE: &str = "TRIPOD_SHARED";

/// The variable for the commands that this process measures.
pub(super) fn variable() -> (OsString, OsString) {
    (VARIABLE.into(), format!("{}:{}", std::process::id(), own_namespace()).into())
}

/// Whether the environment variable names a command that encloses this process.
pub(super) fn is_nested_by_variable() -> bool {
    // A daemon, such as tmux, keeps the variable after the command has ended. A sandbox hides its
    // ancestors.
    told().is_some_and(|(pid, is_visible)| !is_visible || table::is_ancestor(pid))
}

/// The process ID in the environment variable, and whether that process is in this process's
/// namespace.
fn told() -> Option<(i32, bool)> {
    parse(&std::env::var(VARIABLE).ok()?)
}

/// Whether the process `pid` was a part of a command that has ended, so that no member measures it
/// any more.
pub fn is_left_behind(pid: i32) -> bool {
    let told = table::environment_variable(pid, VARIABLE).and_then(|value| parse(&value));
    told.is_some_and(|(watcher, is_visible)| {
        is_visible && !table::ancestors(pid).any(|it| it == watcher)
    })
}

fn parse(value: &str) -> Option<(i32, bool)> {
    let (pid, namespace) = value.split_once(':')?;
    Some((pid.parse().ok()?, namespace == own_namespace().to_string()))
}

/// The directory of the ledger for the runs within the nearest enclosing command; `None` if that
/// command has no entry.
pub(super) fn directory_of_runs(outermost: &Directory) -> Option<Directory> {
    let mut directory = outermost.clone();
    let mut nearest = None;
    while let Some(outer) =
        enclosing_in(&directory).into_iter().flatten().find(|entry| !entry.is_nested)
    {
        let name = store::name(outer.member, MemberFile::Nested);
        (directory, nearest) =
            (Directory::Nested(directory.path().join(name)), Some(outer.pid.cast_signed()));
    }
    // The variable may name a child of the member, since a member can leave the measuring to its
    // child. If it names any other process, a nearer run has not yet added the enclosing command to
    // its ledger.
    let nearest = nearest?;
    let is_nearest = |(pid, _)| pid == nearest || table::ancestors(pid).next() == Some(nearest);
    told().is_none_or(is_nearest).then_some(directory)
}

/// The running commands of the members from which this process descends.
pub(super) fn enclosing(directory: &Directory) -> Vec<Entry> {
    let found = enclosing_in(directory).filter(|entries| !entries.is_empty());
    found.or_else(|| enclosing_in(&directory.mirror()?)).unwrap_or_default()
}

fn enclosing_in(directory: &Directory) -> Option<Vec<Entry>> {
    let mut store = LedgerStore::open_existing(directory).ok()??;
    let holders = store.read().ok()?.into_iter().map(|(_, entry)| entry).filter(Entry::is_holder);
    let holders: Vec<Entry> = holders.collect();
    holders.first()?;
    // The ID in an entry may belong to another namespace, or to a member that has ended.
    let is_member = |pid: &i32| {
        holders.iter().any(|entry| entry.pid == pid.cast_unsigned()) && store.is_open_in(*pid)
    };
    let members: Vec<u32> =
        table::ancestors(own_id()).filter(is_member).map(i32::cast_unsigned).collect();
    Some(holders.into_iter().filter(|entry| members.contains(&entry.pid)).collect())
}

/// Whether `waiter` can never get one of its locks or resources. This happens if a process nested
/// in the holder waits, directly or through other commands, for a resource that a command enclosing
/// `waiter` holds.
pub fn is_deadlocked(ledger: &LedgerView, waiter: &Entry) -> bool {
    let is_within = |part: &Entry, whole: &Entry| {
        // The commands of a run cannot be told apart by their process.
        part.is_nested
            && !whole.has_cap
            && table::ancestors(part.pid.cast_signed()).any(|pid| pid.cast_unsigned() == whole.pid)
    };
    let waits_for = |part: &Entry, holder: &Entry| {
        let is_in_the_way = |wanted: &Use, held: &Use| {
            held.key() == wanted.key() && wanted.choose(held.units).is_none()
        };
        part.uses.iter().any(|wanted| holder.uses.iter().any(|held| is_in_the_way(wanted, held)))
    };
    if !waiter.is_nested {
        return false;
    }
    // The commands that cannot continue until `waiter` does.
    let mut stuck = vec![waiter];
    for next in 0.. {
        let Some(&part) = stuck.get(next) else { break };
        for whole in ledger.holders().filter(|whole| is_within(part, whole)) {
            if waits_for(waiter, whole) {
                return true;
            }
            let is_new = |other: &&Entry| waits_for(other, whole) && !stuck.contains(other);
            let more: Vec<&Entry> = ledger.waiters().filter(is_new).collect();
            stuck.extend(more);
        }
    }
    false
}
