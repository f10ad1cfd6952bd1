//! Tells at the end of a run where its own kills and pauses may have affected a result.
//!
//! Even a quiet run says this.

use std::time::SystemTime;

use tripod_runner::command::CommandOutcome;
use tripod_text::printable::label;
use tripod_text::units::plural;

use crate::output::{CommandReport, FinishedJob};

/// How many reruns are named.
const LISTED_MAX: usize = 20;

#[derive(Debug, Default)]
pub(super) struct Interventions {
    /// A line for each of the first commands that have succeeded in a rerun, and the number of all
    /// such commands.
    reruns: Vec<String>,
    rerun_count: usize,
    /// The start of the earliest attempt that was paused, and the end of the latest command that
    /// has failed by itself.
    first_pause: Option<SystemTime>,
    last_failure: Option<SystemTime>,
}

impl Interventions {
    pub(super) fn add_attempt(&mut self, finished: &FinishedJob) {
        let paused = finished.paused.map(|_| finished.started);
        self.first_pause = self.first_pause.into_iter().chain(paused).min();
    }

    pub(super) fn add_result(&mut self, report: &CommandReport) {
        let FinishedJob { outcome, started, wall_time, .. } = &report.finished;
        if !report.is_success() {
            if matches!(outcome, CommandOutcome::Exited(_) | CommandOutcome::TimedOut) {
                self.last_failure = self.last_failure.max(Some(*started + *wall_time));
            }
        } else if report.memory_stops > 0 {
            self.rerun_count += 1;
            self.reruns.push(format!("\n  {}", label(&report.command, 200)));
            self.reruns.truncate(LISTED_MAX);
        }
    }

    pub(super) fn remarks(&self) -> Vec<String> {
        let mut remarks = Vec::new();
        if self.rerun_count > 0 {
            let count = plural(self.rerun_count, "command");
            let more = match self.rerun_count - self.reruns.len() {
                0 => String::new(),
                more => format!("\n  and {more} more"),
            };
            remarks.push(format!(
                "tripod: {count} ran again after a kill for memory:{}{more}",
                self.reruns.concat()
            ));
        }
        if self.first_pause.is_some() && self.first_pause < self.last_failure {
            remarks.push(
                "tripod: a command failed after commands were paused for memory, which can make locks and connections time out; a --task-mem that no command exceeds avoids pauses"
                    .to_owned(),
            );
        }
        remarks
    }
}
