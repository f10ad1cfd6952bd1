//! Writes the run log, which `--resume` and other verbs read. [`crate::log`] defines its format
//! and its location.
//!
//! The log is consistent at any time, even after `kill -9`: the output of a command is complete in
//! its files before the event for its end is written. Commands whose end was not yet written run
//! again. Nothing is synced: after a power failure the last seconds may be missing, which checksums
//! reveal.
//!
//! Output may be secret, so a run that has succeeded removes its copy, unless the user wants it.

use std::collections::HashSet;
use std::fs::{self, File, Metadata};
use std::io;
use std::path::{self, Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use tokio::sync::Notify;
use tripod_fleet::client::WorkerRecord;
use tripod_machine::rules::bankers_algorithm::Bound;
use tripod_memory::MemoryManager;
use tripod_os::private::{self, PrivateFolder};
use tripod_runner::command::Stream;
use tripod_runner::{RunnerLimits, StartFacts};
use tripod_scheduler::adaptive::Forecast;
use tripod_text::units::{Elapsed, plural, unix_ms, whole_ms};

use super::change::Change;
use super::event::{Delays, EndedEvent, LogEvent, Outdated, Queued, RunBegan, Started};
use super::identity::read_script;
use super::location::{self, EVENTS, JOBLOG, OUTPUT};
use super::lock::TOUCH_EVERY;
use super::output::KeptOutput;
use crate::named_files::{FileStamps, NamedFiles, Sharing};
use crate::output::joblog::KnownRows;
use crate::output::report::reason_with_hint;
use crate::output::{CommandReport, ConsoleWriter, FinishedJob, Skip, Summary, joblog};
use crate::template::Values;
pub(crate) use log_dir::open_project_dir;
pub use log_dir::{LogDirChoice, Resume, RunLogDir, RunLogDirError};
use old_runs::Sizes;
use output::ShortOutputs;
pub use previous_run::{JobHistory, PreviousRun, RunProgress};
use previous_run::{PastEvents, in_file};
pub use writer::Sampler;
use writer::{LogFiles, LogWriter};

mod choice;
mod log_dir;
mod old_runs;
mod output;
mod previous_run;
mod room;
pub mod variables;
mod writer;

/// How long the end of a run waits for the removal of old run logs. Without this wait, the logs of
/// short runs would pile up. After this time, the run ends even if the removal is incomplete.
const REMOVAL_GRACE: Duration = Duration::from_millis(200);

/// The clock of files lags behind the real one by up to 10 ms. A run that has named directories
/// waits this long at its end, so that no later change seems to be its own.
const FILE_CLOCK_LAG: Duration = Duration::from_millis(15);

/// A run that has lasted this long measures all old logs at its end, in case it has skipped that at
/// its start.
const LONG_RUN_MS: u64 = 1000;

/// The most reasons that are logged for a task that is not up to date. Further reasons are only
/// counted.
const CHANGES_MAX: usize = 20;

/// The log of a run, if it has one. Clones write to the same log.
#[derive(Debug, Clone)]
pub struct Journal {
    log: Option<Arc<OpenLog>>,
}

#[derive(Debug)]
struct OpenLog {
    /// The directory of the log. It stays locked until this value is dropped.
    log_dir: RunLogDir,
    writer: Arc<LogWriter>,
    budget_bytes: u64,
    /// The working directory of the run; empty if that directory has been removed.
    working_directory: PathBuf,
    /// The directory of this log, as an absolute path.
    own: PathBuf,
    /// The directories that contain nothing but run logs and other files of Tripod.
    only_logs: Vec<PathBuf>,
    /// When this process began to write the log, by the clock of files.
    began: SystemTime,
    /// The words of the template as paths; `None` if each command has a script of its own.
    template_paths: Option<HashSet<PathBuf>>,
    /// Whether the log may have stamps of directories.
    needs_times: AtomicBool,
    /// The time of this run's `run` event, if this run resumes an earlier one.
    resumed_ms: Option<u64>,
    known_rows: Mutex<KnownRows>,
    /// The highest number of a command. Only the thread that runs commands changes it.
    last_number: AtomicU64,
    /// Notified when old runs were removed.
    removed: Option<Arc<Notify>>,
}

/// Identifies an attempt in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AttemptId {
    /// The number of the command in the log.
    pub entry: u64,
    /// The number of the attempt, from 1.
    pub number: u32,
}

/// The properties that identify a command when a run is resumed. `Argument` and `Command` differ
/// only for an old log without a `context`; in other logs, the text of the command always counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Naming {
    Argument,
    /// The argument and the text of the command, which may contain its number.
    Command,
    /// The name of a task and its script.
    Task,
}

