//! A started command, and the reasons that can keep it from running: the ledger, the user or the
//! terminal.

use std::io;
use std::time::{Duration, Instant};

use tripod_machine::estimates::Observation;
use tripod_machine::ledger;
use tripod_machine::rules::single::SingleCommand;
use tripod_machine::rules::{Entry, LedgerView};
use tripod_os::process::cgroup::CommandGroup;
use tripod_os::process::daemons::Daemons;
use tripod_os::process::job_terminal::JobTerminal;
use tripod_os::process::oom::{self, KillCounter};
use tripod_os::process::pause_guard::PauseGuard;
use tripod_os::process::reaper::{self, ExitStatus};
use tripod_os::process::tree::Tree;
use tripod_os::process::{table, thread_priority};
use tripod_os::signal::SIGKILL;

use super::group_signals::SIGNAL_GRACE;
use super::jobs::{JobSize, Jobs};
use super::jobserver::Jobserver;

#[derive(Debug)]
pub(super) struct StartedCommand {
    pub(super) pid: i32,
    pub(super) tree: Tree,
    pub(super) account: SingleCommand,
    pub(super) jobs: Jobs,
    /// Whether Tripod has killed the command or one of its jobs, because the machine had no more
    /// memory.
    pub(super) was_runaway: bool,
    /// Whether the kernel has killed one of the jobs.
    pub(super) has_lost_job: bool,
    /// Whether either has last happened while several jobs had begun.
    pub(super) was_crowded: bool,
    /// Whether the last turn has found the command to be a runaway, which is about to take the
    /// machine's last memory.
    pub(super) seemed_runaway: bool,
    pub(super) daemons: Daemons,
    /// The peak memory of the command together with the daemons that work for it.
    joint_peak_bytes: u64,
    pub(super) jobserver: Option<Jobserver>,
    terminal: Option<JobTerminal>,
    started: Instant,
    /// Since when the ledger has paused the command.
    paused: Option<Instant>,
    guard: Option<PauseGuard>,
    /// Whether the command is a build tool, whose guard stays ready.
    is_build: bool,
    policy: Option<thread_priority::SchedulingPolicy>,
    /// Since when the user has suspended the command, as by Ctrl-Z.
    pub(super) suspended: Option<Instant>,
    /// How long the command was paused by the ledger or suspended by the user, in total.
    stopped_for: Duration,
    /// When the command was asked to end.
    pub(super) signalled: Option<Instant>,
    /// Detects OOM kills for a command without a control group. The counter is opened at the first
    /// measurement, which a short command never has.
    kernel_kills: Option<KillCounter>,
    /// The count of the kernel's kills, without those for which no job was found.
    explained_kills: u64,
}

impl StartedCommand {
    pub(super) fn new(
        pid: i32,
        account: SingleCommand,
        jobs: Jobs,
        group: Option<CommandGroup>,
        jobserver: Option<Jobserver>,
        guard: Option<PauseGuard>,
    ) -> Self {
        let now = Instant::now();
        Self {
            pid,
            tree: Tree::of_all_children(pid, group, now),
            account,
            jobs,
            was_runaway: false,
            has_lost_job: false,
            was_crowded: false,
            seemed_runaway: false,
            daemons: Daemons::default(),
            joint_peak_bytes: 0,
            jobserver,
            terminal: JobTerminal::open(),
            started: now,
            paused: None,
            is_build: guard.is_some(),
            guard,
            policy: None,
            suspended: None,
            stopped_for: Duration::ZERO,
            signalled: None,
            kernel_kills: None,
            explained_kills: 0,
        }
    }

    /// Measures the command, and returns the memory that it uses together with the daemons that
    /// work for it.
    ///
    /// # Errors
    /// If the system lacks a resource.
    pub(super) fn measure(&mut self) -> io::Result<u64> {
        self.tree.measure(Instant::now())?;
        if self.kernel_kills.is_none() {
            self.explained_kills =
                self.kernel_kills.insert(KillCounter::open()).update(Instant::now());
        }
        if self.tree.has_stopped_process() {
            self.lend_terminal();
        }
        let used_bytes =
            self.tree.used_bytes() + self.daemons.measure(self.tree.pids(), ledger::is_left_behind);
        self.joint_peak_bytes = self.joint_peak_bytes.max(used_bytes);
        // A command that Tripod or the user holds back would work if it could.
        let is_held = self.is_paused() || self.suspended.is_some() || self.jobs.has_paused();
        self.account.observe(Observation {
            processor_time: self.tree.processor_time(),
            is_busy: is_held || self.tree.has_busy_process(),
            ..Observation::of_size(self.ran(), used_bytes)
        });
        Ok(used_bytes)
    }

