//! The estimates of a command's memory and duration, which are kept from one attempt to the next.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tripod_machine::estimates::{Estimate, Features, Prior, hash};
use tripod_machine::rules::Entry;
use tripod_machine::rules::accounts::StartRequest;
use tripod_machine::rules::bankers_algorithm::Bound;
use tripod_machine::tuning;
use tripod_scheduler::adaptive::Forecast;

use crate::command::{FinishedCommand, Spec};
use crate::limits::SMALL_BYTES;

/// The estimates of a command's memory and duration. They are kept across attempts.
#[derive(Debug, Default, Clone)]
pub struct CommandNeed {
    /// The kind of the command, for estimates.
    pub(crate) kind: Arc<str>,
    /// The size of the command's input.
    pub size_bytes: Option<u64>,
    pub(crate) features: Features,
    /// The memory that the user specified.
    given_bytes: Option<u64>,
    /// The estimate of the command's memory, as of its last submission.
    pub prior: Prior,
    /// The forecast, if there is one for such commands.
    pub expected: Option<Forecast>,
    /// On a worker: the duration that the client expects for the command.
    told_duration: Option<Duration>,
    /// How often the command was killed for memory and granted another attempt.
    pub memory_stops: u32,
    /// How much memory the command used when it was last killed for memory.
    killed_at_bytes: u64,
    /// Whether the last kill came from the system, and not from the rule.
    was_killed_by_system: bool,
    /// Whether the command is a service, which runs beside the commands that use it and does not
    /// count as one of the jobs.
    pub is_service: bool,
    /// Whether the user has said that the command may start again after it has begun.
    pub may_rerun: bool,
    /// The number of threads that the user has stated.
    pub threads: Option<NonZeroU32>,
    /// How many commands are running or ready on the machine that gets this command, as of its
    /// submission.
    pub ready_commands: usize,
    /// Whether the command starts without asking the ledger for memory.
    skips_ledger: bool,
}

/// The estimates for a command, as a client sends them to a worker.
#[derive(Debug, Default, Clone, Serialize, Deserialize)]
pub struct RemoteNeed {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    duration_us: Option<u64>,
    prior: Prior,
    #[serde(default)]
    features: Features,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    may_rerun: bool,
    #[serde(default)]
    ready_commands: usize,
}

impl CommandNeed {
    /// Creates the need of a command. Commands with the same `kind` and the same `arguments` count
    /// as the same command. `arguments` is `None` if commands cannot be told apart by them.
    pub fn new(
        kind: Arc<str>,
        arguments: Option<&[u8]>,
        size_bytes: Option<u64>,
        given_bytes: Option<u64>,
    ) -> Self {
        let features = Features {
            kind: hash(kind.as_bytes()),
            arguments: arguments.map_or(0, hash),
            input_bytes: size_bytes.unwrap_or(0),
        };
        Self { kind, size_bytes, features, given_bytes, ..Self::default() }
    }

    /// Sets the size of the command's input, once that is known.
    pub fn set_size(&mut self, size_bytes: Option<u64>) {
        (self.size_bytes, self.features.input_bytes) = (size_bytes, size_bytes.unwrap_or(0));
    }

    /// The need of a command that a client has sent.
    pub fn of_demand(demand: RemoteNeed) -> Self {
        Self {
            features: demand.features,
            may_rerun: demand.may_rerun,
            ready_commands: demand.ready_commands,
            prior: demand.prior,
            told_duration: demand.duration_us.map(Duration::from_micros),
            ..Self::default()
        }
    }

    /// The need of a warm command (a process that runs one task after the other) until it is ready
    /// for its first task. A small command does not queue in the ledger; only its tasks do.
    pub fn of_warm_start(bytes: u64) -> Self {
        Self { prior: Prior::Given(bytes), skips_ledger: bytes < SMALL_BYTES, ..Self::default() }
    }

    pub fn demand(&self) -> RemoteNeed {
        RemoteNeed {
            duration_us: self.duration().map(|it| it.as_micros().try_into().unwrap_or(u64::MAX)),
            prior: self.prior,
            may_rerun: self.may_rerun,
            ready_commands: self.ready_commands,
            features: self.features,
        }
    }

    fn duration(&self) -> Option<Duration> {
        self.expected.map(|expected| expected.duration).or(self.told_duration)
    }

    /// Sets the memory estimate for the next attempt. `of_peaks` is the estimate from the recorded
    /// peaks of the command's kind.
    pub(crate) fn set_prior(&mut self, of_peaks: Option<Prior>) {
        // For small commands, and for commands that earlier releases have measured, only the
        // highest peak is stored.
        let highest_bytes = self.expected.map(|it| it.memory_peak_bytes.unwrap_or(0));
        let learned =
            of_peaks.or(highest_bytes.map(|bytes| Prior::Similar(Estimate::exactly(bytes))));
        let prior = self.given_bytes.map(Prior::Given).or(learned).unwrap_or_default();
        self.prior = prior.after_kills(self.memory_stops, self.killed_at_bytes);
    }

