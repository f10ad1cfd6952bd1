//! `tripod report`: creates an HTML page about a run, or prints its totals as JSON.
//!
//! [`totals`] computes the totals from the log, and [`page`] writes a single HTML file. The log
//! itself is not changed.

use std::io::{self, BufWriter, IsTerminal, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;
use tripod_os::output_file::{self, Output};
use tripod_os::private;
use tripod_text::failure::{Failure, VerbResult};
use tripod_text::printable::one_line;

use super::output::{print_or, write_record};
use totals::RunTotals;
use tripod_batch::log::location::{self, REPORT};
use tripod_batch::log::{Details, RunLog};
use tripod_batch::named_files::paths_in;
use tripod_batch::overwrite::{ProtectedFiles, has_other_than_html};

mod activity;
pub(super) mod outputs;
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

#[derive(Debug, thiserror::Error)]
#[error("cannot write {0}: {1}")]
struct WriteError(PathBuf, io::Error);

const WRITE_HINT: &str = "choose another file with --output";

pub(super) fn run(args: &ReportArgs) -> VerbResult {
    let directory = location::find(args.run.as_deref())?;
    let mut files = ProtectedFiles::default();
    files.add_run_log(&directory).check_stdout()?;
    files.check_output("--output", args.output.as_deref())?;
    let log = RunLog::read(&directory, Details::All)?;
    if let Some(path) = args.output.as_deref().filter(|path| has_other_than_html(path)) {
        files
            .add_all("a file of the run,", named_files(&log))
            .check_output("--output", Some(path))?;
    }
    let totals = RunTotals::of(&log);
    if args.json {
        return to_stdout(|out| write_record(out, "totals", &totals));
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
    match written {
        // FILE can be a pipe, such as /dev/stdout.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(ExitCode::SUCCESS),
        Err(error) => return Err(Failure::new(WriteError(path, error)).hint(WRITE_HINT)),
        Ok(()) => {}
    }
    // Print only the path, and unescaped unless it goes to a terminal, so that
    // `xdg-open "$(tripod report)"` works.
    let name =
        if io::stdout().is_terminal() { one_line(&path).into() } else { path.into_os_string() };
    to_stdout(|out| out.write_all(&[name.as_bytes(), b"\n"].concat()))
}

/// The words of the template and of the commands, as paths. The template of `tripod run` is its
/// task file.
fn named_files(log: &RunLog) -> impl Iterator<Item = PathBuf> {
    let commands = log.commands.values().map(|logged| &logged.text);
    let texts = log.template.iter().chain(commands);
    texts.flat_map(|text| paths_in(text.as_ref(), Path::new("")))
}

fn to_stdout(write: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> VerbResult {
    let printed = print_or("cannot write standard output", write);
    printed.map_err(|error| Failure::new(error).hint(WRITE_HINT))?;
    Ok(ExitCode::SUCCESS)
}
