//! What happens when commands grow: who is paused, who goes on, and who is evicted.
//!
//! A pause frees no memory. It only leaves the rest to older commands, so that these end and free theirs. So **a command
//! is paused only while one ahead of it is active**: the first always runs, and one that waits for a paused command,
//! such as for its lock, becomes idle and lets it go on.

use std::cmp::Reverse;

use super::Ledger;
use crate::ledger::{Entry, State};

/// 1 / this of the budget is left to the first command by those that have outgrown their share.
const RESERVE_FRACTION: u64 = 8;
/// A paused command goes on when 1 / this of the budget is free for it, so that it is not paused again at once.
const HEADROOM_FRACTION: u64 = 32;
/// Below 1 / this of the floor, the machine is nearly out of memory.
const OUT_FRACTION: u64 = 4;

impl Ledger {
    /// The entries of `member` that have to be paused, resumed or evicted.
    pub(super) fn enforce(&self, member: u64) -> Vec<Entry> {
        let Some(own) = self.holders().find(|entry| entry.member == member) else {
            return Vec::new();
        };
        let is_exempt = self.is_exempt(own);
        let evicted = self.victim(own).filter(|_| !is_exempt).map(Entry::id);
        let mut holders: Vec<&Entry> = self.holders_in(own.group).collect();
        holders.sort_by_key(|entry| (entry.may_pause, age(entry)));
        // What those ahead may use, and what the others do use.
        let mut taken_bytes = self.used_bytes(own.group);
        // The oldest active command ahead, and whether an active one that cannot be paused has outgrown its share.
        let (mut oldest, mut is_pushed) = (None, false);
        let mut next = Vec::new();
        for entry in holders {
            let follows_active = is_pushed || oldest.is_some_and(|oldest| oldest < age(entry));
            let is_held_up = follows_active && !is_exempt && self.lacks_room(entry, taken_bytes);
            let state = match entry.state {
                State::Claiming | State::Evicted => entry.state,
                _ if evicted == Some(entry.id()) => State::Evicted,
                _ if is_held_up && entry.may_pause => State::Paused,
                _ => State::Running,
            };
            if entry.member == member && state != entry.state {
                next.push(Entry { state, active: self.machine.now, ..*entry });
            }
            taken_bytes += entry.held_bytes() - entry.used_bytes;
            if !entry.is_idle(self.machine.now) {
                oldest = oldest.into_iter().chain([age(entry)]).min();
                is_pushed |= !entry.may_pause && entry.used_bytes > entry.share_bytes();
            }
        }
        next
    }

    /// Whether the commands of the group of `entry` should start no more jobs.
    pub(super) fn is_tight(&self, entry: &Entry) -> bool {
        let (floor_bytes, available_bytes) = self.floor_and_available_bytes(entry);
        let limit_bytes = entry.budget_bytes - entry.budget_bytes / RESERVE_FRACTION;
        self.used_bytes(entry.group) > limit_bytes || available_bytes < floor_bytes
    }

    pub fn used_bytes(&self, group: u64) -> u64 {
        self.holders_in(group).map(|entry| entry.used_bytes).sum()
    }

    fn lacks_room(&self, entry: &Entry, taken_bytes: u64) -> bool {
        let part = |fraction, applies| if applies { entry.budget_bytes / fraction } else { 0 };
        let headroom_bytes = part(HEADROOM_FRACTION, entry.state == State::Paused);
        let reserve_bytes = part(RESERVE_FRACTION, entry.used_bytes > entry.share_bytes());
        let (floor_bytes, available_bytes) = self.floor_and_available_bytes(entry);
        taken_bytes + reserve_bytes + headroom_bytes > entry.budget_bytes
            || available_bytes < floor_bytes + headroom_bytes
    }

    /// The command to evict from the group of `own`, if pauses have not been enough: the youngest that allows it, of
    /// those that use at least half the average. Never the oldest, and one at a time.
    fn victim(&self, own: &Entry) -> Option<&Entry> {
        let holders = || self.holders_in(own.group);
        let (floor_bytes, available_bytes) = self.floor_and_available_bytes(own);
        let used_bytes = self.used_bytes(own.group);
        let is_nearly_out =
            available_bytes < floor_bytes / OUT_FRACTION && used_bytes >= floor_bytes;
        let is_over = used_bytes > own.budget_bytes || is_nearly_out;
        if !is_over || holders().any(|entry| entry.state == State::Evicted) {
            return None;
        }
        let least_bytes = used_bytes / holders().count() as u64 / 2;
        let oldest = holders().filter(|entry| !entry.is_idle(self.machine.now)).map(age).min()?;
        let is_worth_it = |entry: &&Entry| entry.used_bytes >= least_bytes && age(entry) > oldest;
        // A run promises that a command within its reservation is not killed.
        let allows_it = |entry: &&Entry| {
            entry.may_rerun
                && (!entry.has_own_budget || entry.used_bytes > entry.need_bytes || is_nearly_out)
        };
        holders().filter(allows_it).filter(is_worth_it).max_by_key(|entry| age(entry))
    }
}

/// Lower ones count as older.
fn age(entry: &Entry) -> (Reverse<tripod_model::Priority>, std::time::Duration, (u64, u64)) {
    (Reverse(entry.priority), entry.started, entry.id())
}
