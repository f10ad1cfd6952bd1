//! Reads from the log of an earlier run which commands are already done.
//!
//! A command is identified by its argument and its text. Equal commands are told apart by their
//! order. So new arguments and a different order do no harm. The variables and the
//! dependencies of a task must match as well.
//!
//! A log can have millions of commands, so only a hash and the position of the last event are kept
//! for each.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek, SeekFrom};
use std::num::NonZeroU64;
use std::ops::RangeInclusive;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use sha2::{Digest, Sha256};
use tripod_fleet::client::EarlierWorkers;
use tripod_memory::MemoryManager;
use tripod_os::private;
use tripod_os::process::reaper::ExitStatus;
use tripod_runner::CommandError;
use tripod_runner::command::{CommandOutcome, Paused, Remote};

use super::choice::OtherStarts;
use super::variables::{self, Variables};
use crate::log::event::{EndedEvent, LogEvent, LogLine, Queued, RunBegan};
use crate::log::identity::{Changes, Identity};
use crate::log::lines::EventLines;
use crate::log::location::EVENTS;
use crate::log::output::Outputs;
use crate::named_files::FileStamps;
use crate::output::{Capture, FinishedJob};

/// A lower bound for the bytes that one command takes in the log.
const COMMAND_BYTES_MIN: u64 = 64;

/// The commands of an earlier run, and which of them have appeared in the present run.
#[derive(Debug)]
pub struct PreviousRun {
    /// The name of the earlier run, such as "run 7"; `None` if nothing is resumed.
    pub name: Option<String>,
    pub(crate) other_starts: OtherStarts,
    /// The files and directories whose changes do not count.
    pub(crate) ignored_files: Vec<PathBuf>,
    memory: MemoryManager,
    path: PathBuf,
    /// The earlier run, with its commands sorted by key. Among commands with equal keys, the taken
    /// commands come first, and the others follow by number.
    past: PastEvents,
    events: Option<BufReader<File>>,
}

/// The state of a command in the log.
#[derive(Debug, Default)]
pub struct JobHistory {
    /// The number of the command in the log. It equals the number in the input unless the input has
    /// changed.
    pub entry: u64,
    /// Whether the resumed run had this job, with the same command and variables.
    pub is_resumed: bool,
    /// The number of attempts, except interrupted ones.
    pub attempts: u32,
    /// How many attempts were killed for memory, not counting a kill that was the final result.
    pub memory_stops: u32,
    /// The final result with its output, if there is one.
    pub finished: Option<FinishedJob>,
    /// The last attempt, if it was killed for memory, and the run ended before the rerun began.
    pub(crate) killed: Option<FinishedJob>,
    /// The position of the final result in the log.
    pub(crate) ended_at: u64,
    pub files: FileStamps,
}

/// How far a run has got.
#[derive(Debug, Default, Clone, Copy)]
pub struct RunProgress {
    pub done: u64,
    pub failed: u64,
    pub left: u64,
}

impl RunProgress {
    /// Counts a command. `is_success` is `None` if the command has no result yet.
    pub fn add(&mut self, is_success: Option<bool>) {
        match is_success {
            Some(true) => self.done += 1,
            Some(false) => self.failed += 1,
            None => self.left += 1,
        }
    }
}

/// The part of a log from one `run` event to the next.
#[derive(Debug)]
struct Period {
    offset: u64,
    at_ms: u64,
    /// The time of the last event.
    end_ms: u64,
    version: u32,
    changes: Changes,
}

impl JobHistory {
    /// The number of retries, including one that is still due.
    pub fn retries(&self) -> u32 {
        let last_attempts = u32::from(self.finished.is_some());
        self.attempts.saturating_sub(self.memory_stops + last_attempts)
    }
}

/// The events of a command, combined.
#[derive(Debug, Default)]
struct PastCommand {
    number: u64,
    key: Key,
    /// The offset in the log of the event with the command's final result. It is never zero,
    /// because a log begins with a `run` event.
    ended_at: Option<NonZeroU64>,
    attempts: u32,
    memory_stops: u16,
    is_output_lost: bool,
    state: PastState,
}

