//! The jobs that have an attempt under way, and their pauses in the run log.

use std::collections::BTreeMap;

use tripod_machine::rules::bankers_algorithm::Bound;
use tripod_runner::Runner;

use crate::log::journal::Journal;
use crate::tasks::Job;

/// The jobs that have an attempt under way, by their numbers.
#[derive(Debug, Default)]
pub(super) struct Submitted(BTreeMap<u64, SubmittedJob>);

#[derive(Debug)]
struct SubmittedJob {
    /// The job's number in the run log.
    entry: u64,
    is_service: bool,
    /// Why the job is paused, as last written to the run log; `None` if it is not paused.
    paused_for: Option<Bound>,
}

impl Submitted {
    pub(super) fn add(&mut self, job: &Job) {
        self.0.insert(
            job.number,
            SubmittedJob { entry: job.entry, is_service: job.need.is_service, paused_for: None },
        );
    }

    pub(super) fn remove(&mut self, number: u64) {
        self.0.remove(&number);
    }

    pub(super) fn numbers(&self) -> impl Iterator<Item = u64> {
        self.0.keys().copied()
    }

    pub(super) fn is_service(&self, number: u64) -> bool {
        self.0.get(&number).is_some_and(|job| job.is_service)
    }

    pub(super) fn has_services(&self) -> bool {
        self.0.values().any(|job| job.is_service)
    }

    /// Records the pauses on this machine that have begun or ended since the last call.
    pub(super) fn log_pauses(&mut self, runner: &Runner, journal: &Journal) {
        for command in runner.monitor().running() {
            self.log_pause(command.number, command.paused_for, journal);
        }
    }

    /// Records whether a job is paused, if that has changed.
    pub(super) fn log_pause(&mut self, number: u64, paused_for: Option<Bound>, journal: &Journal) {
        if let Some(job) = self.0.get_mut(&number).filter(|it| it.paused_for != paused_for) {
            job.paused_for = paused_for;
            journal.pause_changed(job.entry, paused_for);
        }
    }
}
