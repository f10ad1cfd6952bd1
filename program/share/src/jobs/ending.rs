//! Ends a job or a whole build for lack of memory, in such a way that the build tool removes
//! half-written targets.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tripod_machine::rules::jobs::Pausing;
use tripod_machine::tuning::{CLEAN_UP_TIME, NEGLIGIBLE_BYTES};
use tripod_os::process::kill_detector::{KillDetector, KillStatus};
use tripod_os::process::reaper::ExitStatus;
use tripod_os::process::tree::Tree;
use tripod_os::process::{kill_at_exit, table};
use tripod_os::signal::{self, SIGCONT, SIGKILL, SIGTERM};

use super::family::FamilyProcess;
use super::interrupted::InterruptedRecipes;
use super::program::BuildRole;
use super::{Job, JobSize, Jobs};

#[derive(Debug, Default)]
pub(super) struct Kills {
    /// The processes of a killed job that still hold their memory, and when they were killed.
    dying: Option<(Vec<i32>, Instant)>,
    /// The recipes that have lost a process, and are [killed at their exit](kill_at_exit).
    failing: Vec<i32>,
    /// The test runners that have lost a test, each with its exit status once that is known.
    runners: BTreeMap<i32, Option<ExitStatus>>,
    /// Whether a job was killed that no test runner could repeat.
    is_final: bool,
    /// The largest processes of the jobs, in the order in which the kernel would kill them. Each
    /// has the number of its job.
    largest: Vec<(u64, i32, KillDetector)>,
}

impl Job {
    /// Notes that the job's recipe has to be repeated, if the command runs again.
    fn interrupt(&mut self, all: &mut Option<InterruptedRecipes>) {
        if let Some((all, recipe)) = all.as_mut().zip(self.recipe.take()) {
            all.add(recipe, &self.title);
        }
    }
}

impl Jobs {
    /// Ends the largest job, if it is part of a build or a test run whose jobs hold most of the
    /// command's `used_bytes`. The command has begun with the process `first`.
    ///
    /// Like the kernel, it kills only the job's largest process, so that the rest of the recipe can
    /// clean up.
    pub(crate) fn end_largest(&mut self, used_bytes: u64, first: i32) -> Option<JobSize> {
        let bytes_of = |number: &u64| self.accounts[*number].used_bytes;
        let (&number, job) = self.jobs.iter().max_by_key(|(number, _)| bytes_of(number))?;
        let members = self.family.members(job.head);
        let victim = members.into_iter().max_by_key(|it| it.own_bytes)?.process.pid;
        let runner = self.runner_of(victim);
        let is_of_build = self.family.line(job.head).any(FamilyProcess::is_tool)
            || (self.learned.is_loaded() && self.family.pausing(job.head) == Pausing::Early);
        if !(is_of_build || runner.is_some())
            || self.jobs.keys().map(bytes_of).sum::<u64>() < used_bytes / 2
        {
            return None;
        }
        // A recipe must not succeed after a kill, or the next build would take a wrong target for
        // finished. But a recipe that runs the test runner is right if the runner is.
        let is_below_runner =
            |it: &FamilyProcess| runner.is_none() || self.runner_of(it.process.pid).is_some();
        if let Some((recipe, tool)) =
            self.family.recipe_of(victim).filter(|(it, _)| is_below_runner(it))
        {
            if tool.ignores_failure_of(recipe) {
                return None;
            }
            let recipe = recipe.process.pid;
            if recipe != victim && !self.kills.failing.contains(&recipe) {
                kill_at_exit::begin(recipe);
                self.kills.failing.push(recipe);
            }
        }
        self.kills.is_final |= runner.is_none();
        if let Some(runner) = runner
            && self.kills.runners.insert(runner, None).is_none()
            && runner != first
        {
            kill_at_exit::await_end(runner);
        }
        let pids = Vec::from_iter(self.family.members(victim).iter().map(|it| it.process.pid));
        // After SIGTERM, a job could exit with 0.
        pids.iter().for_each(|pid| signal::send(*pid, SIGKILL));
        self.kills.dying = Some((pids, Instant::now()));
        // A runner that has only one test forms a job with it.
        let test = self.family.get(victim).filter(|_| runner == Some(job.head));
        let name = test.map(|it| it.program.title());
        self.note_kill(number).map(|job| JobSize { name: name.unwrap_or(job.name), ..job })
    }

    /// The outermost test runner above `pid`.
    fn runner_of(&self, pid: i32) -> Option<i32> {
        let runners = self.family.line(pid).skip(1).filter(|it| it.program.role == BuildRole::Test);
        runners.last().map(|it| it.process.pid)
    }

    /// Whether a recipe or a test runner that has lost a process is still running.
    pub(crate) fn awaits_end_after_kill(&self) -> bool {
        !self.kills.failing.is_empty()
            || self.kills.runners.keys().any(|pid| self.family.get(*pid).is_some())
    }

