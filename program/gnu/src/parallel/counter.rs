//! Counts the results of the commands of `tripod parallel`, for `--halt` and the exit code.

use std::num::NonZeroUsize;
use std::sync::{Mutex, OnceLock, PoisonError};

use tripod_os::signal::{SIGHUP, SIGINT, SIGPIPE, SIGTERM};
use tripod_runner::slots::Slots;

use super::EXIT_ERROR;
use tripod_batch::Stop;
use tripod_batch::engine::FrontEnd;
use tripod_batch::engine::halt::{Halt, HaltOn, HaltThreshold};

/// The exit code for more than 100 failures.
const FAILURES_MAX: u64 = 101;

/// The end of a command, as the job log shows it. The exit code is -1 if the command has timed out,
/// was killed for memory, or Tripod could not start it or handle its data. It is -2 if it was
/// skipped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct JobStatus {
    pub(super) code: i32,
    pub(super) signal: i32,
}

#[derive(Debug)]
pub(super) struct JobCounter {
    halt: Option<Halt>,
    /// The number of all commands, if they were read in advance or `--total-jobs` gives it.
    pub(super) total: OnceLock<u64>,
    counts: Mutex<Counts>,
    /// For a run with workers: the permits that limit how many jobs exist at a time, how many
    /// permits there are beyond the jobs that run at once, and the highest number of permits.
    permits: OnceLock<(Slots, usize, NonZeroUsize)>,
}

#[derive(Debug, Default)]
struct Counts {
    ended: u64,
    failed: u64,
    /// The exit code, once it is decided.
    halted: Option<u8>,
    /// Whether `--halt now` has taken effect.
    has_halted_now: bool,
    /// Whether `--halt now` has dropped a result.
    has_gap: bool,
    has_broken_pipe: bool,
}

impl JobStatus {
    pub(super) const SUCCESS: Self = Self { code: 0, signal: 0 };
    pub(super) const SKIPPED: Self = Self { code: -2, signal: 0 };
}

impl JobCounter {
    pub(super) fn new(halt: Option<Halt>) -> Self {
        let halt = halt.filter(|halt| halt.limit != HaltThreshold::Never);
        Self { halt, total: OnceLock::new(), counts: Mutex::default(), permits: OnceLock::new() }
    }

    /// Makes the number of jobs that may exist at a time follow the workers: there are `ahead` more
    /// `permits` than the workers have job slots, and at most `most`.
    pub(super) fn follow_workers(&self, permits: Slots, ahead: usize, most: NonZeroUsize) {
        self.permits.get_or_init(|| (permits, ahead, most));
        self.set_jobs(0);
    }

    pub(super) fn needs_total(&self) -> bool {
        self.halt.is_some_and(|halt| matches!(halt.limit, HaltThreshold::Percent(_)))
    }

    /// Counts a command that an earlier run has done.
    pub(super) fn count_resumed(&self) {
        self.counts().ended += 1;
    }

    /// Whether `--halt now` has taken effect. Later results are neither printed nor logged.
    pub(super) fn has_halted_now(&self) -> bool {
        self.counts().has_halted_now
    }

    /// For `--keep-order`: records whether the next result `is_dropped`, and returns whether that
    /// result or an earlier one was dropped.
    pub(super) fn has_gap(&self, is_dropped: bool) -> bool {
        let mut counts = self.counts();
        counts.has_gap |= is_dropped;
        counts.has_gap
    }

    /// Counts a final result, and says whether it ends the run.
    pub(super) fn count(&self, end: JobStatus) -> Option<Stop> {
        let mut counts = self.counts();
        let has_failed = end != JobStatus::SUCCESS;
        counts.ended += 1;
        counts.failed += u64::from(has_failed);
        let halt = self.halt?;
        let count = match halt.what {
            HaltOn::Failures if has_failed => counts.failed,
            HaltOn::Successes if !has_failed => counts.ended - counts.failed,
            HaltOn::Ends => counts.ended,
            _ => return None,
        };
        let total = self.total.get().copied().unwrap_or(counts.ended);
        let limit = match halt.limit {
            HaltThreshold::Commands(limit) => limit as f64,
            HaltThreshold::Percent(percent) => total as f64 * (percent / 100.0),
            HaltThreshold::Never => return None,
        };
        if (count as f64) < limit {
            return None;
        }
        let code = match end {
            _ if halt.what == HaltOn::Successes => 0,
            JobStatus { code: 0, signal: 1.. } if limit == 1.0 => 128 + end.signal as u8,
            // The kernel keeps the low byte, so -1 becomes 255.
            _ if limit == 1.0 => end.code as u8,
            // GNU parallel returns this code when it has no failure to count.
            _ if counts.failed == 0 && !self.needs_total() => FAILURES_MAX as u8,
            _ => self.code_for(counts.failed, total),
        };
        counts.halted.get_or_insert(code);
        counts.has_halted_now |= halt.stop == Stop::Running;
        Some(halt.stop)
    }

    /// Whether `end` is a failure that counts towards `--halt`. The user then wants to see that
    /// failure.
    pub(super) fn halts_at(&self, end: JobStatus) -> bool {
        end != JobStatus::SUCCESS && self.halt.is_some_and(|halt| halt.what == HaltOn::Failures)
    }

    /// Sets the exit code for an error of `tripod parallel` itself, and returns the stop that lets
    /// no more commands start.
    pub(super) fn abort(&self) -> Stop {
        self.counts().halted = Some(EXIT_ERROR);
        Stop::Starts
    }

    /// Records that the reader of standard output has gone.
    pub(super) fn note_broken_pipe(&self) {
        self.counts().has_broken_pipe = true;
    }

    /// The exit code for `failed` failures among `of` commands: their number, or their percentage
    /// if the limit of `--halt` is a percentage.
    fn code_for(&self, failed: u64, of: u64) -> u8 {
        if self.needs_total() {
            (failed as f64 / of.max(1) as f64 * 100.0).ceil() as u8
        } else {
            failed.min(FAILURES_MAX) as u8
        }
    }

    fn counts(&self) -> std::sync::MutexGuard<'_, Counts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl FrontEnd for JobCounter {
    fn stop_for(&self, signal: i32) -> Stop {
        if signal == SIGHUP { Stop::Starts } else { Stop::Running }
    }

    fn total(&self) -> Option<u64> {
        self.total.get().copied()
    }

    fn halts(&self) -> bool {
        self.halt.is_some()
    }

    fn set_jobs(&self, jobs: usize) {
        if let Some((permits, ahead, most)) = self.permits.get() {
            permits
                .set_limit(NonZeroUsize::new(jobs + ahead).unwrap_or(NonZeroUsize::MIN).min(*most));
        }
    }

    fn exit_code(&self, signal: Option<i32>, has_error: bool) -> u8 {
        let counts = self.counts();
        let signal = if counts.has_broken_pipe { Some(SIGPIPE) } else { signal };
        match (signal.filter(|signal| *signal != SIGHUP), counts.halted) {
            (Some(SIGINT | SIGTERM), _) => EXIT_ERROR,
            (Some(signal), _) => 128 + signal as u8,
            (None, Some(code)) => code,
            _ if has_error => EXIT_ERROR,
            _ => self.code_for(counts.failed, counts.ended),
        }
    }
}
