//! The table of commands that GNU parallel writes with `--joblog`.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc;

use tokio::sync::oneshot;
use tripod_runner::command::Stream;
use tripod_text::printable;
use tripod_text::units::unix_ms;

use super::console_writer::ConsoleWriter;
use super::report::CommandReport;
pub use rows::{KnownRows, is_torn};

mod rows;

pub const HEADER: &str =
    "Seq\tHost\tStarttime\tJobRuntime\tSend\tReceive\tExitval\tSignal\tCommand\n";

/// Where the table goes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Joblog {
    /// `FILE`: the table replaces its contents, unless the run is resumed.
    File(PathBuf),
    /// `+FILE`: the rows are added to it, without the header.
    EndOf(PathBuf),
    /// `-`: the table goes to standard output.
    Stdout,
}

impl From<PathBuf> for Joblog {
    fn from(path: PathBuf) -> Self {
        match path.as_os_str().as_bytes() {
            b"-" => Self::Stdout,
            [b'+', rest @ ..] => Self::EndOf(OsStr::from_bytes(rest).into()),
            _ => Self::File(path),
        }
    }
}

impl Joblog {
    pub fn path(&self) -> Option<&Path> {
        match self {
            Self::File(path) | Self::EndOf(path) => Some(path),
            Self::Stdout => None,
        }
    }

    pub fn path_mut(&mut self) -> Option<&mut PathBuf> {
        match self {
            Self::File(path) | Self::EndOf(path) => Some(path),
            Self::Stdout => None,
        }
    }

    pub fn name(&self) -> String {
        self.path().map_or_else(|| "-".to_owned(), |path| path.display().to_string())
    }

    /// The rows so far; `None` unless the table is an ordinary file.
    fn known_rows(&self) -> Option<KnownRows> {
        let path = self.path().filter(|path| path.is_file() && !path.starts_with("/dev"))?;
        KnownRows::read(&File::options().read(true).append(true).open(path).ok()?).ok()
    }

    /// Opens the file, and writes the header if the table is new.
    fn open(&self, is_resumed: bool) -> io::Result<File> {
        let append = |path| File::options().create(true).append(true).open(path);
        let mut file = match self {
            Self::EndOf(path) => return append(path),
            Self::File(path) if is_resumed => append(path)?,
            Self::File(path) => File::create(path)?,
            Self::Stdout => File::from(io::stdout().as_fd().try_clone_to_owned()?),
        };
        if *self == Self::Stdout || file.metadata()?.len() == 0 {
            file.write_all(HEADER.as_bytes())?;
        }
        Ok(file)
    }
}

/// Writes the table to a file of the user's choice, on a thread: the file may be a pipe.
#[derive(Debug)]
pub struct JoblogWriter {
    lines: mpsc::Sender<Vec<u8>>,
    /// Completes when the thread has written the last line.
    ended: oneshot::Receiver<()>,
    known_rows: Option<KnownRows>,
}

impl JoblogWriter {
    /// Creates the file; a resumed run adds to it.
    pub fn start(joblog: &Joblog, is_resumed: bool, stderr: ConsoleWriter) -> io::Result<Self> {
        let known_rows = if is_resumed { joblog.known_rows() } else { None };
        let mut file = joblog.open(is_resumed)?;
        let (lines, receiver) = mpsc::channel::<Vec<u8>>();
        let (done, ended) = oneshot::channel();
        let name = joblog.name();
        std::thread::Builder::new().name("joblog".to_owned()).spawn(move || {
            for line in receiver {
                if let Err(error) = file.write_all(&line) {
                    stderr.line(format!("tripod: cannot write the job log {name}: {error}"));
                    break;
                }
            }
            drop(done);
        })?;
        Ok(Self { lines, ended, known_rows })
    }

    /// Adds a row. A saved result gets a row only if its row is missing from the file.
    pub fn add(&mut self, report: &CommandReport) {
        let mut line = Vec::new();
        write_line(&mut line, report.number, report);
        if report.is_saved && self.known_rows.as_mut().is_none_or(|known| known.take(&line)) {
            return;
        }
        // The thread ends early if the file cannot be written.
        let _ = self.lines.send(line);
    }

    /// Waits until all lines are written.
    pub async fn finish(self) {
        drop(self.lines);
        let _ = self.ended.await;
    }
}

pub fn write_line(out: &mut Vec<u8>, number: u64, report: &CommandReport) {
    let finished = &report.finished;
    let started = unix_ms(finished.started) as f64 / 1000.0;
    let seconds = finished.wall_time.as_secs_f64();
    let bytes = finished.output.written_bytes(Stream::Out);
    let host = finished.remote.as_ref().map_or(":", |remote| &remote.name);
    let signal = finished.outcome.signal().unwrap_or(0);
    // A command that the run has killed, or never started, has neither exit code nor signal. It
    // must not look like a success.
    let code = match finished.outcome.exit_code() {
        Some(code) => i32::from(code),
        None if signal == 0 => -1,
        None => 0,
    };
    // Writing to memory cannot fail.
    let _ = write!(
        out,
        "{number}\t{host}\t{started:.3}\t{seconds:10.3}\t0\t{bytes}\t{code}\t{signal}\t"
    );
    // Escape tabs, which separate columns. GNU parallel writes line feeds as NUL bytes.
    let command = printable::command(&report.command, &['\n']);
    out.extend(command.iter().map(|b| if *b == b'\n' { 0 } else { *b }));
    out.push(b'\n');
}
