//! The estimated needs of a command, and its next reservation.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tripod::scheduler::adaptive::Forecast;
use tripod_machine::estimates;
use tripod_machine::rules::Entry;

use super::command::{Finished, Spec};
use super::{Limits, RESERVATION_BYTES_MIN};

/// How often to kill a command for memory and double its reservation, before it runs alone.
const DOUBLINGS_MAX: u32 = 3;
/// The most that a command without an estimate asks of the machine's ledger. If that is too little, it is rerun.
pub(super) const GUESS_BYTES_MAX: u64 = 256 << 20;
/// Commands that are estimated to need less do not ask the ledger. A learned need includes a margin of 50 MiB.
pub const SMALL_BYTES: u64 = 64 << 20;

/// What is known of the memory of a command. It is kept across attempts.
#[derive(Debug, Clone)]
pub struct Need {
    /// The kind of the command, for estimates.
    pub(super) kind: Arc<str>,
    /// How large its input is.
    pub size_bytes: Option<u64>,
    /// The memory that the user specified.
    given_bytes: Option<u64>,
    /// The forecast, if there is one for such commands.
    pub expected: Option<Forecast>,
    /// How often it was killed for memory.
    pub memory_stops: u32,
    /// The memory that is set aside for the command.
    pub reservation_bytes: u64,
    /// Whether it runs beside the commands that use it, and does not count as one of the jobs.
    pub is_service: bool,
    /// How much it used when it was last killed for memory.
    killed_at_bytes: Option<u64>,
    /// What the ledger is told instead, such as what the client of a worker knows.
    told: Option<Demand>,
}

/// What the ledger of a machine is told of a command.
#[derive(Debug, Default, Clone, Copy, Serialize, Deserialize)]
pub struct Demand {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    known_bytes: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    duration_us: Option<u64>,
}

pub(super) fn unless_small(bytes: u64) -> u64 {
    if bytes < SMALL_BYTES { 0 } else { bytes }
}

impl Need {
    /// The need of a command that was killed for memory this many times in an earlier run.
    pub fn new(
        kind: Arc<str>,
        size_bytes: Option<u64>,
        given_bytes: Option<u64>,
        memory_stops: u32,
        limits: Limits,
    ) -> Self {
        let factor = match memory_stops {
            stops @ 0..=DOUBLINGS_MAX => 1 << stops,
            _ => u64::MAX,
        };
        let first_bytes = given_bytes.unwrap_or(limits.reservation_bytes);
        let reservation_bytes = first_bytes.saturating_mul(factor).min(limits.budget_bytes);
        Self {
            kind,
            size_bytes,
            given_bytes,
            expected: None,
            memory_stops,
            reservation_bytes,
            is_service: false,
            killed_at_bytes: None,
            told: None,
        }
    }

    /// The need of a command that a client has sent.
    pub fn of_demand(demand: Demand, reservation_bytes: u64) -> Self {
        let limits = Limits::in_equal_shares(NonZeroUsize::MIN, reservation_bytes);
        let need = Self::new(Arc::default(), None, demand.known_bytes, 0, limits);
        Self { reservation_bytes, told: Some(demand), ..need }
    }

    /// The need of a warm command until it is ready. A small one does not queue in the ledger, as its tasks do that.
    pub fn of_warm_start(bytes: u64, limits: Limits) -> Self {
        let demand = Demand { known_bytes: Some(unless_small(bytes)), duration_us: None };
        Self { told: Some(demand), ..Self::new(Arc::default(), None, Some(bytes), 0, limits) }
    }

    pub fn demand(&self) -> Demand {
        let learned_bytes =
            self.expected.map(|expected| unless_small(expected.memory_bytes.unwrap_or(0)));
        let known_bytes =
            self.given_bytes.or(learned_bytes).max(self.killed_at_bytes.map(|bytes| 2 * bytes));
        let duration_us =
            self.expected.map(|it| it.duration.as_micros().try_into().unwrap_or(u64::MAX));
        self.told.unwrap_or(Demand { known_bytes, duration_us })
    }

    /// The reservation on any machine, and whether the user has given it; `None` for an equal share.
    pub fn wanted_bytes(&self, reserves_learned: bool) -> (Option<u64>, bool) {
        let learned = self
            .expected
            .filter(|_| reserves_learned)
            .and_then(|it| estimates::need_bytes(&it, true));
        match self.killed_at_bytes {
            Some(_) => (Some(self.reservation_bytes), false),
            None => (self.given_bytes.or(learned), self.given_bytes.is_some()),
        }
    }

