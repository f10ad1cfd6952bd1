//! How a command has ended, and how much time and memory it has used.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use tripod_machine::estimates::{Features, Peak};
use tripod_machine::rules::bankers_algorithm::Bound;
use tripod_os::process::reaper::ExitStatus;
use tripod_os::signal::SIGINT;
use tripod_text::units::{Elapsed, Size};

use crate::error::CommandError;
use crate::limits::RESERVATION_BYTES_MIN;

/// How a command ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CommandOutcome {
    Exited(ExitStatus),
    TimedOut,
    /// The rule for memory or the system has killed a process of the command for lack of memory.
    OutOfMemory,
    /// The command was cancelled while it ran, alone or together with its run.
    Killed,
    /// The command could not be started for lack of processes, memory or file descriptors, or its
    /// worker on another machine has failed.
    Starved(CommandError),
    /// The command has failed for another reason than its exit status. For example, it could not be
    /// started, or its output could not be stored.
    Error(CommandError),
}

impl CommandOutcome {
    pub fn is_success(&self) -> bool {
        *self == Self::Exited(ExitStatus::Code(0))
    }

    /// Whether Ctrl-C has ended the command. Shells turn that signal into exit code 130.
    pub fn is_interrupt(&self) -> bool {
        let ends = [ExitStatus::Signal(SIGINT), ExitStatus::Code(130)];
        matches!(self, Self::Exited(status) if ends.contains(status))
    }

    /// Whether the machine lacked a resource. If such a command is rerun, that does not use up a
    /// retry.
    pub fn is_shortage(&self) -> bool {
        matches!(self, Self::OutOfMemory | Self::Starved(_))
    }

    /// The names of all outcomes, as they appear in records, logs and metrics.
    pub const NAMES: [&'static str; 6] =
        ["succeeded", "failed", "timed_out", "out_of_memory", "killed", "error"];

    pub fn name(&self) -> &'static str {
        let [succeeded, failed, timed_out, out_of_memory, killed, error] = Self::NAMES;
        match self {
            Self::Exited(ExitStatus::Code(0)) => succeeded,
            Self::Exited(_) => failed,
            Self::TimedOut => timed_out,
            Self::OutOfMemory => out_of_memory,
            Self::Killed | Self::Starved(CommandError::Displaced(_)) => killed,
            Self::Starved(_) | Self::Error(_) => error,
        }
    }

    /// The exit code of the command, if it exited by itself.
    pub fn exit_code(&self) -> Option<u8> {
        match self {
            Self::Exited(ExitStatus::Code(code)) => Some(*code),
            _ => None,
        }
    }

    /// The signal that ended the command; `None` after a timeout, a cancellation or a kill for
    /// memory.
    pub fn signal(&self) -> Option<i32> {
        match self {
            Self::Exited(ExitStatus::Signal(signal)) => Some(*signal),
            _ => None,
        }
    }
}

/// A command that has ended, with its output.
#[derive(Debug)]
pub struct FinishedCommand<O> {
    pub outcome: CommandOutcome,
    pub output: O,
    pub started: SystemTime,
    pub wall_time: Duration,
    pub user_time: Duration,
    pub system_time: Duration,
    /// `None` for a command that was too small and too short to measure.
    pub memory_peak_bytes: Option<u64>,
    pub memory_reserved_bytes: u64,
    /// Whether the kernel or systemd-oomd has killed the command for lack of memory.
    pub was_killed_by_system: bool,
    /// The memory limit for which the rule has killed the command, if it has.
    pub killed_for: Option<Bound>,
    /// Whether the command was killed because a pause had cut one of its reads or writes short.
    pub has_cut_call: bool,
    /// How to limit the heap of the command, if its largest process has a runtime that collects
    /// garbage.
    pub heap_advice: Option<String>,
    pub paused: Option<Paused>,
    pub remote: Option<Remote>,
}

/// How long a command was paused in total, and which memory limit caused its last pause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Paused {
    pub time: Duration,
    pub bound: Bound,
}

/// The worker on another machine that has run a command.
#[derive(Debug, Default, Clone)]
pub struct Remote {
    pub name: Arc<str>,
    pub budget_bytes: u64,
}

impl<O> FinishedCommand<O> {
    /// A result that has only an outcome, and no measured times or memory.
    pub fn without_a_run(output: O, outcome: CommandOutcome) -> Self {
        Self {
            outcome,
            output,
            started: SystemTime::now(),
            wall_time: Duration::ZERO,
            user_time: Duration::ZERO,
            system_time: Duration::ZERO,
            memory_peak_bytes: None,
            memory_reserved_bytes: 0,
            was_killed_by_system: false,
            killed_for: None,
            has_cut_call: false,
            heap_advice: None,
            paused: None,
            remote: None,
        }
    }

