//! How long to wait. A timeout grows with what disk and network have taken of late, and does not
//! run out while bytes flow.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::{ELECTION_TIMEOUT, Member, Transport, locked};

/// For how long a measurement counts, and the most that counts of it.
const MEMORY: Duration = Duration::from_secs(15);
const DELAY_MAX: Duration = Duration::from_secs(10);

/// The speed that is assumed where a transport does not report its flow, and the slowest flow that is waited for.
const ASSUMED_BYTES_PER_MS: u64 = 1_000;
const FLOW_BYTES_PER_MS_MIN: u64 = 8;

/// How long the flow of other messages may hold one up.
pub(super) const CROWDED_MAX: Duration = Duration::from_secs(60);

/// The longest of recent delays.
#[derive(Debug, Default)]
pub(super) struct Delays {
    longest: Mutex<Option<(Duration, Instant)>>,
    syncing_since: Mutex<Option<Instant>>,
}

impl Delays {
    pub(super) fn add(&self, delay: Duration) {
        if delay >= self.longest() {
            *locked(&self.longest) = Some((delay.min(DELAY_MAX), Instant::now()));
        }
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
        let recent = locked(&self.longest).filter(|(_, at)| at.elapsed() < MEMORY);
        recent.map_or(Duration::ZERO, |(delay, _)| delay)
    }
}

#[derive(Debug)]
pub(super) struct Pace {
    pub(super) transport: Arc<dyn Transport>,
    pub(super) election_timeout: Duration,
    /// Of this member's syncs, and of questions to the others.
    pub(super) delays: Arc<Delays>,
}

impl Pace {
    /// The silence after which a leader counts as gone. It may be waiting for this member's last answer.
    pub(super) fn silence(&self) -> Duration {
        self.election_timeout + 2 * self.delays.longest()
    }

    /// Adapts a time that is enough with fast disks and a fast network.
    pub(super) fn stretch(&self, time: Duration) -> Duration {
        time + 4 * self.delays.longest()
    }

    /// Adapts a time that outlasts an election with the default setting. Reports of health do not wait for that.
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

    /// Gives `work`, which moves so many `bytes`, the stretched `time` from its start, or from the last flow.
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
