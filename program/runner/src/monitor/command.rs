//! A monitored command: its processes, and the rule's verdict on it.

use std::collections::HashSet;
use std::io;
use std::time::{Duration, Instant};

use tripod_machine::estimates::Observation;
use tripod_machine::rules::bankers_algorithm::{Bound, Verdict};
use tripod_machine::rules::{Entry, EntryState};
use tripod_machine::tuning::CLEAN_UP_TIME;
use tripod_os::clock;
use tripod_os::process::cgroup::CommandGroup;
use tripod_os::process::table;
use tripod_os::process::tree::Tree;
use tripod_os::signal::Signal;

use super::files::FileNotes;
use super::pace::SAMPLE_INTERVAL_MAX;
use super::termination::Termination;
use crate::command::Paused;

/// A command that is about to start.
#[derive(Debug, Default)]
pub(crate) struct NewCommand {
    pub(crate) entry: Entry,
    /// The value of [`MARKER`](crate::marker::MARKER) in its environment.
    pub(crate) marker: String,
    pub(crate) group: Option<CommandGroup>,
}

#[derive(Debug)]
pub(super) struct MonitoredCommand {
    /// The command's position in the order of starts.
    pub(super) id: u64,
    pub(super) marker: String,
    pub(super) started: Instant,
    pub(super) tree: Tree,
    /// The command as other callers see it.
    pub(super) entry: Entry,
    /// The verdict that is currently applied to the command's processes.
    pub(super) verdict: Verdict,
    /// When to measure the command again, if it is paused or has stopped growing. A growing command
    /// is measured in every sample.
    pub(super) due: Instant,
    pub(super) waits_for_lock: bool,
    /// Whether the command is a process that runs one task after the other.
    pub(super) is_warm: bool,
    /// Whether the task seems to wait for a lock that another task holds in a database.
    pub(super) waits_at_server: bool,
    termination: Option<Termination>,
    /// The limit for which the rule has killed the command; `None` if the command ended by itself
    /// just before.
    pub(super) killed_for: Option<Bound>,
    pub(super) loss: OomKillEvidence,
    pub(super) files: FileNotes,
    phase: CommandPhase,
    /// When the command's process, or its current task, began.
    began: Instant,
    /// The total of the command's pauses that are over.
    paused: Option<Paused>,
    paused_since: Option<Instant>,
    /// The time that the command has lost because `-j auto` has started more commands than there
    /// are processors.
    pub(super) crowded_out: Duration,
}

/// Whether the kernel has killed a process of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum OomKillEvidence {
    None,
    /// Like `Possible`, but nothing suggests that the victim belongs to the run.
    Remote,
    /// The kernel has killed a process while the command ran, but none that the monitor had seen.
    Possible,
    Certain,
}

/// The life cycle of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum CommandPhase {
    /// The command's first process may exist, but its ID is not known yet.
    Starting,
    Running(i32),
    /// The first process was reaped, and the processes that it left behind may finish their work.
    Finishing(i32),
    /// The command is over. Processes that it left behind may still be ending.
    Ended,
}

/// The children of this process that are not known as the first process of a command.
pub(super) fn unknown_children(commands: &[MonitoredCommand]) -> io::Result<Vec<i32>> {
    let phases: HashSet<CommandPhase> = commands.iter().map(MonitoredCommand::phase).collect();
    table::own_children_except(|pid| phases.contains(&CommandPhase::Running(pid)))
}

impl MonitoredCommand {
    /// A command that is about to start; `id` is its position in the order of starts.
    pub(super) fn new(id: u64, command: NewCommand, started: Instant) -> Self {
        let NewCommand { entry, marker, group } = command;
        let now = clock::now();
        Self {
            id,
            marker,
            started,
            tree: Tree::new(group, started),
            entry: Entry { state: EntryState::Running, started: now, active: now, ..entry },
            verdict: Verdict::Run { room_bytes: 0 },
            due: started,
            waits_for_lock: false,
            is_warm: false,
            waits_at_server: false,
            termination: None,
            killed_for: None,
            loss: OomKillEvidence::None,
            files: FileNotes::default(),
            phase: CommandPhase::Starting,
            began: started,
            paused: None,
            paused_since: None,
            crowded_out: Duration::ZERO,
        }
    }

