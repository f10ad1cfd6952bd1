//! A started command, and who keeps it from running: the ledger, the user or the terminal.

use std::io;
use std::time::{Duration, Instant};

use tripod_os::process::job_terminal::JobTerminal;
use tripod_os::process::tree::Tree;

use super::jobserver::Jobserver;

/// After a count of shared pages, the next one waits this many times as long as it took.
const COUNT_PAUSE_FACTOR: u32 = 50;

#[derive(Debug)]
pub(super) struct StartedCommand {
    pub(super) pid: i32,
    pub(super) tree: Tree,
    pub(super) jobserver: Option<Jobserver>,
    terminal: Option<JobTerminal>,
    started: Instant,
    /// Since when the ledger has paused the command.
    paused: Option<Instant>,
    /// Since when the user has stopped the command.
    pub(super) suspended: Option<Instant>,
    /// How long the command was stopped for either reason.
    stopped_for: Duration,
    /// When the command was asked to end.
    pub(super) signalled: Option<Instant>,
    /// When shared pages may be counted again.
    count_due: Instant,
}

impl StartedCommand {
    pub(super) fn new(pid: i32, jobserver: Option<Jobserver>) -> Self {
        let now = Instant::now();
        Self {
            pid,
            tree: Tree::of_all_children(now),
            jobserver,
            terminal: JobTerminal::open(),
            started: now,
            paused: None,
            suspended: None,
            stopped_for: Duration::ZERO,
            signalled: None,
            count_due: now,
        }
    }

    /// Measures the command. Before it reports a new peak, it counts shared pages once.
    ///
    /// # Errors
    /// If the system lacks a resource.
    pub(super) fn measure(&mut self) -> io::Result<()> {
        self.tree.measure(Instant::now())?;
        let now = Instant::now();
        if self.tree.is_at_new_peak() && self.tree.pids().len() > 1 && now >= self.count_due {
            self.tree.count_shared_pages_once(now)?;
            self.count_due = now + now.elapsed() * COUNT_PAUSE_FACTOR;
        }
        if self.tree.has_stopped_process() {
            self.lend_terminal();
        }
        Ok(())
    }

    pub(super) fn is_paused(&self) -> bool {
        self.paused.is_some()
    }

    /// Pauses the command, again at each turn, since `fg` continues it. Returns whether the pause begins now.
    pub(super) fn pause(&mut self) -> bool {
        let (now, begins) = (Instant::now(), self.paused.is_none());
        self.paused.get_or_insert(now);
        self.tree.pause(now);
        begins
    }

    /// Lets the command go on, unless the user has stopped it. Returns the length of the pause if that ends now.
    pub(super) fn resume(&mut self) -> Option<Duration> {
        if self.suspended.is_none() {
            self.tree.resume(Instant::now());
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

    /// Call this when a process of the command is stopped, perhaps because it has used the terminal. Returns whether
    /// the terminal was lent.
    pub(super) fn lend_terminal(&mut self) -> bool {
        let runs = !self.is_paused() && self.suspended.is_none();
        runs && self.terminal.as_mut().is_some_and(|terminal| terminal.lend(self.pid))
    }

    pub(super) fn end_suspension(&mut self) {
        if let Some(since) = self.suspended.take().filter(|_| !self.is_paused()) {
            self.stopped_for += since.elapsed();
        }
    }

    /// Continues the processes that outlive the command, and returns how long it has run without its pauses.
    pub(super) fn finish(&mut self) -> Duration {
        self.resume();
        self.tree.resume(Instant::now());
        self.started.elapsed().saturating_sub(self.stopped_for)
    }
}
