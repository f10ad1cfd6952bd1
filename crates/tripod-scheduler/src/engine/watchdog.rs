//! A thread that finds long polls while they last, since the worker that is blocked cannot report them.
//!
//! A thread that polls writes the task and a count into a [`CurrentPoll`]. The watchdog looks at those a hundred times a
//! second, and finds the same values again if a poll lasts. It sleeps while nothing is polled. The same thread watches
//! the heap of blocking tasks, and keeps the series of single tasks in the metrics up to date.
//!
//! No model of loom starts it, so the atomics are those of the standard library.

use std::collections::HashMap;
use std::panic::Location;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::thread::Thread;
use std::time::{Duration, Instant};

use crate::api::stats::LongPoll;
use crate::engine::shared::Shared;
use crate::engine::telemetry::NamedTasks;
use crate::heap::Heap;
use crate::queue::TaskId;

const TICK: Duration = Duration::from_millis(10);
/// After this many ticks without work, the thread sleeps. Then the series of the largest tasks are renewed, too.
const IDLE_TICKS: u32 = 20;
/// The log names the same place in the source at most this often.
const LOG_EVERY: Duration = Duration::from_secs(10);

/// What one thread polls. Only that thread writes it, and a torn reading is gone at the next tick.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(crate) struct CurrentPoll {
    task: AtomicU64,
    count: AtomicU64,
}

impl CurrentPoll {
    #[inline]
    pub(crate) fn begin(&self, task: TaskId) {
        self.count.store(self.count.load(Relaxed) + 1, Relaxed);
        self.task.store(task.get(), Relaxed);
    }

    #[inline]
    pub(crate) fn end(&self) {
        self.task.store(TaskId::NONE.get(), Relaxed);
    }

    fn read(&self) -> (TaskId, u64) {
        (TaskId::from_number(self.task.load(Relaxed)), self.count.load(Relaxed))
    }
}

#[derive(Debug)]
struct Watched {
    current: Arc<CurrentPoll>,
    seen: (TaskId, u64),
    /// When that poll was first seen, and for how many ticks since. Ticks leave out times in which the process was stopped.
    since: Instant,
    ticks: u32,
    is_reported: bool,
}

#[derive(Debug, Default)]
struct Polls {
    watched: Vec<Watched>,
    /// Those for threads without a driver: the unused ones, and how many are in use.
    spare: Vec<Arc<CurrentPoll>>,
    lent: usize,
    longest: Option<LongPoll>,
}

#[derive(Debug)]
pub(crate) struct Watchdog {
    report_after: Duration,
    thread: OnceLock<Thread>,
    is_asleep: AtomicBool,
    polls: Mutex<Polls>,
}

impl Watchdog {
    pub(crate) fn new(report_after: Duration) -> Self {
        Self {
            report_after,
            thread: OnceLock::new(),
            is_asleep: AtomicBool::new(false),
            polls: Mutex::default(),
        }
    }

    /// Starts the thread; false if the system refuses.
    pub(crate) fn start(&self, shared: &Arc<Shared>) -> bool {
        let shared = Arc::downgrade(shared);
        let thread = std::thread::Builder::new()
            .name("tripod-watchdog".to_owned())
            .spawn(move || watch(&shared));
        let thread = thread.inspect_err(|error| tracing::error!(%error, "cannot create a thread; tasks that block are not named"));
        thread.is_ok_and(|thread| self.thread.set(thread.thread().clone()).is_ok())
    }

    fn lock(&self) -> MutexGuard<'_, Polls> {
        self.polls.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a thread that polls.
    pub(crate) fn add(&self) -> Arc<CurrentPoll> {
        let current = Arc::<CurrentPoll>::default();
        let (seen, since) = (current.read(), Instant::now());
        self.lock().watched.push(Watched {
            current: Arc::clone(&current),
            seen,
            since,
            ticks: 0,
            is_reported: false,
        });
        current
    }

