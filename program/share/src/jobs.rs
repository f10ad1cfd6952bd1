//! Slows a build to fit: finds the jobs within the command, asks [the
//! rule](tripod_machine::rules::jobs), and pauses them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use tripod_machine::estimates::Observation;
use tripod_machine::ledger::label::PausedJob;
use tripod_machine::rules::jobs::{JobAccounts, JobRoom, Pausing};
use tripod_machine::tuning;
use tripod_os::process::busy;
use tripod_os::process::locks::Locks;
use tripod_os::process::open_files::OpenFile;
use tripod_os::process::table::{self, Process};
use tripod_os::process::tree::Tree;
use tripod_text::units::Size;

use crate::estimate::JobPeaks;
use family::ProcessFamily;
use interrupted::{InterruptedRecipes, RecipeKey};
pub(crate) use program::NestedCall;
pub(crate) use summary::{JobSize, JobsSummary};

mod ending;
mod family;
mod interrupted;
mod program;
mod summary;
mod waits;

/// A build tool that has just started a program may start more within this time.
const NEW_FOR: Duration = Duration::from_millis(15);

#[derive(Debug)]
struct Job {
    head: i32,
    title: String,
    /// `None` unless the command may run again.
    recipe: Option<RecipeKey>,
    /// Whether its recipe was interrupted in an earlier run.
    is_repeated: bool,
    is_busy: bool,
    /// The open files of a stopped job, which cannot change.
    files_in_pause: Option<Vec<OpenFile>>,
    was_paused: bool,
    was_killed: bool,
}

/// The jobs of a command, by the numbers of their heads.
#[derive(Debug)]
pub(crate) struct Jobs {
    family: ProcessFamily,
    jobs: BTreeMap<u64, Job>,
    accounts: JobAccounts,
    learned: JobPeaks,
    /// Whether all jobs are paused early: the user has asked for it, or an earlier run was killed
    /// without it.
    pauses_early: bool,
    /// Since when all running jobs have waited for input, while another is paused.
    standstill: Option<Instant>,
    /// How long the command had run at the last measurement.
    ran: Duration,
    /// When a build tool was last continued, or a program appeared that may belong to a new job.
    changed: Instant,
    are_tools_held: bool,
    /// The recipes that are about to start their first jobs.
    preparing: Vec<i32>,
    /// The memory of the command at the last decision; `None` while no job may be paused.
    room: Option<JobRoom>,
    watching_parents: BTreeSet<i32>,
    locks: Locks,
    locks_due: Instant,
    kills: ending::Kills,
    /// `None` unless the command may run again.
    interrupted: Option<InterruptedRecipes>,
    pub(crate) summary: JobsSummary,
}

pub(crate) fn is_build_tool(program: &std::ffi::OsStr) -> bool {
    let role = program::Program::of(&[program.to_string_lossy().into_owned()]).role;
    matches!(role, program::BuildRole::BuildTool { .. })
}

impl Jobs {
    pub(crate) fn new(learned: JobPeaks, pauses_early: bool, may_rerun: bool) -> Self {
        Self {
            family: ProcessFamily::default(),
            jobs: BTreeMap::new(),
            accounts: JobAccounts::default(),
            learned,
            pauses_early,
            standstill: None,
            ran: Duration::ZERO,
            changed: Instant::now(),
            are_tools_held: false,
            preparing: Vec::new(),
            room: None,
            watching_parents: BTreeSet::new(),
            locks: Locks::default(),
            locks_due: Instant::now(),
            kills: ending::Kills::default(),
            interrupted: may_rerun.then(InterruptedRecipes::default),
            summary: JobsSummary::default(),
        }
    }

    /// The jobs of the command's next run, which knows all that this one has learned.
    pub(crate) fn renewed(mut self) -> Self {
        let mut jobs = Self::new(self.learned, self.pauses_early, true);
        jobs.interrupted = self.interrupted.map(InterruptedRecipes::for_next_run);
        *jobs.accounts.peaks() = std::mem::take(self.accounts.peaks());
        jobs
    }

