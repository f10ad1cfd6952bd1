//! The scrubber: one thread for all pools of the process that use it. It checks blocks that are
//! rarely read before they accumulate too much damage.
//!
//! The thread starts with the first pool and ends with the last. [`ScrubSchedule`] determines how
//! much is due, without reading a clock.

use std::io;
use std::panic::{self, AssertUnwindSafe};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};

use super::pool::ProtectedPoolState;

/// The default rate: a pass over 1 GiB takes 30 seconds. A pass over a smaller pool also takes 30
/// seconds, because of `PASS_MIN`.
pub(super) const BYTES_PER_SECOND: u64 = (1 << 30) / 30;
const PASS_MIN: Duration = Duration::from_secs(30);

/// The shortest sleep. The work that becomes due meanwhile takes about a millisecond.
const SLEEP_MIN: Duration = Duration::from_millis(250);

/// The next stripe, and when it is due.
#[derive(Debug)]
pub(super) struct ScrubSchedule {
    /// The time per stripe.
    step: Duration,
    stripes: usize,
    next: usize,
    /// The time up to which all due stripes have been scrubbed.
    done: Instant,
}

impl ScrubSchedule {
    pub(super) fn new(
        now: Instant,
        stripes: usize,
        stripe_bytes: usize,
        bytes_per_second: u64,
    ) -> Self {
        let by_rate = stripe_bytes as f64 / bytes_per_second.max(1) as f64;
        let step = Duration::from_secs_f64(by_rate).max(PASS_MIN / stripes as u32);
        Self { step: step.max(Duration::from_nanos(1)), stripes, next: 0, done: now }
    }

    pub(super) fn step(&self) -> Duration {
        self.step
    }

    /// Takes the stripes that are due, each at most once however long ago the last call was.
    pub(super) fn take(&mut self, now: Instant) -> impl Iterator<Item = usize> + use<> {
        let waited = now.saturating_duration_since(self.done);
        let due = waited.as_nanos() / self.step.as_nanos();
        let count = usize::try_from(due).unwrap_or(usize::MAX).min(self.stripes);
        self.done =
            if due > self.stripes as u128 { now } else { self.done + self.step * count as u32 };
        let first = self.next;
        let stripes = self.stripes;
        self.next = (first + count) % stripes;
        (first..first + count).map(move |stripe| stripe % stripes)
    }
}

static SCRUBBER: Scrubber = Scrubber {
    state: Mutex::new(State { pools: Vec::new(), running_in: None, is_woken: false }),
    woken: Condvar::new(),
};

struct Scrubber {
    state: Mutex<State>,
    woken: Condvar,
}

struct State {
    pools: Vec<Weak<ProtectedPoolState>>,
    /// The process in which the thread runs. A forked child inherits the state, but not the thread.
    running_in: Option<u32>,
    is_woken: bool,
}

/// Adds `pool` to the pools to be scrubbed.
///
/// # Errors
/// If the system cannot create a thread.
pub(super) fn enlist(pool: &Arc<ProtectedPoolState>) -> io::Result<()> {
    let mut state = SCRUBBER.lock();
    let this_process = Some(std::process::id());
    if state.running_in != this_process {
        // Any pools are those of a parent, and their locks may be held.
        state.pools.clear();
        thread::Builder::new().name("tripod-scrubber".to_owned()).spawn(run)?;
        state.running_in = this_process;
    }
    state.pools.push(Arc::downgrade(pool));
    state.is_woken = true;
    SCRUBBER.woken.notify_one();
    Ok(())
}

/// Wakes the thread because a pool is gone, so that it can end.
pub(super) fn wake() {
    SCRUBBER.lock().is_woken = true;
    SCRUBBER.woken.notify_one();
}

fn run() {
    while let Some(pools) = SCRUBBER.pools() {
        let mut sleep = PASS_MIN;
        for pool in pools.iter().filter_map(Weak::upgrade) {
            // Listeners are user code. A panic in one must not stop the scrubbing of other pools.
            let _is_whole = panic::catch_unwind(AssertUnwindSafe(|| pool.scrub(Instant::now())));
            sleep = sleep.min(pool.step());
        }
        SCRUBBER.sleep(sleep.max(SLEEP_MIN));
    }
}

impl Scrubber {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The live pools; `None` ends the thread, because there are none.
    fn pools(&self) -> Option<Vec<Weak<ProtectedPoolState>>> {
        let mut state = self.lock();
        state.pools.retain(|pool| pool.strong_count() > 0);
        if state.pools.is_empty() {
            state.running_in = None;
        }
        state.running_in.map(|_| state.pools.clone())
    }

    fn sleep(&self, time: Duration) {
        let state = self.lock();
        let woken = self.woken.wait_timeout_while(state, time, |state| !state.is_woken);
        woken.unwrap_or_else(PoisonError::into_inner).0.is_woken = false;
    }
}

#[cfg(test)]
#[cfg(not(loom))]
mod tests {
    use super::*;

    fn taken(schedule: &mut ScrubSchedule, now: Instant) -> Vec<usize> {
        schedule.take(now).collect()
    }

    #[test]
    fn a_small_pool_is_seen_once_in_thirty_seconds() {
        let start = Instant::now();
        let mut schedule = ScrubSchedule::new(start, 3, 4096, BYTES_PER_SECOND);
        let after = |seconds| start + Duration::from_secs(seconds);
        assert!(taken(&mut schedule, after(9)).is_empty());
        assert_eq!(taken(&mut schedule, after(19)), [0]);
        assert_eq!(taken(&mut schedule, after(20)), [1], "time that was left over counts");
        assert_eq!(taken(&mut schedule, after(40)), [2, 0]);
        assert_eq!(
            taken(&mut schedule, after(4000)),
            [1, 2, 0],
            "one pass makes up for a long sleep"
        );
        assert!(taken(&mut schedule, after(4001)).is_empty());
    }

    #[test]
    fn a_large_pool_goes_by_its_rate() {
        let start = Instant::now();
        let stripe_bytes = 18 * 4096;
        let mut schedule =
            ScrubSchedule::new(start, 1 << 20, stripe_bytes, 100 * stripe_bytes as u64);
        assert_eq!(taken(&mut schedule, start + Duration::from_millis(1005)).len(), 100);
    }
}
