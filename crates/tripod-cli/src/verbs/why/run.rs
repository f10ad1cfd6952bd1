//! Explains what limited the speed of a run.

use std::fmt;

use serde::Serialize;
use tripod_machine::rules::bankers_algorithm::Bound;
use tripod_text::printable::one_line;
use tripod_text::units::{Size, plural};

use super::time;
use crate::verbs::limits::{self, LimitTimes, LimitingFactor};
use tripod_batch::log::machines::Machine;
use tripod_batch::log::{RunLog, RunStatus};

const MACHINES_MAX: usize = 20;

/// The run as a whole. Times are in milliseconds, without the time between the end of a run and its
/// `--resume`.
#[derive(Debug, Serialize)]
pub(super) struct RunExplanation<'a> {
    state: RunStatus,
    wall_ms: u64,
    limited_by: LimitingFactor,
    limits: LimitTimes,
    jobs: u64,
    #[serde(skip)]
    log: &'a RunLog,
    /// The average processor use of a running command; 100 is one processor.
    processor_percent: u64,
    /// The command that ended last.
    last: Option<LastCommand>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pauses: Vec<Pauses>,
    /// The learned estimate for commands of this kind, such as `xz: 1.23 s/MiB`.
    learned: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    machines: Vec<&'a Machine>,
}

/// The attempts that were paused for one reason.
#[derive(Debug, Serialize)]
struct Pauses {
    paused_for: Bound,
    attempts: u64,
    paused_ms: u64,
}

#[derive(Debug, Serialize)]
struct LastCommand {
    number: u64,
    #[serde(skip)]
    title: String,
    command: String,
    /// How long the command ran after all others had ended.
    alone_ms: u64,
}

impl<'a> RunExplanation<'a> {
    /// `text_of` finds the text of a command by its number.
    pub(super) fn of(
        log: &'a RunLog,
        learned: Option<String>,
        text_of: impl Fn(u64) -> Option<String>,
    ) -> Self {
        let limits = LimitTimes::between(log, 0, log.end_ms);
        Self {
            state: log.state(),
            wall_ms: log.end_ms,
            limited_by: limits.longest().0,
            limits,
            jobs: log.jobs,
            log,
            processor_percent: limits::processor_percent(log),
            last: last_command(log, text_of),
            pauses: Vec::from_iter(log.timeline.pauses.iter().map(
                |(&paused_for, &(attempts, paused_ms))| Pauses { paused_for, attempts, paused_ms },
            )),
            learned,
            machines: log.machines.by_name.values().collect(),
        }
    }
}

fn write_machine(f: &mut fmt::Formatter<'_>, machine: &Machine) -> fmt::Result {
    let Machine { name, workers, jobs, succeeded, failed, lost, .. } = machine;
    write!(f, "{}: ", one_line(name))?;
    match workers {
        0 => write!(f, "never came"),
        _ => write!(
            f,
            "{} in {}, {succeeded} succeeded, {failed} failed",
            plural(*jobs as usize, "job"),
            Size(machine.memory_budget_bytes)
        ),
    }?;
    if *lost > 0 {
        write!(f, ", lost {}", plural(*lost as usize, "time"))?;
    }
    writeln!(
        f,
        "{}",
        machine.problem.as_ref().map(|it| format!(" ({})", one_line(it))).unwrap_or_default()
    )
}

fn last_command(log: &RunLog, text_of: impl Fn(u64) -> Option<String>) -> Option<LastCommand> {
    let ended = || log.timeline.attempts.iter().filter(|attempt| attempt.is_last);
    let last = ended().max_by_key(|attempt| (attempt.end_ms(), attempt.number))?;
    let others = ended().filter(|other| other.number != last.number);
    let others_ms = others.map(|other| other.end_ms()).max().unwrap_or(0);
    Some(LastCommand {
        number: last.number,
        title: log.title(last.number),
        command: text_of(last.number).unwrap_or_default(),
        alone_ms: last.end_ms() - others_ms.max(last.start_ms),
    })
}

impl fmt::Display for RunExplanation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = match self.state {
            RunStatus::Ended => "The run took",
            RunStatus::Running => "The run is still active after",
            RunStatus::Killed => "The run was killed after",
        };
        let wall = time(self.wall_ms);
        writeln!(f, "{state} {wall}. {}", self.limits.sentence(self.log))?;
        // A user can mend a lack of memory, so it is named even if another limit applied longer.
        let memory_percent = self.limits.memory_ms * 100 / self.wall_ms.max(1);
        if self.limited_by != LimitingFactor::Memory && memory_percent >= 10 {
            writeln!(
                f,
                "For another {memory_percent} %, {}.",
                LimitingFactor::Memory.describe(self.log)
            )?;
        }
        if let Some(last) = self.last.as_ref().filter(|last| last.alone_ms * 10 > self.wall_ms) {
            let [title, command] = [&last.title, &last.command].map(one_line);
            writeln!(
                f,
                "The last command ran alone for {}: {title} {command}",
                time(last.alone_ms)
            )?;
        }
        for Pauses { paused_for, attempts, paused_ms } in &self.pauses {
            let attempts = plural(*attempts as usize, "attempt");
            writeln!(
                f,
                "Paused: {attempts} for {} in all, because {}.",
                time(*paused_ms),
                paused_for.reason()
            )?;
        }
        if let Some(learned) = &self.learned {
            writeln!(f, "Learned: {}", one_line(learned))?;
        }
        // The machines with problems come first.
        let mut machines = self.machines.clone();
        machines.sort_by_key(|machine| machine.problem.is_none());
        machines.iter().take(MACHINES_MAX).try_for_each(|machine| write_machine(f, machine))?;
        if let more @ 1.. = machines.len().saturating_sub(MACHINES_MAX) {
            writeln!(f, "and {more} more machines, which --json lists")?;
        }
        Ok(())
    }
}