    /// The memory of the command without [its files](Tree::tmpfs_bytes), for which it is never
    /// killed.
    pub(super) fn process_bytes(&self) -> u64 {
        self.tree.used_bytes() - self.tree.tmpfs_bytes()
    }

    /// Passes the last measurement on to the jobs.
    pub(super) fn observe_jobs(&mut self, used_bytes: u64) {
        self.jobs.observe(
            &self.tree,
            Observation::of_size(self.ran(), used_bytes),
            self.is_ending(),
        );
    }

    /// The next job that the kernel has just killed for memory.
    pub(super) fn lost_job(&mut self) -> Option<JobSize> {
        let (counter, now) = (self.kernel_kills.as_mut()?, Instant::now());
        let has_killed = counter.explains(ExitStatus::Signal(SIGKILL), now)
            && counter.update(now) > self.explained_kills;
        let job = has_killed.then(|| self.jobs.victim_of_kernel())??;
        self.explained_kills += 1;
        self.has_lost_job = true;
        self.was_crowded |= self.jobs.have_several_begun();
        Some(job)
    }

    /// Whether the command was asked to end, and still has time to do so.
    pub(super) fn is_ending(&self) -> bool {
        self.signalled.is_some_and(|time| time.elapsed() < SIGNAL_GRACE)
    }

    /// Stops the jobs that the rule has paused, and continues the others.
    pub(super) fn hold_jobs(&mut self) {
        self.jobs.carry_out(&mut self.tree, |tree| {
            self.policy.get_or_insert_with(thread_priority::raise);
            guard_processes(&mut self.guard, tree);
        });
        if let Some(guard) = self.guard.as_mut().filter(|_| !self.jobs.holds_any()) {
            guard.cover(&[]);
        }
    }

    /// Dozens of new jobs compete with this process for a processor, just when they have to be
    /// paused.
    pub(super) fn raise_own_priority(&mut self) {
        self.policy.get_or_insert_with(thread_priority::raise);
    }

    /// Whether Tripod has stopped the command's first process.
    pub(super) fn is_first_held(&self) -> bool {
        self.is_paused() || self.tree.has_stopped(self.pid)
    }

    /// The peak memory of the ended command.
    pub(super) fn peak_bytes(&self) -> u64 {
        self.tree.peak_bytes(reaper::largest_child_bytes()).max(self.joint_peak_bytes)
    }

    /// How long the command has run, without its pauses.
    fn ran(&self) -> Duration {
        (self.paused.unwrap_or_else(Instant::now) - self.started).saturating_sub(self.stopped_for)
    }

    /// Sets kernel limits that hold the command to its part of `room_bytes`, the room that the rule
    /// gives it, until the next turn. Limits apply only while a command that takes precedence over
    /// this one is running. The kernel may kill the command only if the command may run again.
    pub(super) fn limit_by_kernel(&mut self, ledger: &LedgerView, entry: &Entry, room_bytes: u64) {
        let has_senior = ledger.holders().any(|other| other.seniority() < entry.seniority());
        let growing = ledger.holders().filter(|other| other.is_growing && other.id() != entry.id());
        let part_bytes = room_bytes / (growing.count() as u64 + 1);
        let bytes =
            |more_bytes: u64| entry.used_bytes.saturating_add(more_bytes).max(entry.share_bytes());
        // With no room left, the rules have either paused the command or let it go beyond the
        // budget.
        let limit_if = |is_allowed: bool, more_bytes: u64| {
            if is_allowed && has_senior && room_bytes > 0 { bytes(more_bytes) } else { u64::MAX }
        };
        let hard_bytes = limit_if(entry.may_rerun, ledger.unused_bytes(entry).max(room_bytes));
        self.tree
            .limit_by_kernel(limit_if(entry.may_pause, part_bytes).min(hard_bytes), hard_bytes);
    }

