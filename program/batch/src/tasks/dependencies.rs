//! Holds back jobs until their dependencies have succeeded. Tasks with `always` are held until all
//! others have ended; that is the cleanup phase of a run.
//!
//! A service counts as done once it could start; [`super::services`] starts it for the tasks that
//! really run. The scheduler has dependencies as well, but there each attempt is a task: a failed
//! attempt would cancel the dependents even if the job is retried.

use std::collections::BTreeMap;

use super::job::Job;
use super::positions::Positions;
use super::step::{EffectOnDependents, JobStep, JobSteps};
use super::work::{NamedTask, TaskRole, index_of};

#[derive(Debug)]
pub(crate) struct Dependencies {
    /// One for each task; empty for `tripod map`.
    nodes: Vec<DependencyNode>,
    held: BTreeMap<u64, Job>,
    /// How many ordinary tasks have not ended.
    open: usize,
    is_in_cleanup: bool,
}

#[derive(Debug)]
struct DependencyNode {
    is_service: bool,
    is_always: bool,
    dependents: Positions,
    /// How many dependencies have not ended, plus one if the task waits for the cleanup phase.
    missing: usize,
    /// Whether a dependency has run in the present run, as opposed to the earlier run that is being
    /// resumed, or is a service that has changed. The task's saved result is then discarded.
    is_stale: bool,
}

impl Dependencies {
    pub(crate) fn of(tasks: &[NamedTask]) -> Self {
        let mut nodes = Vec::<DependencyNode>::with_capacity(tasks.len());
        for (position, task) in tasks.iter().enumerate() {
            let is_service = task.service().is_some();
            let is_always = task.role == TaskRole::Always;
            let mut missing = usize::from(is_always);
            for needed in task.after.iter() {
                let needed = &mut nodes[needed];
                // A task with `always` waits for the cleanup phase instead of for ordinary tasks.
                // That phase comes after all of them, however they have ended.
                if needed.is_always == is_always {
                    needed.dependents.push(position);
                    missing += 1;
                }
            }
            let dependents = Positions::default();
            nodes.push(DependencyNode {
                is_service,
                is_always,
                dependents,
                missing,
                is_stale: false,
            });
        }
        let open = tasks.iter().filter(|task| task.role == TaskRole::Ordinary).count();
        Self { nodes, held: BTreeMap::new(), open, is_in_cleanup: false }
    }

    /// Holds a job until its dependencies have ended, or releases it at once if it waits for none.
    /// All jobs must be added before the first one ends.
    pub(crate) fn add(&mut self, job: Job, steps: &mut JobSteps) {
        match self.nodes.get(index_of(job.number)) {
            Some(node) if node.missing > 0 => drop(self.held.insert(job.number, job)),
            _ => steps.push_back(JobStep::Release(job)),
        }
    }

    /// Counts a service that could start now as done for its dependents, and releases the
    /// dependents that wait for nothing else. With `has_changed`, their saved results are
    /// discarded.
    pub(crate) fn offer(&mut self, service: u64, has_changed: bool, steps: &mut JobSteps) {
        for dependent in self.nodes[index_of(service)].dependents.clone().numbers() {
            self.count_down(dependent, has_changed, steps);
        }
    }

    /// Counts a task as done for its dependents before it has ended, because it need not run unless
    /// one of them has to.
    pub(crate) fn pass(&mut self, number: u64, steps: &mut JobSteps) {
        for dependent in std::mem::take(&mut self.nodes[index_of(number)].dependents).numbers() {
            self.count_down(dependent, false, steps);
        }
    }

    /// Records the end of a job, and adds steps that release or omit the jobs that waited for it.
    pub(crate) fn ended(&mut self, number: u64, effect: EffectOnDependents, steps: &mut JobSteps) {
        let Some(node) = self.nodes.get_mut(index_of(number)) else { return };
        let is_service = node.is_service;
        let is_always = node.is_always;
        self.open -= usize::from(!is_service && !is_always);
        for dependent in std::mem::take(&mut node.dependents).numbers() {
            match effect {
                _ if is_always => self.count_down(dependent, false, steps),
                EffectOnDependents::Unblocks { .. } if is_service => {}
                EffectOnDependents::Unblocks { has_run } => {
                    self.count_down(dependent, has_run, steps)
                }
                EffectOnDependents::Blocks(cause) => {
                    steps.extend(self.held.remove(&dependent).map(|job| JobStep::Omit(job, cause)));
                }
            }
        }
    }

    fn count_down(&mut self, number: u64, is_stale: bool, steps: &mut JobSteps) {
        let node = &mut self.nodes[index_of(number)];
        node.missing -= 1;
        node.is_stale |= is_stale;
        if node.missing == 0
            && let Some(mut job) = self.held.remove(&number)
        {
            if node.is_stale {
                job.discard_history();
            }
            steps.push_back(JobStep::Release(job));
        }
    }

    /// Whether only tasks that always run are left, and they still wait.
    pub(crate) fn is_cleanup_due(&self) -> bool {
        self.open == 0 && !self.is_in_cleanup && !self.held.is_empty()
    }

    pub(crate) fn begin_cleanup(&mut self, steps: &mut JobSteps) {
        self.is_in_cleanup = true;
        let is_always = |number: &u64| self.nodes[index_of(*number)].is_always;
        for number in self.held.keys().copied().filter(is_always).collect::<Vec<_>>() {
            self.count_down(number, false, steps);
        }
    }

    pub(crate) fn is_in_cleanup(&self) -> bool {
        self.is_in_cleanup
    }

    /// Removes and returns the held jobs. With `is_spared`, the jobs of the cleanup phase stay.
    pub(crate) fn drain(&mut self, is_spared: bool) -> impl Iterator<Item = Job> {
        let nodes = &self.nodes;
        let goes =
            move |number: &u64, _: &mut Job| !(is_spared && nodes[index_of(*number)].is_always);
        self.held.extract_if(.., goes).map(|(_, job)| job)
    }

    /// The jobs that wait for dependencies.
    pub(crate) fn held(&self) -> impl Iterator<Item = &Job> {
        self.held.values()
    }
}
