//! Lists the tasks of one step or one sample of a run.

use std::io::{self, Write};

use tripod_batch::log::{AttemptEnd, RunLog};
use tripod_text::printable::one_line;

use super::command::CommandExplanation;

/// Further tasks are only counted.
const LISTED_MAX: usize = 30;

/// The numbers of the tasks whose names have all parts of `asked`, in that order. So `align`,
/// `liver` and `align:liver` each find `align:2:liver`.
pub(super) fn matching(log: &RunLog, asked: &str) -> Vec<u64> {
    let matches = |name: &str| {
        let mut parts = name.split(':');
        asked.split(':').all(|wanted| parts.any(|part| part == wanted || wanted == "*"))
    };
    let tasks = log.commands.iter().filter(|(_, task)| log.has_names && matches(&task.argument));
    let mut numbers = Vec::from_iter(tasks.map(|(number, _)| *number));
    numbers.sort_unstable();
    numbers
}

/// Writes a line for each task, beginning with those that have failed or were left out.
pub(super) fn write_list(out: &mut dyn Write, log: &RunLog, numbers: &[u64]) -> io::Result<()> {
    let mut numbers = numbers.to_vec();
    numbers.sort_by_key(|number| {
        let task = &log.commands[number];
        (task.skip.is_some(), task.end == Some(AttemptEnd::Succeeded), task.end.is_none())
    });
    for number in numbers.iter().take(LISTED_MAX) {
        if let Some(explanation) = CommandExplanation::of(log, *number, None) {
            writeln!(out, "{}", one_line(explanation.in_one_line()))?;
        }
    }
    if numbers.len() > LISTED_MAX {
        writeln!(out, "and {} more", numbers.len() - LISTED_MAX)?;
    }
    writeln!(out, "For the details of a task, give its whole name.")
}
