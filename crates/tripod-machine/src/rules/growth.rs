//! What happens when commands outgrow the machine's budget, or the machine runs short: who is paused, who goes on, and
//! who is killed.
//!
//! A pause frees no memory. It only leaves the rest to senior commands, so that these end and free theirs. So **a
//! command is paused for the budget only while a senior one is [expected to end](super::progress)**. While the machine
//! itself is short of memory, a senior one that is not idle is enough.
//!
//! This is for the commands of `tripod share`. A run asks [`bank`](super::bank), and writes the result to its entries.

use std::collections::BTreeSet;

use super::pool::Pool;
use super::{Entry, EntryId, LedgerView, State, victim};

/// The part of the budget that commands beyond their share leave to senior ones that grow.
fn senior_margin_bytes(pool: Pool) -> u64 {
    pool.budget_bytes / 8
}

/// What has to be free for a paused command to go on, so that it is not paused again at once.
fn headroom_bytes(entry: &Entry, pool: Pool) -> u64 {
    if entry.state == State::Paused { pool.budget_bytes / 32 } else { 0 }
}

/// Whether `entry` makes way for `other`: that is senior, or cannot be paused and is growing beyond its share.
fn yields_to(entry: &Entry, other: &Entry) -> bool {
    let pushes = !other.may_pause && other.is_growing && other.used_bytes > other.share_bytes();
    (pushes && !other.starts_unasked()) || other.seniority() < entry.seniority()
}

impl LedgerView {
    /// The entries of `member` that have to be paused, resumed or evicted, in their new states.
    pub fn enforce(&self, member: u64) -> Vec<Entry> {
        let own = || {
            self.holders()
                .filter(|entry| entry.member == member && !entry.is_nested && !entry.has_cap)
        };
        let Some(first) = own().next() else { return Vec::new() };
        let evicted = first.pools().find_map(|pool| self.victim(pool)).map(Entry::id);
        let paused: BTreeSet<EntryId> =
            first.pools().flat_map(|pool| self.paused_in(first, pool)).collect();
        let changed = own().filter_map(|entry| {
            let state = match entry.state {
                State::Claiming | State::Evicted => entry.state,
                _ if evicted == Some(entry.id()) => State::Evicted,
                _ if paused.contains(&entry.id()) => State::Paused,
                _ => State::Running,
            };
            (state != entry.state).then_some(Entry { state, active: self.readings.now, ..*entry })
        });
        changed.collect()
    }

    /// The commands of the member of `own` that are paused for `pool`.
    fn paused_in(&self, own: &Entry, pool: Pool) -> Vec<EntryId> {
        let mut holders: Vec<&Entry> = self.holders_in(pool.group).collect();
        holders.sort_by_key(|entry| (entry.may_pause, entry.seniority()));
        // The memory in use, plus what the commands visited so far have reserved but not yet allocated.
        let mut taken_bytes = self.used_bytes(pool.group);
        let (mut active, mut paused) = (Vec::new(), Vec::new());
        for entry in holders {
            let is_own = entry.member == own.member;
            if is_own && entry.may_pause && self.makes_way(entry, &active, pool, taken_bytes) {
                paused.push(entry.id());
            }
            taken_bytes += entry.unallocated_bytes();
            active.extend((!self.is_idle(entry)).then_some(entry));
        }
        paused
    }

    /// Whether `entry` has to leave the memory of `pool` to one of the `active` commands.
    fn makes_way(&self, entry: &Entry, active: &[&Entry], pool: Pool, taken_bytes: u64) -> bool {
        // The commands of a pipeline cannot end without each other.
        let pipeline = self.pipeline(entry);
        let ahead = || {
            active
                .iter()
                .filter(|other| yields_to(entry, other) && self.pipeline(other) != pipeline)
        };
        if self.supply(pool).is_short(headroom_bytes(entry, pool)) {
            return ahead().next().is_some();
        }
        // Nothing has to stay free for commands that do not grow.
        let mut kept_bytes = 0;
        if ahead().any(|other| other.is_growing) {
            let has_outgrown = entry.used_bytes > entry.share_bytes();
            let margin_bytes = if has_outgrown { senior_margin_bytes(pool) } else { 0 };
            kept_bytes = margin_bytes + headroom_bytes(entry, pool);
        }
        taken_bytes + kept_bytes > pool.budget_bytes && ahead().any(|other| self.is_ending(other))
    }

    /// Whether the commands that share a budget with `entry` should start no more jobs.
    pub(super) fn is_tight(&self, entry: &Entry) -> bool {
        entry.pools().any(|pool| {
            self.used_bytes(pool.group) > pool.budget_bytes - senior_margin_bytes(pool)
                || self.supply(pool).is_short(0)
        })
    }

    /// The command to kill in a `pool`, if pauses have not been enough.
    fn victim(&self, pool: Pool) -> Option<&Entry> {
        let used_bytes = self.used_bytes(pool.group);
        let is_nearly_out = self.supply(pool).is_nearly_out(used_bytes);
        let is_over_budget = used_bytes > pool.budget_bytes;
        let holders: Vec<&Entry> = self.holders_in(pool.group).collect();
        if !(is_nearly_out || is_over_budget) || victim::is_one_ending(&holders) {
            return None;
        }
        // A command that is run again may start beside one that has not asked, and must not be killed for it again.
        let is_worth_a_kill = |entry: &Entry| self.is_ending(entry) && !entry.starts_unasked();
        let protected = holders.iter().filter(|entry| {
            if is_nearly_out { !self.is_idle(entry) } else { is_worth_a_kill(entry) }
        });
        victim::choose(&holders, protected.map(|entry| entry.seniority()).min()?, is_nearly_out)
    }
}
