//! The way of a job from its dependencies to the backlog, or to its omission.

use std::sync::Arc;

use super::super::freshness::Verdict;
use super::super::job::Job;
use super::super::omission::{Cause, Omission};
use super::super::report::Record;
use super::super::step::{Effect, Step};
use super::{Run, Stop};
use crate::run_log::event::Skip;

impl Run {
    /// Takes all steps that are due.
    pub(super) fn advance(&mut self) {
        loop {
            while let Some(step) = self.steps.pop_front() {
                self.take(step);
            }
            if !self.may_start() {
                self.give_up_waiting();
            }
            if self.dependencies.is_finale_due() && self.services.are_all_needed() {
                self.runner.reopen();
                self.dependencies.begin_finale(&mut self.steps);
            }
            if self.steps.is_empty() {
                return;
            }
        }
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Release(job) | Step::Admit(job) if !self.may_start() => {
                self.omit(job, Cause::Stopped);
            }
            Step::Release(job) => self.release(job),
            Step::Admit(job) if job.finished.is_some() => self.pending.add(job),
            Step::Admit(job) => self.services.admit(job, &mut self.steps),
            Step::Queue(job) => self.pending.add(job),
            Step::Omit(job, cause) => self.omit(job, cause),
            Step::Cancel(number) => drop(self.runner.cancel(number)),
        }
    }

    fn release(&mut self, job: Job) {
        let has_failed = job.finished.as_ref().is_some_and(|past| !past.outcome.is_success());
        let tracked = self.work.task(job.number).and_then(|task| task.tracked.as_ref());
        if job.need.is_service {
            self.dependencies.offer(job.number, !job.is_resumed, &mut self.steps);
            self.services.offer(job, &mut self.steps);
        } else if let Some(task) = tracked.filter(|_| !has_failed) {
            self.checks.add(job, Arc::clone(task));
        } else {
            self.steps.push_back(Step::Admit(job));
        }
    }

    pub(super) fn on_checked(&mut self, mut job: Job, verdict: Verdict) {
        if verdict.changes.is_empty() {
            // A resumed run prints the result that it has.
            return self.steps.push_back(match job.finished {
                Some(_) => Step::Admit(job),
                None => Step::Omit(job, Cause::Skipped(Skip::UpToDate)),
            });
        }
        self.journal.outdated(job.entry, verdict.changes);
        job.begin_anew();
        match verdict.record {
            Ok(record) => job.record = Some(record),
            Err(obstacle) => {
                let name = job.values.text();
                let name = name.display();
                self.stderr.line(format!("tripod: {name} will run again next time: {obstacle}"));
            }
        }
        self.steps.push_back(Step::Admit(job));
    }

    /// Gives up the jobs that have not been submitted, because the run was stopped.
    fn give_up_waiting(&mut self) {
        let held = self.dependencies.drain(self.stop != Some(Stop::Everything));
        let waiting = self.pending.drain().chain(self.checks.drain()).chain(held);
        self.steps.extend(waiting.map(|job| Step::Omit(job, Cause::Stopped)));
        self.services.give_up(&mut self.steps);
    }

    /// Counts a job that ends without a result, and reports it if it is a task.
    pub(super) fn omit(&mut self, job: Job, cause: Cause) {
        let effect = if let Cause::Skipped(skip) = cause {
            self.summary.skipped += 1;
            self.journal.skipped(job.entry, skip);
            Effect::Frees { has_run: false }
        } else {
            self.summary.not_run += 1;
            Effect::Blocks(cause)
        };
        let name = |number| self.work.task(number).map(|task| task.name.clone());
        let failed_dependency = if let Cause::Failed(number) = cause { name(number) } else { None };
        if let Some(name) = name(job.number) {
            let omission = Omission { number: job.number, name, cause, failed_dependency };
            let held = self.results.show(Record::Omitted(omission));
            self.on_held(held);
        }
        self.settle(job.number, effect);
    }

    /// Passes the end of a job on to those that depend on it, and to its services.
    pub(super) fn settle(&mut self, number: u64, effect: Effect) {
        self.dependencies.ended(number, effect, &mut self.steps);
        self.services.ended(number, effect, &mut self.steps);
    }
}
