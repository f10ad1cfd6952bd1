//! The counts and times of a run, for its summary, its progress display and its dashboard.

use std::time::{Duration, Instant};

use tripod::scheduler::adaptive::Forecast;
use tripod_runner::eta::{Eta, RemainingWork};
use tripod_runner::{Limits, Runner};
use tripod_text::units::whole_ms;

use crate::batch::output::{Finished, ProgressSnapshot, RunningLine, Summary};
use crate::batch::tasks::Job;

#[derive(Debug)]
pub(super) struct Statistics {
    pub(super) counts: Summary,
    /// The forecast for a command that has ended. It stands in for commands that have none.
    pub(super) typical: Option<Forecast>,
    limits: Limits,
    started: Instant,
    /// The total run time of the ended attempts.
    busy: Duration,
    /// The highest peak of a single command, which is a lower bound for the peak of all.
    largest_peak_bytes: u64,
}

impl Statistics {
    pub(super) fn new(limits: Limits) -> Self {
        Self {
            counts: Summary::default(),
            typical: None,
            limits,
            started: Instant::now(),
            busy: Duration::ZERO,
            largest_peak_bytes: 0,
        }
    }

    pub(super) fn add_attempt(&mut self, finished: &Finished) {
        self.busy += finished.wall_time;
        self.largest_peak_bytes =
            self.largest_peak_bytes.max(finished.memory_peak_bytes.unwrap_or(0));
    }

    /// Estimates when the submitted commands and the `waiting` jobs will have ended.
    pub(super) fn eta<'j>(
        &self,
        runner: &Runner,
        waiting: impl Iterator<Item = &'j Job>,
    ) -> Option<Eta> {
        let (mut rest, mut busy) = (RemainingWork::default(), self.busy);
        for (expected, elapsed) in runner.submitted() {
            rest.add(expected.or(self.typical.as_ref()), elapsed);
            busy += elapsed;
        }
        for job in waiting {
            rest.add(job.need.expected.as_ref().or(self.typical.as_ref()), Duration::ZERO);
        }
        rest.eta(busy.as_secs_f64() / self.started.elapsed().as_secs_f64())
    }

    /// The state of the run, except for its total and its ETA. Commands that have names are shown without their numbers.
    pub(super) fn progress(&self, runner: &Runner, has_names: bool) -> ProgressSnapshot {
        let now = Instant::now();
        let running = runner.monitor().running().into_iter().map(|command| RunningLine {
            number: (!has_names).then_some(command.number),
            label: runner.label(command.number).to_owned(),
            elapsed: now.duration_since(command.started),
            used_bytes: command.used_bytes,
        });
        ProgressSnapshot {
            done: self.counts.commands + self.counts.skipped,
            failed: self.counts.failed,
            elapsed: self.started.elapsed(),
            memory_used_bytes: runner.monitor().totals().used_bytes,
            memory_budget_bytes: self.limits.budget_bytes,
            shortage: runner.throttle().shortage(),
            running: running.collect(),
            ..ProgressSnapshot::default()
        }
    }

    pub(super) fn summary(&self, runner: &Runner, interrupted: bool, exit_code: u8) -> Summary {
        Summary {
            wall_ms: whole_ms(self.started.elapsed()),
            jobs: self.limits.jobs.get(),
            memory_budget_bytes: self.limits.budget_bytes,
            memory_peak_bytes: self.largest_peak_bytes.max(runner.monitor().totals().peak_bytes),
            memory_waits: runner.tripod().scheduler().stats().memory_waits,
            machine_short_ms: whole_ms(runner.throttle().delay()),
            interrupted,
            exit_code,
            ..self.counts.clone()
        }
    }
}
