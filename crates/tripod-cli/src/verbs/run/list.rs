//! `tripod run` alone: lists the tasks of a file.

use std::collections::HashSet;
use std::io::{self, Write};

use tripod_text::printable::one_line;

use crate::batch::tasks::file::task::Task;

/// Writes a line for each task in the order of the file, with its description. A matrix has one.
pub(super) fn write<'a>(
    tasks: impl Iterator<Item = &'a Task>,
    out: &mut impl Write,
) -> io::Result<()> {
    let (mut tasks, mut seen): (Vec<_>, _) = (tasks.collect(), HashSet::new());
    let name = |task: &Task| one_line(task.family.as_ref().unwrap_or(&task.name));
    tasks.retain(|task| seen.insert(name(task)));
    tasks.sort_by_key(|task| task.line);
    let width = tasks.iter().map(|task| console::measure_text_width(&name(task))).max();
    for task in tasks {
        let name = name(task);
        let name = console::pad_str(&name, width.unwrap_or(0), console::Alignment::Left, None);
        let words: Vec<_> = task.description.split_whitespace().collect();
        writeln!(out, "{}", format!("{name}  {}", one_line(words.join(" "))).trim_end())?;
    }
    out.flush()
}
