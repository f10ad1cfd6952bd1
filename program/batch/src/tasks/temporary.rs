//! Decides when temporary outputs are removed, and when they have to be made again.
//!
//! A task whose temporary outputs are gone counts as done while its dependents are checked. It runs
//! after all if one of them has to run, and that one waits for it.

use std::collections::{BTreeMap, HashMap};
use std::mem::replace;

use super::job::Job;
use super::step::{EffectOnDependents, JobStep, JobSteps};
use super::work::{NamedTask, TaskRole, Temporary, index_of};
use crate::output::{OmissionCause, Skip};

#[derive(Debug)]
pub(crate) struct TemporaryOutputs<'a> {
    tasks: &'a [NamedTask],
    /// The tasks with temporary outputs that have users in this run, by their numbers.
    makers: HashMap<u64, Maker>,
    /// The jobs that wait for outputs, each with the number of tasks that it waits for.
    waiting: BTreeMap<u64, (Job, usize)>,
}

#[derive(Debug, Default)]
struct Maker {
    /// How many of the task's users have not ended.
    users: usize,
    /// Whether one of them has not succeeded, and will need the outputs again.
    is_spared: bool,
    phase: MakerPhase,
}

#[derive(Debug, Default)]
enum MakerPhase {
    #[default]
    Open,
    Absent(Box<Job>),
    /// The task runs again, and the users with these numbers wait for it.
    Remaking(Vec<u64>),
    Made,
    Failed(OmissionCause),
    /// No user is left.
    Over,
}

impl<'a> TemporaryOutputs<'a> {
    pub(crate) fn of(tasks: &'a [NamedTask]) -> Self {
        let mut makers = HashMap::<_, Maker>::new();
        if tasks.iter().any(|task| task.temporary != Temporary::No) {
            for number in (1..).zip(tasks).flat_map(|(number, _)| makers_of(tasks, number)) {
                makers.entry(number).or_default().users += 1;
            }
        }
        Self { tasks, makers, waiting: BTreeMap::new() }
    }

    /// Whether the outputs of this task may stay absent until one of its users has to run.
    pub(crate) fn may_be_absent(&self, number: u64) -> bool {
        self.makers.get(&number).is_some_and(|maker| matches!(maker.phase, MakerPhase::Open))
    }

    /// Keeps the job of a task that is up to date, except that its outputs are gone.
    pub(crate) fn note_absent(&mut self, job: Job, steps: &mut JobSteps) {
        let number = job.number;
        let maker = self.makers.get_mut(&number).expect("only their outputs may be absent");
        maker.phase = MakerPhase::Absent(Box::new(job));
        self.review(number, steps);
    }

    /// Returns a `job` that has to run if it has all its files. Otherwise it is released again once
    /// they are there.
    pub(crate) fn admit(&mut self, mut job: Job, steps: &mut JobSteps) -> Option<Job> {
        let mut missing = 0;
        for number in self.makers_of(job.number) {
            let phase = &mut self.makers.get_mut(&number)?.phase;
            *phase = match replace(phase, MakerPhase::Over) {
                MakerPhase::Absent(maker) => {
                    steps.push_back(JobStep::Release(*maker));
                    MakerPhase::Remaking(Vec::new())
                }
                other => other,
            };
            match phase {
                MakerPhase::Remaking(users) => {
                    users.push(job.number);
                    missing += 1;
                }
                MakerPhase::Failed(cause) => {
                    steps.push_back(JobStep::Omit(job, *cause));
                    return None;
                }
                _ => {}
            }
        }
        if missing == 0 {
            return Some(job);
        }
        job.claim = None;
        self.waiting.insert(job.number, (job, missing));
        None
    }

    /// Notes the end of a task, which may be a maker and a user.
    pub(crate) fn ended(&mut self, number: u64, effect: EffectOnDependents, steps: &mut JobSteps) {
        let cause = if let EffectOnDependents::Blocks(cause) = effect { Some(cause) } else { None };
        if let Some(maker) =
            self.makers.get_mut(&number).filter(|it| !matches!(it.phase, MakerPhase::Over))
        {
            let before =
                replace(&mut maker.phase, cause.map_or(MakerPhase::Made, MakerPhase::Failed));
            if let MakerPhase::Remaking(users) = before {
                users.into_iter().for_each(|user| self.count_down(user, cause, steps));
            }
            self.review(number, steps);
        }
        for number in self.makers_of(number) {
            let maker = self.makers.entry(number).or_default();
            (maker.users, maker.is_spared) = (maker.users - 1, maker.is_spared || cause.is_some());
            self.review(number, steps);
        }
    }

    /// Removes and returns the jobs that wait for outputs. The others end after their users.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = Job> + use<> {
        std::mem::take(&mut self.waiting).into_values().map(|(job, _)| job)
    }

    fn makers_of(&self, user: u64) -> impl Iterator<Item = u64> + use<'a> {
        let tasks = self.tasks;
        (!self.makers.is_empty()).then(|| makers_of(tasks, user)).into_iter().flatten()
    }

    fn count_down(&mut self, user: u64, failure: Option<OmissionCause>, steps: &mut JobSteps) {
        let Some((job, missing)) = self.waiting.remove(&user) else { return };
        match failure {
            Some(cause) => steps.push_back(JobStep::Omit(job, cause)),
            None if missing == 1 => steps.push_back(JobStep::Release(job)),
            None => drop(self.waiting.insert(user, (job, missing - 1))),
        }
    }

    /// Ends a maker or removes its outputs, if its last user has ended.
    fn review(&mut self, number: u64, steps: &mut JobSteps) {
        let Some(maker) = self.makers.get_mut(&number).filter(|maker| maker.users == 0) else {
            return;
        };
        let is_removed = self.tasks[index_of(number)].temporary == Temporary::Removed;
        match replace(&mut maker.phase, MakerPhase::Over) {
            // The resumed run prints the saved result.
            MakerPhase::Absent(job) if job.finished.is_some() => {
                steps.push_back(JobStep::Queue(*job))
            }
            MakerPhase::Absent(job) => {
                steps.push_back(JobStep::Omit(*job, OmissionCause::Skipped(Skip::UpToDate)));
            }
            MakerPhase::Made if is_removed && !maker.is_spared => {
                steps.push_back(JobStep::RemoveOutputs(number));
            }
            other => maker.phase = other,
        }
    }
}

/// The numbers of the tasks whose temporary outputs the task `user` may need. A task with `always`
/// starts only when all others have ended, so none can wait for it.
fn makers_of(tasks: &[NamedTask], user: u64) -> impl Iterator<Item = u64> {
    let task = tasks.get(index_of(user)).filter(|task| task.role != TaskRole::Always);
    let after = task.into_iter().flat_map(|task| task.after.numbers());
    after.filter(|number| tasks[index_of(*number)].temporary != Temporary::No)
}
