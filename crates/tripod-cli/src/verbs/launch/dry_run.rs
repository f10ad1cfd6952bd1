//! `--dry-run`: prints the commands that a run would start, and changes nothing.

use std::io::{self, IsTerminal, Write};
use std::os::unix::ffi::OsStrExt;

use tripod_text::console::say;
use tripod_text::printable::{self, one_line};

use tripod_batch::input::ArgumentSource;
use tripod_batch::output::Skip;
use tripod_batch::tasks::{BatchWork, NamedTask, index_of};

/// Prints each command as a person would type it. On a terminal, hidden characters are escaped.
pub(super) fn print_commands(work: &BatchWork, source: ArgumentSource) -> io::Result<()> {
    let is_terminal = io::stdout().is_terminal();
    let mut out = io::BufWriter::new(io::stdout().lock());
    let skips = skips(work.tasks());
    let mut batches = source.start()?;
    let mut number = 0;
    while let Some(batch) = batches.blocking_recv() {
        for argument in batch? {
            number += 1;
            let text = argument.values.text();
            if let Some(Some(skip)) = skips.get(index_of(number)) {
                out.flush()?;
                say(format_args!("{} is {}", text.display(), skip.in_words()));
                continue;
            }
            if let Some(reason) = work.refusal(&argument.values) {
                out.flush()?;
                say(format_args!("#{number} ({}) {reason}", one_line(text)));
                continue;
            }
            let command = work.display(&argument.values, number);
            let (name, command) = if is_terminal {
                let command = printable::command(&command, &['\n', '\t']);
                (one_line(text).into(), command)
            } else {
                (text.into_owned(), command.as_bytes().into())
            };
            if work.is_task_file() {
                out.write_all(&[name.as_bytes(), b": "].concat())?;
            }
            out.write_all(&command)?;
            out.write_all(b"\n")?;
        }
    }
    out.flush()
}

/// For each task, why it would certainly be skipped. A task is never certain to be skipped if one
/// of its dependencies runs, because that may change its inputs.
fn skips(tasks: &[NamedTask]) -> Vec<Option<Skip>> {
    let mut is_settled = Vec::<bool>::new();
    for task in tasks {
        let is_current = || task.tracked.as_ref().is_some_and(|task| task.is_up_to_date());
        let follows_settled = task.after.iter().all(|needed| is_settled[needed]);
        is_settled.push(follows_settled && (is_current() || task.service().is_some()));
    }
    // For each task, whether one of its dependents runs; `None` if it has none.
    let mut is_needed = vec![None; tasks.len()];
    let mut skips = vec![None; tasks.len()];
    for (position, task) in tasks.iter().enumerate().rev() {
        skips[position] = match task.service() {
            Some(_) => (is_needed[position] == Some(false)).then_some(Skip::NotNeeded),
            None => is_settled[position].then_some(Skip::UpToDate),
        };
        for needed in task.after.iter() {
            *is_needed[needed].get_or_insert(false) |= skips[position].is_none();
        }
    }
    skips
}
