//! Counts the tasks that have run, as a proof of work and to detect the end.
//!
//! Each thread has its own counter, because a shared one would cost as much as a fast scheduler.
//! The waiting thread adds them up from time to time, in the same way for all contenders.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::error::BenchError;

/// The maximum number of counting threads per process.
const THREADS_MAX: usize = 64;

/// The minimum and maximum time between two readings of the counters.
const LOOK: [Duration; 2] = [Duration::from_micros(20), Duration::from_millis(5)];

/// Without progress for this long, tasks are considered lost.
const STUCK: Duration = Duration::from_secs(20);

/// Two cache lines, since processors fetch them in pairs.
#[derive(Debug)]
#[repr(align(128))]
struct Count(AtomicU64);

static COUNTS: [Count; THREADS_MAX] = [const { Count(AtomicU64::new(0)) }; THREADS_MAX];
static CLAIMED: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static OWN: &'static Count = &COUNTS[CLAIMED.fetch_add(1, Ordering::Relaxed)];
}

/// Counts one task.
#[inline]
pub(crate) fn count() {
    OWN.with(|own| {
        // Only this thread writes to it. Pairs with the load in `total`.
        own.0.store(own.0.load(Ordering::Relaxed) + 1, Ordering::Release);
    });
}

/// The number of tasks counted by all threads of this process.
pub(crate) fn total() -> u64 {
    COUNTS.iter().map(|count| count.0.load(Ordering::Acquire)).sum()
}

/// Waits until `tasks` more than `before` have been counted.
///
/// # Errors
/// If there are more at the end, or no progress for a long time.
pub(crate) fn wait(before: u64, tasks: u64) -> Result<(), BenchError> {
    match wait_for(before, tasks)? {
        done if done == tasks => Ok(()),
        done => Err(lost(done, tasks)),
    }
}

/// Waits until at least `tasks` more than `before` have been counted; returns the number.
///
/// Sleeps for half of the estimated remaining time, so that it reads the counters about a dozen
/// times and is late by microseconds only.
///
/// # Errors
/// If there is no progress for a long time.
pub(crate) fn wait_for(before: u64, tasks: u64) -> Result<u64, BenchError> {
    let begin = Instant::now();
    let mut last = 0;
    let mut last_change = begin;
    loop {
        let done = total() - before;
        if done >= tasks {
            return Ok(done);
        }
        if done != last {
            (last, last_change) = (done, Instant::now());
        } else if last_change.elapsed() > STUCK {
            return Err(lost(done, tasks));
        }
        thread::sleep(pause(begin.elapsed(), done, tasks));
    }
}

fn lost(done: u64, tasks: u64) -> BenchError {
    let how = format!("it ran {done} tasks of {tasks}");
    BenchError::Differs { command: "a scheduler".to_owned(), how }
}

fn pause(elapsed: Duration, done: u64, tasks: u64) -> Duration {
    let rest = elapsed.as_secs_f64() * (tasks - done) as f64 / done.max(1) as f64;
    Duration::from_secs_f64((rest / 2.0).min(1.0)).clamp(LOOK[0], LOOK[1])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_looks_more_often_towards_the_end() {
        let pause = |done| pause(Duration::from_millis(10), done, 1_000);
        assert_eq!(pause(0), LOOK[1]);
        assert_eq!(pause(500), Duration::from_millis(5));
        assert_eq!(pause(900).as_micros(), 555);
        assert_eq!(pause(999), LOOK[0]);
    }
}
