//! Reads from the log of an earlier run which commands are already done.
//!
//! A command is identified by its argument, and among equal arguments by their order, so new
//! arguments and another order do no harm. If the template has `{#}`, the number must match as
//! well, and so must the variables of a task.
//!
//! A log can have millions of commands, so only a hash and the position of the last event are kept for each.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek, SeekFrom};
use std::num::NonZeroU64;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use sha2::{Digest, Sha256};
use tripod::MemoryManager;
use tripod_fleet::client::EarlierWorkers;
use tripod_os::private;
use tripod_os::process::reaper::ExitStatus;
use tripod_runner::CommandError;
use tripod_runner::command::{Outcome, Paused, Remote};

use super::variables::{self, Variables};
use crate::batch::log::event::{Ended, Event, Line, Queued, RunBegan};
use crate::batch::log::location::{EVENTS, JOBLOG};
use crate::batch::log::output::Outputs;
use crate::batch::output::{Capture, Finished, Section};

/// Fewer bytes of the log than any command takes.
const COMMAND_BYTES_MIN: u64 = 64;

/// The commands of an earlier run, and which of them have appeared in this one.
#[derive(Debug)]
pub(crate) struct PreviousRun {
    memory: MemoryManager,
    path: PathBuf,
    /// Sorted by their keys. Among equal ones, those that are taken come first, and the others follow by number.
    past: PastEvents,
    events: Option<BufReader<File>>,
}

/// The state of a command in the log.
#[derive(Debug, Default)]
pub(crate) struct JobHistory {
    /// The number of the command in the log. It equals the number in the input unless the input has changed.
    pub(crate) entry: u64,
    /// Whether the resumed run had this job, with the same command and variables.
    pub(crate) is_resumed: bool,
    /// The number of attempts, except interrupted ones.
    pub(crate) attempts: u32,
    /// How many of them were killed for memory.
    pub(crate) memory_stops: u32,
    /// The final result with its output, if there is one.
    pub(crate) finished: Option<Finished>,
}

impl JobHistory {
    /// The number of retries, including one that is still due.
    pub(crate) fn retries(&self) -> u32 {
        let last_attempts = u32::from(self.finished.is_some());
        self.attempts.saturating_sub(self.memory_stops + last_attempts)
    }
}

/// The events of a command, combined.
#[derive(Debug, Default)]
struct PastCommand {
    number: u64,
    key: Key,
    /// Where the event with its final result begins. No such event is the first.
    ended_at: Option<NonZeroU64>,
    attempts: u32,
    memory_stops: u16,
    is_output_lost: bool,
    state: PastState,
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
    /// Where each run in the log begins, and its format version.
    versions: Vec<(u64, u32)>,
    /// Sorted by their numbers.
    commands: Vec<PastCommand>,
    variables_hashes: HashMap<u64, String>,
    /// The ended commands whose output is gone.
    pub(super) lost: Vec<u64>,
    pub(super) workers: EarlierWorkers,
    has_numbers: bool,
}

impl PastEvents {
    /// Reads the log in `folder`, and removes an incomplete last line.
    /// `has_numbers` says whether the number of a command is part of it.
    ///
    /// # Errors
    /// If a file cannot be read or truncated, or has an invalid line.
    pub(super) fn of(folder: &Path, has_numbers: bool) -> io::Result<Self> {
        let mut past = Self { has_numbers, ..Self::default() };
        let events = folder.join(EVENTS);
        // Room that is never used takes no memory, but a list that grows is copied.
        let count_max = events.metadata().map_or(0, |file| file.len() / COMMAND_BYTES_MIN);
        let _ = past.commands.try_reserve_exact(usize::try_from(count_max).unwrap_or(0));
        for_each_line(&folder.join(JOBLOG), |_, _| Ok(()))?;
        for_each_line(&events, |offset, line| {
            past.add(folder, offset, serde_json::from_slice(line)?);
            Ok(())
        })?;
        past.forget_lost();
        Ok(past)
    }

    /// Marks commands as not done if their output is missing, as after a power failure. The log must record this
    /// before it gets more output, which would take the same positions in the shared files.
    fn forget_lost(&mut self) {
        for record in self.commands.iter_mut().filter(|record| record.is_output_lost) {
            self.lost.extend(record.ended_at.take().map(|_| record.number));
        }
    }

    /// Marks all failed commands as not done.
    pub(super) fn forget_failures(&mut self) {
        for record in &mut self.commands {
            if record.ended_at.is_some() && record.state != PastState::Succeeded {
                *record =
                    PastCommand { number: record.number, key: record.key, ..Default::default() };
            }
        }
    }

