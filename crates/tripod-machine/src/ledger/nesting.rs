//! Whether this process is a part of a command that the ledger accounts for.
//!
//! Such a process must not ask for memory: it would be counted twice, and could wait for the command that waits for it.
//! A variable tells it so. Programs such as tox drop variables, so it also looks for its ancestors in the ledger.
//!
//! Runs of many commands would each take the whole budget then. So those within one command have a ledger of their own.

use std::ffi::OsString;

use tripod_os::process::{own_id, own_namespace, table};

use super::settings::Directory;
use super::store::{self, MemberFile, Store};
use crate::resources::Use;
use crate::rules::{Entry, LedgerView};

/// Holds the ID and the namespace of the process that measures the command.
const VARIABLE: &str = "TRIPOD_SHARED";

/// The variable for the commands that this process measures.
pub(super) fn variable() -> (OsString, OsString) {
    (VARIABLE.into(), format!("{}:{}", std::process::id(), own_namespace()).into())
}

/// Whether the variable names a command around this process.
pub(super) fn is_told() -> bool {
    // A daemon, such as tmux, keeps the variable after the command has ended. A sandbox hides its ancestors.
    told().is_some_and(|(pid, is_visible)| !is_visible || table::is_ancestor(pid))
}

/// The process in the variable, and whether it is of this namespace.
fn told() -> Option<(i32, bool)> {
    parse(&std::env::var(VARIABLE).ok()?)
}

/// Whether the process `pid` was a part of a command that has ended, so that nobody measures it any more.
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

/// Where the runs within the nearest command around this process meet; `None` if that command has no entry.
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
    // A member may leave the measuring to its child. A run that is nearer has yet to enter the command.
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
    let mut store = Store::open_existing(directory).ok()??;
    let holders = store.read().ok()?.into_iter().map(|(_, entry)| entry).filter(Entry::is_holder);
    let holders: Vec<Entry> = holders.collect();
    holders.first()?;
    // The ID in an entry may be of another namespace, or of a member that has ended.
    let is_member = |pid: &i32| {
        holders.iter().any(|entry| entry.pid == pid.cast_unsigned()) && store.is_open_in(*pid)
    };
    let members: Vec<u32> =
        table::ancestors(own_id()).filter(is_member).map(i32::cast_unsigned).collect();
    Some(holders.into_iter().filter(|entry| members.contains(&entry.pid)).collect())
}

/// Whether `waiter` can never get one of its locks or resources: the holder has a part that waits, perhaps by way of
/// others, for one that a command around `waiter` has.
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
    // The commands that cannot go on before `waiter` does.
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