impl PastCommand {
    /// If the command has a result, forgets that result and its attempts, so that the command runs
    /// as if for the first time.
    fn forget_result(&mut self) {
        if self.ended_at.is_some() {
            *self = Self { number: self.number, key: self.key, ..Self::default() };
        }
    }
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum PastState {
    #[default]
    Unsuccessful,
    Succeeded,
    Taken,
}

/// Identifies a command in both runs.
type Key = [u8; 16];

/// The state of an earlier run, as its events describe it.
#[derive(Debug, Default)]
pub(super) struct PastEvents {
    /// The first event of the log.
    pub(super) run: Option<RunBegan>,
    /// The time of the last event.
    pub(super) at_ms: u64,
    periods: Vec<Period>,
    /// The commands of the run, sorted by their numbers.
    commands: Vec<PastCommand>,
    variables_hashes: HashMap<u64, String>,
    /// The commands that need an [`OutputLost`](LogEvent::OutputLost) event.
    pub(super) lost: HashSet<u64>,
    /// The offsets of the events for attempts that were killed for memory, and not yet repeated.
    kills: HashMap<u64, u64>,
    pub(super) workers: EarlierWorkers,
    has_numbers: bool,
    /// The highest number of a command, even of one whose `queued` event is damaged.
    pub(super) last_number: u64,
    /// The names of tasks by their numbers. A task gets another number whenever it changes.
    task_names: HashMap<u64, OsString>,
    /// The number under which each task has last started.
    latest_tasks: HashMap<OsString, u64>,
    /// A message that names the damaged lines, if there are any.
    pub(super) damage: Option<String>,
}

impl PastEvents {
    /// Reads the log in `folder`, and removes an incomplete last line. `shown` is the folder's path
    /// in messages. `has_numbers` says that the argument alone does not identify a command, for
    /// example because the command contains its number.
    ///
    /// # Errors
    /// If a file cannot be read or truncated.
    pub(super) fn of(
        folder: &Path,
        shown: &Path,
        has_numbers: bool,
        identity: &Identity,
    ) -> io::Result<Self> {
        let mut past = Self { has_numbers, ..Self::default() };
        let events = folder.join(EVENTS);
        // Reserve enough for all commands at once. Unused capacity takes no memory, whereas a
        // growing list would be copied.
        let count_max = events.metadata().map_or(0, |file| file.len() / COMMAND_BYTES_MIN);
        let _ = past.commands.try_reserve_exact(usize::try_from(count_max).unwrap_or(0));
        let file = match private::open_own(&events, File::options().read(true).write(true)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(past),
            opened => opened.map_err(in_file(EVENTS))?,
        };
        let mut lines = EventLines::new(file.try_clone()?);
        while let Some((offset, line)) = lines.next().map_err(in_file(EVENTS))? {
            past.add(folder, offset, line, identity)?;
        }
        if file.metadata()?.len() > lines.whole_bytes {
            file.set_len(lines.whole_bytes).map_err(in_file(EVENTS))?;
        }
        past.damage = lines.damage(&shown.join(EVENTS));
        Ok(past)
    }

    /// Marks all failed commands as not done.
    pub(super) fn forget_failures(&mut self) {
        self.kills.clear();
        for record in &mut self.commands {
            if record.state != PastState::Succeeded {
                record.forget_result();
            }
        }
    }

    /// The number of commands without a final result.
    pub(super) fn unfinished(&self) -> usize {
        self.commands.iter().filter(|record| record.ended_at.is_none()).count()
    }

    pub(super) fn into_previous_run(mut self, folder: &Path, memory: MemoryManager) -> PreviousRun {
        self.commands.sort_unstable_by_key(|record| (record.key, record.number));
        PreviousRun {
            name: None,
            other_starts: OtherStarts::new(),
            ignored_files: Vec::new(),
            memory,
            path: folder.to_owned(),
            past: self,
            events: None,
        }
    }

    fn period_at(&self, offset: u64) -> &Period {
        let count = self.periods.partition_point(|period| period.offset <= offset);
        self.periods[..count].last().expect("a result counts only after a `run` event")
    }

