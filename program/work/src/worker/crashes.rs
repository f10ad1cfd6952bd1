//! Tells the program of the attempts whose processes have died, since only the program can reach
//! its error tracker.

use tripod_api::Claim;

use super::Worker;
use super::tasks::Task;
use crate::protocol::{Crash, TaskFailure};
use crate::rules::ProcessPhase;
use crate::server::AttemptReport;

/// While no process listens, only this many crashes are kept. The server has the error of each
/// attempt anyway.
const CRASHES_MAX: usize = 100;

impl Worker {
    /// Fails the attempt of a task whose process has died.
    pub(super) fn report_crash(
        &mut self,
        task: &Task,
        failure: TaskFailure,
        peak_bytes: Option<u64>,
    ) {
        if self.crashes.len() < CRASHES_MAX {
            let (Claim { task: id, .. }, [attempt, attempts_max]) = (task.claim, task.attempts);
            let (kind, error) = (task.facts.kind.clone(), failure.error.clone());
            self.crashes.push(Crash { task: id, kind, attempt, attempts_max, error });
        }
        self.server.report(task.claim, AttemptReport::Fail(failure), peak_bytes);
    }

    /// Only an idle process is told. If a process died with a line unread, its task would count as
    /// never begun.
    pub(super) fn tell_crashes(&mut self) {
        if self.crashes.is_empty() {
            return;
        }
        let mut listeners =
            self.processes.values_mut().filter(|it| it.accepts_crash_reports && !it.is_outdated);
        if let Some(process) = listeners.find(|it| it.phase == ProcessPhase::Idle) {
            process.unanswered_crashes.iter_mut().for_each(|count| *count += self.crashes.len());
            for crash in self.crashes.drain(..) {
                process.channel.send(&serde_json::json!({ "crash": crash }));
            }
        }
    }
}
