//! The drivers of a scheduler, as other threads see them: which ones sleep, and how to wake them.
//!
//! A thread that adds work calls [`DriverPool::wake_one`] afterwards. A driver without work first
//! registers as a sleeper and then checks for work once more. Fences between the two steps on each
//! side ensure that at least one side notices the other.

#[cfg(all(test, loom))]
mod model;
mod stand_ins;

use std::future::poll_fn;
use std::task::Poll;

use tokio::runtime::{Handle, RuntimeMetrics};
use tokio::sync::Notify;
use tokio::task::yield_now;
use tripod_model::Priority;

use crate::engine::completion_ring::CompletionRing;
use crate::engine::run_queue::RunQueue;
use crate::heap::note_own_spawn;
use crate::sync::{AtomicBool, AtomicUsize, CachePadded, Mutex, Ordering, fence, lock};
use stand_ins::StandIns;

/// The part of a driver that other threads access.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(crate) struct Remote {
    pub(crate) run_queue: RunQueue,
    pub(crate) completed: CompletionRing,
    notify: Notify,
}

#[derive(Debug)]
pub(crate) struct DriverPool {
    remotes: Box<[Remote]>,
    sleepers: Mutex<Vec<usize>>,
    sleeping: AtomicUsize,
    /// How many drivers are polling tasks now.
    working: CachePadded<AtomicUsize>,
    /// Whether a driver is searching for work. If so, no other driver has to be woken.
    is_searching: AtomicBool,
    /// Whether a driver was woken [in turn](Self::wake_for), and no driver has begun to work since.
    is_in_turn: AtomicBool,
    pub(crate) stand_ins: StandIns,
    runtime: Handle,
    workers: RuntimeMetrics,
}

impl DriverPool {
    pub(crate) fn new(drivers: usize, runtime: Handle) -> Self {
        Self {
            remotes: (0..drivers).map(|_| Remote::default()).collect(),
            sleepers: Mutex::new(Vec::with_capacity(drivers)),
            sleeping: AtomicUsize::new(0),
            working: CachePadded(AtomicUsize::new(0)),
            is_searching: AtomicBool::new(false),
            is_in_turn: AtomicBool::new(false),
            stand_ins: StandIns::default(),
            workers: runtime.metrics(),
            runtime,
        }
    }

    #[cfg(feature = "tower")]
    pub(crate) fn runtime_metrics(&self) -> &RuntimeMetrics {
        &self.workers
    }

    pub(crate) fn remotes(&self) -> &[Remote] {
        &self.remotes
    }

    /// Wakes a driver, unless one is already searching. If no driver sleeps, all may be blocked, so
    /// a stand-in is called.
    #[inline]
    pub(crate) fn wake_one(&self) {
        // Pairs with the fences in `add_sleeper` and `stop_search`.
        fence(Ordering::SeqCst);
        self.wake_helper();
    }

    /// Like [`wake_one`](Self::wake_one), for one task. Unless that is urgent, the driver runs *in
    /// turn*: on the calling worker, after its current poll, as a task of `tokio::spawn` would. A
    /// caller that awaits the task then involves no other thread.
    #[inline]
    pub(crate) fn wake_for(&self, priority: Priority) {
        if priority > Priority::Normal || self.is_in_turn.load(Ordering::Relaxed) {
            return self.wake_one();
        }
        // As in `wake_one`.
        fence(Ordering::SeqCst);
        if self.sleeping.load(Ordering::Relaxed) == 0 {
            self.call_stand_in();
        } else if !self.is_searching.load(Ordering::Relaxed) {
            self.is_in_turn.store(true, Ordering::Relaxed);
            self.wake_sleeper();
        }
    }

    /// Called for each further task, which must not wait for the turn of a driver that may be stuck
    /// behind a long poll.
    #[inline]
    pub(crate) fn hurry(&self) {
        if self.is_in_turn.load(Ordering::Relaxed) {
            self.wake_sleeper();
            self.wake_runtime();
        }
    }

    /// Like [`wake_one`](Self::wake_one), for a driver that is about to poll one task while it
    /// holds further tasks. The driver must have run a fence after it took these tasks.
    #[inline]
    pub(crate) fn wake_helper(&self) {
        if self.sleeping.load(Ordering::Relaxed) == 0 {
            self.hurry();
            self.call_stand_in();
        } else if !self.is_searching.load(Ordering::Relaxed) {
            self.wake_sleeper();
            self.wake_runtime();
        }
    }

    /// Spawns a stand-in if the drivers may all be blocked. A stand-in is an extra tokio task that
    /// polls one task in their place.
    #[inline]
    pub(crate) fn call_stand_in(&self) {
        self.stand_ins.call(&self.runtime);
    }

    /// Called when a stand-in (an extra tokio task that polls in place of blocked drivers) begins.
    /// Returns true if all drivers are busy, so that it is needed. The answer also decides whether
    /// further stand-ins are spawned.
    pub(crate) fn begin_stand_in(&self) -> bool {
        self.stand_ins.note_begin();
        let is_needed = self.are_all_working();
        if is_needed {
            self.stand_ins.expect_blocking()
        } else {
            self.stand_ins.note_needless()
        }
        is_needed
    }

