//! What happens when commands outgrow the machine's budget, or the machine runs short: who is paused, who goes on, and
//! who is killed.
//!
//! A pause frees no memory. It only leaves the rest to senior commands, so that these end and free theirs. So **a
//! command is paused only while a senior one is active**: the most senior always runs, and one that waits for a paused
//! command, such as for its lock, becomes idle and lets that command go on.
//!
//! A run that has the machine to itself is not paused here. A command that polls for a paused one looks active, so the
//! pause would never end. The run kills a command instead, which frees memory.

use super::{Entry, Ledger, State, victim};

/// The part of the budget that commands beyond their share leave to the most senior one.
fn senior_margin_bytes(entry: &Entry) -> u64 {
    entry.budget_bytes / 8
}

/// What has to be free for a paused command to go on, so that it is not paused again at once.
fn headroom_bytes(entry: &Entry) -> u64 {
    if entry.state == State::Paused { entry.budget_bytes / 32 } else { 0 }
}

impl Ledger {
    /// The entries of `member` that have to be paused, resumed or evicted, in their new states.
    pub fn enforce(&self, member: u64) -> Vec<Entry> {
        let Some(own) = self.holders().find(|entry| entry.member == member) else {
            return Vec::new();
        };
        let (now, is_exempt) = (self.readings.now, self.is_exempt(own));
        let mut holders: Vec<&Entry> = self.holders_in(own.group).collect();
        let evicted = self.victim(own, &holders).map(Entry::id);
        holders.sort_by_key(|entry| (entry.may_pause, entry.seniority()));
        // The memory in use, plus what the commands visited so far have reserved but not yet allocated.
        let mut taken_bytes = self.used_bytes(own.group);
        let mut most_senior_active = None;
        // Whether an active command that cannot be paused has outgrown its share. All others then make way.
        let mut is_pushed = false;
        let mut next = Vec::new();
        for entry in holders {
            let follows_active =
                is_pushed || most_senior_active.is_some_and(|ahead| ahead < entry.seniority());
            let lacks_memory = exceeds_budget(entry, taken_bytes)
                || self.supply(entry).is_short(headroom_bytes(entry));
            let state = match entry.state {
                State::Claiming | State::Evicted => entry.state,
                _ if evicted == Some(entry.id()) => State::Evicted,
                _ if follows_active && lacks_memory && entry.may_pause && !is_exempt => {
                    State::Paused
                }
                _ => State::Running,
            };
            if entry.member == member && state != entry.state {
                next.push(Entry { state, active: now, ..*entry });
            }
            taken_bytes += entry.unallocated_bytes();
            if !entry.is_idle(now) {
                most_senior_active =
                    most_senior_active.into_iter().chain([entry.seniority()]).min();
                is_pushed |= !entry.may_pause && entry.used_bytes > entry.share_bytes();
            }
        }
        next
    }

    /// Whether the commands of the group of `entry` should start no more jobs.
    pub(super) fn is_tight(&self, entry: &Entry) -> bool {
        self.used_bytes(entry.group) > entry.budget_bytes - senior_margin_bytes(entry)
            || self.supply(entry).is_short(0)
    }

    pub fn used_bytes(&self, group: u64) -> u64 {
        self.holders_in(group).map(|entry| entry.used_bytes).sum()
    }

    /// The command to kill among the `holders` of the group of `own`, if pauses have not been enough.
    fn victim<'a>(&self, own: &Entry, holders: &[&'a Entry]) -> Option<&'a Entry> {
        let used_bytes = self.used_bytes(own.group);
        let is_nearly_out = self.supply(own).is_nearly_out(used_bytes);
        let is_over_budget = used_bytes > own.budget_bytes && !self.is_exempt(own);
        if !(is_nearly_out || is_over_budget) || victim::is_one_ending(holders) {
            return None;
        }
        let active = holders.iter().filter(|entry| !entry.is_idle(self.readings.now));
        victim::choose(holders, active.map(|entry| entry.seniority()).min()?, is_nearly_out)
    }
}

fn exceeds_budget(entry: &Entry, taken_bytes: u64) -> bool {
    let has_outgrown = entry.used_bytes > entry.share_bytes();
    let senior_margin_bytes = if has_outgrown { senior_margin_bytes(entry) } else { 0 };
    taken_bytes + senior_margin_bytes + headroom_bytes(entry) > entry.budget_bytes
}
