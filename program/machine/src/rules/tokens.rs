//! Decides how many parallel jobs each command may run.
//!
//! Each working command has one job of its own, as in the jobserver protocol of GNU make. The
//! remaining processors are tokens. A command gets all free tokens, or an equal share once other
//! commands want tokens too.

use super::{Entry, EntryState, LedgerView};
use crate::tuning;

impl Entry {
    /// How many jobs a running command runs now: one, and one more for each token in use.
    pub fn jobs(&self) -> u32 {
        1 + u32::from(self.tokens.saturating_sub(self.tokens_unused))
    }
}

impl LedgerView {
    /// The commands that use processors.
    fn working(&self) -> impl Iterator<Item = &Entry> {
        let runs =
            |entry: &&Entry| matches!(entry.state, EntryState::Claiming | EntryState::Running);
        self.holders().filter(runs).filter(|entry| !entry.is_nested && !self.is_idle(entry))
    }

    /// How many jobs run.
    pub fn running_jobs(&self) -> u32 {
        self.working().map(Entry::jobs).sum()
    }

    /// How many jobs run or may run.
    fn jobs(&self) -> u32 {
        self.working()
            .map(|entry| 1 + u32::from(entry.tokens) + u32::from(entry.tokens_claimed))
            .sum()
    }

    /// Whether a command other than `own` would take a token.
    pub fn others_want_tokens(&self, own: &Entry) -> bool {
        self.working().any(|other| other.wants_tokens && other.id() != own.id())
    }

    /// Whether the commands that share a budget with `entry` should start no more jobs.
    fn is_tight(&self, entry: &Entry) -> bool {
        entry.pools().any(|pool| {
            self.used_bytes(pool.group) > tuning::jobs_start_within_bytes(pool.budget_bytes)
        }) || self.is_short()
    }

    /// How many tokens `own` may have.
    pub fn tokens_allowed(&self, own: &Entry) -> u16 {
        if own.state != EntryState::Running || self.is_tight(own) {
            return 0;
        }
        let others = || self.working().filter(|other| other.id() != own.id());
        let pool = usize::from(self.readings.jobs).saturating_sub(1 + others().count());
        let taken =
            others().map(|other| usize::from(other.tokens) + usize::from(other.tokens_claimed));
        let mut allowed = pool.saturating_sub(taken.sum());
        let rivals = others().filter(|other| other.wants_tokens || other.tokens > 0).count();
        let part = pool / (1 + rivals);
        if others().any(|other| other.wants_tokens && usize::from(other.tokens) < part) {
            allowed = allowed.min(pool.div_ceil(1 + rivals));
        }
        u16::try_from(allowed).unwrap_or(u16::MAX).min(own.tokens_max)
    }

    pub(super) fn claim_tokens(&self, own: &Entry) -> Option<Entry> {
        let allowed = own.wants_tokens.then(|| self.tokens_allowed(own))?;
        let tokens_claimed = allowed.checked_sub(own.tokens).filter(|more| *more > 0)?;
        Some(Entry { tokens_claimed, ..*own })
    }

    pub(super) fn conclude_token_claim(&self, own: &Entry) -> Option<Entry> {
        if own.tokens_claimed == 0 {
            return None;
        }
        let are_free = self.jobs() <= u32::from(self.readings.jobs);
        let more = if are_free { own.tokens_claimed } else { 0 };
        let [tokens, tokens_unused] =
            [own.tokens, own.tokens_unused].map(|count| count.saturating_add(more));
        Some(Entry { tokens, tokens_unused, tokens_claimed: 0, wants_tokens: !are_free, ..*own })
    }
}
