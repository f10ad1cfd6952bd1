//! Request bodies waiting for delivery, and when to retry. A state machine without clock or
//! network.

use std::collections::VecDeque;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

/// The limits of a queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueLimits {
    /// The maximum number of queued bytes; default 16 MiB.
    pub bytes_max: usize,
    /// The delay after the first failure, doubled after each further one; default 1 s.
    pub backoff_first: Duration,
    /// The maximum delay, unless the receiver asks for more; default 60 s.
    pub backoff_max: Duration,
    /// The seed of the random part of delays, so that processes do not retry simultaneously;
    /// by default each process has its own.
    pub seed: u64,
}

impl Default for QueueLimits {
    fn default() -> Self {
        Self {
            bytes_max: 16 << 20,
            backoff_first: Duration::from_secs(1),
            backoff_max: Duration::from_secs(60),
            seed: seed_of_process(),
        }
    }
}

/// A random number that stays the same for this process.
fn seed_of_process() -> u64 {
    static SEED: OnceLock<u64> = OnceLock::new();
    *SEED.get_or_init(|| RandomState::new().build_hasher().finish())
}

/// What to do next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Due<'a> {
    /// The queue is empty.
    Nothing,
    /// Wait until this moment: the last attempt failed.
    At(Instant),
    /// Send this body, and [`report`](RetryQueue::report) the outcome.
    Now(&'a [u8]),
}

/// The outcome of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Outcome {
    /// The receiver accepted the body.
    Delivered,
    /// The receiver refused the body permanently.
    Rejected,
    /// The attempt failed but can be retried.
    Failed {
        /// The delay that the receiver asked for.
        retry_after: Option<Duration>,
    },
}

/// Request bodies, first in, first out.
#[derive(Debug, Clone)]
pub(crate) struct RetryQueue {
    limits: QueueLimits,
    waiting: VecDeque<Vec<u8>>,
    waiting_bytes: usize,
    failures_in_a_row: u32,
    retry_at: Option<Instant>,
    random: fastrand::Rng,
}

impl RetryQueue {
    /// Creates an empty queue.
    #[must_use]
    pub(crate) fn new(limits: QueueLimits) -> Self {
        Self {
            random: fastrand::Rng::with_seed(limits.seed),
            limits,
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            failures_in_a_row: 0,
            retry_at: None,
        }
    }

    /// Appends a body. If the queue is full, the oldest bodies are dropped. A body that is larger
    /// than the whole queue is dropped itself. Returns the number of dropped bodies.
    pub(crate) fn push(&mut self, body: Vec<u8>) -> usize {
        if body.len() > self.limits.bytes_max {
            return 1;
        }
        let mut dropped = 0;
        while self.waiting_bytes + body.len() > self.limits.bytes_max {
            self.pop();
            dropped += 1;
        }
        self.waiting_bytes += body.len();
        self.waiting.push_back(body);
        dropped
    }

    /// Returns what to do at this moment.
    #[must_use]
    pub(crate) fn due(&self, now: Instant) -> Due<'_> {
        match (self.waiting.front(), self.retry_at) {
            (None, _) => Due::Nothing,
            (Some(_), Some(retry_at)) if now < retry_at => Due::At(retry_at),
            (Some(body), _) => Due::Now(body),
        }
    }

    /// Reports the outcome of sending the first body.
    pub(crate) fn report(&mut self, now: Instant, outcome: Outcome) {
        if let Outcome::Failed { retry_after } = outcome {
            let wait = self.backoff().max(retry_after.unwrap_or_default());
            self.retry_at = now.checked_add(wait);
            self.failures_in_a_row = self.failures_in_a_row.saturating_add(1);
            return;
        }
        self.pop();
        self.failures_in_a_row = 0;
        self.retry_at = None;
    }

    #[cfg(feature = "remote-write")]
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    fn pop(&mut self) {
        let body = self.waiting.pop_front();
        self.waiting_bytes -= body.map_or(0, |body| body.len());
    }

    /// Returns the delay before the next attempt. The full delay doubles with each failure, up to a
    /// limit. The result is a random time between half of the full delay and all of it.
    fn backoff(&mut self) -> Duration {
        let factor = 2_u32.saturating_pow(self.failures_in_a_row.min(31));
        let whole = self.limits.backoff_first.saturating_mul(factor).min(self.limits.backoff_max);
        whole.mul_f64(0.5 + 0.5 * self.random.f64())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(bytes_max: usize) -> RetryQueue {
        RetryQueue::new(QueueLimits { bytes_max, ..QueueLimits::default() })
    }

    #[test]
    fn a_full_queue_drops_the_oldest_and_counts_them() {
        let now = Instant::now();
        let mut queue = queue(10);
        let dropped =
            [vec![1; 4], vec![2; 4], vec![3; 4], vec![4; 11]].map(|body| queue.push(body));
        assert_eq!((dropped, queue.waiting_bytes), ([0, 0, 1, 1], 8));
        assert_eq!(queue.due(now), Due::Now(&[2; 4]));
        assert_eq!(queue.push(vec![5; 10]), 2);
        assert_eq!(queue.due(now), Due::Now(&[5; 10]));
        assert_eq!(queue.waiting_bytes, 10);
    }

    #[test]
    fn waits_double_up_to_the_longest_and_start_over_after_a_success() {
        let now = Instant::now();
        let mut queue = queue(10);
        let mut waits = Vec::new();
        for round in [8, 1] {
            queue.push(vec![0]);
            for _ in 0..round {
                queue.report(now, Outcome::Failed { retry_after: None });
                let Due::At(at) = queue.due(now) else {
                    panic!("{queue:?}");
                };
                assert_eq!(queue.due(at), Due::Now(&[0]));
                waits.push((at - now).as_secs_f64());
            }
            queue.report(now, Outcome::Delivered);
            assert_eq!(queue.due(now), Due::Nothing);
        }
        let longest = [1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 60.0, 60.0, 1.0];
        for (wait, longest) in waits.iter().zip(longest) {
            assert!((longest / 2.0..=longest).contains(wait), "{waits:?}");
        }
        assert_ne!(waits[0], waits[8], "the random part differs");
        assert_eq!(QueueLimits::default(), QueueLimits::default());
        assert_ne!(QueueLimits::default().seed, 0);
    }

    #[test]
    fn the_receivers_wish_counts_if_it_is_longer() {
        let now = Instant::now();
        let mut queue = queue(10);
        queue.push(vec![0]);
        let wish = Duration::from_secs(300);
        queue.report(now, Outcome::Failed { retry_after: Some(wish) });
        assert_eq!(queue.due(now), Due::At(now + wish));
    }

    #[test]
    fn a_refused_body_makes_room_for_the_next_at_once() {
        let now = Instant::now();
        let mut queue = queue(10);
        queue.push(vec![1]);
        queue.push(vec![2]);
        queue.report(now, Outcome::Rejected);
        assert_eq!(queue.due(now), Due::Now(&[2]));
    }
}
