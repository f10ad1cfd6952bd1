//! Prints the results of verbs on standard output, as text or as lines of JSON.

use std::io::{self, BufWriter, Write};

use serde::Serialize;
use tripod_text::failure::OutputError;

pub(super) use tripod_batch::output::report::{RECORD_VERSION, write_record};

/// Writes to standard output, and flushes it.
pub(super) fn print(
    write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> Result<(), OutputError> {
    let mut out = BufWriter::new(io::stdout().lock());
    write(&mut out)?;
    Ok(out.flush()?)
}

/// Like [`print()`], with another `context` at the beginning of the error message.
pub(super) fn print_or(
    context: &'static str,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> Result<(), OutputError> {
    print(write).map_err(|error| OutputError { context, ..error })
}

pub(super) fn print_json(value: &impl Serialize) -> Result<(), OutputError> {
    print(|out| write_json(out, value))
}

/// Writes `value` as one line of JSON.
pub(super) fn write_json(out: &mut dyn Write, value: &impl Serialize) -> io::Result<()> {
    // A payload is raw JSON and may span lines. Line breaks inside strings are escaped, so it is
    // safe to replace all other line breaks.
    writeln!(out, "{}", serde_json::to_string(value)?.replace(['\n', '\r'], " "))
}
