//! Finds the directory of a run log, and locks it for one run at a time.
//!
//! The directory is opened and locked before the process splits into supervisor and runner process,
//! so that both hold the lock. The lock is free only when both have ended, and with them all their
//! commands. If both were killed at once, the next run kills their commands.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::{DirBuilder, File};
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::sync::Notify;
use tripod_machine::allocation::{ARRAY_TASK, array_task};
use tripod_os::private::{self, NotPrivate, PrivateFolder};
use tripod_os::process::table;
use tripod_runner::marker;
use tripod_text::console::say;

use super::choice::{self, first_run};
use super::old_runs;
use super::room::DiskSpace;
use crate::input::ArgumentSource;
use crate::log::event::VERSION;
use crate::log::identity::{Difference, Identity};
use crate::log::location::{
    EVENTS, JOBLOG, LOCK, LogLocation, PROJECT_DIR, RUNS, numbers, numbers_in, of_number,
};
use crate::log::lock::{self, Holder, RunLock};
use crate::output::joblog;
use crate::template;

/// The text with which every log begins.
const FIRST_EVENT: &str = r#"{"type":"run""#;
/// How many bytes of a file are read to decide whether the file belongs to a log.
const START_BYTES: u64 = 100;

/// How to use an earlier run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resume {
    /// The run is a new one.
    No,
    /// Continues with the commands that have not ended.
    Unfinished,
    /// Like `Unfinished`, and reruns the failed commands.
    Failed,
}

/// The directory of a run log. It stays locked while this process or a fork of it has it open.
#[derive(Debug)]
pub struct RunLogDir {
    /// The path for messages.
    pub(super) path: PathBuf,
    handle: File,
    /// The directory with all numbered runs; `None` if the user has named the log directory.
    runs: Option<File>,
    /// How much disk space the older runs in `runs` may take.
    old_bytes_max: u64,
    pub(super) lock: RunLock,
    /// The time since the last sign of life of the run that had the log before.
    pub(super) silent_for: Duration,
    pub(super) resume: Resume,
    pub(super) identity: Identity,
}

/// The user's settings that decide which directory the log uses.
#[derive(Debug, Clone, Copy)]
pub struct LogDirChoice<'a> {
    /// The directory that the user has named. Without one, a new run gets the next number.
    pub named: Option<&'a Path>,
    /// Where a numbered directory is created.
    pub location: LogLocation,
    /// How much disk space older runs may take.
    pub old_bytes_max: u64,
    /// The file of `--joblog`. As in GNU parallel, a new run begins if it does not exist.
    pub joblog: Option<&'a Path>,
}

/// Why the directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum RunLogDirError {
    #[error("cannot write the run log in {path}: {error}")]
    Unusable { path: PathBuf, error: io::Error },
    #[error(
        "there is no place for the run log in your home directory: HOME must name one of yours, and the \
         working directory must exist"
    )]
    NoHome,
    #[error("{path} contains the log of another run")]
    Taken { path: PathBuf },
    #[error("cannot resume the run in {path} from one of its own commands")]
    Enclosing { path: PathBuf },
    /// `own` is the latest log of the command itself, if there is one.
    #[error(
        "the run in {path} has another command:\n  {}\ninstead of\n  {}\nrepeat that \
         command to resume it, or leave out --resume to start anew",
        as_typed(then),
        as_typed(now)
    )]
    OtherCommand { path: PathBuf, then: Vec<OsString>, now: Vec<OsString>, own: Option<PathBuf> },
    #[error("the run in {path} had {difference}")]
    OtherWork { path: PathBuf, difference: Box<Difference> },
    #[error("a new run log would replace {path}, which is damaged or belongs to no run log")]
    OtherFile { path: PathBuf },
    #[error("the log in {path} has version {version}, but this tripod reads up to {VERSION}")]
    Newer { path: PathBuf, version: u32 },
}

impl From<NotPrivate> for RunLogDirError {
    fn from(error: NotPrivate) -> Self {
        Self::Unusable { path: RUNS.into(), error: io::Error::other(error) }
    }
}

