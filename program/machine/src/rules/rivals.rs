//! The other members of the ledger, as [the rule](super::bankers_algorithm) sees them.

use std::time::Duration;

use super::accounts::ForeignCommand;
use super::bankers_algorithm::{Bound, CommandFacts, Pool, Scope};
use super::{Entry, EntryState, LedgerView, MACHINE};
use crate::estimates::{EndOutlook, Estimate};
use crate::tuning;

impl LedgerView {
    /// The running commands of all members except `member`.
    pub fn rivals_of(&self, member: u64) -> Vec<ForeignCommand> {
        let others = self.holders_in(MACHINE).filter(|entry| entry.member != member);
        others
            .map(|entry| ForeignCommand { started: entry.started, command: self.as_rival(entry) })
            .collect()
    }

    /// The budgets that `member` shares with other members. A command is killed only if their use
    /// exceeds `strict_bytes`, and never if that is `None`.
    pub fn shared_pools(&self, member: u64, strict_bytes: Option<u64>) -> Vec<Pool> {
        let Some(own) = self.holders().find(|entry| entry.member == member) else {
            return Vec::new();
        };
        let shared = own.pools().filter(|pool| !self.is_exempt(own, *pool)).map(|pool| Pool {
            bound: Bound::Others,
            scope: if pool.group == MACHINE { Scope::Machine } else { Scope::Group },
            budget_bytes: pool.budget_bytes,
            limit_bytes: strict_bytes.unwrap_or(u64::MAX),
        });
        shared.collect()
    }

    pub(super) fn as_rival(&self, entry: &Entry) -> CommandFacts {
        // Add no margin for a sleeping command. Add none for a run's command either, unless it
        // grows to an unknown size.
        let sleeps = !entry.is_growing && self.readings.now > entry.active + tuning::IDLE_AFTER;
        let estimate = if entry.has_cap && entry.is_guess && entry.is_growing {
            let held_bytes = entry.held_bytes();
            let claim_bytes_max = tuning::guessed_claim_bytes_max(entry.budget_bytes, true, false);
            let claim_bytes = Estimate::default().extrapolate(held_bytes).min(claim_bytes_max);
            Estimate { expected_bytes: held_bytes, claim_bytes: claim_bytes.max(held_bytes) }
        } else if entry.has_cap || sleeps {
            Estimate::exactly(entry.held_bytes())
        } else {
            estimate_of(entry, self.readings.now)
        };
        CommandFacts {
            may_rerun: true,
            threads: super::bankers_algorithm::Threads::default(),
            scope: if entry.counts_in(self.readings.group) { Scope::Group } else { Scope::Machine },
            priority: entry.priority,
            arrival: 0,
            used_bytes: entry.used_bytes,
            estimate,
            keeps_given_size: false,
            has_guessed_claim: !entry.has_cap && entry.used_bytes > entry.share_bytes(),
            holds_wanted_lock: false,
            has_deadline: false,
            is_growing: entry.is_growing,
            activity: match entry.state {
                _ if !self.is_ending(entry) => EndOutlook::Lasting,
                EntryState::Evicted => EndOutlook::Ending,
                _ => EndOutlook::Working,
            },
            may_pause: entry.state == EntryState::Paused,
            may_be_killed: entry.may_rerun,
            is_service: entry.is_service(),
        }
    }
}

/// The estimate for a command of `tripod share`. It follows from the entry alone, so all callers
/// agree on it.
fn estimate_of(entry: &Entry, now: Duration) -> Estimate {
    let held_bytes = entry.held_bytes();
    let possible_bytes = Estimate::exactly(entry.share_bytes()).extrapolate(held_bytes);
    let mut claim_bytes_max =
        tuning::guessed_claim_bytes_max(entry.budget_bytes, true, !entry.is_growing);
    if !entry.is_growing {
        claim_bytes_max = claim_bytes_max
            .min(tuning::settled_claim_bytes(held_bytes, now.saturating_sub(entry.started)));
    }
    let expected_bytes_max =
        if entry.is_growing { tuning::guessed_size_bytes_max(entry.budget_bytes) } else { 0 };
    Estimate {
        expected_bytes: possible_bytes.min(expected_bytes_max).max(held_bytes),
        claim_bytes: possible_bytes.min(claim_bytes_max).max(held_bytes),
    }
}