    pub(super) fn last_number(&self) -> u64 {
        self.commands.last().map_or(0, |record| record.number)
    }

    /// The number of commands without a final result.
    pub(super) fn unfinished(&self) -> usize {
        self.commands.iter().filter(|record| record.ended_at.is_none()).count()
    }

    pub(super) fn into_previous_run(mut self, folder: &Path, memory: MemoryManager) -> PreviousRun {
        self.commands.sort_unstable_by_key(|record| (record.key, record.number));
        PreviousRun { memory, path: folder.to_owned(), past: self, events: None }
    }

    fn version_at(&self, offset: u64) -> u32 {
        self.versions.iter().rfind(|(start, _)| *start <= offset).map_or(0, |(_, version)| *version)
    }

    fn find(&self, number: u64) -> Result<usize, usize> {
        self.commands.binary_search_by_key(&number, |record| record.number)
    }

    fn add(&mut self, folder: &Path, offset: u64, line: Line<'_>) {
        self.at_ms = line.at_ms;
        match line.event {
            Event::Run(run) => {
                if run.reruns_failed {
                    self.forget_failures();
                }
                self.versions.push((offset, run.v));
                self.run.get_or_insert(run);
            }
            Event::Queued(queued) => self.add_queued(queued),
            Event::Ended(ended) => self.add_ended(folder, offset, &ended),
            Event::Worker(record) => self.workers.add(record),
            Event::Summary(_) => self.workers.forget_jobs(),
            Event::Lost { number } => {
                if let Ok(index) = self.find(number) {
                    self.commands[index].ended_at = None;
                }
            }
            _ => {}
        }
    }

    fn add_queued(&mut self, queued: Queued<'_>) {
        let [argument, command] =
            [queued.argument(), queued.command()].map(Option::unwrap_or_default);
        let key = key(&argument, &command, self.has_numbers);
        let Queued { number, variables_hash, .. } = queued;
        self.variables_hashes.extend(variables_hash.map(|hash| (number, hash)));
        let record = PastCommand { number, key, ..PastCommand::default() };
        match self.find(number) {
            Ok(index) => self.commands[index] = record,
            Err(index) => self.commands.insert(index, record),
        }
    }

    fn add_ended(&mut self, folder: &Path, offset: u64, ended: &Ended<'_>) {
        let outputs = Outputs::of(ended, self.version_at(offset));
        let Ok(index) = self.find(ended.number) else { return };
        let record = &mut self.commands[index];
        let was_cut_short = ended.outcome == "killed";
        record.attempts = ended.attempt.saturating_sub(u32::from(was_cut_short));
        let was_stopped = ended.outcome == "out_of_memory" && !ended.is_final;
        record.memory_stops = record.memory_stops.saturating_add(was_stopped.into());
        record.ended_at = NonZeroU64::new(offset).filter(|_| ended.is_final);
        let has_succeeded = ended.outcome == "succeeded";
        record.state = if has_succeeded { PastState::Succeeded } else { PastState::Unsuccessful };
        record.is_output_lost = matches!(outputs, Outputs::Known(kept) if kept != [None, None])
            && !outputs.sections(folder, ended.number).iter().flatten().all(Section::is_whole);
    }
}

impl PreviousRun {
    /// For a run that resumes nothing.
    pub(super) fn none(memory: MemoryManager) -> Self {
        PastEvents::default().into_previous_run(Path::new(""), memory)
    }

    pub(crate) fn take_workers(&mut self) -> EarlierWorkers {
        std::mem::take(&mut self.past.workers)
    }

    /// Takes the state of the next command with this argument; `None` if it is new.
    ///
    /// # Errors
    /// If its result cannot be read again.
    pub(crate) fn take(
        &mut self,
        argument: &OsStr,
        command: &OsStr,
        variables: &Variables,
    ) -> io::Result<Option<JobHistory>> {
        let PastEvents { commands, variables_hashes, has_numbers, .. } = &mut self.past;
        if commands.is_empty() {
            return Ok(None);
        }
        let key = key(argument, command, *has_numbers);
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
        Ok(Some(JobHistory {
            entry: number,
            is_resumed: true,
            attempts,
            memory_stops: memory_stops.into(),
            finished: ended_at.map(|offset| self.finished(offset.get())).transpose()?,
        }))
    }

