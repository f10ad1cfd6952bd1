//! Decides when to call a stand-in. A stand-in polls a task while all drivers are blocked in
//! `block_in_place`.
//!
//! When drivers block in place, tokio gives their workers to new threads, which have no driver. A
//! stand-in is a tokio task that polls one of the scheduler's tasks, and calls the next stand-in. A
//! stand-in is called when there is work and no driver to wake. If it gets to run while all drivers
//! are at work, the runtime must have more threads than there are drivers. Otherwise the stand-in
//! is not needed, and ends at once.
//!
//! Always calling stand-ins would cost a busy scheduler a spawn for each time slice. So they are
//! called only while they are *armed*, which is for a second after a long poll. The
//! [watchdog](crate::engine::watchdog) notices the first long poll. Most long polls only compute or
//! are preempted, so the first needless stand-in disarms them, unless the program is known to block
//! in place. No loom model has long polls.

use std::collections::HashSet;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::sync::{Mutex, PoisonError};
use std::thread::{self, ThreadId};

use tokio::runtime::Handle;

use crate::engine::job::Jobs;
use crate::heap::note_own_spawn;

/// After a long poll, stand-ins may be spawned for this many ticks of the watchdog. After that,
/// none is spawned until the next long poll.
const ARMED_TICKS: u32 = 100;

#[derive(Debug, Default)]
pub(crate) struct StandIns {
    /// Creates the job that a stand-in runs. It is not set for a runtime with one thread, which has
    /// no `block_in_place`.
    pub(crate) jobs: Jobs,
    armed_ticks: AtomicU32,
    /// Whether a stand-in has been spawned and has not begun yet.
    is_called: AtomicBool,
    expects_blocking: AtomicBool,
    /// The threads that had long polls. If there are more such threads than drivers,
    /// `block_in_place` has moved a worker.
    threads: Mutex<HashSet<ThreadId>>,
}

impl StandIns {
    /// Enables stand-ins (*arms* them), because the program uses `block_in_place`, or has no
    /// watchdog thread to detect that. From now on a needless stand-in does not disable them; only
    /// the ticks of the watchdog do.
    pub(crate) fn expect_blocking(&self) {
        self.expects_blocking.store(true, Relaxed);
        self.arm();
    }

    /// Records that this thread ran a long poll, and enables stand-ins for a while. Must be called
    /// on the thread that ran the poll.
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
        let _ = self.armed_ticks.try_update(Relaxed, Relaxed, |ticks| ticks.checked_sub(1));
    }

    pub(super) fn note_needless(&self) {
        if !self.expects_blocking.load(Relaxed) {
            // Disarm the stand-ins. If all drivers are about to block, the watchdog arms them
            // again.
            self.armed_ticks.store(0, Relaxed);
        }
    }

    /// Spawns a stand-in if stand-ins are enabled (*armed*), unless one was spawned and has not
    /// begun yet.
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
            note_own_spawn();
            runtime.spawn(async move { job() });
            // This empty task takes the worker's next turn away from the stand-in, so that other
            // workers can steal the stand-in.
            runtime.spawn(async {});
        }
    }

    /// Called by a stand-in when it begins. A driver that begins to work after this calls another
    /// stand-in, if it leaves tasks waiting.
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
