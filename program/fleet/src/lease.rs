//! The lease, by which a command never runs twice at the same time.
//!
//! A carrier can end while its worker lives on. So a worker may run commands only until `silence`
//! after it has *sent* the latest ping that was answered. The client gives the commands to another
//! worker only `silence` and a margin after its latest *answer*. An answer comes after its ping, so
//! the clocks need not agree.

use std::time::Duration;

/// The time between two pings.
pub(crate) fn ping_interval(silence: Duration) -> Duration {
    (silence / 4).min(Duration::from_secs(1))
}

/// How long after its last answer the client waits before it gives a worker's commands to another
/// worker. The margin beyond `silence` is the time for killing the commands.
pub(crate) fn longest_wait(silence: Duration) -> Duration {
    silence.saturating_add((silence / 2).clamp(Duration::from_secs(1), Duration::from_secs(10)))
}

/// The worker's side of the lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Lease {
    silence: Duration,
    /// When the latest answered ping was sent.
    renewed: Duration,
    phase: Phase,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Phase {
    Running,
    /// The commands are paused with the client, for however long.
    Suspended,
    /// At this time, the suspended client was resumed or its connection was lost. The client may
    /// have given up on the worker, so the commands stay paused until a new ping is answered.
    Resuming(Duration),
    Over,
}

impl Lease {
    /// Starts the lease at `now`, when the worker reports that it is ready. Any command from the
    /// client counts as an answer to that report.
    pub(crate) fn new(silence: Duration, now: Duration) -> Self {
        Self { silence, renewed: now, phase: Phase::Running }
    }

    /// Renews the lease with the answer to the ping that was sent at time `sent`. Returns true if
    /// paused commands may be resumed.
    pub(crate) fn renew(&mut self, now: Duration, sent: Duration) -> bool {
        let resumes = !self.is_over(now) && matches!(self.phase, Phase::Resuming(at) if sent >= at);
        self.renewed = self.renewed.max(sent);
        if resumes {
            self.phase = Phase::Running;
        }
        resumes
    }

    pub(crate) fn suspend(&mut self, now: Duration) {
        if !self.is_over(now) {
            self.phase = Phase::Suspended;
        }
    }

    pub(crate) fn resume(&mut self, now: Duration) {
        if self.phase == Phase::Suspended {
            self.phase = Phase::Resuming(now);
        }
    }

    /// Whether the lease has expired, so that the worker has to kill its commands. An expired lease
    /// cannot be renewed.
    pub(crate) fn is_over(&mut self, now: Duration) -> bool {
        let since = match self.phase {
            Phase::Running => self.renewed,
            Phase::Resuming(at) => at,
            Phase::Suspended | Phase::Over => return self.phase == Phase::Over,
        };
        if now >= since.saturating_add(self.silence) {
            self.phase = Phase::Over;
        }
        self.phase == Phase::Over
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paused_commands_outlast_the_lease_and_go_on_only_after_a_new_answer() {
        let at = Duration::from_secs;
        let mut lease = Lease::new(at(10), at(0));
        lease.suspend(at(5));
        assert!(!lease.is_over(at(100)));
        lease.resume(at(100));
        let mut unanswered = lease;
        assert!(!lease.renew(at(101), at(99)) && lease.renew(at(101), at(100)));
        assert!(!lease.is_over(at(109)) && lease.is_over(at(110)));
        assert!(!unanswered.renew(at(110), at(109)) && unanswered.is_over(at(110)));
    }
}
