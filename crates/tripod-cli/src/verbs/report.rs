//! `tripod report`: creates an HTML page about a run, or prints its totals as JSON.
//!
//! [`totals`] computes the totals from the log, and [`page`] writes a single HTML file. The log
//! itself is not changed.

use std::io::{self, BufWriter, IsTerminal, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use tripod_os::output_file::{self, Output};
use tripod_os::private;
use tripod_text::console::say;
use tripod_text::printable::one_line;

use crate::batch::log::location::{self, FindRunError, REPORT};
use crate::batch::log::{LogError, RunLog};
use totals::Totals;

mod outputs;
mod page;
mod totals;

/// Create an HTML report of a run: timeline, memory, failures.
#[derive(Debug, Args)]
pub(crate) struct ReportArgs {
    /// Number or log directory of the run [default: the latest run of this directory]
    #[arg(value_name = "RUN")]
    run: Option<PathBuf>,

    /// Write the page to FILE; `-` for standard output [default: report.html in the log directory]
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,

    /// Print the totals as a JSON object instead
    #[arg(long, conflicts_with = "output")]
    json: bool,
}

/// Why no report was created.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
enum ReportError {
    #[error(transparent)]
    Run(#[from] FindRunError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error("cannot write {}: {error}; choose another file with --output", path.display())]
    Write { path: PathBuf, error: io::Error },
}

/// Runs the verb and returns its exit code.
pub(crate) fn main(args: &ReportArgs) -> ExitCode {
    match report(args) {
        Ok(()) => ExitCode::SUCCESS,
        // The reader has closed its end, such as `head`.
        Err(ReportError::Write { error, .. }) if error.kind() == io::ErrorKind::BrokenPipe => {
            ExitCode::SUCCESS
        }
        Err(error) => {
            say(error);
            ExitCode::FAILURE
        }
    }
}

fn report(args: &ReportArgs) -> Result<(), ReportError> {
    let directory = location::find(args.run.as_deref())?;
    let log = RunLog::read(&directory)?;
    let totals = Totals::of(&log);
    if args.json {
        return to_stdout(|out| totals.write_json(out));
    }
    if args.output.as_deref().is_some_and(output_file::is_stdout) {
        return to_stdout(|out| page::write(&log, &totals, out));
    }
    let (path, file) = match &args.output {
        Some(path) => (path.clone(), Output::create(path, 0o666)),
        // The log may belong to another user, who could have put a link in place of the page.
        None => {
            let path = directory.join(REPORT);
            let file = Output::create_over(&path, private::FILE_MODE);
            (path, file)
        }
    };
    let written = file.and_then(|file| {
        let mut out = BufWriter::new(file);
        page::write(&log, &totals, &mut out)?;
        out.into_inner().map_err(io::IntoInnerError::into_error)?.keep()
    });
    written.map_err(|error| ReportError::Write { path: path.clone(), error })?;
    // Alone on its line and to the byte, so that `xdg-open "$(tripod report)"` works.
    let name =
        if io::stdout().is_terminal() { one_line(&path).into() } else { path.into_os_string() };
    to_stdout(|out| out.write_all(&[name.as_bytes(), b"\n"].concat()))
}

fn to_stdout(write: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> Result<(), ReportError> {
    let mut out = BufWriter::new(io::stdout().lock());
    let written = write(&mut out).and_then(|()| out.flush());
    written.map_err(|error| ReportError::Write { path: "standard output".into(), error })
}