/// An error of the log that keeps the run from starting.
#[derive(Debug, thiserror::Error)]
pub enum JournalError {
    #[error("cannot resume the run in {path}: {error}")]
    Resume { path: PathBuf, error: io::Error },
    #[error("cannot write the run log in {path}: {error}")]
    Write { path: PathBuf, error: io::Error },
}

impl Journal {
    /// Creates a log in `log_dir`, or continues an existing one and returns its contents.
    ///
    /// # Errors
    /// If the log cannot be read or written, and the user has asked to resume it or has named its
    /// directory. Otherwise the run continues without a log, and a note says so. A resumed run also
    /// continues without a log if only disk space is lacking.
    pub fn start(
        log_dir: Option<RunLogDir>,
        naming: Naming,
        limits: RunnerLimits,
        (memory, sampler): (MemoryManager, Sampler),
        stderr: &ConsoleWriter,
    ) -> Result<(Self, PreviousRun), JournalError> {
        let no_log = Self { log: None };
        let Some(log_dir) = log_dir else { return Ok((no_log, PreviousRun::none(memory))) };
        let path = log_dir.path.clone();
        let files = log_dir.files();
        let is_resumed = log_dir.resume != Resume::No && choice::first_run(&files).is_some();
        let is_named = log_dir.is_named();
        let held = log_dir.lock.hold();
        let past = match read_past(&log_dir, naming, stderr) {
            Ok(past) => past,
            Err(error) if is_resumed => return Err(JournalError::Resume { path, error }),
            Err(error) if is_named => return Err(JournalError::Write { path, error }),
            Err(error) => {
                return Ok((Self::without_log(&path, &error, stderr), PreviousRun::none(memory)));
            }
        };
        let other_starts =
            past.run.as_ref().map(|run| choice::other_starts(&log_dir.identity, run));
        let name = is_resumed.then(|| log_dir.name());
        let ignored_files = log_dir.identity.ignored_files.clone();
        let has_names = naming == Naming::Task;
        let begun =
            held.and_then(|()| OpenLog::begin(log_dir, &past, has_names, limits, sampler, stderr));
        let (journal, folder) = match begun {
            Ok(log) => (Self { log: Some(Arc::new(log)) }, files),
            Err(error) if is_resumed && !lacks_space(&error) => {
                return Err(JournalError::Resume { path, error });
            }
            Err(error) if is_named && !is_resumed => {
                return Err(JournalError::Write { path, error });
            }
            Err(error) => (Self::without_log(&path, &error, stderr), path),
        };
        let mut previous_run = past.into_previous_run(&folder, memory);
        previous_run.name = name;
        previous_run.ignored_files = ignored_files;
        previous_run.other_starts = other_starts.unwrap_or_default();
        Ok((journal, previous_run))
    }

    /// Tells the user that the run continues without a log, and returns a journal that writes
    /// nothing.
    fn without_log(path: &Path, error: &io::Error, stderr: &ConsoleWriter) -> Self {
        stderr.line(format!("tripod: no run log, cannot write in {}: {error}", path.display()));
        Self { log: None }
    }

    /// Whether an argument is a file of this log or another one, as `find .` lists them.
    pub(crate) fn has_file(&self, values: &Values) -> bool {
        let Some(log) = &self.log else { return false };
        values.iter().any(|value| {
            let path = log.working_directory.join(value);
            // A bare word such as `lock` may not be meant as a file, so require a slash.
            let is_path = value.as_encoded_bytes().contains(&b'/');
            log.only_logs.iter().any(|folder| path.starts_with(folder))
                || is_path && path.strip_prefix(&log.own).is_ok_and(location::is_log_file)
        })
    }