    pub(super) fn phase(&self) -> CommandPhase {
        self.phase
    }

    /// Whether the command's first process runs, or is about to.
    pub(super) fn has_first_process(&self) -> bool {
        matches!(self.phase, CommandPhase::Starting | CommandPhase::Running(_))
    }

    /// Whether the command is paused, or has stopped growing.
    pub(super) fn is_steady(&self) -> bool {
        self.entry.state != EntryState::Evicted && self.tree.time_to_limit().is_none()
    }

    /// Records the ID of the first process, unless that process was already reaped.
    pub(super) fn set_running(&mut self, pid: i32) {
        if self.phase == CommandPhase::Starting {
            self.began = Instant::now();
        }
        if self.has_first_process() {
            self.phase = CommandPhase::Running(pid);
            self.tree.set_first(pid);
        }
    }

    /// Records that the first process `pid` was reaped.
    pub(super) fn set_finishing(&mut self, pid: i32, leaves_group: bool) {
        self.phase = CommandPhase::Finishing(pid);
        self.tree.first_has_ended(leaves_group.then_some(pid));
    }

    /// Marks the command as ended. The rule for memory does not apply to its remaining processes.
    pub(super) fn set_ended(&mut self) {
        self.phase = CommandPhase::Ended;
    }

    pub(super) fn paused_for(&self) -> Option<Bound> {
        if let Verdict::Pause(bound) = self.verdict { Some(bound) } else { None }
    }

    /// The total of the command's pauses so far, including the current one.
    pub(super) fn paused(&self, now: Instant) -> Option<Paused> {
        let Some((bound, since)) = self.paused_for().zip(self.paused_since) else {
            return self.paused;
        };
        let earlier = self.paused.map(|paused| paused.time).unwrap_or_default();
        Some(Paused { time: earlier + now.saturating_duration_since(since), bound })
    }

    /// How long the command has run, without pauses.
    pub(super) fn ran(&self, now: Instant) -> Duration {
        if self.phase == CommandPhase::Starting {
            return Duration::ZERO;
        }
        let paused = self.paused(now).map(|paused| paused.time).unwrap_or_default();
        now.saturating_duration_since(self.began).saturating_sub(paused)
    }

    /// Measures the command's processes, and returns whether that has succeeded. A wait for a lock
    /// is looked for only if paused commands `may_hold_locks`.
    pub(super) fn measure(&mut self, may_hold_locks: bool, now: Instant) -> bool {
        let is_measured = self.tree.measure(now).is_ok();
        self.due = if is_measured { now + SAMPLE_INTERVAL_MAX } else { now };
        self.waits_for_lock = (may_hold_locks || self.waits_for_lock)
            && self.is_steady()
            && self.tree.waits_for_lock();
        is_measured
    }

    pub(super) fn observation(&self, now: Instant) -> Observation {
        Observation {
            ran: self.ran(now),
            used_bytes: self.tree.used_bytes(),
            processor_time: self.tree.processor_time(),
            is_busy: self.tree.has_busy_process(),
            waits_for_lock: self.waits_for_lock || self.waits_at_server,
            reads_in_pieces: self.files.reads_in_pieces,
            escapes_pause: self.tree.escapes_pause(),
            has_deadline: self.files.has_deadline,
        }
    }

    /// Resets the entry, the start time and the pauses of a warm command (a process that runs one
    /// task after the other), so that it counts as a command that starts now.
    pub(super) fn renew(&mut self, entry: Entry, now: Instant) {
        let started = clock::now();
        self.entry = Entry { state: self.entry.state, started, active: started, ..entry };
        self.began = now;
        (self.is_warm, self.waits_at_server) = (true, false);
        self.tree.ignore_tmpfs();
        self.paused = None;
    }

    /// Leaves the time from `since` to `now` out of the command's times, because the user had
    /// suspended the run.
    pub(super) fn skip_suspension(&mut self, since: Instant, now: Instant) {
        for moment in self.paused_since.iter_mut().chain([&mut self.began]) {
            *moment += now.saturating_duration_since(since.max(*moment));
        }
    }

