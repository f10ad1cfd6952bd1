//! Explains what limited the speed of a run.

use std::fmt;

use serde::Serialize;
use tripod_text::printable::one_line;

use super::limits::{Limit, LimitTimes};
use super::time;
use crate::batch::log::{RunLog, RunStatus};

/// The run as a whole. Times are in milliseconds, without pauses between a stop and a resume.
#[derive(Debug, Serialize)]
pub(super) struct RunExplanation<'a> {
    state: RunStatus,
    wall_ms: u64,
    limited_by: Limit,
    limits: LimitTimes,
    jobs: u64,
    /// The processor use of a command while it ran.
    processor_percent: u64,
    /// The command that ended last.
    last: Option<LastCommand<'a>>,
    /// The learned estimate for commands of this kind, such as `xz: 1.23 s/MiB`.
    learned: Option<String>,
}

#[derive(Debug, Serialize)]
struct LastCommand<'a> {
    number: u64,
    #[serde(skip)]
    title: String,
    command: &'a str,
    /// How long the command ran after all others had ended.
    alone_ms: u64,
}

impl<'a> RunExplanation<'a> {
    pub(super) fn of(log: &'a RunLog, learned: Option<String>) -> Self {
        let limits = LimitTimes::between(log, 0, log.end_ms);
        let busy_ms: u64 = log.attempts.iter().map(|attempt| attempt.wall_ms).sum();
        let processor_ms: u64 = log.attempts.iter().map(|attempt| attempt.processor_ms).sum();
        Self {
            state: log.state(),
            wall_ms: log.end_ms,
            limited_by: limits.longest().0,
            limits,
            jobs: log.jobs,
            processor_percent: processor_ms * 100 / busy_ms.max(1),
            last: last_command(log),
            learned,
        }
    }
}

fn last_command(log: &RunLog) -> Option<LastCommand<'_>> {
    let mut ended: Vec<_> = log.commands.iter().filter(|(_, c)| c.end.is_some()).collect();
    ended.sort_by_key(|(_, command)| command.end_ms);
    let (number, command) = ended.pop()?;
    let others_ms = ended.last().map_or(0, |(_, command)| command.end_ms);
    let started_ms = log.attempts_of(*number).last().map_or(0, |attempt| attempt.start_ms);
    let alone_ms = command.end_ms - others_ms.max(started_ms);
    Some(LastCommand {
        number: *number,
        title: log.title(*number),
        command: &command.text,
        alone_ms,
    })
}

impl fmt::Display for RunExplanation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (_, limited_ms) = self.limits.longest();
        let percent = limited_ms * 100 / self.wall_ms.max(1);
        let state = match self.state {
            RunStatus::Ended => "The run took",
            RunStatus::Running => "The run is still active after",
            RunStatus::Killed => "The run was killed after",
        };
        let (wall, limit) = (time(self.wall_ms), self.describe_limit());
        writeln!(f, "{state} {wall}. For {percent} % of that time, {limit}.")?;
        if let Some(last) = self.last.as_ref().filter(|last| last.alone_ms * 10 > self.wall_ms) {
            let [title, command] = [&last.title, last.command].map(one_line);
            writeln!(
                f,
                "The last command ran alone for {}: {title} {command}",
                time(last.alone_ms)
            )?;
        }
        if let Some(learned) = &self.learned {
            writeln!(f, "Learned: {}", one_line(learned))?;
        }
        Ok(())
    }
}

impl RunExplanation<'_> {
    /// Says what the limit was, and suggests a remedy.
    fn describe_limit(&self) -> String {
        let Self { jobs, processor_percent, .. } = self;
        match self.limited_by {
            Limit::Jobs if *jobs > 1 && (90..=110).contains(&(processor_percent * jobs)) => {
                format!(
                    "all {jobs} jobs were taken, by commands that together used one processor: if they \
                 may not use others (taskset, a container), only more processors would make it \
                 faster; otherwise a higher --jobs"
                )
            }
            Limit::Jobs if *processor_percent < 50 => format!(
                "all {jobs} jobs were running, and each used only {processor_percent} % of a \
                 processor; a higher --jobs would make the run faster"
            ),
            Limit::Jobs => format!(
                "all {jobs} jobs were running and computing; only more processors would make the \
                 run faster"
            ),
            Limit::Memory => String::from(
                "commands waited for memory while jobs were free; a higher --mem or a lower \
                 --task-mem lets more of them run at once",
            ),
            Limit::Others => String::from(
                "commands waited for a resource, or for memory that other commands of the machine \
                 held; `tripod share ls` shows those while they run",
            ),
            Limit::Output => String::from(
                "commands waited although jobs and memory were free: for a slow reader of the output, \
                 for the output of an earlier command (--keep-order), or because the system was low on \
                 memory or file descriptors",
            ),
            Limit::Input => "no command was ready, because the input arrived slowly".into(),
            Limit::End => {
                "there was nothing left to start, or the rest depended on running commands".into()
            }
        }
    }
}
