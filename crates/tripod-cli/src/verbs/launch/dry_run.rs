//! `--dry-run`: prints the commands that a run would start, and changes nothing.

use std::io::{self, IsTerminal, Write};
use std::os::unix::ffi::OsStrExt;

use tripod_text::console::say;
use tripod_text::printable::{self, one_line};
use tripod_text::units::plural;

use tripod_batch::input::ArgumentSource;
use tripod_batch::output::SKIPS_NAMED_MAX;
use tripod_batch::tasks::{BatchWork, Prospect, index_of, prospects};

/// Prints each command as a person would type it. On a terminal, hidden characters are escaped.
pub(super) fn print_commands(work: &BatchWork, source: ArgumentSource) -> io::Result<()> {
    let is_terminal = io::stdout().is_terminal();
    let mut out = io::BufWriter::new(io::stdout().lock());
    let (prospects, mut skips) = (prospects(work.tasks()), 0);
    let mut batches = source.start()?;
    let mut number = 0;
    while let Some(batch) = batches.blocking_recv() {
        for argument in batch? {
            number += 1;
            let text = argument.values.text();
            if let Some(prospect) = prospects.get(index_of(number)) {
                let is_skipped = matches!(prospect, Prospect::Skipped(_));
                skips += usize::from(is_skipped);
                if let Some(remark) =
                    remark(prospect).filter(|_| !is_skipped || skips <= SKIPS_NAMED_MAX)
                {
                    out.flush()?;
                    say(format_args!("{} {remark}", text.display()));
                }
                if !matches!(prospect, Prospect::Runs(_)) {
                    continue;
                }
            } else if let Some(reason) = work.refusal(&argument.values, number) {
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
    out.flush()?;
    if skips > SKIPS_NAMED_MAX {
        say(format_args!("{} would be skipped in all", plural(skips, "task")));
    }
    Ok(())
}

/// A phrase that follows the name of a task.
fn remark(prospect: &Prospect) -> Option<String> {
    Some(match prospect {
        Prospect::Runs(reason) => format!("would run: {}", reason.as_ref()?),
        Prospect::Skipped(skip) => format!("is {}", skip.in_words()),
        Prospect::DependsOn(other) => {
            format!("would run only if {other} writes other outputs than before")
        }
        Prospect::Fails(reason) => format!("cannot run: {reason}"),
    })
}