    /// Begins to terminate the command, unless that has begun already.
    pub(super) fn terminate(&mut self, signals: &[(Signal, Duration)], now: Instant) {
        self.termination.get_or_insert_with(|| Termination::new(signals, now));
        self.advance_termination(now);
    }

    /// See [`Termination::advance`]; `None` if the command is not being terminated.
    pub(super) fn advance_termination(&mut self, now: Instant) -> Option<Duration> {
        Some(self.termination.as_mut()?.advance(&mut self.tree, now))
    }

    pub(super) fn is_being_terminated(&self) -> bool {
        self.termination.is_some()
    }

    /// If the command is being terminated, kills it now.
    pub(super) fn cut_termination_short(&mut self, now: Instant) {
        self.termination.iter_mut().for_each(|termination| termination.cut_short(now));
        self.advance_termination(now);
    }

    /// Stops the command, and terminates it.
    fn kill_for_memory(&mut self, bound: Bound, now: Instant) {
        self.tree.suspend(now);
        // A command that has just finished by itself keeps its result.
        let has_work = match self.phase {
            CommandPhase::Running(pid) if table::is_alive(pid) || !table::is_own_namespace() => {
                true
            }
            _ => self.tree.pids().iter().copied().any(table::is_alive),
        };
        if has_work && self.loss != OomKillEvidence::Certain {
            self.killed_for = Some(bound);
        }
        let termination = self
            .termination
            .get_or_insert_with(|| Termination::new(&[(Signal::TERM, CLEAN_UP_TIME)], now));
        termination.hurry(self.tree.used_bytes(), now);
    }

    /// Carries out a verdict, or repeats its signal. A kill is final.
    pub(super) fn apply(&mut self, verdict: Verdict, now: Instant) {
        if self.phase == CommandPhase::Ended {
            return;
        }
        if self.entry.state != EntryState::Evicted {
            if std::mem::discriminant(&verdict) != std::mem::discriminant(&self.verdict) {
                tracing::debug!(
                    number = self.entry.number,
                    used_bytes = self.tree.used_bytes(),
                    ?verdict
                );
            }
            if let Verdict::Kill(bound) = verdict {
                self.kill_for_memory(bound, now);
            }
            self.paused = self.paused(now);
            self.verdict = verdict;
            self.paused_since = self.paused_for().map(|_| now);
        }
        self.entry.state = self.verdict.state();
        if self.is_being_terminated() {
            self.advance_termination(now);
        } else if self.entry.state == EntryState::Paused {
            self.tree.pause(now);
            self.tree.swap_out(now);
            self.paused_since.take_if(|_| !self.tree.is_delayed());
        } else {
            self.tree.resume(now);
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A command whose marker belongs to no process.
    pub(crate) fn command(id: u64, phase: CommandPhase) -> MonitoredCommand {
        let entry = Entry { number: id, ..Entry::default() };
        let new = NewCommand { entry, marker: format!("marker-{id}"), ..NewCommand::default() };
        let mut command = MonitoredCommand::new(id, new, Instant::now());
        if let CommandPhase::Running(pid) = phase {
            command.set_running(pid);
        }
        command.phase = phase;
        command
    }

    #[test]
    fn a_pause_does_not_count_as_running() {
        let mut command = command(1, CommandPhase::Finishing(0));
        let at = |seconds| command.began + Duration::from_secs(seconds);
        let [first, second, third, end] = [1, 2, 5, 6].map(at);
        command.apply(Verdict::Pause(Bound::Budget), first);
        command.apply(Verdict::Pause(Bound::Machine), second);
        assert_eq!(command.ran(third), Duration::from_secs(1));
        command.apply(Verdict::Run { room_bytes: 1 }, third);
        assert_eq!(command.ran(end), Duration::from_secs(2));
        assert_eq!(
            command.paused(end),
            Some(Paused { time: Duration::from_secs(4), bound: Bound::Machine })
        );
    }
}