    /// Records a new command. `describe` gets its number in the log, and is not called if there is
    /// no log.
    pub fn queue<'a>(&self, describe: impl FnOnce(u64) -> Queued<'a>) -> JobHistory {
        let Some(log) = &self.log else { return JobHistory::default() };
        let entry = log.last_number.fetch_add(1, Ordering::Relaxed) + 1;
        let queued = describe(entry);
        log.writer.add_with(|lines| {
            lines.unfinished += 1;
            LogEvent::Queued(queued)
        });
        JobHistory { entry, ..JobHistory::default() }
    }

    pub(crate) fn exists(&self) -> bool {
        self.log.is_some()
    }

    pub(crate) fn delays(&self, delays: Delays) {
        let Some(log) = self.log.as_ref().filter(|_| delays != Delays::default()) else { return };
        log.writer.add(LogEvent::Delays(delays));
    }

    pub(crate) fn input_ended(&self) {
        let Some(log) = &self.log else { return };
        log.writer.add(LogEvent::InputEnded);
    }

    /// Records why a task is not up to date.
    pub fn outdated(&self, entry: u64, mut changes: Vec<Change>) {
        let Some(log) = &self.log else { return };
        let change_count = changes.len();
        changes.truncate(CHANGES_MAX);
        log.writer.add(LogEvent::Outdated(Outdated { number: entry, changes, change_count }));
    }

    /// Records that a task does not have to run.
    pub fn skipped(&self, entry: u64, cause: Skip) {
        let Some(log) = &self.log else { return };
        log.writer.add_with(|lines| {
            lines.unfinished = lines.unfinished.saturating_sub(1);
            LogEvent::Skipped { number: entry, cause }
        });
    }

    /// Records that a service has passed its readiness check.
    pub fn ready(&self, entry: u64) {
        let Some(log) = &self.log else { return };
        log.writer.add(LogEvent::Ready { number: entry });
    }

    pub fn worker(&self, record: WorkerRecord) {
        let Some(log) = &self.log else { return };
        log.writer.add(LogEvent::Worker(record));
    }

    /// Records that a command was paused or resumed.
    pub(crate) fn pause_changed(&self, number: u64, paused_for: Option<Bound>) {
        let Some(log) = &self.log else { return };
        log.writer.add(LogEvent::MemoryPause { number, paused_for });
    }

    /// Records the start of an attempt.
    pub fn started(
        &self,
        attempt: AttemptId,
        start: StartFacts,
        expected: Option<Forecast>,
        worker: Option<&str>,
    ) {
        let Some(log) = &self.log else { return };
        let started = Started {
            number: attempt.entry,
            attempt: attempt.number,
            memory_reserved_bytes: start.reserved_bytes,
            others_ms: whole_ms(start.waited_for_others),
            memory_ms: Some(whole_ms(start.waited_for_memory)).filter(|ms| *ms > 0),
            processors_ms: Some(whole_ms(start.waited_for_processors)).filter(|ms| *ms > 0),
            worker: worker.map(String::from),
            predicted_ms: expected.map(|expected| whole_ms(expected.duration)),
            predicted_memory_bytes: expected.and(start.claim_bytes),
            why: expected.map(|expected| {
                let runs = expected.runs;
                let p95 = Elapsed(expected.p95);
                format!("{}, 95 % within {p95}", plural(runs as usize, "such command"))
            }),
        };
        log.writer.add(LogEvent::Started(started));
    }

    /// Writes the output of an attempt to files of its own, if it is long, if the writer thread has
    /// fallen behind, or if the user has named the log directory. Other output is written with the
    /// final result.
    pub(crate) async fn keep_output(
        &self,
        attempt: AttemptId,
        mut finished: FinishedJob,
    ) -> FinishedJob {
        let Some(log) = &self.log else { return finished };
        let is_due = if log.log_dir.is_named() {
            log.resumed_ms.is_some() || attempt.number > 1 || !finished.output.is_empty()
        } else {
            !output::is_short(&finished.output) || log.writer.is_behind()
        };
        if !is_due || log.writer.is_closed() {
            return finished;
        }
        let log = Arc::clone(log);
        let kept = tokio::task::spawn_blocking(move || {
            let bytes = output::STREAMS.map(|stream| finished.output.stream(stream).len());
            let room = log.writer.room().take(bytes.iter().sum());
            let write = |()| output::write(&log.log_dir.files(), attempt.entry, &finished.output);
            match room.and_then(write) {
                Ok(checksums) => {
                    finished.output.logged_checksums = Some(checksums);
                    log.writer.room().add_output(attempt.entry);
                }
                Err(error) => log.writer.close_after_error(&error),
            }
            finished
        });
        kept.await.expect("writing does not panic, and the runtime ends after it")
    }

    /// Records the end of an attempt of a command that will run again, in this run or after a
    /// resume.
    pub fn ended(&self, attempt: AttemptId, finished: &FinishedJob) {
        let Some(log) = &self.log else { return };
        log.writer.add(LogEvent::Ended(log.ended(attempt, finished, false)));
    }

    /// Adds a row to the job log. A saved result gets a row only if its row is missing from the
    /// file.
    pub(crate) fn add_row(&self, entry: u64, report: &CommandReport) {
        let Some(log) = &self.log else { return };
        let mut row = Vec::new();
        joblog::write_line(&mut row, entry, report);
        let mut known_rows = log.known_rows.lock().unwrap_or_else(PoisonError::into_inner);
        if !(report.is_saved && known_rows.take(&row)) {
            log.writer.add_row(&row);
        }
    }

    /// Records the final result of a command, and the state of the `files` that it names.
    pub fn concluded(
        &self,
        attempt: AttemptId,
        report: &CommandReport,
        files: impl FnOnce() -> NamedFiles,
    ) {
        let Some(log) = &self.log else { return };
        let mut ended = log.ended(attempt, &report.finished, true);
        let NamedFiles { paths, patterns } = files();
        for pattern in patterns {
            let is_own =
                report.values.iter().flat_map(|it| it.to_str()).any(|it| pattern.contains(it));
            ended.files.add_pattern(pattern, !is_own);
        }
        for path in paths {
            let sharing = |file: &Metadata| log.sharing(&path, file, &report.values);
            ended.files.add(&path, sharing, (log.began, report.finished.started));
        }
        log.needs_times.fetch_or(ended.files.needs_times(), Ordering::Relaxed);
        log.writer.add_with(|lines| {
            lines.unfinished = lines.unfinished.saturating_sub(1);
            let output = &report.finished.output;
            let keep = |copies: &mut ShortOutputs, stream| {
                let bytes = output.written_bytes(stream);
                let in_own_file =
                    |checksum| KeptOutput { bytes, at: None, checksum: Some(checksum) };
                (bytes > 0).then(|| match output.logged_checksums {
                    Some(checksums) => in_own_file(checksums[stream as usize]),
                    // The output was not kept. The event points to a file that does not exist.
                    None if output.discarded_bytes.is_some() => in_own_file(0),
                    None => copies.add(output.stream(stream)),
                })
            };
            let [out, err] = &mut lines.copies;
            (ended.stdout, ended.stderr) = (keep(out, Stream::Out), keep(err, Stream::Err));
            LogEvent::Ended(ended)
        });
    }

    /// Invalidates the final result of a command, so that a resumed run repeats it.
    pub(crate) fn retract(&self, entry: u64) {
        let Some(log) = &self.log else { return };
        log.writer.add(LogEvent::Lost { number: entry });
    }

    /// Records the end of the run, and waits until everything is written.
    pub async fn finish(&self, summary: &Summary) {
        let Some(log) = &self.log else { return };
        log.writer.close(LogEvent::Summary(summary.clone())).await;
        if summary.exit_code == 0 && !log.log_dir.keeps_output() {
            log.remove_output();
        }
        if log.needs_times.load(Ordering::Relaxed) {
            tokio::time::sleep(FILE_CLOCK_LAG).await;
        }
        let remove = async {
            let Some(removed) = &log.removed else { return };
            removed.notified().await;
            if summary.wall_ms >= LONG_RUN_MS
                && let Some(removed) = log.log_dir.remove_old_runs(Sizes::All)
            {
                removed.notified().await;
            }
        };
        // The lock keeps this run's own log from being removed.
        let _ = tokio::time::timeout(REMOVAL_GRACE, remove).await;
        // If this fails, a run on another machine only has to wait a little longer for the lock.
        let _ = log.log_dir.lock.release();
    }
}