    /// Whether the command has ended with `status` because the kernel or systemd-oomd has killed a
    /// process for memory.
    pub(super) fn was_killed_by_system(&mut self, status: ExitStatus) -> bool {
        let mut by_counter = || {
            self.kernel_kills.as_mut().is_some_and(|kills| kills.explains(status, Instant::now()))
        };
        status != ExitStatus::Code(0)
            && self.tree.was_killed_for_memory().unwrap_or_else(&mut by_counter)
    }

    /// Kills the command without its daemons, and waits until it has ended. Returns its jobs, from
    /// which its next run learns.
    pub(super) fn kill(mut self) -> Jobs {
        self.jobs.end_tools(&mut self.tree);
        self.jobs.finish(false);
        // Give up after about five seconds, since a process in an uninterruptible sleep cannot be
        // killed.
        for _ in 0..5000 {
            self.tree.kill();
            if !self.tree.has_processes_to_kill() {
                break;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        self.jobs
    }

    /// Kills the command for good, and its daemons too if they have most of its memory.
    pub(super) fn kill_for_memory(&mut self) {
        let used_bytes = self.process_bytes();
        self.jobs.end_tools(&mut self.tree);
        // Stop first: the search for all processes takes time, and the command must not grow
        // meanwhile.
        self.tree.suspend(Instant::now());
        self.paused = None;
        table::kill_all_but_daemons(Some(self.pid));
        if self.tree.measure(Instant::now()).is_err() || self.process_bytes() > used_bytes / 2 {
            table::kill_all_descendants();
        }
    }

    pub(super) fn is_paused(&self) -> bool {
        self.paused.is_some()
    }

    /// Pauses the command. Call it again at each turn, since `fg` continues the command. Returns
    /// whether the pause begins now.
    pub(super) fn pause(&mut self) -> bool {
        let now = Instant::now();
        let begins = self.paused.is_none();
        // The time counts only from the moment at which a process is stopped.
        self.paused = self.paused.filter(|_| self.tree.is_delayed()).or(Some(now));
        guard_processes(&mut self.guard, &self.tree);
        self.tree.pause(now);
        self.tree.swap_out(now);
        begins
    }

    /// Resumes the command, unless the user has suspended it. Returns the length of the pause if a
    /// pause ends now.
    pub(super) fn resume(&mut self) -> Option<Duration> {
        if self.suspended.is_none() {
            self.tree.resume(Instant::now());
            let may_hold =
                self.is_build || self.jobs.summary.budget_bytes.is_some() || self.jobs.holds_any();
            self.guard.take_if(|_| !may_hold && !self.tree.is_resuming());
        }
        let paused = self.paused.take()?.elapsed();
        self.stopped_for += paused;
        Some(paused)
    }

    /// Whether the command runs and reads the terminal key by key.
    pub(super) fn is_interactive(&self) -> bool {
        let reads_keys = |terminal: &JobTerminal| terminal.is_interactive(self.tree.pids());
        !self.is_paused() && self.terminal.as_ref().is_some_and(reads_keys)
    }

    /// Lends the terminal to the command if the command has made a process group of its own, and
    /// returns whether it did. Call this when a process of the command is stopped, since the cause
    /// may be that the process has used the terminal.
    pub(super) fn lend_terminal(&mut self) -> bool {
        let runs = !self.is_paused() && self.suspended.is_none();
        runs && self.terminal.as_mut().is_some_and(|terminal| terminal.lend(self.pid))
    }

    pub(super) fn end_suspension(&mut self) {
        if let Some(since) = self.suspended.take().filter(|_| !self.is_paused()) {
            self.stopped_for += since.elapsed();
            self.tree.hold_again();
        }
    }

    /// Continues the processes that outlive the command, and returns how long it has run without
    /// its pauses.
    pub(super) fn finish(&mut self) -> Duration {
        self.jobs.release();
        self.jobs.carry_out(&mut self.tree, |_| {});
        self.resume();
        self.tree.resume(Instant::now());
        self.guard = None;
        self.tree.release();
        self.daemons.release();
        oom::spare_descendants();
        self.ran()
    }
}

/// Starts the `guard` if there is none, and tells it the processes of `tree`.
fn guard_processes(guard: &mut Option<PauseGuard>, tree: &Tree) {
    *guard = guard.take().or_else(|| PauseGuard::start().ok());
    if let Some(guard) = guard {
        guard.cover(tree.pids());
    }
}
