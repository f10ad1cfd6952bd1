//! Slows a build to fit: finds the jobs within the command, asks [the rule](tripod_machine::rules::jobs), and pauses them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use tripod_machine::estimates::Observation;
use tripod_machine::ledger::label::PausedJob;
use tripod_machine::rules::jobs::{JobAccounts, JobRoom, Pausing};
use tripod_machine::tuning;
use tripod_os::process::locks::{CommandFiles, Locks};
use tripod_os::process::table::{self, Process};
use tripod_os::process::tree::Tree;
use tripod_os::process::{busy, open_files};

use crate::estimate::JobPeaks;
use family::Family;
pub(crate) use program::NestedCall;
pub(crate) use summary::{JobSize, Summary};

mod ending;
mod family;
mod program;
mod summary;

/// A build tool that has just started a program may start more within this time.
const NEW_FOR: Duration = Duration::from_millis(15);
/// How often the locks and sockets of jobs are read while a job is paused.
const LOCKS_EVERY: Duration = Duration::from_millis(200);

#[derive(Debug)]
struct Job {
    head: i32,
    title: String,
    was_paused: bool,
    was_killed: bool,
}

/// The jobs of a command, by the numbers of their heads.
#[derive(Debug)]
pub(crate) struct Jobs {
    family: Family,
    jobs: BTreeMap<u64, Job>,
    accounts: JobAccounts,
    learned: JobPeaks,
    /// Whether earlier runs have shown that the command is killed unless its jobs take turns.
    overflows: bool,
    /// How long the command had run at the last measurement.
    ran: Duration,
    /// When a program last appeared, or a build tool was continued.
    changed: Instant,
    are_tools_held: bool,
    witnesses: BTreeSet<i32>,
    locks: Locks,
    locks_due: Instant,
    kills: ending::Kills,
    pub(crate) summary: Summary,
}

pub(crate) fn is_build_tool(program: &std::ffi::OsStr) -> bool {
    let role = program::Program::of(&[program.to_string_lossy().into_owned()]).role;
    matches!(role, program::Role::BuildTool { .. })
}

impl Jobs {
    pub(crate) fn new(learned: JobPeaks, overflows: bool) -> Self {
        Self {
            family: Family::default(),
            jobs: BTreeMap::new(),
            accounts: JobAccounts::default(),
            learned,
            overflows,
            ran: Duration::ZERO,
            changed: Instant::now(),
            are_tools_held: false,
            witnesses: BTreeSet::new(),
            locks: Locks::default(),
            locks_due: Instant::now(),
            kills: ending::Kills::default(),
            summary: Summary::default(),
        }
    }

    /// Takes over the last measurement of `tree`. Jobs that end after the command `was_signalled` teach nothing.
    pub(crate) fn observe(&mut self, tree: &Tree, whole: Observation, was_signalled: bool) {
        if self.family.update(tree) {
            self.changed = Instant::now();
        }
        let heads = self.family.heads();
        let numbers =
            Vec::from_iter(heads.iter().filter_map(|pid| Some(self.family.get(*pid)?.number)));
        for (number, job) in Vec::from_iter(self.jobs.extract_if(.., |it, _| !numbers.contains(it)))
        {
            let is_complete = !was_signalled && self.family.get(job.head).is_none();
            self.close(number, job, is_complete);
        }
        if self.has_tool() || heads.len() > 1 {
            self.learned.load_once(self.accounts.peaks());
        }
        let elapsed = whole.ran.saturating_sub(std::mem::replace(&mut self.ran, whole.ran));
        let mut early_bytes = 0;
        let is_busy = if self.has_paused() { busy::is_at_work } else { Process::is_busy };
        for (head, number) in heads.into_iter().zip(numbers) {
            self.open(head, number);
            let members = self.family.members(head);
            let used_bytes = members.iter().map(|it| it.own_bytes).sum();
            let observation = Observation {
                processor_time: members.iter().map(|it| it.process.processor_time()).sum(),
                is_busy: members.iter().any(|it| is_busy(&it.process)),
                ..Observation::of_size(whole.ran, used_bytes)
            };
            self.accounts.observe(number, elapsed, observation);
            let pausing = self.family.pausing(head);
            self.summary.has_paused_late |=
                pausing == Pausing::Late && self.accounts[number].is_paused;
            let compiles = members.iter().any(|it| it.program.role == program::Role::Compiler);
            self.summary.may_have_harmed |= !compiles && self.accounts[number].is_paused;
            self.accounts[number].pausing =
                if self.overflows && pausing == Pausing::Late { Pausing::Early } else { pausing };
            early_bytes +=
                if pausing == Pausing::Early && self.learned.is_loaded() { used_bytes } else { 0 };
        }
        self.summary.observe(whole.used_bytes, early_bytes);
        self.follow_kills();
    }

    fn open(&mut self, head: i32, number: u64) {
        let Some(relative) = self.family.get(head).filter(|_| !self.jobs.contains_key(&number))
        else {
            return;
        };
        let fingerprint = relative.program.fingerprint(|path| table::file_bytes(head, path));
        let features = self.learned.features(&relative.program.name, fingerprint);
        let given_bytes = self.family.nested_call(head).and_then(|call| call.given_bytes);
        self.accounts.add(number, features, self.family.pausing(head), given_bytes);
        self.accounts[number].is_awaited = self.family.is_awaited_by_compiler(head);
        let title = relative.program.title();
        self.jobs.insert(number, Job { head, title, was_paused: false, was_killed: false });
    }