    /// The key that identifies a command. In an old log that lacks a `context`, the details are
    /// ignored, and the text of the command counts only with `has_numbers`.
    fn key(&self, argument: &OsStr, command: &OsStr, [details, after]: [&[String]; 2]) -> Key {
        let has_context = self.run.as_ref().is_some_and(|run| run.context.is_some());
        let mut hash = Sha256::new_with_prefix(argument.as_bytes());
        if self.has_numbers || has_context {
            hash = hash.chain_update([0]).chain_update(command.as_bytes());
        }
        for detail in details.iter().filter(|_| has_context) {
            hash = hash.chain_update([0]).chain_update(detail);
        }
        for dependency in BTreeSet::from_iter(after) {
            hash = hash.chain_update([1]).chain_update(dependency);
        }
        *hash.finalize().first_chunk().expect("a hash is longer than a key")
    }

    fn forget_result(&mut self, number: u64) {
        self.last_number = self.last_number.max(number);
        self.kills.remove(&number);
        self.lost.remove(&number);
        if let Ok(index) = self.find(number) {
            self.commands[index].forget_result();
        }
    }

    fn find(&self, number: u64) -> Result<usize, usize> {
        self.commands.binary_search_by_key(&number, |record| record.number)
    }

    fn add(
        &mut self,
        folder: &Path,
        offset: u64,
        line: LogLine<'_>,
        identity: &Identity,
    ) -> io::Result<()> {
        self.at_ms = line.at_ms;
        match line.event {
            LogEvent::Run(run) => {
                if run.reruns_failed {
                    self.forget_failures();
                }
                let changes = run.changes_to(identity);
                let (at_ms, version) = (line.at_ms, run.v);
                self.periods.push(Period { offset, at_ms, end_ms: at_ms, version, changes });
                self.run.get_or_insert(run);
            }
            LogEvent::Queued(queued) => self.add_queued(queued),
            LogEvent::Ended(ended) => self.add_ended(folder, offset, &ended)?,
            LogEvent::Started(started) => self.add_started(started.number),
            LogEvent::Worker(record) => self.workers.add(record),
            LogEvent::Summary(_) => self.workers.forget_jobs(),
            LogEvent::Lost { number } => self.forget_result(number),
            LogEvent::OutputLost { number } if let Ok(index) = self.find(number) => {
                self.commands[index].is_output_lost = true;
                self.lost.remove(&number);
            }
            _ => {}
        }
        if let Some(period) = self.periods.last_mut() {
            period.end_ms = line.at_ms;
        }
        Ok(())
    }

    /// Records that a command has started, and forgets its earlier result, because the command
    /// overwrites its files. For a task, this also forgets the result of the version of the task
    /// that started last.
    fn add_started(&mut self, number: u64) {
        self.forget_result(number);
        if let Some(name) = self.task_names.get(&number)
            && let Some(other) = self.latest_tasks.insert(name.clone(), number)
        {
            self.forget_result(other);
        }
    }

    fn add_queued(&mut self, queued: Queued<'_>) {
        let [argument, command] =
            [queued.argument(), queued.command()].map(Option::unwrap_or_default);
        let key = self.key(&argument, &command, [&queued.details, &queued.after]);
        let Queued { number, variables_hash, .. } = queued;
        self.last_number = self.last_number.max(number);
        if self.run.as_ref().is_some_and(|run| run.has_names) {
            self.task_names.insert(number, argument);
        }
        self.variables_hashes.extend(variables_hash.map(|hash| (number, hash)));
        let record = PastCommand { number, key, ..PastCommand::default() };
        match self.find(number) {
            Ok(index) => self.commands[index] = record,
            Err(index) => self.commands.insert(index, record),
        }
    }

