//! The setup that all commands of a run of `tripod parallel` share: shell, variables, streams and
//! tables.

use std::env;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tripod_os::exec;
use tripod_os::signal::Signal;
use tripod_runner::command::Stream;

use super::counter::JobCounter;
use super::error::ParallelError;
use super::result_tables::{PastJoblog, ResultsTable, TableFormat};
use super::rows::Names;
use super::shell::CallerShell;
use crate::getopt::GivenOptions;

/// When output is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Printing {
    AtTheEnd,
    ByLine,
    /// The commands write to the streams of the run themselves.
    Direct,
    /// The output is never printed. It stays in files, whose names may be printed.
    Saved {
        names_files: bool,
    },
}

/// How a block of input reaches a command: on standard input, in a file (`--cat`), or through a
/// named pipe (`--fifo`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Delivery {
    Stdin,
    File,
    Fifo,
}

#[derive(Debug)]
pub(super) struct RunSetup {
    pub(super) shell: CallerShell,
    pub(super) variables: Vec<(OsString, OsString)>,
    pub(super) slot_variable: Option<OsString>,
    /// The code of `env_parallel`, which runs before each command.
    pub(super) prelude: Vec<u8>,
    /// How much higher the niceness of the commands is than the niceness of this process.
    pub(super) niceness: u8,
    pub(super) has_terminal: bool,
    /// Whether the commands run on workers.
    pub(super) is_remote: bool,
    pub(super) stop_signals: Vec<(Signal, Duration)>,
    pub(super) temporary: PathBuf,
    pub(super) delivery: Delivery,
    pub(super) printing: Printing,
    pub(super) keeps_order: bool,
    /// The streams that the job log counts as received.
    pub(super) received: &'static [Stream],
    /// `-v`: whether each command is printed on standard output.
    pub(super) prints_commands: bool,
    /// `-t`: whether each command is printed on standard error.
    pub(super) announces: bool,
    /// `--cleanup`: whether the files of `--template` are removed.
    pub(super) removes_copies: bool,
    pub(super) names: Names,
    pub(super) joblog: Option<File>,
    pub(super) table: Option<Mutex<ResultsTable>>,
    pub(super) counter: Arc<JobCounter>,
}

const SIGNALS: [(&str, Signal); 8] = [
    ("TERM", Signal::TERM),
    ("KILL", Signal::KILL),
    ("INT", Signal::INT),
    ("HUP", Signal::HUP),
    ("QUIT", Signal::QUIT),
    ("USR1", Signal::USR1),
    ("USR2", Signal::USR2),
    ("ALRM", Signal::ALARM),
];

impl RunSetup {
    /// Reads the options. Also creates the job log and the table of results, except for
    /// `--dry-run`.
    pub(super) fn create(
        given: &GivenOptions,
        shell: CallerShell,
        names: Names,
        past: &PastJoblog,
        jobs: usize,
    ) -> Result<Self, ParallelError> {
        let temporary = temporary(given);
        let niceness = given.read("nice", "a number", |text| text.parse::<i32>().ok())?;
        let niceness = niceness.map_or(0, |wanted| wanted.min(19) - exec::niceness());
        let keeps_order = given.has("keep-order") && !given.has("no-keep-order");
        let halt = |text: &str| text.parse().or_else(|_| format!("soon,fail={text}").parse()).ok();
        let halt = given.read("halt", "a rule such as soon,fail=3 or now,success=1", halt)?;
        let signals = given.read("term-seq", "a list such as TERM,200,KILL,25", stop_signals)?;
        let printing = printing(given, keeps_order && jobs > 1)?;
        let written = |name| given.value(name).filter(|_| !given.has("dry-run"));
        let table = written("results")
            .and_then(|name| Some(ResultsTable::create(name, TableFormat::of_file(name)?)));
        Ok(Self {
            shell,
            variables: variables(&temporary),
            slot_variable: given
                .value("process-slot-var")
                .map(|name| OsStr::from_bytes(name).into()),
            prelude: prelude(),
            niceness: u8::try_from(niceness).unwrap_or(0),
            is_remote: super::logins::is_remote(given),
            has_terminal: given.has("tty") || given.has("open-tty"),
            stop_signals: signals
                .or_else(|| stop_signals("TERM,200,TERM,100,TERM,50"))
                .unwrap_or_default(),
            temporary,
            delivery: match (given.has("cat"), given.has("fifo")) {
                (true, _) => Delivery::File,
                (_, true) => Delivery::Fifo,
                _ => Delivery::Stdin,
            },
            printing,
            keeps_order,
            received: if given.has("line-buffer") {
                &[Stream::Out, Stream::Err]
            } else {
                &[Stream::Out]
            },
            prints_commands: given.has("v") && !given.has("silent"),
            announces: given.has("verbose") && !given.has("interactive"),
            removes_copies: given.has("cleanup"),
            names,
            joblog: written("joblog").map(|name| past.open_log(name)).transpose()?,
            table: table.transpose()?.map(Mutex::new),
            counter: Arc::new(JobCounter::new(halt)),
        })
    }

