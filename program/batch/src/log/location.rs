//! The location of run logs, and the names of their files.

use std::ffi::OsStr;
use std::fs;
use std::path::{self, Path, PathBuf};

use tripod_os::user_dirs;

mod home;

/// Tripod's directory below the working directory.
pub const PROJECT_DIR: &str = ".tripod";
/// The directory for run logs below the working directory.
pub(crate) const RUNS: &str = ".tripod/runs";

/// Where new run logs go.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum LogLocation {
    /// Below the working directory, in .tripod/runs
    Here,
    /// Below your home directory, in .local/state/tripod/runs
    Home,
}

impl LogLocation {
    /// The directory for the runs of the working directory; `None` if the user has no home.
    pub fn runs(self) -> Option<PathBuf> {
        match self {
            Self::Here => Some(RUNS.into()),
            Self::Home => home::runs(),
        }
    }

    /// The directory for the records of tasks; `None` if the user has no home.
    pub fn tasks(self) -> Option<PathBuf> {
        match self {
            Self::Here => Some(Path::new(PROJECT_DIR).join("tasks")),
            Self::Home => home::by_path("tasks"),
        }
    }
}

pub const EVENTS: &str = "events.jsonl";
pub(crate) const JOBLOG: &str = "joblog.tsv";
/// The file that is locked for as long as a process of the run is alive.
pub const LOCK: &str = "lock";

/// Why no run was found.
#[derive(Debug, thiserror::Error)]
pub enum FindRunError {
    #[error(
        "there is no log of a run in this directory; change to the one where `tripod map` ran, or \
         give the log directory of the run"
    )]
    None,
    #[error("there is no run {number} in this directory; the latest is {latest}")]
    NoSuchNumber { number: u64, latest: u64 },
}

/// Finds the directory of a run by its number or its path; by default, the directory of the latest
/// run.
///
/// # Errors
/// [`FindRunError`] if there is no such run. A path is not checked.
pub fn find(asked: Option<&Path>) -> Result<PathBuf, FindRunError> {
    let number = asked.and_then(|path| number_of(path.as_os_str()));
    if let (Some(path), None) = (asked, number) {
        return Ok(path.to_owned());
    }
    let latest = latest_begun().ok_or(FindRunError::None)?;
    let number = number.unwrap_or(latest);
    let found = of_number(number);
    if found.is_dir() { Ok(found) } else { Err(FindRunError::NoSuchNumber { number, latest }) }
}

/// The directories that may have runs of the working directory.
fn all_runs() -> impl Iterator<Item = PathBuf> {
    let own = home::runs();
    let by_path = home::by_path("runs").filter(|path| Some(path) != own.as_ref());
    [Some(RUNS.into()), own, by_path].into_iter().flatten()
}

/// The numbers of the runs of the working directory, in ascending order. All locations share one
/// sequence.
pub fn numbers() -> Vec<u64> {
    let mut numbers: Vec<u64> = all_runs().flat_map(|runs| numbers_in(&runs)).collect();
    numbers.sort_unstable();
    numbers
}

/// The number of the latest run that has begun. A run that could not start leaves a directory
/// without events, and is skipped.
pub(crate) fn latest_begun() -> Option<u64> {
    let has_begun = |number: &u64| {
        let events = of_number(*number).join(EVENTS);
        events.metadata().is_ok_and(|events| events.len() > 0)
    };
    numbers().into_iter().rev().find(has_begun)
}

pub(crate) fn numbers_in(runs: &Path) -> impl Iterator<Item = u64> + use<> {
    let entries = fs::read_dir(runs).into_iter().flatten().flatten();
    entries.filter_map(|entry| number_of(&entry.file_name()))
}

pub fn number_of(name: &OsStr) -> Option<u64> {
    name.to_str()?.parse().ok()
}

/// The directory of the run with this number, or where it would be.
pub fn of_number(number: u64) -> PathBuf {
    let name = number.to_string();
    let found = all_runs().map(|runs| runs.join(&name)).find(|path| path.is_dir());
    found.unwrap_or_else(|| Path::new(RUNS).join(name))
}

/// The directories of the project and of the user that contain nothing but run logs and other files
/// of Tripod.
pub(crate) fn only_logs() -> Vec<PathBuf> {
    let places = [Some(PROJECT_DIR.into()), user_dirs::state().map(|state| state.join("runs"))];
    places.into_iter().flatten().filter_map(|place| path::absolute(place).ok()).collect()
}

/// Whether `path`, relative to the directory of a log, is a file of that log. A directory that the
/// user has named may also contain other files.
pub fn is_log_file(path: &Path) -> bool {
    let names: Vec<_> = path.iter().map(|name| name.to_str().unwrap_or_default()).collect();
    match names[..] {
        [name] => [EVENTS, JOBLOG, LOCK].contains(&name),
        [OUTPUT, name] => is_output(name),
        _ => false,
    }
}

/// Whether `name` is the name of an output file, such as `7.stdout`.
pub(crate) fn is_output(name: &str) -> bool {
    let (number, stream) = name.split_once('.').unwrap_or(("", name));
    number.bytes().all(|byte| byte.is_ascii_digit()) && STREAMS.contains(&stream)
}

pub const OUTPUT: &str = "output";
/// The page of `tripod report`.
pub const REPORT: &str = "report.html";

/// The names of the two streams. The output files that commands share have the same names.
pub(crate) const STREAMS: [&str; 2] = ["stdout", "stderr"];

/// The files for the standard output and standard error of all commands that wrote little.
pub(crate) fn shared_outputs(directory: &Path) -> [PathBuf; 2] {
    STREAMS.map(|stream| directory.join(OUTPUT).join(stream))
}

/// A command's own files for standard output and standard error. They hold long output, and all
/// output if the user has named the log directory.
pub fn outputs(directory: &Path, number: u64) -> [PathBuf; 2] {
    STREAMS.map(|stream| directory.join(OUTPUT).join(format!("{number}.{stream}")))
}
