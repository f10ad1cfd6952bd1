//! A started command, and who keeps it from running: the ledger, the user or the terminal.

use std::time::{Duration, Instant};

use tripod_os::process::job_terminal::JobTerminal;
use tripod_os::signal::Signal;

use super::jobserver::Jobserver;
use super::usage::{Usage, signal_all};

/// How often SIGCONT is sent, since it can miss a process.
const CONTINUES: u8 = 3;

#[derive(Debug)]
pub(super) struct Attempt {
    pub(super) pid: i32,
    pub(super) started: Instant,
    pub(super) usage: Usage,
    pub(super) jobserver: Option<Jobserver>,
    pub(super) terminal: Option<JobTerminal>,
    /// Since when the ledger has paused it.
    pub(super) paused: Option<Instant>,
    /// Since when the user has stopped it.
    pub(super) suspended: Option<Instant>,
    /// How long it has stood still for either reason.
    pub(super) still: Duration,
    pub(super) continues_left: u8,
    /// When it was asked to end.
    pub(super) signalled: Option<Instant>,
}

impl Attempt {
    pub(super) fn new(
        pid: i32,
        jobserver: Option<Jobserver>,
        terminal: Option<JobTerminal>,
    ) -> Self {
        Self {
            pid,
            started: Instant::now(),
            usage: Usage::default(),
            jobserver,
            terminal,
            paused: None,
            suspended: None,
            still: Duration::ZERO,
            continues_left: 0,
            signalled: None,
        }
    }

    /// Lets a paused command go on. Returns for how long it was paused, the first time.
    pub(super) fn resume(&mut self) -> Option<Duration> {
        let paused = self.paused.take().map(|since| since.elapsed());
        if let Some(paused) = paused {
            (self.still, self.continues_left) = (self.still + paused, CONTINUES);
        }
        if self.continues_left > 0 && self.suspended.is_none() {
            self.continues_left -= 1;
            signal_all(Signal::CONT);
        }
        paused
    }

    /// For a command of which a process may be stopped because it has used the terminal.
    pub(super) fn lend_terminal(&mut self) -> bool {
        let runs = self.paused.is_none() && self.suspended.is_none();
        runs && self.terminal.as_mut().is_some_and(|terminal| terminal.lend(self.pid))
    }

    pub(super) fn end_suspension(&mut self) {
        if let Some(since) = self.suspended.take().filter(|_| self.paused.is_none()) {
            self.still += since.elapsed();
        }
    }
}
