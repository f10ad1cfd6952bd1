//! `tripod xargs`: runs the commands that [`tripod_gnu::xargs`] composes, within a memory budget.

use std::ffi::OsString;
use std::ops::ControlFlow::{Break, Continue};
use std::process::ExitCode;

use tripod_gnu::xargs::{self, EXIT_ERROR, Invocation};
pub(crate) use tripod_gnu::xargs::{NAME, definition};
use tripod_text::failure::Failure;

use super::front_end;
use super::launch::Launch;

/// Runs the verb with the `words` after its name, and returns its exit code.
pub(crate) fn main(words: Vec<OsString>) -> Result<ExitCode, Failure> {
    run(words).map_err(|failure| failure.exit_code(EXIT_ERROR))
}

fn run(words: Vec<OsString>) -> Result<ExitCode, Failure> {
    let Invocation { given, jobs, batch } = match xargs::read(words)? {
        Continue(invocation) => invocation,
        Break(code) => return Ok(code),
    };
    front_end::run(Launch::new(front_end::arguments(&given, jobs)?, None)?, batch)
}