/// Reads the events that an earlier run has left in the log.
fn read_past(
    log_dir: &RunLogDir,
    naming: Naming,
    stderr: &ConsoleWriter,
) -> io::Result<PastEvents> {
    let has_numbers = naming != Naming::Argument;
    let mut past = PastEvents::of(&log_dir.files(), &log_dir.path, has_numbers, &log_dir.identity)?;
    if log_dir.resume == Resume::Failed {
        past.forget_failures();
    }
    // The earlier run may have kept answering its workers until its next touch of the lock file was
    // due.
    past.workers.passed = log_dir.silent_for.saturating_sub(TOUCH_EVERY);
    if log_dir.resume != Resume::No {
        remark_on(&past, log_dir, stderr);
    }
    Ok(past)
}

fn lacks_space(error: &io::Error) -> bool {
    use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded | FileTooLarge)
}

/// Says what has happened to a resumed run and its log in the meantime.
fn remark_on(past: &PastEvents, log_dir: &RunLogDir, stderr: &ConsoleWriter) {
    if let Some(damage) = &past.damage {
        stderr.line(format!("tripod: {damage}; commands without an intact record run again"));
    }
    if past.run.is_some()
        && let Some(number) = choice::later_variant(&log_dir.identity, &log_dir.files())
    {
        stderr.line(format!("tripod: run {number} has since run this command with other variables; if it has replaced files, leave out --resume"));
    }
}

