//! Decides which command starts, is paused, or is killed to run again. All functions here are pure.
//!
//! **[`bankers_algorithm`] is the rule for memory.** It keeps the commands of a run or a server
//! within three bounds: their own budget, the budget that all callers share, and the memory that
//! other programs leave. [`accounts`] supplies the run's commands with their estimates, [`single`]
//! supplies the one command of `tripod share`, [`jobs`] the jobs within that command, and
//! [`rivals`] the commands of other callers.
//!
//! The other modules work on the [entries](Entry) of the ledger, and on [readings](Readings) of the
//! machine. [`queue`] lets callers take turns at the budgets that they share ([`pool`]), and at
//! resources.
//!
//! [`progress`] says which commands are worth waiting for. [`processors`] makes long commands take
//! turns, [`tokens`] divides the processors among their jobs, and [`forecast`] says when a waiting
//! command will start.
//!
//! In every queue, [`overtaking`] says how much memory later commands may take while an earlier one
//! waits.

pub use entry::{Entry, EntryId, EntryState, Seniority};
pub(crate) use pool::MACHINE;
pub use queue::WaitCause;
pub use readings::Readings;

pub mod accounts;
pub mod bankers_algorithm;
mod entry;
mod forecast;
pub mod jobs;
#[cfg(test)]
mod model;
pub mod overtaking;
mod pool;
pub mod processors;
mod progress;
mod queue;
mod readings;
mod rivals;
pub mod single;
#[cfg(test)]
pub(crate) mod tests;
mod tokens;

/// The contents of the ledger at one moment: the entries of all living members, as one of them has
/// read them.
#[derive(Debug, Clone)]
pub struct LedgerView {
    /// In the order of the queue: by priority, then by arrival.
    entries: Vec<Entry>,
    readings: Readings,
}

impl LedgerView {
    pub fn new(mut entries: Vec<Entry>, readings: Readings) -> Self {
        entries.sort_unstable_by_key(Entry::rank);
        Self { entries, readings }
    }

    /// All entries, in the order of the queue.
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    pub fn readings(&self) -> Readings {
        self.readings
    }

    pub fn holders(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| entry.is_holder())
    }

    pub fn waiters(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(|entry| !entry.is_holder())
    }

    /// The entries that `member` has to write next. The member must read the ledger again after
    /// each step, until a step returns no entries. Without `may_claim`, it makes no new claims, so
    /// that the steps end.
    pub fn step(&self, member: u64, may_claim: bool) -> Vec<Entry> {
        let own = || self.entries.iter().filter(move |entry| entry.member == member);
        let mut next: Vec<Entry> = own().filter_map(|entry| self.conclude_claim(entry)).collect();
        if next.is_empty() {
            next = self.release_unused(member);
        }
        if next.is_empty() && may_claim {
            if own().any(|entry| !entry.is_holder()) {
                next.extend(self.ready().filter(|entry| entry.member == member));
            }
            next.extend(own().filter_map(|entry| self.claim_tokens(entry)));
        }
        next
    }

    /// Confirms the claim of `entry` if it fits beside all others, and otherwise takes it back. The
    /// claim is for the command's start, or for more job tokens. `None` if `entry` has no open
    /// claim.
    fn conclude_claim(&self, entry: &Entry) -> Option<Entry> {
        match entry.state {
            EntryState::Claiming if self.fits(entry) => {
                Some(Entry { state: EntryState::Running, ..*entry })
            }
            EntryState::Claiming => {
                Some(Entry { state: EntryState::Waiting, uses: entry.uses.released(), ..*entry })
            }
            _ => self.conclude_token_claim(entry),
        }
    }

    fn fits(&self, claim: &Entry) -> bool {
        let others = self.holders().filter(|other| other.id() != claim.id());
        let is_doubled = others.flat_map(|other| other.uses.iter()).any(|theirs| {
            claim.uses.iter().any(|own| own.key() == theirs.key() && own.units & theirs.units != 0)
        });
        let fits_in = |pool: pool::SharedBudget| {
            let held_bytes: u64 = self.holders_in(pool.group).map(Entry::held_bytes).sum();
            held_bytes <= pool.budget_bytes || self.is_exempt(claim, pool)
        };
        let has_room = claim.need_bytes == 0 || claim.pools().all(fits_in);
        has_room && !is_doubled && !self.lacks_processors(claim, &[])
    }
}