impl RunLogDir {
    /// Opens the directory. If another run still uses it, a resumed run waits for the end of that
    /// run, and a new run fails.
    ///
    /// # Errors
    /// If the directory cannot be written, or contains a run that this run cannot resume.
    pub fn open(
        choice: LogDirChoice<'_>,
        resume: Resume,
        identity: Identity,
        source: &mut ArgumentSource,
    ) -> Result<Self, RunLogDirError> {
        let (path, handle, runs) = match choice.named {
            // An existing directory keeps its mode: it may also have other uses.
            Some(path) => match private::create_folders(path).and_then(|()| File::open(path)) {
                Ok(handle) => (path.to_owned(), handle, None),
                Err(error) => return Err(RunLogDirError::Unusable { path: path.into(), error }),
            },
            None => {
                let (path, runs) = choose_run(choice, resume, &identity, source)?;
                let handle = PrivateFolder::open_existing(&path)?.handle;
                (path, handle, Some(runs))
            }
        };
        let lock = RunLock::open(&private::path_of(&handle));
        let lock = lock.map_err(|error| RunLogDirError::Unusable { path: path.clone(), error })?;
        let old_bytes_max = choice.old_bytes_max;
        let silent_for = Duration::ZERO;
        let mut log_dir =
            Self { path, handle, runs, old_bytes_max, lock, silent_for, resume, identity };
        log_dir.take_lock()?;
        log_dir.check()?;
        let holder = Holder::of(&log_dir.files()).unwrap_or_default();
        log_dir.silent_for = holder.silent_for;
        log_dir.kill_leftovers(&holder);
        Ok(log_dir)
    }

    /// Kills the commands that earlier runs have left because their supervisor and their runner
    /// process were killed at once. This covers the last `holder` of this log and the latest
    /// numbered runs. Their commands would write the same files as the commands of this run.
    fn kill_leftovers(&self, holder: &Holder) {
        let beside = self.runs.iter().map(private::path_of).flat_map(|runs| {
            let numbers = BTreeSet::from_iter(numbers_in(&runs));
            numbers.into_iter().rev().map(move |number| runs.join(number.to_string()))
        });
        let runners = BTreeSet::from_iter(lock::killed(beside).chain(holder.local_pid()));
        match runners.into_iter().map(Some).map(marker::kill_leftovers_of).sum() {
            0_usize => {}
            1 => say("killed 1 process that an earlier run has left"),
            count => say(format_args!("killed {count} processes that an earlier run has left")),
        }
    }

    /// The path for opening files, which stays valid if the directory is renamed.
    pub(super) fn files(&self) -> PathBuf {
        private::path_of(&self.handle)
    }

    /// Unlocks the directory of all runs, so that other runs can continue to look for a run to
    /// resume. The log must have its first event by now.
    pub(super) fn announce(&self) {
        // This fails only on a file system on which locking has failed too.
        let _ = self.runs.as_ref().map(File::unlock);
    }

    /// Whether the user has chosen this directory by name.
    pub(super) fn is_named(&self) -> bool {
        self.runs.is_none()
    }

    /// Whether the user has asked that the output of commands stays even after a success.
    pub(super) fn keeps_output(&self) -> bool {
        self.is_named() || self.resume != Resume::No
    }

    /// The name of the run in messages, such as "run 7".
    pub(super) fn name(&self) -> String {
        match self.path.file_name().filter(|_| !self.is_named()) {
            Some(number) => format!("run {}", number.display()),
            None => format!("the run in {}", self.path.display()),
        }
    }

    pub(super) fn room(&self) -> io::Result<DiskSpace> {
        Ok(DiskSpace::new(self.handle.try_clone()?, self.is_named()))
    }