    /// The result in the event at `offset`.
    fn finished(&mut self, offset: u64) -> io::Result<Finished> {
        let events = match &mut self.events {
            Some(events) => events,
            none => {
                none.insert(BufReader::with_capacity(1024, File::open(self.path.join(EVENTS))?))
            }
        };
        let mut line = Vec::new();
        events.seek(SeekFrom::Start(offset))?;
        events.read_until(b'\n', &mut line)?;
        let Line { event: Event::Ended(ended), at_ms } = serde_json::from_slice(&line)? else {
            return Err(io::Error::other("the run log has changed"));
        };
        let outputs = Outputs::of(&ended, self.past.version_at(offset));
        let output =
            Capture::of_log(self.memory.clone(), outputs.sections(&self.path, ended.number));
        let ended_unix_ms = self.past.run.as_ref().map_or(0, |run| run.started_unix_ms) + at_ms;
        Ok(Finished {
            started: UNIX_EPOCH
                + Duration::from_millis(ended_unix_ms.saturating_sub(ended.wall_ms)),
            wall_time: Duration::from_millis(ended.wall_ms),
            user_time: Duration::from_millis(ended.user_ms),
            system_time: Duration::from_millis(ended.system_ms),
            memory_peak_bytes: ended.memory_peak_bytes,
            memory_reserved_bytes: ended.memory_reserved_bytes,
            paused: ended
                .paused_ms
                .zip(ended.paused_for)
                .map(|(ms, bound)| Paused { time: Duration::from_millis(ms), bound }),
            remote: ended.worker.as_deref().map(|name| Remote {
                name: name.into(),
                budget_bytes: ended.memory_reserved_bytes,
            }),
            ..Finished::without_a_run(output, outcome(&ended))
        })
    }
}

fn key(argument: &OsStr, command: &OsStr, has_numbers: bool) -> Key {
    let mut hash = Sha256::new_with_prefix(argument.as_bytes());
    if has_numbers {
        hash = hash.chain_update([0]).chain_update(command.as_bytes());
    }
    *hash.finalize().first_chunk().expect("a hash is longer than a key")
}

fn outcome(ended: &Ended<'_>) -> Outcome {
    match (&*ended.outcome, ended.exit_code, ended.signal) {
        (_, Some(code), _) => Outcome::Exited(ExitStatus::Code(code)),
        (_, _, Some(signal)) => Outcome::Exited(ExitStatus::Signal(signal)),
        ("timed_out", ..) => Outcome::TimedOut,
        ("out_of_memory", ..) => Outcome::OutOfMemory,
        _ => Outcome::Error(CommandError::Given(ended.reason.clone().unwrap_or_default())),
    }
}

/// Passes each line of the file and its offset to `take`, if the file exists. Removes an incomplete last line,
/// because the next event would be appended to it.
fn for_each_line(
    path: &Path,
    mut take: impl FnMut(u64, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let name = path.file_name().unwrap_or_default().display();
    let describe = |error: io::Error| io::Error::new(error.kind(), format!("{name}: {error}"));
    let file = match private::open_own(path, File::options().read(true).write(true)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        opened => opened.map_err(describe)?,
    };
    let mut reader = BufReader::with_capacity(1 << 16, &file);
    let (mut line, mut whole_bytes) = (Vec::new(), 0);
    loop {
        line.clear();
        let len = reader.read_until(b'\n', &mut line).map_err(describe)?;
        if line.last() != Some(&b'\n') {
            return if len == 0 { Ok(()) } else { file.set_len(whole_bytes).map_err(describe) };
        }
        take(whole_bytes, &line).map_err(describe)?;
        whole_bytes += len as u64;
    }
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
        let past = PastEvents::of(folder.path(), has_numbers).unwrap();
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
        let known = previous_run.take(OsStr::new(argument), OsStr::new(command), &[]).unwrap()?;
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
            .take(OsStr::new("a"), OsStr::new(""), &[])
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
        let known = previous_run.take(OsStr::new("a"), OsStr::new(""), &[]).unwrap().unwrap();
        assert_eq!((known.entry, known.attempts, known.finished.is_some()), (1, 0, false));
        assert_eq!(take(&mut previous_run, "b", ""), Some((2, true)));
    }

    #[test]
    fn a_torn_last_line_is_cut_off() {
        let (folder, past) = read(&[queued(1, "a")], r#"{"type":"ended","numb"#, false);
        assert_eq!((past.last_number(), past.unfinished()), (1, 1));
        let left = std::fs::read_to_string(folder.path().join(EVENTS)).unwrap();
        assert_eq!(left, format!("{BEGAN}\n{}\n", queued(1, "a")));
    }

    #[test]
    fn an_invalid_line_is_refused_with_the_name_of_the_file() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join(EVENTS), "something\n").unwrap();
        let error = PastEvents::of(folder.path(), false).unwrap_err().to_string();
        assert!(error.starts_with("events.jsonl: expected value"), "{error}");
    }
}
