//! The end of a run: writes the remaining results and the summary, and determines the exit code.

use std::io;
use std::time::Duration;

use rustix::process::{Signal, kill_current_process_group};
use tripod_os::process::reaper::ExitStatus;
use tripod_os::process::supervisor;
use tripod_text::units::whole_ms;

use super::{Run, Stop};
use crate::batch::EXIT_FAILED;
use crate::batch::log::event::Summary;

/// How long writing may stall after the run was stopped by force.
const WRITE_PATIENCE: Duration = Duration::from_secs(1);

impl Run {
    /// Waits until all results are written. After a forced stop, the wait has a limit: the reader
    /// may have stopped reading.
    pub(super) async fn write_backlog(&mut self) {
        while self.results.printer.backlog() > 0 && !self.is_output_closed {
            let patience = match self.stop {
                // After `--halt`, the reader is only slow.
                _ if self.exit_signal.is_none() && self.error.is_none() => Duration::MAX,
                Some(Stop::Running | Stop::Everything) => WRITE_PATIENCE,
                _ => Duration::MAX,
            };
            tokio::select! {
                written = self.results.printer.written() => {
                    if let Err(error) = written {
                        self.on_output_error(error);
                    }
                }
                signal = self.signals.next(), if self.has_supervisor => self.on_signal(signal),
                () = tokio::time::sleep(patience) => return,
            }
        }
    }

    /// Writes the summary.
    pub(super) async fn conclude(mut self) -> io::Result<ExitStatus> {
        self.progress.finish();
        self.retract_failures();
        let (summary, state) = (self.summary(), self.state());
        let mut exit_code = summary.exit_code;
        let mut conclusion = self.results.conclusion(&summary);
        let advice = match (summary.failed, self.read) {
            (1.., _) => self.advice.if_failed.take(),
            (0, 0) => self
                .advice
                .if_empty
                .take()
                .map(|advice| format!("there were no arguments; {advice}")),
            _ => None,
        };
        if let Some(advice) = advice {
            conclusion.push_str(&format!("\ntripod: {advice}"));
        }
        if let Err(error) = self.results.printer.finish(&summary)
            && error.kind() != io::ErrorKind::BrokenPipe
        {
            self.stderr.line(format!("tripod: cannot write results: {error}"));
            exit_code = exit_code.max(EXIT_FAILED);
        }
        if !self.options.output.json && !self.options.quiet && !self.is_output_closed {
            self.stderr.printable(conclusion);
        }
        if let Some(error) = &self.error {
            let stopped = if self.front_end.is_some() { "" } else { "stopped: " };
            self.stderr.line(format!("tripod: {stopped}{error}"));
        }
        if let Err(error) = self.runner.learning().take_lessons().save() {
            tracing::warn!(%error, "cannot save the learned estimates");
        }
        let joblog = self.joblog.take();
        let written = async {
            if let Some(joblog) = joblog {
                joblog.finish().await;
            }
            self.journal.finish(&summary).await;
            self.stderr.flush().await;
            // After a signal, the user waits for the prompt.
            if let Some(dashboard) = self.dashboard.take().filter(|_| self.exit_signal.is_none()) {
                dashboard.linger(tripod_api::Run { exit_code: Some(exit_code), ..state }).await;
            }
        };
        tokio::select! {
            () = written => {}
            // The reader does not read, and the user has interrupted again.
            _ = self.signals.next(), if self.has_supervisor => {}
            () = tokio::time::sleep(WRITE_PATIENCE), if self.stop >= Some(Stop::Running) => {}
        }
        Ok(status(exit_code, self.exit_signal, self.has_taken_ctrl_c))
    }

    fn summary(&self) -> Summary {
        let signal_code = |signal: i32| 128 + u8::try_from(signal).unwrap_or(0);
        let is_failed = self.summary.failed > self.summary.failed_allowed
            || self.summary.not_run > 0
            || self.error.is_some();
        let exit_code = match self.exit_signal {
            signal if let Some(front_end) = &self.front_end => {
                front_end.exit_code(signal, self.error.is_some())
            }
            Some(signal) => signal_code(signal),
            None if is_failed && !self.has_reached_aim => EXIT_FAILED,
            None => 0,
        };
        Summary {
            wall_ms: whole_ms(self.clock.elapsed()),
            jobs: self.limits.jobs.get(),
            memory_budget_bytes: self.limits.budget_bytes,
            memory_peak_bytes: self
                .largest_peak_bytes
                .unwrap_or(0)
                .max(self.runner.monitor().totals().peak_bytes),
            memory_waits: self.runner.tripod().scheduler().stats().memory_waits,
            machine_short_ms: whole_ms(self.runner.throttle().delay()),
            exit_code,
            ..self.summary.clone()
        }
    }
}

/// After Ctrl-C the process ends by the signal, so that a loop of the calling shell ends too. A program that has
/// sent SIGINT to this one alone gets the exit code.
fn status(exit_code: u8, exit_signal: Option<i32>, has_taken_ctrl_c: bool) -> ExitStatus {
    if has_taken_ctrl_c {
        // The terminal would have sent it to the calling shell as well.
        let _ = kill_current_process_group(Signal::INT);
    }
    let is_ctrl_c = has_taken_ctrl_c || supervisor::has_reached_both(libc::SIGINT);
    match exit_signal {
        None | Some(libc::SIGINT) if is_ctrl_c => ExitStatus::Signal(libc::SIGINT),
        _ => ExitStatus::Code(exit_code),
    }
}