    /// The name in the header for the value at `position`.
    pub(super) fn name_of(&self, position: usize) -> Option<&[u8]> {
        self.names.iter().rfind(|(of, _)| *of == position).map(|(_, name)| &name[..])
    }
}

fn variables(temporary: &Path) -> Vec<(OsString, OsString)> {
    vec![
        ("PARALLEL_PID".into(), std::process::id().to_string().into()),
        ("PARALLEL_SSHLOGIN".into(), ":".into()),
        ("PARALLEL_SSHHOST".into(), ":".into()),
        ("TMPDIR".into(), temporary.into()),
    ]
}

pub(super) fn temporary(given: &GivenOptions) -> PathBuf {
    let named = given.value("tmpdir").map(|name| OsStr::from_bytes(name).to_owned());
    named
        .or_else(|| env::var_os("TMPDIR"))
        .filter(|name| !name.is_empty())
        .unwrap_or("/tmp".into())
        .into()
}

/// Decides when output is printed. `waits_for_others` says that output has to keep its order, so
/// that lines cannot be printed as they come.
fn printing(given: &GivenOptions, waits_for_others: bool) -> Result<Printing, ParallelError> {
    let is_direct = given.has("ungroup") || (given.has("tty") && !given.has("group"));
    let by_line = given.has("line-buffer");
    let to_files = given.has("files");
    let results = given.value("results");
    let is_table = results.and_then(TableFormat::of_file).is_some();
    Ok(match results {
        _ if given.has("dry-run") => Printing::AtTheEnd,
        _ if is_table && (is_direct || by_line || to_files) => {
            return Err(ParallelError::Refused {
                reason: "a table of --results needs grouped output",
                hint: "leave out -u, --lb and --files",
            });
        }
        Some(_) if !is_table => {
            Printing::Saved { names_files: (by_line || to_files) && !is_direct }
        }
        _ if is_direct => Printing::Direct,
        _ if to_files => Printing::Saved { names_files: true },
        _ if by_line && !waits_for_others => Printing::ByLine,
        _ => Printing::AtTheEnd,
    })
}

fn stop_signals(text: &str) -> Option<Vec<(Signal, Duration)>> {
    let step = |step: &[&str]| {
        let (_, signal) =
            SIGNALS.iter().find(|(name, _)| *name == step[0].trim_start_matches("SIG"))?;
        Some((*signal, Duration::from_millis(step.get(1).map_or(Some(0), |ms| ms.parse().ok())?)))
    };
    text.split(',').collect::<Vec<_>>().chunks(2).map(step).collect()
}

/// The shell code to run before each command. `$PARALLEL_ENV` contains that code or names a file
/// with it. The byte 0x01 stands for a line end.
fn prelude() -> Vec<u8> {
    let Some(value) = env::var_os("PARALLEL_ENV") else { return Vec::new() };
    let code = std::fs::read(&value).unwrap_or_else(|_| value.as_bytes().to_vec());
    code.into_iter().map(|byte| if byte == 1 { b'\n' } else { byte }).chain(*b"\n").collect()
}
