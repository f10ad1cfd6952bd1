//! The counts and times of a run, for its summary, its progress display and its dashboard.

use std::time::{Duration, Instant};

use tripod_runner::RunnerLimits;
use tripod_runner::eta::{Eta, RemainingWork};
use tripod_scheduler::adaptive::Forecast;
use tripod_text::units::whole_ms;

use super::executor::Executor;
use crate::output::{FinishedJob, ProgressSnapshot, Summary};
use crate::tasks::Job;

#[derive(Debug)]
pub(super) struct Statistics {
    pub(super) counts: Summary,
    /// The forecast of a command that has already ended. It is used for commands that have no
    /// forecast of their own.
    pub(super) typical: Option<Forecast>,
    limits: RunnerLimits,
    started: Instant,
    /// The total run time of the ended attempts.
    busy: Duration,
    /// The highest memory peak of a single command, which is a lower bound for the peak of the
    /// whole run.
    largest_peak_bytes: u64,
}

impl Statistics {
    pub(super) fn new(limits: RunnerLimits) -> Self {
        Self {
            counts: Summary::default(),
            typical: None,
            limits,
            started: Instant::now(),
            busy: Duration::ZERO,
            largest_peak_bytes: 0,
        }
    }

    pub(super) fn add_attempt(&mut self, finished: &FinishedJob) {
        self.busy += finished.ran();
        self.counts.memory_pauses += u64::from(finished.paused.is_some());
        self.largest_peak_bytes =
            self.largest_peak_bytes.max(finished.memory_peak_bytes.unwrap_or(0));
    }

    /// Estimates when the submitted commands and the `waiting` jobs will have ended.
    pub(super) fn eta<'j>(
        &self,
        executor: &Executor,
        waiting: impl Iterator<Item = &'j Job>,
    ) -> Option<Eta> {
        let mut rest = RemainingWork::default();
        let mut busy = self.busy;
        executor.for_each_submitted(|expected, elapsed| {
            rest.add(expected.or(self.typical.as_ref()), elapsed);
            busy += elapsed;
        });
        for job in waiting {
            rest.add(job.need.expected.as_ref().or(self.typical.as_ref()), Duration::ZERO);
        }
        rest.eta(busy.as_secs_f64() / self.started.elapsed().as_secs_f64())
    }

    /// The state of the run, except for its total and its ETA.
    pub(super) fn progress(&self, executor: &Executor, has_names: bool) -> ProgressSnapshot {
        ProgressSnapshot {
            done: self.counts.commands + self.counts.skipped,
            failed: self.counts.failed - self.counts.unfinished,
            elapsed: self.started.elapsed(),
            ..executor.progress(has_names)
        }
    }

    pub(super) fn summary(&self, executor: &Executor, interrupted: bool, exit_code: u8) -> Summary {
        executor.complete(Summary {
            wall_ms: whole_ms(self.started.elapsed()),
            jobs: self.limits.jobs.get(),
            memory_budget_bytes: self.limits.budget_bytes,
            memory_peak_bytes: self.largest_peak_bytes,
            interrupted,
            exit_code,
            ..self.counts.clone()
        })
    }
}
