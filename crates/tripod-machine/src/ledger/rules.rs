//! The rules that every member applies: a pure function from the entries to a member's next ones.
//!
//! [`queue`] decides who starts, [`growth`] who is paused or evicted, and [`tokens`] who runs how many jobs.

use std::cmp::Reverse;
use std::time::Duration;

use super::{Entry, State};
pub use queue::Obstacle;

mod forecast;
mod growth;
#[cfg(test)]
mod model;
mod queue;
#[cfg(test)]
pub(super) mod tests;
mod tokens;

/// After this time without work for a processor, nobody counts on a command to end soon.
const IDLE_AFTER: Duration = Duration::from_secs(30);
/// 1 / this of the budget is left for small commands, such as editors, when one needs all of it.
const SMALL_FRACTION: u64 = 16;
/// 1 / this of the budget is the most that a guess reserves.
const GUESS_FRACTION: u64 = 2;

/// What a member sees outside the ledger.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Machine {
    pub now: Duration,
    /// The control group of the member, and the memory that is available in it.
    pub group: u64,
    pub available_bytes: u64,
    /// How many jobs all commands may run together.
    pub jobs: u16,
}

/// The entries of all living members, as one of them has read them.
#[derive(Debug, Clone)]
pub struct Ledger {
    /// In the order of the queue: by priority, then by arrival.
    entries: Vec<Entry>,
    machine: Machine,
}

impl Entry {
    /// Whether it has its share, which all but waiting commands have.
    pub fn is_holder(&self) -> bool {
        self.state != State::Waiting
    }

    /// The memory that it gets at its start.
    pub fn share_bytes(&self) -> u64 {
        self.need_bytes.min(match self.is_guess {
            true => self.budget_bytes / GUESS_FRACTION,
            false => self.largest_share_bytes(),
        })
    }

    pub fn largest_share_bytes(&self) -> u64 {
        self.budget_bytes - self.budget_bytes / SMALL_FRACTION
    }

    /// The memory that others cannot count on while it runs.
    pub fn held_bytes(&self) -> u64 {
        self.share_bytes().max(self.peak_bytes).max(self.used_bytes)
    }

    /// When it is expected to end, if it runs.
    pub fn end(&self) -> Option<Duration> {
        self.expected.filter(|_| self.is_holder()).map(|expected| self.started + expected)
    }

    /// Its need, to judge by what it has used.
    pub(super) fn shown_need_bytes(&self) -> u64 {
        self.peak_bytes + self.peak_bytes / 2
    }

    /// Whether it is a service of a run, which lasts as long as other commands need it.
    pub fn is_service(&self) -> bool {
        self.has_own_budget && !self.may_rerun
    }

    fn is_idle(&self, now: Duration) -> bool {
        let rests = self.is_service() || self.active.is_zero() || now > self.active + IDLE_AFTER;
        self.state == State::Running && rests
    }

    /// Lower ones are served first.
    pub(super) fn rank(&self) -> impl Ord + use<> {
        (Reverse(self.priority), self.arrived, self.id())
    }
}

impl Ledger {
    pub fn new(mut entries: Vec<Entry>, machine: Machine) -> Self {
        entries.sort_unstable_by_key(Entry::rank);
        Self { entries, machine }
    }

    /// All entries, in the order of the queue.
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    pub fn machine(&self) -> Machine {
        self.machine
    }

    pub fn holders(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| entry.is_holder())
    }

    pub fn waiters(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| !entry.is_holder())
    }

    /// Those that hold memory of the budget of `group`.
    pub fn holders_in(&self, group: u64) -> impl Iterator<Item = &Entry> {
        self.holders().filter(move |entry| entry.group == group && !entry.is_nested)
    }

    /// The entries that `member` has to write next. It must read the ledger again after each step, until none is left.
    /// Unless it `may_claim`, it only concludes what it has claimed.
    pub fn step(&self, member: u64, may_claim: bool) -> Vec<Entry> {
        let own = || self.entries.iter().filter(move |entry| entry.member == member);
        let mut next: Vec<Entry> = own().filter_map(|entry| self.conclude_claim(entry)).collect();
        if next.is_empty() {
            next = self.enforce(member);
        }
        if next.is_empty() {
            next = self.give_way(member);
        }
        if next.is_empty() && may_claim {
            if own().any(|entry| !entry.is_holder()) {
                next.extend(self.ready().filter(|entry| entry.member == member));
            }
            next.extend(own().filter_map(|entry| self.claim_tokens(entry)));
        }
        next
    }

    /// Keeps what `entry` claims if it fits beside all other claims, and takes it back otherwise.
    fn conclude_claim(&self, entry: &Entry) -> Option<Entry> {
        match entry.state {
            State::Claiming if self.fits(entry) => Some(Entry { state: State::Running, ..*entry }),
            State::Claiming => {
                Some(Entry { state: State::Waiting, uses: entry.uses.released(), ..*entry })
            }
            _ => self.conclude_token_claim(entry),
        }
    }

    fn fits(&self, claim: &Entry) -> bool {
        let others = self.holders().filter(|other| other.id() != claim.id());
        let is_doubled = others.flat_map(|other| other.uses.iter()).any(|theirs| {
            claim.uses.iter().any(|own| own.key() == theirs.key() && own.units & theirs.units != 0)
        });
        let held_bytes: u64 = self.holders_in(claim.group).map(Entry::held_bytes).sum();
        let has_room =
            held_bytes <= claim.budget_bytes || claim.need_bytes == 0 || self.is_exempt(claim);
        has_room && !is_doubled
    }

    /// Whether the budget of the ledger does not apply to `entry`.
    fn is_exempt(&self, entry: &Entry) -> bool {
        let is_rival = |other: &Entry| {
            other.member != entry.member && other.group == entry.group && !other.is_nested
        };
        entry.is_nested || (entry.has_own_budget && !self.entries.iter().any(is_rival))
    }

    /// How much memory has to stay available in the group of `entry`, and how much is. Only its own members know.
    fn floor_and_available_bytes(&self, entry: &Entry) -> (u64, u64) {
        // A tenth of the memory from which a default budget was taken, as for a single run.
        let floor_bytes = (entry.budget_bytes / 8).clamp(32 << 20, 4 << 30);
        let is_known = entry.group == self.machine.group;
        (floor_bytes, if is_known { self.machine.available_bytes } else { u64::MAX })
    }
}
