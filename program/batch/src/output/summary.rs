//! The summary of a run, as a line of text or a JSON record. The run log stores it as well.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tripod_runner::monitor::ProcessorUse;
use tripod_text::units::{Elapsed, Size, plural};

/// A run is told of `-j auto` only if idle or overcrowded processors have lasted this long, and
/// half of the run.
const WASTE_MS_MIN: u64 = 2000;

/// The counts and measurements of a whole run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
// Logs of older versions lack some fields.
#[serde(default)]
pub struct Summary {
    pub commands: u64,
    pub succeeded: u64,
    pub failed: u64,
    /// How many of the failed tasks have `may_fail`.
    pub(crate) failed_allowed: u64,
    /// How many of the other failed commands were killed because the run was stopped. Only the line
    /// of text tells them apart: scripts expect them in the field `failed`.
    #[serde(skip)]
    pub(crate) unfinished: u64,
    /// Tasks that did not have to run.
    pub skipped: u64,
    /// Commands that have no result because the run was stopped early, or because a dependency has
    /// failed.
    pub not_run: u64,
    pub wall_ms: u64,
    pub jobs: usize,
    /// With `--on`, the highest number of workers at one time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workers: Option<usize>,
    /// `None` for a very short run, and with `--on`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub processors: Option<ProcessorUse>,
    pub memory_budget_bytes: u64,
    pub memory_peak_bytes: u64,
    /// How many times a command waited because the budget had no room for it.
    pub memory_waits: u64,
    /// How many attempts were paused for memory.
    pub memory_pauses: u64,
    /// How many times a command was killed for memory and queued again.
    pub memory_stops: u64,
    /// How long low system memory delayed commands, regardless of the budget.
    pub(crate) machine_short_ms: u64,
    pub retries: u64,
    pub interrupted: bool,
    pub exit_code: u8,
}

impl Summary {
    /// The summary of a run in which all `tasks` were skipped.
    pub fn of_skips(tasks: usize, elapsed: Duration, memory_budget_bytes: u64) -> Self {
        let wall_ms = elapsed.as_millis().try_into().unwrap_or(u64::MAX);
        Self { skipped: tasks as u64, wall_ms, memory_budget_bytes, ..Self::default() }
    }

    /// Counts a command that has ended.
    pub fn count(&mut self, is_success: bool) {
        self.commands += 1;
        self.succeeded += u64::from(is_success);
        self.failed += u64::from(!is_success);
    }

    /// Says that a run with a fixed number of jobs has spent much time with idle or overcrowded
    /// processors, if it has.
    pub fn processor_advice(&self) -> Option<String> {
        let ProcessorUse { idle_ms, crowded_ms, .. } = self.processors?;
        let waste_ms = idle_ms.max(crowded_ms);
        let time = Elapsed(Duration::from_millis(waste_ms));
        (waste_ms >= WASTE_MS_MIN.max(self.wall_ms / 2)).then(|| match idle_ms >= crowded_ms {
            true => format!("for {time}, commands waited while processors were idle; -j auto runs more of them at once"),
            false => format!("for {time}, the threads of the commands overcrowded the processors; -j auto gives each command its share"),
        })
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let total = self.commands + self.skipped + self.not_run;
        write!(f, "{}: {} succeeded", plural(total as usize, "command"), self.succeeded)?;
        for (count, what) in [
            (self.failed - self.failed_allowed - self.unfinished, "failed"),
            (self.failed_allowed, "failed as allowed"),
            (self.unfinished, "unfinished"),
            (self.skipped, "skipped"),
            (self.not_run, "not run"),
        ] {
            if count > 0 {
                write!(f, ", {count} {what}")?;
            }
        }
        if let Some(workers) = self.workers {
            write!(f, "; {}", plural(workers, "worker"))?;
        }
        let wall_time = Elapsed(Duration::from_millis(self.wall_ms));
        let budget = Size(self.memory_budget_bytes);
        match self.memory_peak_bytes {
            // Every command was too small and too short to measure.
            0 => write!(f, "; {wall_time}; memory budget {budget}")?,
            // The oldest command may exceed a budget that is not strict.
            peak if peak > budget.0 => write!(f, "; {wall_time}; peak memory {}", Size(peak))?,
            peak => write!(f, "; {wall_time}; peak memory {} of {budget}", Size(peak))?,
        }
        for (count, what) in [
            (self.memory_waits, "waited for memory"),
            (self.memory_pauses, "paused for memory"),
            (self.memory_stops, "killed for memory and rerun"),
            (self.retries, "retried"),
        ] {
            if count > 0 {
                write!(f, "; {count} {what}")?;
            }
        }
        if self.machine_short_ms > 0 {
            let short = Elapsed(Duration::from_millis(self.machine_short_ms));
            write!(f, "; delayed {short} by low system memory")?;
        }
        if self.interrupted {
            f.write_str("; interrupted")?;
        }
        Ok(())
    }
}
