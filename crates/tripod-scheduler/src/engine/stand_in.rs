//! Polls tasks while all drivers are blocked in `block_in_place`.
//!
//! tokio then gives their workers to new threads, but those have no driver. A stand-in is a task of tokio that polls one
//! task, and calls the next stand-in. One is called when there is work and no driver to wake. If it runs while all drivers
//! are at work, the runtime has a thread more than there are drivers. Otherwise it ends at once.
//!
//! That would cost a busy scheduler a spawn for each time slice, so stand-ins are called only for a second after a long
//! poll. The [watchdog](super::watchdog) notices the first one. Most long polls only compute or are preempted, so the first
//! needless stand-in ends that second, unless the program is known to block in place. No model of loom has long polls.

use std::collections::HashSet;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};
use std::thread::{self, ThreadId};

use tripod_model::Priority;

use crate::engine::cell::{PollOutcome, Token};
use crate::engine::driver;
use crate::engine::shared::{SchedulerState, Shared};
use crate::queue::Executor;

/// For how many ticks of the watchdog a long poll counts.
const ARMED_TICKS: u32 = 100;

#[derive(Debug, Default)]
pub(crate) struct StandIns {
    /// Not set for a runtime with one thread, which has no `block_in_place`.
    shared: OnceLock<Weak<Shared>>,
    armed_ticks: AtomicU32,
    /// Whether one is spawned and has not begun.
    is_called: AtomicBool,
    expects_blocking: AtomicBool,
    /// The threads that had long polls. If there are more than drivers, `block_in_place` has moved a worker.
    threads: Mutex<HashSet<ThreadId>>,
}

impl StandIns {
    pub(crate) fn serve(&self, shared: &Arc<Shared>) {
        // Called once, when the scheduler is built.
        let _ = self.shared.set(Arc::downgrade(shared));
    }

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

    fn note_needless(&self) {
        if !self.expects_blocking.load(Relaxed) {
            // If all drivers block just now, the watchdog arms them again.
            self.armed_ticks.store(0, Relaxed);
        }
    }

    /// Called when there is work, and no driver sleeps.
    #[inline]
    pub(crate) fn call(&self) {
        if self.armed_ticks.load(Relaxed) > 0 && !self.is_called.load(SeqCst) {
            self.spawn();
        }
    }

    #[cold]
    fn spawn(&self) {
        let Some(shared) = self.shared.get().and_then(Weak::upgrade) else { return };
        if !self.is_called.swap(true, SeqCst) {
            let runtime = shared.runtime.clone();
            runtime.spawn(async move { stand_in(&shared) });
            // This takes the worker's next turn from it, so that other workers can steal it.
            runtime.spawn(async {});
        }
    }
}

impl Shared {
    pub(crate) fn call_stand_in(&self) {
        if self.has_work() {
            self.drivers.wake_one();
        }
    }
}

fn stand_in(shared: &Shared) {
    // A driver that begins to work after this calls another one, if it leaves tasks.
    shared.drivers.stand_ins.is_called.store(false, SeqCst);
    if !shared.drivers.are_all_working() {
        return shared.drivers.stand_ins.note_needless();
    }
    shared.drivers.stand_ins.expect_blocking();
    let token = take(shared);
    shared.call_stand_in();
    let Some(token) = token else { return };
    let poll = |current: &_| driver::poll(shared, current, token, shared.clock.now_ns());
    match shared.watchdog.watch(poll) {
        (PollOutcome::Pending, _) => {}
        (PollOutcome::Woken(token), _) => shared.wake(token),
        (PollOutcome::Postponed(token, delay_ns), now) => {
            if let Some(token) = shared.postpone(token, now, delay_ns) {
                shared.wake(token);
            }
        }
        (PollOutcome::Ended(ended, _), _) => shared.finalize_one(ended),
    }
}

/// Takes the most urgent task: one that a blocked driver has left, a woken one, or a new one.
fn take(shared: &Shared) -> Option<Token> {
    let top = |rows: u8| rows.checked_ilog2().map(|row| row as usize);
    let level = top(shared.work(SeqCst));
    let queues = shared.drivers.remotes().iter().map(|remote| &remote.run_queue);
    let stolen = queues.filter(|queue| top(queue.rows()) >= level).find_map(|queue| queue.steal());
    if let Some((_, token)) = stolen {
        return Some(token);
    }
    let (level, mut woken, mut starts) = (level?, None, Vec::new());
    shared.woken.take(level, 1, |token| woken = Some(token));
    woken.or_else(|| {
        shared.change(|SchedulerState { queue, effects, .. }, now| {
            queue.dispatch(now, Executor::Driver, Priority::ALL[level], 1, &mut starts, effects);
        });
        shared.begin(&starts.pop()?)
    })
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
