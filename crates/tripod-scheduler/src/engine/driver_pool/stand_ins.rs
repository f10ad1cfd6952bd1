//! Decides when a stand-in is called, which polls a task while all drivers are blocked in `block_in_place`.
//!
//! tokio then gives their workers to new threads, but those have no driver. A stand-in is a task of tokio that polls one
//! task, and calls the next stand-in. One is called when there is work and no driver to wake. If it runs while all drivers
//! are at work, the runtime has a thread more than there are drivers. Otherwise it ends at once.
//!
//! That would cost a busy scheduler a spawn for each time slice, so stand-ins are called only for a second after a long
//! poll. The [watchdog](crate::engine::watchdog) notices the first one. Most long polls only compute or are preempted, so the first
//! needless stand-in ends that second, unless the program is known to block in place. No model of loom has long polls.

use std::collections::HashSet;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::sync::{Mutex, PoisonError};
use std::thread::{self, ThreadId};

use tokio::runtime::Handle;

use crate::engine::job::Jobs;

/// For how many ticks of the watchdog a long poll counts.
const ARMED_TICKS: u32 = 100;

#[derive(Debug, Default)]
pub(crate) struct StandIns {
    /// Not set for a runtime with one thread, which has no `block_in_place`.
    pub(crate) jobs: Jobs,
    armed_ticks: AtomicU32,
    /// Whether one is spawned and has not begun.
    is_called: AtomicBool,
    expects_blocking: AtomicBool,
    /// The threads that had long polls. If there are more than drivers, `block_in_place` has moved a worker.
    threads: Mutex<HashSet<ThreadId>>,
}

impl StandIns {
    /// Arms them, and lets only ticks disarm them from now on.
    pub(crate) fn expect_blocking(&self) {
        self.expects_blocking.store(true, Relaxed);
        self.arm();
    }

    /// Called on the thread of that poll.
    pub(crate) fn note_long_poll(&self, drivers: usize) {
        if !self.expects_blocking.load(Relaxed) {
            let mut threads = self.threads.lock().unwrap_or_else(PoisonError::into_inner);
            threads.insert(thread::current().id());
            self.expects_blocking.fetch_or(threads.len() > drivers, Relaxed);
        }
        self.arm();
    }

    fn arm(&self) {
        self.armed_ticks.store(ARMED_TICKS, Relaxed);
    }

    pub(crate) fn tick(&self, is_any_long: bool) {
        if is_any_long {
            return self.arm();
        }
        let _ = self.armed_ticks.fetch_update(Relaxed, Relaxed, |ticks| ticks.checked_sub(1));
    }

    pub(super) fn note_needless(&self) {
        if !self.expects_blocking.load(Relaxed) {
            // If all drivers block just now, the watchdog arms them again.
            self.armed_ticks.store(0, Relaxed);
        }
    }

    /// Called when there is work, and no driver sleeps.
    #[inline]
    pub(super) fn call(&self, runtime: &Handle) {
        if self.armed_ticks.load(Relaxed) > 0 && !self.is_called.load(SeqCst) {
            self.spawn(runtime);
        }
    }

    #[cold]
    fn spawn(&self, runtime: &Handle) {
        let Some(job) = self.jobs.next() else { return };
        if !self.is_called.swap(true, SeqCst) {
            runtime.spawn(async move { job() });
            // This takes the worker's next turn from it, so that other workers can steal it.
            runtime.spawn(async {});
        }
    }

    /// Called by a stand-in when it begins. A driver that begins to work after this calls another one, if it leaves tasks.
    pub(super) fn note_begin(&self) {
        self.is_called.store(false, SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stays_armed(stand_ins: &StandIns) -> bool {
        assert_eq!(stand_ins.armed_ticks.load(Relaxed), ARMED_TICKS);
        stand_ins.note_needless();
        stand_ins.armed_ticks.load(Relaxed) > 0
    }

    #[test]
    fn a_long_poll_costs_one_needless_stand_in_until_a_worker_has_moved_to_another_thread() {
        let stand_ins = StandIns::default();
        for _ in 0..3 {
            stand_ins.note_long_poll(1);
            assert!(!stays_armed(&stand_ins));
        }
        thread::scope(|scope| _ = scope.spawn(|| stand_ins.note_long_poll(1)));
        assert!(stays_armed(&stand_ins));
    }

    #[test]
    fn without_a_watchdog_they_stay_armed() {
        let stand_ins = StandIns::default();
        stand_ins.expect_blocking();
        assert!(stays_armed(&stand_ins));
    }
}