    /// How long the command has run, without pauses.
    pub fn ran(&self) -> Duration {
        self.wall_time.saturating_sub(self.paused.map(|paused| paused.time).unwrap_or_default())
    }

    /// Whether the command was killed to leave memory to other callers or programs, and not for the
    /// budget of its run.
    pub fn was_evicted(&self) -> bool {
        matches!(self.killed_for, Some(Bound::Others | Bound::Machine))
    }

    /// Whether estimates can learn from this attempt: it has ended by itself.
    pub(crate) fn is_typical(&self) -> bool {
        matches!(self.outcome, CommandOutcome::Exited(_))
    }

    /// The command's peak memory, for later estimates; `None` unless the attempt [is
    /// typical](Self::is_typical).
    pub(crate) fn peak(&self, features: Features) -> Option<Peak> {
        // A failed command may get further and use more next time, so its peak is not tied to its
        // arguments.
        let arguments = if self.outcome.is_success() { features.arguments } else { 0 };
        let bytes = self.memory_peak_bytes.unwrap_or(0).max(RESERVATION_BYTES_MIN);
        self.is_typical().then_some(Peak { features: Features { arguments, ..features }, bytes })
    }

    /// A phrase that says why the command did not succeed. `budget_bytes` is the run's budget; for
    /// a remote command, the budget of its worker is used instead.
    pub fn reason(&self, budget_bytes: u64) -> String {
        let cause = self.cause(budget_bytes);
        match self.paused.filter(|_| self.has_failed_after_pause()) {
            Some(Paused { time, bound }) => {
                format!("{cause} after a pause of {} for {}", Elapsed(time), bound.subject())
            }
            None => cause,
        }
    }

    /// Whether a pause may be why the command has failed: its own time limits and connections may
    /// have expired.
    pub fn has_failed_after_pause(&self) -> bool {
        self.paused.is_some() && self.is_typical() && !self.outcome.is_success()
    }

    /// Whether the command has stayed within `budget_bytes`, or within the budget of its worker. If
    /// it was killed, it may then succeed beside fewer commands.
    pub fn fits_budget(&self, budget_bytes: u64) -> bool {
        let budget_bytes = self.remote.as_ref().map_or(budget_bytes, |remote| remote.budget_bytes);
        self.memory_peak_bytes.unwrap_or(0) < budget_bytes
    }

    /// Whether a larger budget would have prevented the command's kill.
    pub fn lacks_budget(&self) -> bool {
        self.outcome == CommandOutcome::OutOfMemory
            && !self.was_killed_by_system
            && self.killed_for.is_none_or(|bound| bound == Bound::Budget)
    }

    /// A remark to follow the reason of a final kill: how to limit the heap. It is often empty.
    pub fn remarks_on_kill(&self) -> String {
        let advice =
            self.heap_advice.as_ref().filter(|_| self.outcome == CommandOutcome::OutOfMemory);
        advice.map(|advice| format!("; {advice}")).unwrap_or_default()
    }

    fn cause(&self, budget_bytes: u64) -> String {
        let budget_bytes = self.remote.as_ref().map_or(budget_bytes, |remote| remote.budget_bytes);
        let peak = Size(self.memory_peak_bytes.unwrap_or(0));
        match &self.outcome {
            CommandOutcome::Exited(ExitStatus::Code(code)) => format!("exit code {code}"),
            CommandOutcome::Exited(ExitStatus::Signal(signal)) => {
                format!("killed by signal {signal}")
            }
            CommandOutcome::TimedOut => format!("timed out after {}", Elapsed(self.ran())),
            CommandOutcome::OutOfMemory if self.has_cut_call => {
                format!(
                    "killed at {peak}, because a pause for memory has cut a read or write short"
                )
            }
            CommandOutcome::OutOfMemory if self.was_killed_by_system => {
                format!("killed by the system for lack of memory at {peak}")
            }
            CommandOutcome::OutOfMemory if !self.lacks_budget() || peak.0 < budget_bytes => {
                let why = self.killed_for.map(|bound| format!(", because {}", bound.reason()));
                format!("killed for memory at {peak}{}", why.unwrap_or_default())
            }
            CommandOutcome::OutOfMemory => {
                format!(
                    "used {peak} running alone, more than the whole budget of {}",
                    Size(budget_bytes)
                )
            }
            CommandOutcome::Killed => "killed when the run was stopped".to_owned(),
            CommandOutcome::Starved(error) | CommandOutcome::Error(error) => error.to_string(),
        }
    }
}
