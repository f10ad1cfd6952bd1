//! How many commands to run at once while the system is short of processes or file descriptors.
//!
//! The system does not announce the end of such a shortage, so the only way to find out is to start
//! one more command. For example, a run of 8 jobs whose fourth start fails continues with 3. After
//! a pause it tries 4, then 6, then 8. If a start fails again, the next pause is twice as long.

use std::time::{Duration, Instant};

const PAUSE_MIN: Duration = Duration::from_millis(100);
/// During a lasting shortage, about one start fails in this time.
const PAUSE_MAX: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct Throttle(Option<Lowered>);

#[derive(Debug)]
struct Lowered {
    jobs: usize,
    /// When to raise `jobs` next, and by how much.
    due: Instant,
    step: usize,
    pause: Duration,
}

impl Throttle {
    /// How many commands may be submitted; `None` without a shortage.
    pub(crate) fn jobs(&self) -> Option<usize> {
        self.0.as_ref().map(|lowered| lowered.jobs)
    }

    /// Records that a command could not start beside the `running` ones.
    pub(crate) fn lower(&mut self, now: Instant, running: usize) {
        let jobs = running.max(1).min(self.jobs().unwrap_or(usize::MAX));
        let pause = match &self.0 {
            None => PAUSE_MIN,
            // Starts that fail together count as one try.
            Some(lowered) if lowered.step == 1 => lowered.pause,
            Some(lowered) => (2 * lowered.pause).min(PAUSE_MAX),
        };
        self.0 = Some(Lowered { jobs, due: now + pause, step: 1, pause });
    }

    /// Raises the limit if the pause is over, and lifts it once it has allowed all `jobs_max`
    /// commands. Call it regularly.
    pub(crate) fn raise(&mut self, now: Instant, jobs_max: usize) {
        self.0.take_if(|lowered| now >= lowered.due && lowered.jobs >= jobs_max);
        if let Some(lowered) = self.0.as_mut().filter(|lowered| now >= lowered.due) {
            lowered.jobs = lowered.jobs.saturating_add(lowered.step).min(jobs_max);
            lowered.step = lowered.step.saturating_mul(2);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_jobs_return_after_a_brief_shortage_although_no_command_ends() {
        let (mut throttle, now) = (Throttle::default(), Instant::now());
        (0..5).for_each(|_| throttle.lower(now, 3));
        let jobs = [0, 1, 2, 3, 4].map(|turn| {
            throttle.raise(now + turn * PAUSE_MIN, 8);
            throttle.jobs()
        });
        assert_eq!(jobs, [Some(3), Some(4), Some(6), Some(8), None]);
    }

    #[test]
    fn few_starts_fail_during_a_lasting_shortage() {
        let (mut throttle, start) = (Throttle::default(), Instant::now());
        let mut failed = 0;
        for now in (0..600).map(|turn| start + turn * PAUSE_MIN) {
            throttle.raise(now, 1000);
            if throttle.jobs().is_none_or(|jobs| jobs > 500) {
                failed += 1;
                throttle.lower(now, 500);
            }
        }
        assert_eq!(failed, 17, "in a minute");
    }
}
