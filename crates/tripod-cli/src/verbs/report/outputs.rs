//! Reads the end of a command's saved output, which usually says why it failed. The report shows it
//! for failed commands, and `tripod why` for any command.

use std::io::{self, Read};
use std::path::PathBuf;

use serde::Serialize;
use tripod_os::private;

use tripod_batch::log::{AttemptEnd, RunLog};
use tripod_batch::output::Section;

/// The maximum number of failures to show with their output.
const FAILURES_MAX: usize = 100;
/// Only this many bytes from the end of each output are shown.
const TAIL_BYTES_MAX: u64 = 8 << 10;

/// A failed command with its output.
#[derive(Debug, Serialize)]
pub(super) struct FailedOutput {
    number: u64,
    /// The ends of the command's two streams, with standard error first.
    outputs: Vec<OutputTail>,
}

/// The end of one output.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct OutputTail {
    name: &'static str,
    text: String,
    /// How many bytes of the output are left out before `text`.
    cut_bytes: u64,
    path: PathBuf,
    /// The offset of the whole output in the file at `path`.
    start: u64,
}

/// The first failed commands, by number.
pub(super) fn failures(log: &RunLog) -> Vec<FailedOutput> {
    let failed = log.commands.iter().filter(|(_, command)| command.end == Some(AttemptEnd::Failed));
    let failures = failed.take(FAILURES_MAX).map(|(number, command)| {
        let [out, err] = command.outputs.sections(&log.directory, *number);
        let outputs = [(err, "standard error"), (out, "standard output")];
        let outputs = outputs.into_iter().filter_map(|(section, name)| output(name, section?).ok());
        FailedOutput { number: *number, outputs: outputs.collect() }
    });
    failures.collect()
}

/// The end of the standard error of command `number`, and how many bytes come before it.
pub(crate) fn stderr_tail(log: &RunLog, number: u64) -> Option<(String, u64)> {
    let [_, section] = log.commands.get(&number)?.outputs.sections(&log.directory, number);
    output("standard error", section?).ok().map(|tail| (tail.text, tail.cut_bytes))
}

/// Reads the last part of an output, as text without colours.
fn output(name: &'static str, section: Section) -> io::Result<OutputTail> {
    let Section { start, bytes, .. } = section;
    let tail = section.tail(TAIL_BYTES_MAX);
    let mut text = Vec::new();
    tail.read_from(private::open_plain(&tail.path)?)?.read_to_end(&mut text)?;
    let text = String::from_utf8_lossy(&text);
    let text = console::strip_ansi_codes(&text).into_owned();
    Ok(OutputTail { name, text, cut_bytes: bytes - tail.bytes, path: tail.path, start })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_end_of_a_long_output_is_shown() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("long");
        let long = "0123456789".repeat(1000) + "\x1b[31mthe end\x1b[0m";
        std::fs::write(&path, format!("before{long}after")).unwrap();
        let section = Section { path, start: 6, bytes: long.len() as u64, checksum: None };
        let OutputTail { text, cut_bytes, .. } = output("standard output", section).unwrap();
        assert_eq!(cut_bytes, long.len() as u64 - TAIL_BYTES_MAX);
        assert!(text.starts_with("4567890") && text.ends_with("9the end"), "{text}");
    }
}