    /// Takes over the last measurement of `tree`. Jobs that end after the command `was_signalled`
    /// teach nothing.
    pub(crate) fn observe(&mut self, tree: &Tree, whole: Observation, was_signalled: bool) {
        if self.family.update(tree) && self.may_get_new_jobs() {
            self.changed = Instant::now();
        }
        let heads = self.family.heads();
        self.preparing = self.family.preparing_recipes(&heads);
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
        for (&head, number) in heads.iter().zip(numbers) {
            self.open(head, number, &heads);
            let members = self.family.members(head);
            let used_bytes = members.iter().map(|it| it.own_bytes).sum();
            let observation = Observation {
                processor_time: members.iter().map(|it| it.process.processor_time()).sum(),
                is_busy: members.iter().any(|it| is_busy(&it.process)),
                ..Observation::of_size(whole.ran, used_bytes)
            };
            self.accounts.observe(number, elapsed, observation);
            self.jobs.entry(number).and_modify(|job| job.is_busy = observation.is_busy);
            let escapes = members.iter().any(|it| tree.cannot_stop(&it.process));
            let pausing = if escapes { Pausing::Never } else { self.family.pausing(head) };
            self.accounts[number].is_of_build = pausing == Pausing::Early;
            let is_late = matches!(pausing, Pausing::Halfway | Pausing::Late);
            self.summary.has_paused_late |= is_late && self.accounts[number].is_paused;
            let compiles = members.iter().any(|it| it.program.role == program::BuildRole::Compiler);
            self.summary.may_have_harmed |= !compiles && self.accounts[number].is_paused;
            self.accounts[number].pausing =
                if self.pauses_early && is_late { Pausing::Early } else { pausing };
            early_bytes +=
                if pausing == Pausing::Early && self.learned.is_loaded() { used_bytes } else { 0 };
        }
        self.summary.observe(whole.used_bytes, early_bytes);
        self.follow_kills();
    }

    fn open(&mut self, head: i32, number: u64, heads: &[i32]) {
        let Some(relative) = self.family.get(head).filter(|_| !self.jobs.contains_key(&number))
        else {
            return;
        };
        let file_bytes = |path: &str| table::file_bytes(head, path);
        let fingerprint = relative.program.fingerprint(file_bytes);
        let features = self.learned.features(&relative.program.name, fingerprint);
        let given_bytes = self.family.nested_call(head).and_then(|call| call.given_bytes);
        self.accounts.add(number, features, self.family.pausing(head), given_bytes);
        self.learned.recognise(features, self.accounts.peaks());
        self.accounts
            .set_input(number, relative.program.input_bytes(file_bytes, table::input_bytes(head)));
        self.accounts[number].is_awaited = self.family.is_awaited_by_compiler(head);
        self.accounts[number].continues_recipe = self.family.continues_recipe(head, heads);
        let title = relative.program.title();
        let recipe = self.interrupted.as_ref().and_then(|_| RecipeKey::of(&self.family, head));
        let interrupted = self.interrupted.as_mut().zip(recipe.as_ref());
        let is_repeated = interrupted.is_some_and(|(all, recipe)| all.note_start(recipe));
        self.jobs.insert(
            number,
            Job {
                head,
                title,
                recipe,
                is_repeated,
                is_busy: true,
                files_in_pause: None,
                was_paused: false,
                was_killed: false,
            },
        );
    }

    fn close(&mut self, number: u64, job: Job, is_complete: bool) {
        let peak_bytes = self.accounts[number].peak_bytes();
        let need_bytes = match job.was_killed {
            true => Some(peak_bytes * tuning::RERUN_FACTOR),
            false => is_complete.then_some(peak_bytes),
        };
        self.accounts.remove(number, need_bytes);
        self.summary.add(JobSize { name: job.title, peak_bytes }, job.was_paused);
    }

    /// Asks the rule which jobs are paused.
    pub(crate) fn decide(&mut self, room: JobRoom) {
        self.room = Some(room);
        self.read_descriptors(room.is_half_used);
        self.find_standstill();
        let were_paused = BTreeSet::from_iter(self.paused().map(|(number, _)| *number));
        self.accounts.decide(room);
        for (number, job) in &mut self.jobs {
            let account = &mut self.accounts[*number];
            account.is_paused &= !job.was_killed;
            job.was_paused |= account.is_paused;
            if account.is_paused != were_paused.contains(number) {
                tracing::debug!(
                    "{} `{}` ({}) at {}, because {}; it is expected to need {}, and the command uses {} of {}",
                    if account.is_paused { "paused" } else { "continued" },
                    job.title,
                    job.head,
                    Size(account.used_bytes),
                    account.cause.text(),
                    Size(account.expected_bytes),
                    Size(room.used_bytes),
                    Size(room.budget_bytes)
                );
            }
            if !account.is_paused {
                self.family.note_begun(job.head);
                job.files_in_pause = None;
            }
        }
        if self.has_paused() {
            self.summary.budget_bytes.get_or_insert(room.budget_bytes);
        }
    }

