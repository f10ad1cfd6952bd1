//! How a run ends early: by a signal, a lost reader of its output, or `--halt`.

use std::io;
use std::time::Instant;

use rustix::process::{Signal, getpid, kill_process};
use tripod::Drain;

use super::{Run, Stop};
use crate::batch::output::composed::Halting;

impl From<Halting> for Stop {
    fn from(halting: Halting) -> Self {
        match halting {
            Halting::Soon => Self::Feeding,
            Halting::Now => Self::Running,
        }
    }
}

impl Run {
    /// Ends the run early, if that was asked for and the time has come.
    pub(super) fn halt(&mut self) {
        let Some(halt) = self.options.halt() else { return };
        if self.stop.is_none()
            && !self.dependencies.is_in_finale()
            && halt.is_reached(&self.ended, self.read)
        {
            self.has_reached_aim = halt.is_success();
            self.stop(if halt.kills { Stop::Running } else { Stop::Feeding });
        }
    }

    pub(super) fn on_signal(&mut self, signal: Option<i32>) {
        if signal != Some(libc::SIGTSTP) {
            self.casualties.note_signal(Instant::now());
        }
        let is_first = !self.summary.interrupted && signal != Some(libc::SIGTSTP);
        if let Some((front_end, signal)) = self.front_end.as_ref().zip(signal).filter(|_| is_first)
        {
            (self.summary.interrupted, self.exit_signal) = (true, Some(signal));
            let halting = front_end.halting_for(signal);
            if signal == libc::SIGHUP && halting == Halting::Soon {
                self.stderr
                    .line("tripod: SIGHUP: no more commands start; SIGTERM stops the running ones");
            }
            return self.stop(halting.into());
        }
        match signal {
            Some(libc::SIGINT) if !self.summary.interrupted => {
                self.summary.interrupted = true;
                self.exit_signal = Some(libc::SIGINT);
                self.stderr.line(match self.running_jobs() {
                    0 => "tripod: interrupted".to_owned(),
                    running => format!(
                        "tripod: interrupted; waiting for {running} running (Ctrl-C again kills them)"
                    ),
                });
                self.stop(Stop::Feeding);
            }
            Some(libc::SIGINT) => self.stop(Stop::Everything),
            Some(libc::SIGTSTP) => self.suspend(),
            signal => {
                // After SIGTERM or similar signals, or the end of the supervisor, leave no processes
                // behind.
                self.has_supervisor = signal.is_some();
                self.summary.interrupted = true;
                self.exit_signal = Some(signal.unwrap_or(libc::SIGKILL));
                self.stop(Stop::Everything);
            }
        }
    }

    /// How many commands run that are not services.
    fn running_jobs(&self) -> usize {
        let running = self.runner.monitor().running().into_iter();
        running.filter(|command| self.services.phase(command.number).is_none()).count()
    }

    /// Suspends this process and all commands, until the user resumes them.
    fn suspend(&mut self) {
        let monitor = self.runner.monitor();
        monitor.set_suspended(true);
        self.progress.suspend();
        self.terminal.iter().for_each(|terminal| terminal.suspend());
        let _ = kill_process(getpid(), Signal::STOP);
        self.terminal.iter().for_each(|terminal| terminal.resume());
        monitor.set_suspended(false);
    }

    pub(super) fn on_output_error(&mut self, error: io::Error) {
        if error.kind() == io::ErrorKind::BrokenPipe {
            // Stop without a message, like any program whose reader is gone.
            self.exit_signal = Some(libc::SIGPIPE);
            self.is_output_closed = true;
        } else {
            self.stderr.line(format!("tripod: cannot write results: {error}"));
            self.error = Some(error);
        }
        self.stop(Stop::Running);
    }

    pub(super) fn stop(&mut self, how: Stop) {
        if self.stop >= Some(how) {
            return;
        }
        self.stop = Some(how);
        if how == Stop::Everything {
            self.checks.abandon();
            self.runner.stop(Drain::Now);
        } else if !self.dependencies.is_in_finale() {
            self.runner.close();
            for &number in self.submitted.keys() {
                self.runner.withdraw(number);
                // Services end after their users.
                if how == Stop::Running && self.services.phase(number).is_none() {
                    self.runner.cancel(number);
                }
            }
        }
    }

    /// Whether commands may start: the tasks that always run do so even after most stops.
    pub(super) fn may_start(&self) -> bool {
        match self.stop {
            None => true,
            Some(Stop::Feeding | Stop::Running) => self.dependencies.is_in_finale(),
            Some(Stop::Everything) => false,
        }
    }
}