    fn add_ended(&mut self, folder: &Path, offset: u64, ended: &EndedEvent<'_>) -> io::Result<()> {
        self.forget_result(ended.number);
        let is_its_own = |period: &&Period| ended.resumed_ms.is_none_or(|ms| ms == period.at_ms);
        let Some(period) = self.periods.last().filter(is_its_own) else { return Ok(()) };
        let Ok(index) = self.find(ended.number) else { return Ok(()) };
        let outputs = Outputs::of(ended, period.version);
        let record = &mut self.commands[index];
        let was_cut_short = ended.outcome == "killed";
        record.attempts = ended.attempt.saturating_sub(u32::from(was_cut_short));
        let was_stopped = ended.outcome == "out_of_memory" && !ended.is_final;
        record.memory_stops = record.memory_stops.saturating_add(was_stopped.into());
        self.kills.extend(was_stopped.then_some((ended.number, offset)));
        let has_succeeded = ended.outcome == "succeeded";
        record.ended_at = NonZeroU64::new(offset).filter(|_| ended.is_final);
        record.state = if has_succeeded { PastState::Succeeded } else { PastState::Unsuccessful };
        if ended.is_final && outputs != Outputs::Known([None, None]) {
            for section in outputs.sections(folder, ended.number).iter().flatten() {
                if !section.is_whole().map_err(in_file("output"))? {
                    record.is_output_lost = true;
                    self.lost.extend(section.checksum.is_none().then_some(ended.number));
                }
            }
        }
        Ok(())
    }
}

impl PreviousRun {
    /// An empty history, for a run that resumes nothing.
    pub(super) fn none(memory: MemoryManager) -> Self {
        PastEvents::default().into_previous_run(Path::new(""), memory)
    }

    pub(crate) fn take_workers(&mut self) -> EarlierWorkers {
        std::mem::take(&mut self.past.workers)
    }

    /// The differences between the present run and the run that wrote the result at the position
    /// `ended_at`.
    pub(crate) fn changes_since(&self, ended_at: u64) -> &Changes {
        &self.past.period_at(ended_at).changes
    }

    /// The times at which the run was active, and the time from now on.
    pub(crate) fn periods(&self) -> Vec<RangeInclusive<SystemTime>> {
        let began_ms = self.past.run.as_ref().map_or(0, |run| run.started_unix_ms);
        let time = |ms: u64| UNIX_EPOCH + Duration::from_millis(began_ms.saturating_add(ms));
        // Both times in the sum were rounded down.
        let earlier = self.past.periods.iter().map(|it| time(it.at_ms)..=time(it.end_ms + 2));
        earlier.chain([SystemTime::now()..=time(u64::MAX)]).collect()
    }

    /// Adds the commands that have not been [taken](Self::take) to `counts`.
    pub(crate) fn count_rest(&self, counts: &mut RunProgress) {
        for record in self.past.commands.iter().filter(|it| it.state != PastState::Taken) {
            counts.add(record.ended_at.map(|_| record.state == PastState::Succeeded));
        }
    }

    /// Takes the state of the first logged command that matches all four parameters and was not
    /// taken before; `None` if the command is new.
    ///
    /// # Errors
    /// If its result cannot be read again.
    pub fn take(
        &mut self,
        argument: &OsStr,
        command: &OsStr,
        details_and_after: [&[String]; 2],
        variables: &Variables,
    ) -> io::Result<Option<JobHistory>> {
        if self.past.commands.is_empty() {
            return Ok(None);
        }
        let key = self.past.key(argument, command, details_and_after);
        let PastEvents { commands, variables_hashes, .. } = &mut self.past;
        let first =
            commands.partition_point(|it| (it.key, it.state != PastState::Taken) < (key, true));
        let has_variables = |record: &PastCommand| {
            variables::is_of(variables_hashes.get(&record.number).map(String::as_str), variables)
        };
        let mut equal = commands[first..].iter().take_while(|record| record.key == key);
        let Some(skipped) = equal.position(has_variables) else { return Ok(None) };
        commands[first..=first + skipped].rotate_right(1);
        commands[first].state = PastState::Taken;
        let PastCommand { number, attempts, memory_stops, ended_at, .. } = commands[first];
        let is_lost = commands[first].is_output_lost;
        let finished = ended_at.map(|at| self.finished(at.get(), is_lost));
        let (finished, files) = finished.transpose()?.unzip();
        let killed = self.past.kills.remove(&number).map(|at| self.finished(at, false));
        Ok(Some(JobHistory {
            entry: number,
            is_resumed: true,
            attempts,
            memory_stops: memory_stops.into(),
            finished,
            killed: killed.transpose()?.map(|(killed, _)| killed),
            ended_at: ended_at.map_or(0, NonZeroU64::get),
            files: files.unwrap_or_default(),
        }))
    }