    /// Begins to remove the oldest runs beside this one, which may take long. The result is
    /// notified at the end.
    pub(super) fn remove_old_runs(&self, measured: old_runs::Sizes) -> Option<Arc<Notify>> {
        let runs = self.runs.as_ref()?.try_clone().ok()?;
        let bytes_max = self.old_bytes_max;
        // The first run of a working directory makes room among the logs of other directories.
        let is_first = self.path.ends_with("1") && !self.path.starts_with(RUNS);
        let all = self.path.ancestors().nth(2).filter(|_| is_first).map(Path::to_owned);
        let removed = Arc::new(Notify::new());
        let done = Arc::clone(&removed);
        tokio::task::spawn_blocking(move || {
            old_runs::remove(&runs, bytes_max, measured);
            all.inspect(|all| old_runs::remove_of_other_directories(all, SystemTime::now()));
            done.notify_one();
        });
        Some(removed)
    }

    fn take_lock(&self) -> Result<(), RunLogDirError> {
        let unusable = |error| RunLogDirError::Unusable { path: self.path.clone(), error };
        if self.lock.try_take(&self.files()).map_err(unusable)? {
            return Ok(());
        }
        if self.resume == Resume::No {
            return Err(RunLogDirError::Taken { path: self.path.clone() });
        }
        // Refuse a run that cannot be resumed before waiting for it: that run may be waiting for
        // this one.
        self.find_begun()?;
        if Holder::of(&self.files()).is_ok_and(|it| it.local_pid().is_some_and(table::is_ancestor))
        {
            return Err(RunLogDirError::Enclosing { path: self.path.clone() });
        }
        say(format_args!("waiting until the run in {} ends", self.path.display()));
        self.lock.take(&self.files()).map_err(unusable)
    }

    /// Refuses a log that this run cannot continue, and files that belong to no log.
    fn check(&self) -> Result<(), RunLogDirError> {
        if self.find_begun()? {
            if array_task().is_some()
                && first_run(&self.files()).is_some_and(|run| run.array_task != array_task())
            {
                say(format_args!(
                    "resuming the run of another job in {}; if the tasks of this array do different work, pass --log logs/${ARRAY_TASK}",
                    self.path.display()
                ));
            }
            return Ok(());
        }
        if let Some(name) = foreign_file(&self.files()) {
            return Err(RunLogDirError::OtherFile { path: self.path.join(name) });
        }
        if self.resume != Resume::No {
            let reason = if self.is_named() {
                Some(format!("the directory {} has no log", self.path.display()))
            } else {
                choice::explain_no_match(&self.identity)
            };
            let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
            say(format_args!("there is no run to resume{reason}; starting a new one"));
        }
        Ok(())
    }

    /// Whether the directory has an earlier run that this run continues.
    ///
    /// # Errors
    /// If the directory has a run that this run cannot continue.
    fn find_begun(&self) -> Result<bool, RunLogDirError> {
        let path = self.path.clone();
        let Some(run) = first_run(&self.files()) else { return Ok(false) };
        if self.resume == Resume::No {
            return Err(RunLogDirError::Taken { path });
        }
        if run.v > VERSION {
            return Err(RunLogDirError::Newer { path, version: run.v });
        }
        let then = run.words().unwrap_or_default();
        let now = self.identity.command.clone();
        if then != now {
            let own = choice::runs_of(&now).pop().map(|(number, _)| of_number(number));
            return Err(RunLogDirError::OtherCommand { path, own, then, now });
        }
        match run.changes_to(&self.identity).for_all.map(Box::new) {
            Some(difference) => Err(RunLogDirError::OtherWork { path, difference }),
            None => Ok(true),
        }
    }
}