impl OpenLog {
    fn begin(
        log_dir: RunLogDir,
        earlier: &PastEvents,
        has_names: bool,
        limits: RunnerLimits,
        sampler: Sampler,
        stderr: &ConsoleWriter,
    ) -> io::Result<Self> {
        let removed = log_dir.remove_old_runs(Sizes::UnlessLatestAreSmall);
        let folder = log_dir.files();
        PrivateFolder::open(&folder.join(OUTPUT)).map_err(io::Error::other)?;
        let mut options = File::options();
        let table =
            private::open_own(&folder.join(JOBLOG), options.read(true).append(true).create(true));
        let known_rows = table.and_then(|file| KnownRows::read(&file)).map_err(in_file(JOBLOG))?;
        let mut files = LogFiles::open(&folder)?;
        let now_unix_ms = unix_ms(SystemTime::now());
        // The working directory may have been removed.
        let directory = std::env::current_dir().unwrap_or_default();
        let RunnerLimits { jobs, budget_bytes, .. } = limits;
        let mut run = RunBegan::new(
            &log_dir.identity.command,
            jobs.get(),
            budget_bytes,
            directory.as_os_str(),
        );
        run.started_unix_ms = earlier.run.as_ref().map_or(now_unix_ms, |run| run.started_unix_ms);
        let is_resumed = earlier.run.is_some();
        run.has_names = has_names;
        run.auto_jobs = limits.processors.is_auto();
        run.context = Some(Box::new(log_dir.identity.context()));
        run.array_task = tripod_machine::allocation::array_task();
        run.resumed = is_resumed;
        run.reruns_failed = is_resumed && log_dir.resume == Resume::Failed;
        // The clock may have been set back.
        let at_ms = now_unix_ms.saturating_sub(run.started_unix_ms);
        let at_ms = if is_resumed { at_ms.max(earlier.at_ms + 1) } else { 0 };
        files.append(LogEvent::Run(run), at_ms)?;
        log_dir.announce();
        let began = folder.join(EVENTS).metadata()?.modified()?;
        let has_template = !has_names && !log_dir.identity.command.is_empty();
        for number in &earlier.lost {
            files.append(LogEvent::OutputLost { number: *number }, at_ms)?;
        }
        let writer =
            LogWriter::start(files, log_dir.room()?, at_ms, earlier.unfinished(), sampler, stderr)?;
        Ok(Self {
            removed,
            began,
            template_paths: has_template.then(|| log_dir.identity.paths()),
            needs_times: AtomicBool::new(is_resumed),
            own: path::absolute(&log_dir.path).unwrap_or_default(),
            log_dir,
            writer,
            budget_bytes,
            working_directory: directory,
            only_logs: location::only_logs(),
            resumed_ms: is_resumed.then_some(at_ms),
            known_rows: Mutex::new(known_rows),
            last_number: AtomicU64::new(earlier.last_number),
        })
    }

    /// Who else may write the `file` at `path`, which the command with these `values` names.
    fn sharing(&self, path: &Path, file: &Metadata, values: &Values) -> Sharing {
        match &self.template_paths {
            None => Sharing::Shared,
            Some(paths) if paths.contains(path) => {
                read_script(path).map_or(Sharing::Shared, |_| Sharing::Script)
            }
            // A directory such as `{//}` belongs to several arguments.
            _ if file.is_dir() && !values.iter().any(|it| path.ends_with(it)) => Sharing::Shared,
            _ => Sharing::Own,
        }
    }

    fn remove_output(&self) {
        if let Err(error) = fs::remove_dir_all(self.log_dir.files().join(OUTPUT))
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, "cannot remove the copy of the output in {}", self.own.display());
        }
    }

    fn ended(
        &self,
        attempt: AttemptId,
        finished: &FinishedJob,
        is_final: bool,
    ) -> EndedEvent<'static> {
        let outcome = &finished.outcome;
        EndedEvent {
            number: attempt.entry,
            attempt: attempt.number,
            outcome: outcome.name().into(),
            exit_code: outcome.exit_code(),
            signal: outcome.signal(),
            reason: (!outcome.is_success()).then(|| reason_with_hint(finished, self.budget_bytes)),
            worker: finished.remote.as_ref().map(|remote| remote.name.to_string()),
            is_final,
            wall_ms: whole_ms(finished.wall_time),
            user_ms: whole_ms(finished.user_time),
            system_ms: whole_ms(finished.system_time),
            memory_peak_bytes: finished.memory_peak_bytes,
            memory_reserved_bytes: finished.memory_reserved_bytes,
            paused_ms: finished.paused.map(|paused| whole_ms(paused.time)),
            paused_for: finished.paused.map(|paused| paused.bound),
            stdout: None,
            stderr: None,
            files: FileStamps::default(),
            resumed_ms: self.resumed_ms,
        }
    }
}
