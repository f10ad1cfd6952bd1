//! Tells at the end of a run where its own kills and pauses may have affected a result.
//!
//! Even a quiet run says this. Tripod sees that a killed attempt has written files, but not, for
//! example, the rows that the attempt has sent to a database server.

use std::collections::HashMap;
use std::time::SystemTime;

use tripod_runner::command::CommandOutcome;
use tripod_runner::partial_files::PartialFiles;
use tripod_text::printable::label;
use tripod_text::units::plural;

use crate::output::{CommandReport, FinishedJob};

/// How many reruns are named.
const LISTED_MAX: usize = 20;

#[derive(Debug, Default)]
pub(super) struct Interventions {
    /// For each killed command without a final result, the names of the files that it was writing.
    files: HashMap<u64, String>,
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
    pub(super) fn add_attempt(&mut self, number: u64, finished: &FinishedJob) {
        let names = finished.partial_files.as_ref().and_then(PartialFiles::names);
        self.files.extend(names.map(|names| (number, names)));
        let paused = finished.paused.map(|_| finished.started);
        self.first_pause = self.first_pause.into_iter().chain(paused).min();
    }

    pub(super) fn add_result(&mut self, report: &CommandReport) {
        let files = self.files.remove(&report.number);
        let FinishedJob { outcome, obstacle, started, wall_time, .. } = &report.finished;
        if !report.is_success() {
            if matches!(outcome, CommandOutcome::Exited(_) | CommandOutcome::TimedOut)
                && obstacle.is_none()
            {
                self.last_failure = self.last_failure.max(Some(*started + *wall_time));
            }
        } else if report.memory_stops > 0 {
            self.rerun_count += 1;
            let files = match (report.repeats_writes, files) {
                (true, Some(names)) => format!(" (it had written files, and was writing {names})"),
                (true, None) => " (it had written files)".to_owned(),
                (false, Some(names)) => format!(" (it was writing {names})"),
                (false, None) => String::new(),
            };
            self.reruns.push(format!("\n  {}{files}", label(&report.command, 200)));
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
                "tripod: {count} ran again after a kill for memory, and may have done a step twice or not at all (--no-rerun forbids reruns):{}{more}",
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
