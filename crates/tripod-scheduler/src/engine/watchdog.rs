//! Finds long polls while they last, since the worker that is blocked cannot report them.
//!
//! A thread that polls writes the task and a count into a [`CurrentPoll`]. The
//! [patrol](super::patrol) makes the watchdog read these values a hundred times a second. If they
//! have not changed, the same poll is still running.
//!
//! No loom model starts the watchdog, so this module uses the atomics of the standard library.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::Thread;
use std::time::{Duration, Instant};

use crate::queue::TaskId;
use crate::reports::stats::LongPoll;

/// How often the watchdog checks the polling threads.
pub(crate) const TICK: Duration = Duration::from_millis(10);

/// The task that one thread is polling, and a count of that thread's polls. Only that thread writes
/// these values. An inconsistent reading is corrected at the next tick.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(crate) struct CurrentPoll {
    task: AtomicU64,
    count: AtomicU64,
    /// Whether a thread without a driver uses this record for a poll.
    is_lent: AtomicBool,
}

/// A record that a thread without a driver keeps between its polls.
struct OwnRecord {
    watchdog: u64,
    current: Arc<CurrentPoll>,
}

thread_local! {
    /// Each poll takes a reference to its record, and that of an `Rc` costs no atomic operation.
    static OWN_RECORDS: RefCell<Vec<Rc<OwnRecord>>> = const { RefCell::new(Vec::new()) };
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
    /// When the poll in `seen` was first seen. `ticks` counts the ticks since then, and so leaves
    /// out times in which the process was suspended.
    since: Instant,
    ticks: u32,
    is_reported: bool,
}

#[derive(Debug, Default)]
struct Polls {
    watched: Vec<Watched>,
    longest: Option<LongPoll>,
}

#[derive(Debug)]
pub(crate) struct Watchdog {
    /// Tells this watchdog from those of other schedulers.
    number: u64,
    report_after: Duration,
    thread: OnceLock<Thread>,
    is_asleep: AtomicBool,
    polls: Mutex<Polls>,
}

impl Watchdog {
    pub(crate) fn new(report_after: Duration) -> Self {
        static NUMBERS: AtomicU64 = AtomicU64::new(0);
        Self {
            number: NUMBERS.fetch_add(1, Relaxed),
            report_after,
            thread: OnceLock::new(),
            is_asleep: AtomicBool::new(false),
            polls: Mutex::default(),
        }
    }

    /// Sets the thread that [`wake`](Self::wake) unparks. Called once.
    pub(crate) fn set_thread(&self, thread: Thread) {
        let _ = self.thread.set(thread);
    }

    /// Notes that the watchdog's thread is about to park. It must check for work once more before
    /// it does.
    pub(crate) fn fall_asleep(&self) {
        self.is_asleep.store(true, SeqCst);
    }

    /// Whether a thread without a driver polls a task.
    pub(crate) fn has_driverless_poll(&self) -> bool {
        self.lock().watched.iter().any(|watched| watched.current.is_lent.load(SeqCst))
    }

    fn lock(&self) -> MutexGuard<'_, Polls> {
        self.polls.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts watching one more polling thread. Returns the record into which that thread writes
    /// the task that it polls.
    pub(crate) fn add(&self) -> Arc<CurrentPoll> {
        let current = Arc::<CurrentPoll>::default();
        let seen = current.read();
        let since = Instant::now();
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
    #[inline]
    pub(crate) fn watch<R>(&self, poll: impl FnOnce(&CurrentPoll) -> R) -> R {
        /// Frees the record, even after a panic.
        struct Lent<'a>(&'a CurrentPoll);
        impl Drop for Lent<'_> {
            #[inline]
            fn drop(&mut self) {
                self.0.end();
                self.0.is_lent.store(false, Relaxed);
            }
        }
        let find = |records: &RefCell<Vec<Rc<OwnRecord>>>| {
            let is_free = |own: &&Rc<OwnRecord>| {
                own.watchdog == self.number && !own.current.is_lent.load(Relaxed)
            };
            records.borrow().iter().find(is_free).cloned()
        };
        let own =
            OWN_RECORDS.try_with(find).ok().flatten().unwrap_or_else(|| self.add_own_record());
        let lent = Lent(&own.current);
        lent.0.is_lent.store(true, SeqCst);
        self.wake();
        poll(lent.0)
    }

    #[cold]
    fn add_own_record(&self) -> Rc<OwnRecord> {
        // Forget the records of threads and of watchdogs that have ended.
        self.lock().watched.retain(|watched| Arc::strong_count(&watched.current) > 1);
        let own = Rc::new(OwnRecord { watchdog: self.number, current: self.add() });
        // This fails on a thread that is ending, which then uses the record only once.
        let _ = OWN_RECORDS.try_with(|records| {
            let mut records = records.borrow_mut();
            records.retain(|own| Arc::strong_count(&own.current) > 1);
            records.push(Rc::clone(&own));
        });
        own
    }

    /// Wakes the watchdog's thread if it sleeps. Call this after a change that gives the thread
    /// work. The change must be sequentially consistent, or made under the lock.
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

    /// The tasks whose poll was reported and has not ended, and how long each poll has taken so
    /// far.
    pub(crate) fn blocking(&self) -> Vec<(TaskId, Duration)> {
        let polls = self.lock();
        let lasting =
            polls.watched.iter().filter(|it| it.is_reported && it.current.read() == it.seen);
        lasting.map(|it| (it.seen.0, it.since.elapsed())).collect()
    }

    /// Checks all polling threads. Returns whether a poll has lasted for a tick, and the tasks to
    /// report now.
    pub(crate) fn look(&self) -> (bool, Vec<(TaskId, Duration)>) {
        let now = Instant::now();
        let mut is_any_long = false;
        let mut new = Vec::new();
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
