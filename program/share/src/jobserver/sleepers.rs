//! Tokens for jobs that sleep.
//!
//! A job such as a server holds its token and uses no processor, and it may be waiting for a job
//! that has no token yet. So a command gets extra tokens, which the ledger does not count, while it
//! keeps fewer processors busy than it may.
//!
//! A job can also wait by spinning, as the ranks of MPI do. So make gets another token whenever no
//! job has ended for a long time.

use std::time::{Duration, Instant, SystemTime};

/// If no token has come back for this long, make gets an extra token: its jobs may be waiting for a
/// job that has not started.
const STALLED_AFTER: Duration = Duration::from_secs(20);
const SAMPLE_EVERY: Duration = Duration::from_millis(90);
/// How many samples of the number of busy threads are taken for one decision on extra tokens. The
/// two highest are ignored.
const SAMPLES: usize = 10;

#[derive(Debug, Default)]
pub(super) struct Sleepers {
    /// The numbers of busy threads since the last decision.
    samples: Vec<usize>,
    sampled: Option<Instant>,
    /// The last modification time of the pipe, and when this process first saw that time.
    written: Option<(SystemTime, Instant)>,
}

impl Sleepers {
    /// Whether no token has come back for `STALLED_AFTER`. `written` is the modification time of
    /// the pipe.
    pub(super) fn are_stalled(&mut self, now: Instant, written: SystemTime) -> bool {
        self.written.take_if(|(known, _)| *known != written);
        now >= self.written.get_or_insert((written, now)).1 + STALLED_AFTER
    }

    /// Takes a sample if one is due. After enough of them, returns how many threads are usually
    /// busy.
    pub(super) fn sample(&mut self, now: Instant, count: impl FnOnce() -> usize) -> Option<u16> {
        if self.sampled.is_some_and(|sampled| now < sampled + SAMPLE_EVERY) {
            return None;
        }
        self.sampled = Some(now);
        self.samples.push(count());
        let mut samples =
            (self.samples.len() == SAMPLES).then(|| std::mem::take(&mut self.samples))?;
        samples.sort_unstable();
        Some(u16::try_from(samples[SAMPLES - 3]).unwrap_or(u16::MAX))
    }
}

/// How many extra tokens a command should have. It now has `extra` extra tokens, the ledger has
/// `granted` it this many jobs, and `busy` of its threads are busy.
pub(super) fn extra_tokens(extra: u16, granted: u16, busy: u16) -> u16 {
    let extra = if busy == 0 { extra.saturating_mul(2) } else { extra };
    extra.saturating_add(granted).saturating_sub(busy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extra_tokens_come_while_jobs_sleep_and_go_when_they_work() {
        assert_eq!([0, 1, 2, 3, 9].map(|busy| extra_tokens(3, 2, busy)), [8, 4, 3, 2, 0]);
        let mut sleepers = Sleepers::default();
        let start = Instant::now();
        let counts = (0..).zip([1, 1, 7, 1, 0, 1, 5, 1, 1, 1]);
        let found: Vec<_> = counts
            .filter_map(|(at, count)| sleepers.sample(start + SAMPLE_EVERY * at, || count))
            .collect();
        assert_eq!(found, [1]);
    }

    #[test]
    fn jobs_stand_still_when_no_token_has_come_back_for_long() {
        let mut sleepers = Sleepers::default();
        let start = Instant::now();
        let stalled =
            [(0, 1), (19, 1), (20, 1), (21, 2), (40, 2), (41, 2)].map(|(now, written)| {
                sleepers.are_stalled(
                    start + Duration::from_secs(now),
                    SystemTime::UNIX_EPOCH + Duration::from_secs(written),
                )
            });
        assert_eq!(stalled, [false, false, true, false, false, true]);
    }
}