    /// The result in the event at `offset`, whose output `is_lost` or not.
    fn finished(&mut self, offset: u64, is_lost: bool) -> io::Result<(FinishedJob, FileStamps)> {
        let events = match &mut self.events {
            Some(events) => events,
            none => {
                none.insert(BufReader::with_capacity(1024, File::open(self.path.join(EVENTS))?))
            }
        };
        let mut line = Vec::new();
        events.seek(SeekFrom::Start(offset))?;
        events.read_until(b'\n', &mut line)?;
        let LogLine { event: LogEvent::Ended(ended), at_ms } = serde_json::from_slice(&line)?
        else {
            return Err(io::Error::other("the run log has changed"));
        };
        let outputs = Outputs::of(&ended, self.past.period_at(offset).version);
        let capture = if is_lost { Capture::lost } else { Capture::of_log };
        let output = capture(self.memory.clone(), outputs.sections(&self.path, ended.number));
        let ended_unix_ms = self.past.run.as_ref().map_or(0, |run| run.started_unix_ms) + at_ms;
        let finished = FinishedJob {
            started: UNIX_EPOCH
                + Duration::from_millis(ended_unix_ms.saturating_sub(ended.wall_ms)),
            wall_time: Duration::from_millis(ended.wall_ms),
            user_time: Duration::from_millis(ended.user_ms),
            system_time: Duration::from_millis(ended.system_ms),
            memory_peak_bytes: ended.memory_peak_bytes,
            was_killed_by_system: ended
                .reason
                .as_ref()
                .is_some_and(|it| it.starts_with("killed by the system")),
            memory_reserved_bytes: ended.memory_reserved_bytes,
            paused: ended
                .paused_ms
                .zip(ended.paused_for)
                .map(|(ms, bound)| Paused { time: Duration::from_millis(ms), bound }),
            remote: ended.worker.as_deref().map(|name| Remote {
                name: name.into(),
                budget_bytes: ended.memory_reserved_bytes,
            }),
            ..FinishedJob::without_a_run(output, outcome(&ended))
        };
        Ok((finished, ended.files))
    }
}

fn outcome(ended: &EndedEvent<'_>) -> CommandOutcome {
    match (&*ended.outcome, ended.exit_code, ended.signal) {
        (_, Some(code), _) => CommandOutcome::Exited(ExitStatus::Code(code)),
        (_, _, Some(signal)) => CommandOutcome::Exited(ExitStatus::Signal(signal)),
        ("timed_out", ..) => CommandOutcome::TimedOut,
        ("out_of_memory", ..) => CommandOutcome::OutOfMemory,
        _ => CommandOutcome::Error(CommandError::Given(ended.reason.clone().unwrap_or_default())),
    }
}

/// Returns a function that puts the `name` of a file before the message of an error.
pub(super) fn in_file(name: &str) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{name}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEGAN: &str = r#"{"type":"run","v":1,"started_unix_ms":1000,"command":["f"],"jobs":1,"memory_budget_bytes":1,"resumed":false,"reruns_failed":false,"at_ms":0}"#;

    fn queued(number: u64, argument: &str) -> String {
        format!(
            r#"{{"type":"queued","number":{number},"argument":"{argument}","command":"f {number}","at_ms":1}}"#
        )
    }

    fn ended(number: u64, attempt: u32, outcome: &str, is_final: bool) -> String {
        let code = ["succeeded", "failed"].iter().position(|name| *name == outcome);
        let code = serde_json::json!(code);
        format!(
            r#"{{"type":"ended","number":{number},"attempt":{attempt},"outcome":"{outcome}","exit_code":{code},"signal":null,"is_final":{is_final},"wall_ms":2,"user_ms":0,"system_ms":0,"memory_peak_bytes":null,"memory_reserved_bytes":0,"at_ms":9}}"#
        )
    }

    fn read(lines: &[String], tail: &str, has_numbers: bool) -> (tempfile::TempDir, PastEvents) {
        let folder = tempfile::tempdir().unwrap();
        let text = format!("{BEGAN}\n{}\n{tail}", lines.join("\n"));
        std::fs::write(folder.path().join(EVENTS), text).unwrap();
        let past = PastEvents::of(folder.path(), "log".as_ref(), has_numbers, &Identity::default())
            .unwrap();
        (folder, past)
    }