    #[cold]
    fn wake_sleeper(&self) {
        let sleeper = {
            let mut sleepers = lock(&self.sleepers);
            let sleeper = sleepers.pop();
            self.sleeping.store(sleepers.len(), Ordering::Relaxed);
            sleeper
        };
        if let Some(number) = sleeper {
            self.remotes[number].notify.notify_one();
        }
    }

    /// Makes tokio wake a worker, if the calling thread is within the scheduler's runtime. A task
    /// that a worker wakes gets that worker's LIFO slot, from which no other worker can steal it.
    /// So this spawns two empty tokio tasks. The first pushes the task in the slot into the queue
    /// from which all workers steal. The second causes the wake-up.
    #[cold]
    fn wake_runtime(&self) {
        self.is_in_turn.store(false, Ordering::Relaxed);
        if Handle::try_current().is_ok_and(|current| current.id() == self.runtime.id()) {
            note_own_spawn();
            self.runtime.spawn(async {});
            self.runtime.spawn(async {});
        }
    }

    /// Counts the calling driver as polling tasks. Also wakes a parked worker of the runtime if
    /// another driver is awake but has no worker to run on.
    pub(crate) fn start_work(&self) {
        if self.is_in_turn.load(Ordering::Relaxed) {
            self.is_in_turn.store(false, Ordering::Relaxed);
        }
        let working = self.working.0.fetch_add(1, Ordering::SeqCst) + 1;
        let is_awaited = working + self.sleeping.load(Ordering::Relaxed) < self.remotes.len();
        if is_awaited && self.has_parked_worker() {
            // Another driver is awake but does not poll yet. It may wait for this very worker while
            // other workers sleep, because tokio lets a worker sleep if enough others are
            // searching.
            self.wake_runtime();
        }
    }

    fn has_parked_worker(&self) -> bool {
        let mut workers = 0..self.workers.num_workers();
        workers.any(|worker| !self.workers.worker_park_unpark_count(worker).is_multiple_of(2))
    }

    pub(crate) fn stop_work(&self) {
        self.working.0.fetch_sub(1, Ordering::Relaxed);
    }

    pub(crate) fn is_any_working(&self) -> bool {
        self.working.0.load(Ordering::SeqCst) > 0
    }

    fn are_all_working(&self) -> bool {
        self.working.0.load(Ordering::SeqCst) == self.remotes.len()
    }

    pub(crate) fn wake_all(&self) {
        for _ in 0..self.remotes.len() {
            self.wake_sleeper();
        }
        self.wake_runtime();
    }

    /// Registers the calling driver as the one that searches for work; false if there is one
    /// already.
    pub(crate) fn start_search(&self) -> bool {
        !self.is_searching.load(Ordering::Relaxed)
            && !self.is_searching.swap(true, Ordering::SeqCst)
    }

    /// Ends the search. The driver must check for work once more before it sleeps.
    pub(crate) fn stop_search(&self) {
        self.is_searching.store(false, Ordering::SeqCst);
        fence(Ordering::SeqCst);
    }

    /// Registers a driver as a sleeper. It must check for work once more before it sleeps.
    pub(crate) fn add_sleeper(&self, number: usize) {
        let mut sleepers = lock(&self.sleepers);
        sleepers.push(number);
        self.sleeping.store(sleepers.len(), Ordering::SeqCst);
        drop(sleepers);
        fence(Ordering::SeqCst);
    }

    /// Removes a driver that does not sleep after all. If it was woken already, its next sleep ends
    /// at once.
    pub(crate) fn remove_sleeper(&self, number: usize) {
        let mut sleepers = lock(&self.sleepers);
        sleepers.retain(|sleeper| *sleeper != number);
        self.sleeping.store(sleepers.len(), Ordering::Relaxed);
    }

    /// Whether all drivers are awake.
    pub(crate) fn are_all_awake(&self) -> bool {
        self.sleeping.load(Ordering::Relaxed) == 0
    }

    /// Lets the runtime run other tasks, and continues.
    ///
    /// With several workers this does not use `yield_now`. After `yield_now`, tokio resumes a task
    /// only when its worker has nothing else to do, and no other worker can take the task over. A
    /// long poll of another driver on this worker would then block this driver. The driver could
    /// also be resumed during its sleep, where it cannot be woken.
    pub(crate) async fn yield_to_runtime(&self) {
        if self.remotes.len() == 1 {
            return yield_now().await;
        }
        let mut is_back = false;
        poll_fn(|cx| {
            if std::mem::replace(&mut is_back, true) {
                return Poll::Ready(());
            }
            cx.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }

    /// Sleeps until this driver is woken.
    pub(crate) async fn sleep(&self, number: usize) {
        self.remotes[number].notify.notified().await;
        // The wake-up may have been for an earlier sleep. The driver would then still be
        // registered, and would be woken in place of another driver.
        self.remove_sleeper(number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_driver_that_an_old_call_has_woken_does_not_count_as_a_sleeper() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let drivers = DriverPool::new(2, runtime.handle().clone());
        drivers.add_sleeper(1);
        drivers.add_sleeper(0);
        drivers.wake_one();
        // Driver 0 has found work by itself, and so does not sleep.
        drivers.remove_sleeper(0);
        drivers.add_sleeper(0);
        runtime.block_on(drivers.sleep(0));
        let sleepers: Vec<usize> = lock(&drivers.sleepers).clone();
        assert_eq!(sleepers, [1]);
    }
}
