//! What the jobs of a command have needed, for the line at its end and for its next run.

use std::cmp::Reverse;
use std::fmt;

use serde::Serialize;
use tripod_text::units::Size;

/// How many of the largest jobs are named.
const NAMED_JOBS: usize = 3;

#[derive(Debug, Clone, Serialize)]
pub(crate) struct JobSize {
    pub(crate) name: String,
    pub(crate) peak_bytes: u64,
}

#[derive(Debug, Default)]
pub(crate) struct JobsSummary {
    /// The memory that the command had when a job was first paused; `None` if no job was.
    pub(crate) budget_bytes: Option<u64>,
    pub(crate) paused_jobs: usize,
    pub(crate) largest: Vec<JobSize>,
    /// Whether a job was paused that may have a timeout.
    pub(crate) has_paused_late: bool,
    /// Whether a job other than a compiler was paused, so that the pause may explain a failure.
    pub(crate) may_have_harmed: bool,
    has_had_early_job: bool,
    base_bytes: u64,
}

impl JobsSummary {
    /// Notes the memory of the command, and the part of it that is in jobs which may be paused
    /// early.
    pub(super) fn observe(&mut self, used_bytes: u64, early_bytes: u64) {
        self.has_had_early_job |= early_bytes > 0;
        self.base_bytes = self.base_bytes.max(used_bytes.saturating_sub(early_bytes));
    }

    pub(super) fn add(&mut self, job: JobSize, was_paused: bool) {
        self.paused_jobs += usize::from(was_paused);
        self.largest.push(job);
        self.largest.sort_by_key(|job| Reverse(job.peak_bytes));
        self.largest.truncate(NAMED_JOBS);
    }

    /// Whether several jobs have filled the `peak_bytes` together. A leak in one job says nothing
    /// about the next run.
    pub(crate) fn was_crowded(&self, peak_bytes: u64) -> bool {
        self.largest.first().is_some_and(|job| job.peak_bytes < peak_bytes / 3 * 2)
    }

    /// The most that a build has needed outside of the jobs that can wait; `None` if the command
    /// was no build.
    pub(crate) fn base_bytes(&self) -> Option<u64> {
        self.has_had_early_job.then_some(self.base_bytes)
    }
}

impl fmt::Display for JobSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` ({})", self.name, Size(self.peak_bytes))
    }
}
