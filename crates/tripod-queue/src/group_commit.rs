//! Decides how long a sync waits for more callers.
//!
//! A caller that got a response often sends its next request at once. A sync that begins earlier
//! misses it; then each sync covers half of the callers, and everyone waits for two. Waiting pays
//! off if the others arrive sooner than a sync takes. If they do not, waiting is tried less and
//! less often. In a cluster, the commit of a member's proposal takes the place of the sync.

use std::time::{Duration, Instant};

/// The longest time for which a sync is delayed so that more callers can share it, even if the disk
/// is slow.
const WAIT_MAX: Duration = Duration::from_millis(10);

/// After a wait in which too few callers arrived, some syncs start without waiting. Their number
/// doubles with each such wait, up to this maximum.
const REST_MAX: u32 = 128;

/// Statistics about recent syncs and their callers.
#[derive(Debug, Default)]
pub(crate) struct GroupCommit {
    /// The callers of the last sync, plus those who arrived during it.
    callers: usize,
    /// The duration of the last sync.
    sync: Duration,
    /// The time until which to wait for the callers that the last sync has answered.
    until: Option<Instant>,
    /// The number of syncs left before the next attempt to wait. `rested` is the full length of
    /// this pause.
    rest: u32,
    rested: u32,
}

impl GroupCommit {
    /// How long `present` callers should wait for others; `None` if not at all.
    pub(crate) fn patience(&self, now: Instant, present: usize) -> Option<Duration> {
        if present == 0 || self.rest > 0 || self.is_enough(present) {
            return None;
        }
        self.until?.checked_duration_since(now).filter(|left| !left.is_zero())
    }

    /// Records that a sync begins for `present` callers. If it has waited and too few callers
    /// arrived, the next few syncs will not wait.
    pub(crate) fn begin(&mut self, present: usize, have_waited: bool) {
        if self.rest > 0 {
            self.rest -= 1;
        } else if have_waited && self.is_enough(present) {
            self.rested = 0;
        } else if have_waited {
            self.rested = (2 * self.rested).clamp(2, REST_MAX);
            self.rest = self.rested;
        }
    }

    /// Records that a sync ended after `took`, and sets how long the next sync may wait for the
    /// same callers to return. `callers` includes the callers that arrived during the sync.
    pub(crate) fn end(&mut self, now: Instant, took: Duration, callers: usize) {
        // A periodic sync has no callers.
        if callers > 0 {
            self.until = Some(now + took.min(self.sync).min(WAIT_MAX));
            (self.callers, self.sync) = (callers, took);
        }
    }

    /// The number of callers that must still arrive to end the wait. An eighth of the expected
    /// callers may stay away.
    pub(crate) fn missing(&self, present: usize) -> usize {
        (self.callers - self.callers / 8).saturating_sub(present)
    }

    fn is_enough(&self, present: usize) -> bool {
        self.missing(present) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SYNC: Duration = Duration::from_micros(200);

    /// The state after two syncs, the second of which has just ended.
    fn known(callers: usize) -> (GroupCommit, Instant) {
        let mut group_commit = GroupCommit::default();
        let now = Instant::now();
        group_commit.end(now, SYNC, callers);
        group_commit.end(now, 3 * SYNC, callers);
        (group_commit, now)
    }

    #[test]
    fn one_caller_never_waits() {
        let (group_commit, now) = known(1);
        assert_eq!(group_commit.patience(now, 1), None);
        assert_eq!(GroupCommit::default().patience(now, 1), None);
    }

    #[test]
    fn half_of_the_callers_wait_for_the_others_until_a_sync_has_passed() {
        let (group_commit, now) = known(64);
        assert_eq!(group_commit.patience(now, 32), Some(SYNC));
        assert_eq!(group_commit.patience(now + SYNC / 4, 50), Some(SYNC * 3 / 4));
        assert_eq!(group_commit.patience(now, 56), None, "a few callers may be missing");
        assert_eq!(group_commit.patience(now + SYNC, 1), None, "later callers are not expected");
    }

    #[test]
    fn a_slow_disk_makes_nobody_wait_for_long() {
        let (mut group_commit, now) = known(64);
        (0..2).for_each(|_| group_commit.end(now, Duration::from_secs(3), 64));
        assert_eq!(group_commit.patience(now, 1), Some(WAIT_MAX));
    }

    #[test]
    fn what_is_in_vain_is_tried_less_and_less_often() {
        let (mut group_commit, now) = known(64);
        let mut tried = Vec::new();
        for sync in 0..400 {
            let have_waited = group_commit.patience(now, 32).is_some();
            tried.extend(have_waited.then_some(sync));
            group_commit.begin(32, have_waited);
            // All are present without waiting, which reveals nothing.
            group_commit.begin(64, false);
        }
        assert_eq!(tried, [0, 2, 5, 10, 19, 36, 69, 134, 199, 264, 329, 394]);

        group_commit.rest = 0;
        group_commit.begin(64, true);
        group_commit.begin(32, true);
        assert_eq!(group_commit.rest, 2, "after a success, every sync tries it");
    }
}
