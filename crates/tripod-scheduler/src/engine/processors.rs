//! Finds out whether the process leaves processors idle.
//!
//! The measure is the number of threads that are ready to run. Processor time would mislead on a
//! busy machine, where a thread that computes gets little of it. A runtime may have fewer workers
//! than there are processors, so its workers count too.
//!
//! No loom model has a budget with a limit, so this module uses the locks of the standard library.

use std::sync::{Mutex, PoisonError};

use tokio::runtime::Handle;
use tripod_memory::heap::waiting_threads;
use tripod_os::{fast_clock, own_threads};

use crate::engine::watchdog::TICK;
use crate::queue::nanos;

/// Counting the threads may take one in this many parts of the time, after a burst of [`BURST_NS`].
const COST_PARTS: u64 = 32;
const BURST_NS: u64 = 20_000_000;

#[derive(Debug)]
pub(crate) struct Processors {
    count: usize,
    looks: Mutex<Looks>,
}

#[derive(Debug, Default)]
struct Looks {
    runnable: usize,
    /// How many tasks were at work when the threads were counted.
    working: usize,
    /// When the time that counting has taken so far is earned back.
    earned_ns: u64,
    /// How often the workers had parked or woken at the last look, and when that number was last
    /// seen to change.
    parks: u64,
    parked_ns: u64,
}

impl Processors {
    pub(crate) fn new(count: usize) -> Self {
        Self { count, looks: Mutex::default() }
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// How many threads beside the calling one run or are ready to run; 0 where the system does not
    /// say. `working` gives the number of tasks that are being polled or await work that they have
    /// handed off. When counting would cost too much, each further task counts as one more thread.
    pub(crate) fn runnable_threads(&self, working: impl Fn() -> usize) -> usize {
        let mut looks = self.looks.lock().unwrap_or_else(PoisonError::into_inner);
        let began_ns = fast_clock::now_ns();
        if looks.earned_ns <= began_ns + BURST_NS * COST_PARTS {
            let before = working();
            let Some(runnable) = own_threads::others_runnable() else { return 0 };
            (looks.runnable, looks.working) = (runnable, before.min(working()));
            // The thread can lose its processor while it counts, which is no cost of counting.
            let took_ns = fast_clock::now_ns().saturating_sub(began_ns).min(nanos(TICK) / 4);
            looks.earned_ns = looks.earned_ns.max(began_ns) + took_ns * COST_PARTS;
        }
        // A thread that waits in the allocator would compute if it could.
        (looks.runnable + working()).saturating_sub(looks.working) + waiting_threads()
    }

    /// How many threads compute for the `working` tasks, if that can be one for each processor;
    /// otherwise their number. Other work of the process does not count, since it need not keep
    /// tasks from waiting side by side.
    pub(crate) fn busy_with(&self, working: impl Fn() -> usize) -> usize {
        let tasks = working();
        if tasks < self.count { tasks } else { tasks.min(self.runnable_threads(working)) }
    }

    /// Whether a worker of the runtime sleeps for lack of work, or has done so a moment ago.
    pub(crate) fn has_idle_worker(&self, runtime: &Handle) -> bool {
        let metrics = runtime.metrics();
        let counts = (0..metrics.num_workers()).map(|it| metrics.worker_park_unpark_count(it));
        // The count of a parked worker is odd.
        let (parks, is_parked) =
            counts.fold((0, false), |(sum, any), it| (sum + it, any || it % 2 == 1));
        let mut looks = self.looks.lock().unwrap_or_else(PoisonError::into_inner);
        let now_ns = fast_clock::now_ns();
        if std::mem::replace(&mut looks.parks, parks) != parks {
            looks.parked_ns = now_ns;
        }
        is_parked || now_ns < looks.parked_ns + nanos(TICK)
    }
}
