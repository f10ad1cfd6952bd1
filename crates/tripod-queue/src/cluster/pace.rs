//! Adaptive timeouts. A timeout grows with the recent delays of disk and network, and does not
//! expire while bytes are flowing.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::{ELECTION_TIMEOUT, Member, Transport, locked};

/// A measured delay is forgotten after this time.
const MEMORY: Duration = Duration::from_secs(15);
/// Longer delays are treated as this long.
const DELAY_MAX: Duration = Duration::from_secs(10);

/// The network speed that a timeout assumes, to allow for the size of a message.
const ASSUMED_BYTES_PER_MS: u64 = 1_000;
/// A message that flows more slowly than this times out, even though its bytes still move.
const FLOW_BYTES_PER_MS_MIN: u64 = 8;

/// The longest time by which the flow of other messages may extend the timeout of a message. Also
/// how long flowing bytes may keep a member that saves no entries from counting as stalled.
pub(super) const CROWDED_MAX: Duration = Duration::from_secs(60);

/// The longest of recent delays.
#[derive(Debug, Default)]
pub(super) struct Delays {
    /// Each delay that is longer than all later delays, and when it was measured. The first is the
    /// oldest and the longest; when it is forgotten, the next takes its place.
    peaks: Mutex<VecDeque<(Duration, Instant)>>,
    syncing_since: Mutex<Option<Instant>>,
}

impl Delays {
    pub(super) fn add(&self, delay: Duration) {
        let delay = delay.min(DELAY_MAX);
        let mut peaks = locked(&self.peaks);
        while peaks.pop_back_if(|(earlier, _)| *earlier <= delay).is_some() {}
        peaks.push_back((delay, Instant::now()));
    }

    /// Measures work of the disk that the leader may be waiting for.
    pub(super) async fn measure<T>(&self, sync: impl Future<Output = T>) -> T {
        let begin = *locked(&self.syncing_since).insert(Instant::now());
        let done = sync.await;
        *locked(&self.syncing_since) = None;
        self.add(begin.elapsed());
        done
    }

    /// How long the sync under way has taken so far.
    pub(super) fn current(&self) -> Duration {
        locked(&self.syncing_since).map_or(Duration::ZERO, |begin| begin.elapsed())
    }

    fn longest(&self) -> Duration {
        let mut peaks = locked(&self.peaks);
        while peaks.pop_front_if(|(_, at)| at.elapsed() >= MEMORY).is_some() {}
        peaks.front().map_or(Duration::ZERO, |(delay, _)| *delay)
    }
}

#[derive(Debug)]
pub(super) struct ElectionTiming {
    pub(super) transport: Arc<dyn Transport>,
    pub(super) election_timeout: Duration,
    /// The recent delays of this member's syncs and of its calls to other members.
    pub(super) delays: Arc<Delays>,
}

impl ElectionTiming {
    /// The silence after which a leader counts as gone. It includes recent delays, since the leader
    /// may be waiting for this member's last answer.
    pub(super) fn silence(&self) -> Duration {
        self.election_timeout + 2 * self.delays.longest()
    }

    /// Extends a timeout that suits fast disks and a fast network, to allow for the recent delays.
    pub(super) fn stretch(&self, time: Duration) -> Duration {
        time + 4 * self.delays.longest()
    }

    /// Extends a timeout that outlasts an election with the default setting, to allow for a longer
    /// `election_timeout`. Health reports do not use this extension.
    pub(super) fn with_election(&self, time: Duration) -> Duration {
        time + 2 * self.election_timeout.saturating_sub(ELECTION_TIMEOUT)
    }

    /// The time since a long message to or from one of `members` has last moved.
    pub(super) fn since_flow<'a>(
        &self,
        members: impl IntoIterator<Item = &'a Member>,
    ) -> Option<Duration> {
        members.into_iter().filter_map(|member| self.transport.since_flow(member)).min()
    }

    /// Awaits `work`, which transfers `bytes`, with a timeout. The stretched `time` counts from the
    /// start, or from the last moment at which bytes flowed.
    pub(super) async fn wait<T>(
        &self,
        (time, bytes): (Duration, usize),
        since_flow: impl Fn() -> Option<Duration>,
        work: impl Future<Output = T>,
    ) -> io::Result<T> {
        let at_speed = |bytes_per_ms| Duration::from_millis(bytes as u64 / bytes_per_ms);
        let begin = Instant::now();
        let mut work = std::pin::pin!(work);
        loop {
            let patience = self.stretch(time) + at_speed(ASSUMED_BYTES_PER_MS);
            let idle = since_flow().unwrap_or(Duration::MAX).min(begin.elapsed());
            let limit = patience + CROWDED_MAX + at_speed(FLOW_BYTES_PER_MS_MIN);
            if idle >= patience || begin.elapsed() >= limit {
                return Err(io::Error::new(io::ErrorKind::TimedOut, "timed out"));
            }
            if let Ok(done) = timeout_at(Instant::now() + (patience - idle), &mut work).await {
                return Ok(done);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn when_the_longest_delay_is_forgotten_the_next_longest_counts() {
        let delays = Delays::default();
        let mut longest_ms = Vec::new();
        for delay_ms in [2_003, 2_001, 4, 5, 3] {
            delays.add(Duration::from_millis(delay_ms));
            longest_ms.push(delays.longest().as_millis());
            advance(MEMORY / 3).await;
        }
        assert_eq!(longest_ms, [2_003, 2_003, 2_003, 2_001, 5]);
    }
}
