//! Names the task above its output, on standard error, so that standard output stays as it is.

use std::sync::Arc;

use tripod_text::printable::one_line;

use super::console_writer::ConsoleWriter;

#[derive(Debug, Default)]
pub(crate) struct Headings {
    /// The task that has printed last.
    last: Option<Arc<str>>,
    /// Whether the last line of that task is unfinished.
    is_in_line: bool,
}

impl Headings {
    /// Prints the name of `task` unless it has also printed last. Call this before its output, which ends with
    /// `end`. May block.
    pub(crate) fn announce(&mut self, task: &Arc<str>, end: &[u8], stderr: &ConsoleWriter) {
        if self.last.as_ref() != Some(task) {
            let line_end = if self.is_in_line { "\n" } else { "" };
            let heading = console::style(format!("==> {} <==", one_line(&**task)));
            stderr.write_printable(&format!("{line_end}{}", heading.bold().for_stderr()));
            self.last = Some(Arc::clone(task));
        }
        self.is_in_line = !end.ends_with(b"\n");
    }
}