    /// Prepares another attempt of a command that was killed for memory; false if it cannot get more. It was evicted if the
    /// machine was short of memory, and not the budget.
    pub fn recover<O>(
        &mut self,
        finished: &Finished<O>,
        evicted_at_bytes: Option<u64>,
        budget_bytes: u64,
    ) -> bool {
        self.killed_at_bytes = finished.memory_peak_bytes.max(evicted_at_bytes);
        if let Some(remote) = &finished.remote {
            self.killed_at_bytes.get_or_insert(0);
            self.reservation_bytes = remote.asked_bytes;
        }
        self.memory_stops += u32::from(evicted_at_bytes.is_some());
        evicted_at_bytes.is_some() || self.grow(finished.memory_reserved_bytes, budget_bytes)
    }

    /// Sets the reservation from the forecast, unless the user has specified it or the command was
    /// already killed for memory.
    pub(super) fn reserve_learned(&mut self, limits: Limits) {
        let learned_bytes =
            self.expected.and_then(|expected| estimates::need_bytes(&expected, true));
        if let (Some(learned_bytes), None, 0) = (learned_bytes, self.given_bytes, self.memory_stops)
        {
            self.reservation_bytes =
                learned_bytes.clamp(RESERVATION_BYTES_MIN, limits.budget_bytes);
        }
    }

    /// Increases the reservation of a command that was killed for memory with `had_bytes` reserved:
    /// to twice as much, and finally to the whole budget. Returns false if it already had that.
    fn grow(&mut self, had_bytes: u64, budget_bytes: u64) -> bool {
        if self.reservation_bytes >= budget_bytes {
            return false;
        }
        let factor = if self.memory_stops < DOUBLINGS_MAX { 2 } else { u64::MAX };
        // The reservation may have grown while the command ran.
        let had_bytes = had_bytes.max(self.reservation_bytes);
        self.reservation_bytes = had_bytes.saturating_mul(factor).min(budget_bytes);
        self.memory_stops += 1;
        true
    }

    /// The command as the rules see it. It asks the machine for what it needs, not for its reservation, which may be
    /// just an equal share of the cap. A need of 0 means that it is too small to ask.
    pub(super) fn entry(&self, spec: &Spec, limits: Limits) -> Entry {
        let Demand { known_bytes, duration_us } = self.demand();
        let guess_bytes = unless_small(GUESS_BYTES_MAX.min(limits.reservation_bytes / 2));
        Entry {
            number: spec.number,
            need_bytes: known_bytes.unwrap_or(guess_bytes).min(limits.budget_bytes),
            is_guess: known_bytes.is_none(),
            expected: duration_us.map(Duration::from_micros),
            priority: spec.priority,
            // Never pause a command with a timeout (its clock runs on), with the terminal, or a service (others depend
            // on it).
            may_pause: spec.timeout.is_none() && spec.terminal.is_none() && !self.is_service,
            may_rerun: !self.is_service,
            uses: spec.uses,
            has_cap: true,
            ..Entry::default()
        }
    }

    /// The known need of the command. An equal share of the budget does not count as known.
    pub(super) fn known_bytes(&self, limits: Limits) -> Option<u64> {
        let is_share = self.reservation_bytes == limits.reservation_bytes;
        (self.given_bytes.is_some() || !is_share).then_some(self.reservation_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reservation_doubles_and_finally_becomes_the_whole_budget() {
        let limits =
            Limits { reservation_bytes: 10, ..Limits::in_equal_shares(NonZeroUsize::MIN, 1000) };
        let mut need = Need::new("any".into(), None, None, 0, limits);
        // Before the second attempt, the reservation had grown.
        let reserved = [10, 70, 140, 280].map(|had_bytes| {
            assert!(need.grow(had_bytes, limits.budget_bytes));
            need.reservation_bytes
        });
        assert_eq!(reserved, [20, 140, 280, 1000]);
        assert!(!need.grow(1000, limits.budget_bytes), "there is no more");
        assert_eq!(need.memory_stops, 4);
        let resumed = Need::new("any".into(), None, Some(30), 2, limits);
        assert_eq!(resumed.reservation_bytes, 120);
    }
}