    /// Lets all jobs run, until the next decision.
    pub(crate) fn release(&mut self) {
        self.room = None;
        self.jobs.keys().for_each(|number| self.accounts[*number].is_paused = false);
    }

    /// Stops the processes of the paused jobs, and continues the others.
    ///
    /// `before_stops` is called first if any process is to be stopped.
    pub(crate) fn carry_out(&mut self, tree: &mut Tree, before_stops: impl FnOnce(&Tree)) {
        let tools = self.tools_to_hold();
        if self.has_paused() || !tools.is_empty() {
            before_stops(tree);
        }
        if std::mem::replace(&mut self.are_tools_held, !tools.is_empty()) && tools.is_empty() {
            self.changed = Instant::now();
        }
        let members = self.paused().flat_map(|(_, job)| self.family.members(job.head));
        let pids = members.map(|it| it.process.pid).chain(tools).collect();
        self.watching_parents = self.family.watching_parents(&pids, &self.watching_parents);
        tree.hold(&pids, self.watching_parents.clone());
    }

    /// The build tools that should start no more jobs. They have to run while a job may be waiting
    /// for them to read its output.
    fn tools_to_hold(&self) -> Vec<i32> {
        let waiting = || self.jobs.iter().filter(|(number, _)| self.accounts.is_waiting(**number));
        let needs_tool = |(number, job): (&u64, &Job)| {
            let mut sleepers = self.family.members(job.head).into_iter().map(|it| &it.process);
            job.was_killed
                || self.accounts.is_idle(*number)
                || sleepers
                    .any(|it| !it.is_busy() && !it.is_stopped() && table::waits_to_write(it.pid))
        };
        let are_enough = |room| self.accounts.are_enough_waiting(self.preparing.len(), room);
        if !self.room.is_some_and(are_enough) || self.jobs.iter().any(needs_tool) {
            return Vec::new();
        }
        let starts = waiting().map(|(_, job)| job.head).chain(self.preparing.iter().copied());
        let above = starts.flat_map(|pid| self.family.line(pid));
        above
            .filter(|it| it.is_tool() && !it.process.is_traced())
            .map(|it| it.process.pid)
            .collect()
    }

    fn paused(&self) -> impl Iterator<Item = (&u64, &Job)> {
        self.jobs.iter().filter(|(number, _)| self.accounts[**number].is_paused)
    }

    pub(crate) fn has_paused(&self) -> bool {
        self.paused().next().is_some()
    }

    /// Whether a paused job that may load a file was still running at the last measurement.
    pub(crate) fn has_loader_to_stop(&self) -> bool {
        let runs = |job: &Job| self.family.members(job.head).iter().any(|it| it.process.is_busy());
        self.paused().any(|(number, job)| self.accounts[*number].may_load() && runs(job))
    }

    /// Whether a job or a build tool is stopped.
    pub(crate) fn holds_any(&self) -> bool {
        self.has_paused() || self.are_tools_held
    }

    /// Whether new jobs may appear that have to be paused at once.
    pub(crate) fn expects_waiting_job(&self) -> bool {
        self.holds_any() && self.may_get_new_jobs()
    }

    fn may_get_new_jobs(&self) -> bool {
        !self.are_tools_held || !self.preparing.is_empty()
    }

    pub(crate) fn are_several(&self) -> bool {
        self.jobs.len() > 1
    }

    /// Whether several jobs have begun, so that one of them might fit alone.
    pub(crate) fn have_several_begun(&self) -> bool {
        self.jobs.keys().filter(|number| !self.accounts.is_waiting(**number)).count() > 1
    }

    /// The heads of the running jobs, if a paused job waits for their ends.
    pub(crate) fn awaited_heads(&self) -> Vec<i32> {
        let running = self.jobs.iter().filter(|(number, _)| !self.accounts[**number].is_paused);
        if self.has_paused() { running.map(|(_, job)| job.head).collect() } else { Vec::new() }
    }

    /// The tool that runs several jobs at once, and its option for fewer of them.
    pub(crate) fn option_for_fewer_workers(&self) -> Option<(&'static str, &'static str)> {
        let above = self
            .jobs
            .values()
            .flat_map(|job| self.family.line(job.head).skip(1).take_while(|it| !it.is_tool()));
        above.filter(|_| self.are_several()).find_map(|it| it.program.option_for_workers())
    }

    pub(crate) fn room_bytes(&self) -> u64 {
        self.accounts.room_bytes()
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

    pub(crate) fn has_tool(&self) -> bool {
        self.family.all().any(family::FamilyProcess::is_tool)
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
