//! Whether this process is a part of a command that the ledger accounts for.
//!
//! Such a process must not ask for memory: it would be counted twice, and could wait for the command that waits for it.
//! A variable tells it so. Programs such as tox drop variables, so it also looks for its ancestors in the ledger.

use std::ffi::OsString;

use tripod_os::process::{own_id, own_namespace, procfs};

use super::settings::Directory;
use super::store::Store;
use crate::rules::{Entry, LedgerView};

/// Holds the ID and the namespace of the process that measures the command.
const VARIABLE: &str = "TRIPOD_SHARED";

/// The variable for the commands that this process measures.
pub(super) fn variable() -> (OsString, OsString) {
    (VARIABLE.into(), format!("{}:{}", std::process::id(), own_namespace()).into())
}

/// Whether the variable names a command around this process.
pub(super) fn is_told() -> bool {
    let value = std::env::var(VARIABLE).unwrap_or_default();
    let Some((pid, of_pid)) = value.split_once(':') else { return false };
    // A daemon, such as tmux, keeps the variable after the command has ended. A sandbox hides its ancestors.
    of_pid != own_namespace().to_string() || pid.parse().is_ok_and(procfs::is_ancestor)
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
        procfs::ancestors(own_id()).filter(is_member).map(i32::cast_unsigned).collect();
    Some(holders.into_iter().filter(|entry| members.contains(&entry.pid)).collect())
}

/// Whether `waiter` can never get one of its locks: the holder has a part that waits, perhaps by way of others, for a
/// lock of a command around `waiter`.
pub fn is_deadlocked(ledger: &LedgerView, waiter: &Entry) -> bool {
    let is_within = |part: &Entry, whole: &Entry| {
        part.is_nested
            && procfs::ancestors(part.pid.cast_signed()).any(|pid| pid.cast_unsigned() == whole.pid)
    };
    let waits_for = |part: &Entry, holder: &Entry| {
        let mut locks = part.uses.iter().filter(|wanted| wanted.name.is_lock());
        locks.any(|wanted| holder.uses.iter().any(|held| held.key() == wanted.key()))
    };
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