    fn previous_run(lines: &[String], has_numbers: bool) -> PreviousRun {
        let (folder, past) = read(lines, "", has_numbers);
        let events = Some(BufReader::new(File::open(folder.path().join(EVENTS)).unwrap()));
        let memory = MemoryManager::builder().build().unwrap();
        PreviousRun { events, ..past.into_previous_run(folder.path(), memory) }
    }

    /// The number in the log, and whether the command is done.
    fn take(previous_run: &mut PreviousRun, argument: &str, command: &str) -> Option<(u64, bool)> {
        let known = previous_run
            .take(OsStr::new(argument), OsStr::new(command), [&[], &[]], &[])
            .unwrap()?;
        Some((known.entry, known.finished.is_some()))
    }

    #[test]
    fn a_command_is_known_by_its_argument_and_its_place_among_equal_ones() {
        let lines = [
            queued(1, "a"),
            queued(2, "b"),
            queued(3, "a"),
            ended(3, 1, "succeeded", true),
            ended(2, 1, "failed", true),
        ];
        let mut previous_run = previous_run(&lines, false);
        assert_eq!(take(&mut previous_run, "new", "f 1"), None);
        assert_eq!(take(&mut previous_run, "b", "f 2"), Some((2, true)));
        assert_eq!(take(&mut previous_run, "a", "f 3"), Some((1, false)));
        assert_eq!(take(&mut previous_run, "a", "f 4"), Some((3, true)));
        assert_eq!(take(&mut previous_run, "a", "f 5"), None);
    }

    #[test]
    fn where_the_number_is_a_part_of_the_command_it_has_to_be_the_same() {
        let lines = [queued(1, "a"), ended(1, 1, "succeeded", true)];
        let mut previous_run = previous_run(&lines, true);
        assert_eq!(take(&mut previous_run, "a", "f 2"), None);
        assert_eq!(take(&mut previous_run, "a", "f 1"), Some((1, true)));
    }

    #[test]
    fn attempts_count_unless_they_were_cut_short() {
        let lines = [
            queued(1, "a"),
            ended(1, 1, "failed", false),
            ended(1, 2, "out_of_memory", false),
            ended(1, 3, "killed", false),
        ];
        let known = previous_run(&lines, false)
            .take(OsStr::new("a"), OsStr::new(""), [&[], &[]], &[])
            .unwrap()
            .unwrap();
        assert_eq!((known.attempts, known.memory_stops), (2, 1));
        assert!(known.finished.is_none());
    }

    #[test]
    fn failures_that_were_to_be_run_again_stay_so_when_that_is_interrupted() {
        let again = BEGAN.replace(r#""reruns_failed":false"#, r#""reruns_failed":true"#);
        let lines = [
            queued(1, "a"),
            queued(2, "b"),
            ended(1, 3, "failed", true),
            ended(2, 1, "succeeded", true),
            again,
        ];
        let mut previous_run = previous_run(&lines, false);
        let known =
            previous_run.take(OsStr::new("a"), OsStr::new(""), [&[], &[]], &[]).unwrap().unwrap();
        assert_eq!((known.entry, known.attempts, known.finished.is_some()), (1, 0, false));
        assert_eq!(take(&mut previous_run, "b", ""), Some((2, true)));
    }

    #[test]
    fn a_torn_last_line_is_cut_off() {
        let (folder, past) = read(&[queued(1, "a")], r#"{"type":"ended","numb"#, false);
        assert_eq!((past.last_number, past.unfinished()), (1, 1));
        let left = std::fs::read_to_string(folder.path().join(EVENTS)).unwrap();
        assert_eq!(left, format!("{BEGAN}\n{}\n", queued(1, "a")));
    }

    #[test]
    fn a_damaged_line_costs_its_command_whose_number_is_not_given_again() {
        let done = |number| ended(number, 1, "succeeded", true);
        let lines = [queued(1, "a"), queued(2, "\0"), done(1), done(2)];
        let (_, past) = read(&lines, "", false);
        assert_eq!(past.damage.unwrap(), "line 3 of log/events.jsonl is damaged");
        assert_eq!(past.last_number, 2);
        assert_eq!(take(&mut previous_run(&lines, false), "a", ""), Some((1, true)));
    }
}