    /// Watches a poll on a thread without a driver.
    pub(crate) fn watch<R>(&self, poll: impl FnOnce(&CurrentPoll) -> R) -> R {
        /// Gives it back, even after a panic.
        struct Lent<'a>(&'a Watchdog, Arc<CurrentPoll>);
        impl Drop for Lent<'_> {
            fn drop(&mut self) {
                self.1.end();
                let mut polls = self.0.lock();
                polls.lent -= 1;
                polls.spare.push(Arc::clone(&self.1));
            }
        }
        let mut polls = self.lock();
        polls.lent += 1;
        let spare = polls.spare.pop();
        drop(polls);
        let lent = Lent(self, spare.unwrap_or_else(|| self.add()));
        self.wake();
        poll(&lent.1)
    }

    /// Called after a change that gives the thread work. The change must be sequentially consistent, or under the lock.
    #[inline]
    pub(crate) fn wake(&self) {
        if self.is_asleep.load(SeqCst) && self.is_asleep.swap(false, SeqCst) {
            self.end_sleep();
        }
    }

    pub(crate) fn end_sleep(&self) {
        self.thread.get().inspect(|thread| thread.unpark());
    }

    /// Keeps a poll that has ended if it is the longest so far.
    pub(crate) fn note(&self, poll: LongPoll) {
        let longest = &mut self.lock().longest;
        if longest.as_ref().is_none_or(|longest| longest.duration < poll.duration) {
            *longest = Some(poll);
        }
    }

    pub(crate) fn longest(&self) -> Option<LongPoll> {
        self.lock().longest.clone()
    }

    /// The tasks whose poll was reported and has not ended, and how long that has taken so far.
    pub(crate) fn blocking(&self) -> Vec<(TaskId, Duration)> {
        let polls = self.lock();
        let lasting =
            polls.watched.iter().filter(|it| it.is_reported && it.current.read() == it.seen);
        lasting.map(|it| (it.seen.0, it.since.elapsed())).collect()
    }

    /// Looks at all threads. Returns whether a poll has lasted for a tick, and the tasks to report now.
    fn look(&self) -> (bool, Vec<(TaskId, Duration)>) {
        let (now, mut is_any_long, mut new) = (Instant::now(), false, Vec::new());
        for watched in &mut self.lock().watched {
            let seen = watched.current.read();
            if seen != watched.seen || seen.0 == TaskId::NONE {
                (watched.seen, watched.since, watched.ticks, watched.is_reported) =
                    (seen, now, 0, false);
                continue;
            }
            (is_any_long, watched.ticks) = (true, watched.ticks.saturating_add(1));
            if TICK * watched.ticks >= self.report_after
                && !std::mem::replace(&mut watched.is_reported, true)
            {
                new.push((seen.0, now - watched.since));
            }
        }
        (is_any_long, new)
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        self.end_sleep();
    }
}

/// What the thread remembers between ticks.
#[derive(Default)]
struct Rounds {
    ticks: u32,
    idle_ticks: u32,
    logged: HashMap<&'static Location<'static>, Instant>,
    named: NamedTasks,
}

fn watch(shared: &Weak<Shared>) {
    let mut rounds = Rounds::default();
    while let Some(shared) = shared.upgrade().filter(|shared| !shared.termination.is_over()) {
        let sleeps = {
            // Tasks may end here, and their destructors may need the runtime.
            let _runtime = shared.runtime.enter();
            rounds.tick(&shared)
        };
        drop(shared);
        if sleeps { std::thread::park() } else { std::thread::sleep(TICK) }
    }
}

impl Rounds {
    /// Returns whether the thread may sleep until it is woken.
    fn tick(&mut self, shared: &Arc<Shared>) -> bool {
        let (is_any_long, new) = shared.watchdog.look();
        shared.drivers.stand_ins.tick(is_any_long);
        if is_any_long {
            // A blocked driver cannot hand in the tasks that it has completed.
            shared.finalize_all();
            shared.call_stand_in();
        }
        let has_new = !new.is_empty();
        for poll in new.into_iter().filter_map(|(id, duration)| shared.long_poll(id, duration)) {
            self.report(shared, poll);
        }
        let has_blocking = || shared.heap.as_ref().is_some_and(Heap::has_blocking);
        if has_blocking() {
            shared.watch_blocking_heap();
        }
        let is_busy =
            || shared.drivers.is_any_working() || has_blocking() || shared.watchdog.lock().lent > 0;
        self.ticks = self.ticks.wrapping_add(1);
        self.idle_ticks = if is_busy() { 0 } else { self.idle_ticks + 1 };
        if has_new || self.ticks.is_multiple_of(IDLE_TICKS) {
            shared.telemetry.name_tasks(shared, &mut self.named);
        }
        if self.idle_ticks < IDLE_TICKS {
            return false;
        }
        shared.telemetry.name_tasks(shared, &mut self.named);
        self.idle_ticks = 0;
        shared.watchdog.is_asleep.store(true, SeqCst);
        !is_busy() && !self.named.has_pending()
    }

    fn report(&mut self, shared: &Shared, poll: LongPoll) {
        let LongPoll { id, kind, location, duration } = &poll;
        if self.logged.get(location).is_none_or(|logged| logged.elapsed() >= LOG_EVERY) {
            self.logged.insert(location, Instant::now());
            tracing::warn!(task = %id, kind = kind.as_deref(), %location, ?duration, "a task blocks its thread");
        }
        shared.send_long_poll(poll);
    }
}
