//! The way of a job from its dependencies to the backlog, or to its omission.

use tripod_text::printable::one_line;

use super::{Run, Stop};
use crate::batch::log::change::Change;
use crate::batch::log::event::Skip;
use crate::batch::output::omission::{Cause, Omission};
use crate::batch::output::report::Record;
use crate::batch::tasks::freshness::{Claim, Tracked, Verdict};
use crate::batch::tasks::job::Job;
use crate::batch::tasks::step::{Effect, Step};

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
        match self.tracked(job.number).filter(|_| !has_failed) {
            Some(task) => self.checks.add(job, task.clone()),
            None => self.proceed(job),
        }
    }

    fn tracked(&self, number: u64) -> Option<&Tracked> {
        self.work.task(number)?.tracked.as_ref()
    }

    /// Passes on a job that is not skipped.
    fn proceed(&mut self, job: Job) {
        if job.need.is_service {
            self.dependencies.offer(job.number, !job.is_resumed, &mut self.steps);
            self.services.offer(job, &mut self.steps);
        } else {
            self.steps.push_back(Step::Admit(job));
        }
    }

    pub(super) fn on_checked(&mut self, mut job: Job, verdict: Verdict) {
        let name = one_line(job.values.text());
        match verdict {
            Verdict::Locked => {
                self.stderr.line(format!("tripod: {name} waits for another run in this directory"));
                let task = self.tracked(job.number).expect("it was checked").clone();
                return self.checks.add_locked(job, task);
            }
            Verdict::UpToDate if job.finished.is_none() => {
                return self.steps.push_back(Step::Omit(job, Cause::Skipped(Skip::UpToDate)));
            }
            // A resumed run prints the result that it has.
            Verdict::UpToDate | Verdict::Passed => {}
            Verdict::Obstructed(obstacle) => {
                self.stderr.line(format!("tripod: the tasks behind {name} always run: {obstacle}"));
            }
            Verdict::Outdated { changes, claim } => {
                self.journal.outdated(job.entry, changes);
                job.begin_anew();
                if let Some(reason) = self.why_never_up_to_date(job.number, &claim) {
                    self.stderr.line(format!("tripod: {name} will run again next time: {reason}"));
                }
                job.claim = claim.ok();
            }
        }
        self.proceed(job);
    }

    fn why_never_up_to_date(
        &self,
        number: u64,
        claim: &Result<Box<Claim>, Change>,
    ) -> Option<String> {
        if let Err(obstacle) = claim {
            return Some(obstacle.to_string());
        }
        let task = self.tracked(number).filter(|_| !self.options.quiet)?;
        let name = one_line(task.opaque_dependency()?);
        Some(format!("it is unknown what {name} reads; give that `inputs`, or inputs = []"))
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
