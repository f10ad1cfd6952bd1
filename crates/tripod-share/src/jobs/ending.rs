//! Ends a job or a whole build for lack of memory, in such a way that the build tool removes half-written targets.

use std::time::{Duration, Instant};

use tripod_machine::rules::jobs::Pausing;
use tripod_machine::tuning::CLEAN_UP_TIME;
use tripod_os::process::fate::{Fate, Witness};
use tripod_os::process::tree::Tree;
use tripod_os::process::{doom, table};
use tripod_os::signal::{self, SIGCONT, SIGKILL, SIGTERM};

use super::family::Relative;
use super::{JobSize, Jobs};

#[derive(Debug, Default)]
pub(super) struct Kills {
    /// The processes of a killed job that still hold their memory, and when they were killed.
    dying: Option<(Vec<i32>, Instant)>,
    /// The recipes that have lost a process, and are [doomed](doom) to fail.
    doomed: Vec<i32>,
    /// The number of the job with the largest process, which the kernel would kill first, and that process.
    largest: Option<(u64, i32, Witness)>,
}

impl Jobs {
    /// Ends the largest job, if it is part of a build whose jobs hold most of the command's `used_bytes`.
    ///
    /// Like the kernel, it kills only the job's largest process, so that the rest of the recipe can clean up.
    pub(crate) fn end_largest(&mut self, used_bytes: u64) -> Option<JobSize> {
        let bytes_of = |number: &u64| self.accounts[*number].used_bytes;
        let (&number, job) = self.jobs.iter().max_by_key(|(number, _)| bytes_of(number))?;
        let is_of_build = self.family.line(job.head).any(Relative::is_tool)
            || (self.learned.is_loaded() && self.family.pausing(job.head) == Pausing::Early);
        if !is_of_build || self.jobs.keys().map(bytes_of).sum::<u64>() < used_bytes / 2 {
            return None;
        }
        let members = self.family.members(job.head);
        let victim = members.into_iter().max_by_key(|it| it.own_bytes)?.process.pid;
        if let Some((recipe, tool)) = self.recipe_of(victim) {
            if tool.ignores_failure_of(recipe) {
                return None;
            }
            let recipe = recipe.process.pid;
            if recipe != victim && !self.kills.doomed.contains(&recipe) {
                doom::begin(recipe);
                self.kills.doomed.push(recipe);
            }
        }
        let pids = Vec::from_iter(self.family.members(victim).iter().map(|it| it.process.pid));
        // After SIGTERM, a job could exit with 0.
        pids.iter().for_each(|pid| signal::send(*pid, SIGKILL));
        self.kills.dying = Some((pids, Instant::now()));
        self.note_kill(number)
    }

    /// The *recipe* of `pid`, and its build tool. A recipe is the process that the tool has started to make a target. It must
    /// not succeed after a kill, or the next build would take a wrong target for finished.
    fn recipe_of(&self, pid: i32) -> Option<(&Relative, &Relative)> {
        let line = self.family.line(pid);
        line.clone().zip(line.skip(1)).find(|(_, parent)| parent.keeps_targets())
    }

    /// Whether a recipe that has lost a process is still running.
    pub(crate) fn has_doomed_recipe(&self) -> bool {
        !self.kills.doomed.is_empty()
    }

    /// Takes the news that `signal` has stopped `pid`, which is not the command's first process.
    pub(crate) fn note_stop(&self, pid: i32, signal: i32) {
        if self.kills.doomed.contains(&pid) {
            doom::follow(pid, signal);
        }
    }

    fn note_kill(&mut self, number: u64) -> Option<JobSize> {
        let job = self.jobs.get_mut(&number)?;
        job.was_killed = true;
        Some(JobSize { name: job.title.clone(), peak_bytes: self.accounts[number].peak_bytes })
    }

    /// Whether the memory of an ended job is about to be free.
    pub(crate) fn is_ending_job(&self) -> bool {
        self.kills.dying.is_some()
    }

    /// Notes the end of a killed job, and watches the process that is now the largest.
    pub(super) fn follow_kills(&mut self) {
        self.kills.dying.take_if(|(pids, killed)| {
            pids.iter().all(|pid| self.family.get(*pid).is_none())
                || killed.elapsed() > CLEAN_UP_TIME
        });
        self.kills.doomed.retain(|pid| table::is_alive(*pid));
        let living =
            self.jobs.iter().filter(|(_, job)| !job.was_killed && self.learned.is_loaded());
        let members = living.flat_map(|(number, job)| {
            self.family.members(job.head).into_iter().map(|it| (*number, it))
        });
        let largest =
            members.max_by_key(|(_, it)| it.own_bytes).map(|(number, it)| (number, it.process.pid));
        if largest != self.kills.largest.as_ref().map(|(number, pid, _)| (*number, *pid)) {
            self.kills.largest = largest.map(|(number, pid)| (number, pid, Witness::of(pid)));
        }
    }

    /// The job that has lost a process, given that the kernel has just killed one.
    pub(crate) fn victim_of_kernel(&mut self) -> Option<JobSize> {
        let (number, ..) = self.kills.largest.take_if(|(.., it)| it.fate() != Fate::Spared)?;
        self.jobs.get(&number).filter(|job| !job.was_killed)?;
        self.note_kill(number)
    }

    /// Prepares the kill of a whole build: kills all but its build tools, and gives the tools a moment to clean up.
    pub(crate) fn end_tools(&mut self, tree: &mut Tree) {
        if !self.has_tool() {
            return;
        }
        tree.pause(Instant::now());
        // After an error, the earlier measurement still names most processes.
        let _ = tree.measure(Instant::now());
        self.family.update(tree);
        for relative in self.family.all() {
            signal::send(relative.process.pid, if relative.is_tool() { SIGTERM } else { SIGKILL });
        }
        self.release();
        self.carry_out(tree);
        tree.resume(Instant::now());
        // A walk through the tree can miss a tool whose killed parent is just handing it over to this process.
        self.family
            .all()
            .filter(|it| it.is_tool())
            .for_each(|it| signal::send(it.process.pid, SIGCONT));
        let deadline = Instant::now() + CLEAN_UP_TIME;
        while self.family.all().any(|it| table::is_alive(it.process.pid))
            && Instant::now() < deadline
        {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}