    /// Whether only tests were killed, and their runners have succeeded all the same, as by
    /// repeating them.
    pub(crate) fn have_runners_made_up(&self) -> bool {
        let Kills { runners, is_final, .. } = &self.kills;
        !is_final
            && !runners.is_empty()
            && runners.values().all(|it| *it == Some(ExitStatus::Code(0)))
    }

    /// Takes the news that `signal` has stopped the process or thread `pid`, which is not the
    /// command's first process.
    pub(crate) fn note_stop(&self, pid: i32, signal: i32) {
        if self.kills.runners.contains_key(&pid) {
            kill_at_exit::pass_on(pid, signal);
        } else if !self.kills.failing.is_empty() {
            kill_at_exit::follow(pid, signal);
        }
    }

    /// Takes the news that a child or a traced process has ended.
    pub(crate) fn note_end(&mut self, pid: i32, status: ExitStatus) {
        self.kills.runners.entry(pid).and_modify(|known| *known = known.or(Some(status)));
    }

    fn note_kill(&mut self, number: u64) -> Option<JobSize> {
        let job = self.jobs.get_mut(&number)?;
        job.was_killed = true;
        job.interrupt(&mut self.interrupted);
        Some(JobSize { name: job.title.clone(), peak_bytes: self.accounts[number].peak_bytes() })
    }

    /// Whether the memory of an ended job is about to be free.
    pub(crate) fn is_ending_job(&self) -> bool {
        self.kills.dying.is_some()
    }

    /// Notes the end of a killed job, and watches the processes that are now the largest.
    pub(super) fn follow_kills(&mut self) {
        self.kills.dying.take_if(|(pids, killed)| {
            pids.iter().all(|pid| self.family.get(*pid).is_none())
                || killed.elapsed() > CLEAN_UP_TIME
        });
        self.kills.failing.retain(|pid| table::is_alive(*pid));
        let living =
            self.jobs.iter().filter(|(_, job)| !job.was_killed && self.learned.is_loaded());
        let mut largest = Vec::from_iter(living.filter_map(|(number, job)| {
            let members = self.family.members(job.head).into_iter();
            members.max_by_key(|it| it.own_bytes).map(|it| (*number, it))
        }));
        largest.sort_by_key(|(_, it)| Reverse(it.own_bytes));
        largest.truncate(KillDetector::count_max());
        let earlier = std::mem::take(&mut self.kills.largest).into_iter();
        let mut earlier = BTreeMap::from_iter(earlier.map(|(number, pid, it)| ((number, pid), it)));
        for (number, pid) in largest.into_iter().map(|(number, it)| (number, it.process.pid)) {
            let detector = earlier.remove(&(number, pid)).unwrap_or_else(|| KillDetector::of(pid));
            self.kills.largest.push((number, pid, detector));
        }
    }

    /// The job that has lost a process, given that the kernel has just killed one.
    pub(crate) fn victim_of_kernel(&mut self) -> Option<JobSize> {
        let is_living = |number| self.jobs.get(number).is_some_and(|job: &Job| !job.was_killed);
        let living = self.kills.largest.iter().filter(|(number, ..)| is_living(number));
        let with_status = |status| living.clone().find(|(.., it)| it.kill_status() == status);
        let (number, ..) =
            with_status(KillStatus::Killed).or_else(|| with_status(KillStatus::Unknown))?;
        self.note_kill(*number)
    }

    /// The jobs that were killed in an earlier run of the command, and have not run again.
    pub(crate) fn unrepeated_jobs(&self) -> Vec<&str> {
        self.interrupted.as_ref().map(InterruptedRecipes::owed).unwrap_or_default()
    }

    /// Prepares the kill of a whole build: kills all but its build tools, and gives the tools a
    /// moment to clean up.
    pub(crate) fn end_tools(&mut self, tree: &mut Tree) {
        if !self.has_tool() {
            return;
        }
        tree.suspend(Instant::now());
        // After an error, the earlier measurement still names most processes.
        let _ = tree.measure(Instant::now());
        self.family.update(tree);
        // A small job may be over before it is seen again, so the build tool alone answers for it.
        for (number, job) in &mut self.jobs {
            let is_large = self.accounts[*number].peak_bytes() > NEGLIGIBLE_BYTES;
            if (is_large || job.is_repeated) && table::is_alive(job.head) {
                job.interrupt(&mut self.interrupted);
            }
        }
        for relative in self.family.all() {
            signal::send(relative.process.pid, if relative.is_tool() { SIGTERM } else { SIGKILL });
        }
        self.release();
        self.carry_out(tree, |_| {});
        tree.resume(Instant::now());
        // A walk through the tree can miss a tool whose killed parent is just handing it over to
        // this process.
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