    fn close(&mut self, number: u64, job: Job, is_complete: bool) {
        let peak_bytes = self.accounts[number].peak_bytes;
        let need_bytes = match job.was_killed {
            true => Some(peak_bytes * tuning::RERUN_FACTOR),
            false => is_complete.then_some(peak_bytes),
        };
        self.accounts.remove(number, need_bytes);
        self.summary.add(JobSize { name: job.title, peak_bytes }, job.was_paused);
    }

    /// Asks the rule which jobs are paused.
    pub(crate) fn decide(&mut self, room: JobRoom) {
        self.read_descriptors();
        self.accounts.decide(room);
        for (number, job) in &mut self.jobs {
            self.accounts[*number].is_paused &= !job.was_killed;
            job.was_paused |= self.accounts[*number].is_paused;
        }
        if self.has_paused() {
            self.summary.budget_bytes.get_or_insert(room.budget_bytes);
        }
    }

    /// Lets all jobs run, until the next decision.
    pub(crate) fn release(&mut self) {
        self.jobs.keys().for_each(|number| self.accounts[*number].is_paused = false);
    }

    /// Stops the processes of the paused jobs, and continues the others.
    pub(crate) fn carry_out(&mut self, tree: &mut Tree) {
        let tools = self.tools_to_hold();
        if std::mem::replace(&mut self.are_tools_held, !tools.is_empty()) && tools.is_empty() {
            self.changed = Instant::now();
        }
        let members = self.paused().flat_map(|(_, job)| self.family.members(job.head));
        let pids = members.map(|it| it.process.pid).chain(tools).collect();
        self.witnesses = self.family.witnesses(&pids, &self.witnesses);
        tree.hold(&pids, self.witnesses.clone());
    }

    /// The build tools that should start no more jobs. They have to run while a job may be waiting for them to read its
    /// output.
    fn tools_to_hold(&self) -> Vec<i32> {
        let waiting = || self.jobs.iter().filter(|(number, _)| self.accounts.is_waiting(**number));
        let needs_tool = |(number, job): (&u64, &Job)| {
            let mut sleepers = self.family.members(job.head).into_iter().map(|it| &it.process);
            job.was_killed
                || self.accounts.is_idle(*number)
                || sleepers
                    .any(|it| !it.is_busy() && !it.is_stopped() && table::waits_to_write(it.pid))
        };
        if waiting().count() < tuning::WAITING_JOBS_MAX || self.jobs.iter().any(needs_tool) {
            return Vec::new();
        }
        let above = waiting().flat_map(|(_, job)| self.family.line(job.head));
        above.filter(|it| it.is_tool()).map(|it| it.process.pid).collect()
    }

    /// Finds the jobs that others may be waiting for: those with a wanted lock or a socket.
    fn read_descriptors(&mut self) {
        let has_holder = self.jobs.keys().any(|number| self.accounts[*number].holds_wanted_lock);
        if Instant::now() < self.locks_due || !(has_holder || self.has_paused()) {
            return;
        }
        self.locks_due = Instant::now() + LOCKS_EVERY;
        self.family.find_sockets();
        // All jobs inherit the lock of `flock FILE make`, and do not wait for each other because of it.
        let of_tools = self
            .family
            .all()
            .filter(|it| it.is_tool())
            .flat_map(|it| open_files::of(it.process.pid));
        let inherited =
            BTreeSet::from_iter(of_tools.filter(|it| it.lock.is_some()).map(|it| it.path));
        let files = Vec::from_iter(self.jobs.values().map(|job| {
            let members = self.family.members(job.head);
            let is_still = members.iter().all(|it| it.process.is_stopped());
            (Vec::from_iter(members.iter().flat_map(|it| open_files::of(it.process.pid))), is_still)
        }));
        let commands = Vec::from_iter(files.iter().map(|(open, is_still)| CommandFiles {
            open: open.iter().filter(|file| !inherited.contains(&file.path)).collect(),
            is_still: *is_still,
        }));
        for (number, is_holder) in self.jobs.keys().zip(self.locks.find_holders(&commands)) {
            self.accounts[*number].holds_wanted_lock = is_holder;
        }
    }

    fn paused(&self) -> impl Iterator<Item = (&u64, &Job)> {
        self.jobs.iter().filter(|(number, _)| self.accounts[**number].is_paused)
    }

    pub(crate) fn has_paused(&self) -> bool {
        self.paused().next().is_some()
    }

    pub(crate) fn paused_jobs(&self) -> Vec<PausedJob> {
        let describe = |(number, job): (&u64, &Job)| PausedJob {
            pid: job.head,
            name: job.title.clone(),
            used_bytes: self.accounts[*number].used_bytes,
            expected_bytes: self.accounts[*number].expected_bytes,
        };
        self.paused().map(describe).collect()
    }

    fn has_tool(&self) -> bool {
        self.family.all().any(family::Relative::is_tool)
    }

    /// Whether new jobs are about to appear.
    pub(crate) fn is_starting(&self) -> bool {
        self.changed.elapsed() < NEW_FOR && self.is_build()
    }

    /// Whether the command is a build, whose jobs have to be measured often.
    pub(crate) fn is_build(&self) -> bool {
        self.has_tool() || self.has_paused()
    }

    pub(crate) fn lacking_bytes(&self) -> u64 {
        self.accounts.lacking_bytes()
    }

    /// Saves what the jobs have needed. The last jobs count only if the command `is_complete`.
    pub(crate) fn finish(&mut self, is_complete: bool) {
        for (number, job) in std::mem::take(&mut self.jobs) {
            let has_ended = is_complete && !table::is_alive(job.head);
            self.close(number, job, has_ended);
        }
        self.learned.save(self.accounts.peaks());
    }
}
