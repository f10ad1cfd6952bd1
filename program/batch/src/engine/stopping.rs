//! Decides whether a run ends early, and with which exit status: after a signal, `--halt`, an
//! error, or when the reader of its output has gone. The engine applies the decision to the
//! commands.

use std::io;
use std::sync::Arc;

use tripod_os::process::reaper::ExitStatus;
use tripod_os::process::supervisor;
use tripod_os::signal::{self, SIGHUP, SIGINT, SIGKILL, SIGPIPE};

use super::halt::{Halt, HaltOn};
use super::plan::FrontEnd;
use crate::output::{ConsoleWriter, Summary};
use crate::{EXIT_FAILED, Stop};

#[derive(Debug, Default)]
pub(super) struct Stopping {
    front_end: Option<Arc<dyn FrontEnd>>,
    halt: Option<Halt>,
    /// The results that count for `--halt`. Results that an earlier run has saved do not count.
    pub(super) counted: Summary,
    /// How much of the run is stopped; `None` while the run continues as planned.
    pub(super) level: Option<Stop>,
    /// What `--halt` has counted, if that option has ended the run.
    halted_on: Option<HaltOn>,
    /// Whether a signal has asked the run to end.
    pub(super) is_interrupted: bool,
    /// Whether the reader of standard output has gone.
    pub(super) is_output_closed: bool,
    /// Whether Ctrl-C has reached the command that had the terminal, but not Tripod itself.
    pub(super) has_taken_ctrl_c: bool,
    /// The signal that decides the exit code.
    pub(super) exit_signal: Option<i32>,
    /// An error of the run itself, to print at the end.
    pub(super) error: Option<io::Error>,
    /// Whether `error` is a mistake in the command line, so that the exit code reports bad usage.
    pub(super) is_misused: bool,
}

impl Stopping {
    pub(super) fn new(halt: Option<Halt>, front_end: Option<Arc<dyn FrontEnd>>) -> Self {
        Self { front_end, halt, ..Self::default() }
    }

    /// Whether commands may start. Commands of the cleanup phase may start after any stop except
    /// `Stop::Everything`.
    pub(super) fn may_start(&self, is_in_cleanup: bool) -> bool {
        match self.level {
            None => true,
            Some(Stop::Starts | Stop::Running) => is_in_cleanup,
            Some(Stop::Everything) => false,
        }
    }

    /// Whether the next failure will end the run.
    pub(super) fn is_one_failure_away(&self) -> bool {
        self.halt.is_some_and(|halt| halt.is_one_failure_away(&self.counted))
    }

    /// The stop that `--halt` asks for now, if any. `total` is the number of commands so far.
    pub(super) fn check_halt(&mut self, total: u64) -> Option<Stop> {
        let halt = self
            .halt
            .filter(|halt| self.level.is_none() && halt.is_reached(&self.counted, total))?;
        self.halted_on = Some(halt.what);
        Some(halt.stop)
    }

    /// Whether `--halt` has ended the run because it has as many results as the user wanted.
    pub(super) fn has_enough_results(&self) -> bool {
        matches!(self.halted_on, Some(HaltOn::Successes | HaltOn::Ends))
    }

    /// The stop that `signal` asks for; `None` stands for the death of the supervisor. `running`
    /// counts the commands that the user would wait for.
    pub(super) fn on_signal(
        &mut self,
        signal: Option<i32>,
        running: impl FnOnce() -> usize,
        stderr: &ConsoleWriter,
    ) -> Stop {
        let is_first = !std::mem::replace(&mut self.is_interrupted, true);
        if is_first || signal != Some(SIGINT) {
            self.exit_signal = Some(signal.unwrap_or(SIGKILL));
        }
        match (signal, &self.front_end) {
            (Some(signal), Some(front_end)) if is_first => {
                let stop = front_end.stop_for(signal);
                if signal == SIGHUP && stop == Stop::Starts {
                    stderr.line(
                        "tripod: SIGHUP: no more commands start; SIGTERM stops the running ones",
                    );
                }
                stop
            }
            (Some(SIGINT), None) if is_first => {
                stderr.line(match running() {
                    0 => "tripod: interrupted".to_owned(),
                    running => format!(
                        "tripod: interrupted; waiting for {running} running (Ctrl-C again kills them)"
                    ),
                });
                Stop::Starts
            }
            _ => Stop::Everything,
        }
    }

    /// Handles an error in writing the results, and returns how much of the run to stop.
    pub(super) fn on_output_error(&mut self, error: io::Error, stderr: &ConsoleWriter) -> Stop {
        if error.kind() == io::ErrorKind::BrokenPipe {
            // Stop without a message, like any program whose reader is gone.
            self.exit_signal = Some(SIGPIPE);
            self.is_output_closed = true;
        } else {
            stderr.line(format!("tripod: cannot write results: {error}"));
            self.error = Some(error);
        }
        Stop::Running
    }

    /// Whether a signal or an error has killed the commands. In that case the reader of the output
    /// may have stopped reading. After `--halt`, the reader is at worst slow, so the run waits for
    /// it.
    pub(super) fn is_forced(&self) -> bool {
        self.level >= Some(Stop::Running) && (self.exit_signal.is_some() || self.error.is_some())
    }

    pub(super) fn exit_code(&self, summary: &Summary) -> u8 {
        if let Some(front_end) = &self.front_end {
            return front_end.exit_code(self.exit_signal, self.error.is_some());
        }
        let has_failures = summary.failed > summary.failed_allowed;
        let has_failed = match self.halted_on {
            Some(HaltOn::Successes) => false,
            Some(HaltOn::Ends) => has_failures,
            Some(HaltOn::Failures) | None => has_failures || summary.not_run > 0,
        };
        match self.exit_signal {
            Some(signal) => 128 + u8::try_from(signal).unwrap_or(0),
            None if self.is_misused => tripod_text::console::EXIT_USAGE,
            None if has_failed || self.error.is_some() => EXIT_FAILED,
            None => 0,
        }
    }

    /// How the process has to end. After Ctrl-C it ends by SIGINT, so that a loop of the calling
    /// shell ends too. If another program has sent SIGINT to this process alone, the process exits
    /// with `exit_code`.
    pub(super) fn exit_status(&self, exit_code: u8) -> ExitStatus {
        if self.has_taken_ctrl_c {
            // Send SIGINT to the whole process group, including the calling shell, as the terminal
            // would have done.
            signal::send(0, SIGINT);
        }
        let is_ctrl_c = self.has_taken_ctrl_c || supervisor::has_reached_both(SIGINT);
        match self.exit_signal {
            None | Some(SIGINT) if is_ctrl_c => ExitStatus::Signal(SIGINT),
            _ => ExitStatus::Code(exit_code),
        }
    }
}
