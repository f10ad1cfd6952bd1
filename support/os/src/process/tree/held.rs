//! Keeps some processes of a command stopped while the others run.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::Tree;
use crate::process::table::Process;

/// How often held processes are measured. Only a signal from outside can change them.
const READ_EVERY: Duration = Duration::from_millis(500);

/// A larger process may have work of its own beside its held child. The shell of libtool takes
/// 3 MiB.
const WAITER_BYTES_MAX: u64 = 4 << 20;

#[derive(Debug, Default)]
pub(super) struct HeldProcesses {
    pids: BTreeSet<i32>,
    watching_parents: BTreeSet<i32>,
    /// When the held processes were last measured; `None` if they may have changed since.
    read: Option<Instant>,
}

impl HeldProcesses {
    pub(super) fn includes(&self, pid: i32) -> bool {
        self.pids.contains(&pid)
    }
}

impl Tree {
    /// Stops exactly these processes, and continues those that an earlier call has stopped. Repeat
    /// the call after each measurement: as in a [pause](Self::pause), a process is stopped only at
    /// a safe moment.
    ///
    /// `watching_parents` are parents that would notice the stop of a child, as a shell with job
    /// control does. They stop before their children, and continue after them.
    pub fn hold(&mut self, pids: &BTreeSet<i32>, watching_parents: BTreeSet<i32>) {
        self.held.pids = pids | &watching_parents;
        self.held.watching_parents = watching_parents;
        self.stop(|process| !process.is_stopped());
        if !self.run_state.is_paused() {
            self.stops.release(|pid| !self.held.includes(pid));
        }
    }

    pub fn is_held(&self, pid: i32) -> bool {
        self.held.includes(pid)
    }

    /// Stops the held processes again, after the whole command was continued.
    pub fn hold_again(&mut self) {
        self.held.read = None;
        self.stops.forget_continued();
        self.stop(|_| true);
    }

    fn stop(&mut self, may_run: impl Fn(&Process) -> bool) {
        let due = self.processes.all.iter().filter(|it| self.is_held(it.pid) && may_run(it));
        let mut running = Vec::new();
        for (pid, parent) in Vec::from_iter(due.map(|it| (it.pid, it.parent()))) {
            let parent = Some(parent).filter(|it| self.held.watching_parents.contains(it));
            if parent.is_some_and(|it| running.contains(&it))
                || self.stop_below(parent, pid).is_err()
            {
                running.push(pid);
            }
        }
    }

    /// The processes that need not be measured now: the held ones, and shells and the like that
    /// only wait for one of them.
    pub(super) fn unchanged_processes(&mut self) -> BTreeMap<i32, Process> {
        let mut unchanged = BTreeMap::new();
        if self.held.read.is_none_or(|read| read.elapsed() >= READ_EVERY) {
            self.held.read = Some(Instant::now());
            return unchanged;
        }
        for process in self.processes.all.iter().rev() {
            let only_waits = !process.is_busy()
                && !process.is_stopped()
                && process.used_bytes() < WAITER_BYTES_MAX
                && matches!(process.children[..], [child] if unchanged.contains_key(&child));
            if only_waits || (process.is_stopped() && self.is_held(process.pid)) {
                unchanged.insert(process.pid, process.clone());
            }
        }
        unchanged
    }
}