    /// Records that the command was killed for memory, so that its next attempt gets more. Returns
    /// false if another attempt is not allowed, or is useless because the command
    /// cannot get more than it had.
    pub fn recover<O>(&mut self, finished: &FinishedCommand<O>, budget_bytes: u64) -> bool {
        if !self.may_rerun {
            return false;
        }
        self.killed_at_bytes = finished.memory_peak_bytes.unwrap_or(0);
        self.was_killed_by_system = finished.was_killed_by_system;
        let never_fits = matches!(finished.killed_for, Some(Bound::Budget | Bound::Container))
            && self.killed_at_bytes >= budget_bytes;
        let has_run_alone = self.memory_stops > 0
            && self.prior.known().is_some_and(|it| it.expected_bytes >= budget_bytes);
        let runs_again = finished.was_evicted() || !(never_fits || has_run_alone);
        self.memory_stops += u32::from(runs_again);
        runs_again
    }

    /// The memory that the machine should have free before the next attempt. It is set only if the
    /// kernel killed the last attempt within the budget, which means that other programs held the
    /// memory.
    pub(crate) fn awaited_bytes(&self, budget_bytes: u64) -> Option<u64> {
        let was_crowded_out = self.was_killed_by_system && self.killed_at_bytes < budget_bytes;
        was_crowded_out.then(|| budget_bytes.min(self.killed_at_bytes * tuning::RERUN_FACTOR))
    }

    pub(crate) fn request(&self, spec: &Spec) -> StartRequest {
        StartRequest {
            features: self.features,
            prior: self.prior,
            is_rerun: self.memory_stops > 0,
            follows_peaks: self.memory_stops > 0
                || matches!(self.prior, Prior::Unknown | Prior::Similar(_)),
            usual_duration: self.duration(),
            priority: spec.priority,
            // Two kinds of command are never paused: the user types into one that has the terminal,
            // and other commands depend on a service.
            may_pause: spec.terminal.is_none() && !self.is_service,
            may_rerun: self.may_rerun,
            is_service: self.is_service,
            threads: self.threads,
            ready_commands: self.ready_commands,
        }
    }

    /// The ledger entry of the command, once the rule has admitted it with this `request` and
    /// `expected_bytes`.
    pub(crate) fn entry(&self, spec: &Spec, request: &StartRequest, expected_bytes: u64) -> Entry {
        Entry {
            number: spec.number,
            need_bytes: self.asked_bytes(expected_bytes),
            is_guess: request.prior == Prior::Unknown,
            expected: request.usual_duration,
            priority: request.priority,
            may_pause: request.may_pause,
            may_rerun: !self.is_service,
            uses: spec.uses,
            has_cap: true,
            ..Entry::default()
        }
    }

    /// The memory that the command requests from the ledger. 0 means that it makes no request.
    fn asked_bytes(&self, expected_bytes: u64) -> u64 {
        let is_negligible =
            expected_bytes < tuning::NEGLIGIBLE_BYTES && !matches!(self.prior, Prior::Given(_));
        if is_negligible || self.skips_ledger { 0 } else { expected_bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::CommandOutcome;

    fn killed_at(bytes: u64) -> FinishedCommand<()> {
        FinishedCommand {
            memory_peak_bytes: Some(bytes),
            killed_for: Some(Bound::Budget),
            ..FinishedCommand::without_a_run((), CommandOutcome::OutOfMemory)
        }
    }

    #[test]
    fn a_killed_command_gets_twice_its_peak_then_everything_and_then_fails() {
        let mut need = CommandNeed::new("any".into(), None, None, Some(10));
        need.may_rerun = true;
        for expected_bytes in [140, u64::MAX] {
            assert!(need.recover(&killed_at(70), 1000));
            need.set_prior(None);
            assert_eq!(need.prior.known(), Some(Estimate::exactly(expected_bytes)));
        }
        assert!(!need.recover(&killed_at(70), 1000));
        assert_eq!(need.memory_stops, 2);
    }

    #[test]
    fn a_command_that_has_exceeded_the_whole_cap_is_not_run_again() {
        let mut need = CommandNeed { may_rerun: true, ..CommandNeed::default() };
        assert!(!need.recover(&killed_at(1001), 1000));
    }

    #[test]
    fn a_killed_command_does_not_run_again_unasked() {
        assert!(!CommandNeed::default().recover(&killed_at(70), 1000));
    }
}