/// A file in `path` that has the name of a log file but other contents, and so must not be
/// replaced. A run that was killed early has left empty files, or the beginning of their first
/// lines.
fn foreign_file(path: &Path) -> Option<&'static str> {
    let start = |name: &str| {
        let mut start = Vec::new();
        let file = File::open(path.join(name)).ok()?;
        file.take(START_BYTES).read_to_end(&mut start).ok()?;
        Some(start)
    };
    let begins_like = |name: &str, known: &str| {
        start(name).is_none_or(|start| start.into_iter().zip(known.bytes()).all(|(a, b)| a == b))
    };
    let is_number = |start: Vec<u8>| {
        let mut lines = start.trim_ascii().split(|byte| *byte == b'\n');
        lines.next().is_none_or(|pid| pid.iter().all(u8::is_ascii_digit))
            && lines.next().is_none_or(|space| space.contains(&b'/'))
    };
    let checks = [
        (EVENTS, begins_like(EVENTS, FIRST_EVENT)),
        (JOBLOG, begins_like(JOBLOG, joblog::HEADER)),
        (LOCK, start(LOCK).is_none_or(is_number)),
    ];
    checks.into_iter().find(|(_, is_of_log)| !is_of_log).map(|(name, _)| name)
}

/// Finds the run to resume, or creates the directory of the next one. Returns its path, and the
/// directory of all runs.
fn choose_run(
    LogDirChoice { location, joblog, .. }: LogDirChoice<'_>,
    resume: Resume,
    identity: &Identity,
    source: &mut ArgumentSource,
) -> Result<(PathBuf, File), RunLogDirError> {
    let mut same = || match joblog {
        Some(joblog) if !joblog.exists() => None,
        _ => choice::choose(identity, source),
    };
    if resume != Resume::No
        && let Some(number) = same()
    {
        return find_run(number);
    }
    let path = location.runs().ok_or(RunLogDirError::NoHome)?;
    let unusable = |error| RunLogDirError::Unusable { path: path.clone(), error };
    match location {
        LogLocation::Here => open_project_dir()?,
        LogLocation::Home => private::create_folders(&path).map_err(unusable)?,
    }
    let runs = PrivateFolder::open(&path)?.handle;
    // Another `--resume` may have found no run too, and be about to create one. So look again under
    // the lock, which a run keeps until `RunLogDir::announce`.
    if resume != Resume::No
        && lock::take_turn(&runs)
        && let Some(number) = same()
    {
        return find_run(number);
    }
    let number = create_next(&runs, numbers().last().copied()).map_err(unusable)?;
    Ok((path.join(number.to_string()), runs))
}

/// Like [`choose_run`], for a run that exists.
fn find_run(number: u64) -> Result<(PathBuf, File), RunLogDirError> {
    let path = of_number(number);
    let runs = path.parent().unwrap_or(&path);
    if runs == Path::new(RUNS) {
        open_project_dir()?;
    }
    let runs = PrivateFolder::open_existing(runs)?.handle;
    Ok((path, runs))
}

/// Creates the directory of Tripod below the working directory, or makes it private.
pub(crate) fn open_project_dir() -> Result<(), RunLogDirError> {
    let home = PrivateFolder::open(Path::new(PROJECT_DIR))?;
    if home.was_open {
        say(format_args!(
            "other users had access to the run logs in {PROJECT_DIR} until now; made them private"
        ));
    }
    let ignore = private::path_of(&home.handle).join(".gitignore");
    // Without this file, git would list the logs. A failure to create it does no harm.
    let _ = File::create_new(ignore).and_then(|mut file| file.write_all(b"*\n"));
    Ok(())
}

/// Creates a directory for the run after `latest`, and returns its number.
fn create_next(runs: &File, latest: Option<u64>) -> io::Result<u64> {
    let runs = private::path_of(runs);
    let mut number = latest.map_or(1, |latest| latest + 1);
    loop {
        let mut log_dir = DirBuilder::new();
        match log_dir.mode(private::FOLDER_MODE).create(runs.join(number.to_string())) {
            // Another run has started at the same moment.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => number += 1,
            created => return created.map(|()| number),
        }
    }
}

/// The words of a command, as a person would type them.
fn as_typed(words: &[OsString]) -> String {
    let words: Vec<_> = words.iter().map(|word| template::quote(word.as_bytes())).collect();
    String::from_utf8_lossy(&words.join(&b' ')).into_owned()
}
