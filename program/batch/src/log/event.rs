//! The lines of `events.jsonl`.
//!
//! They are described in `docs/formats/runs.md`; a change that breaks a reader raises [`VERSION`].
//! An argument, a command or a directory has two fields, of which one is present: plain text, or
//! base64 if it is not valid UTF-8.

use std::borrow::Cow;
use std::ffi::{OsStr, OsString};
use std::ops::Not;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use tripod_fleet::client::WorkerRecord;
use tripod_machine::rules::bankers_algorithm::Bound;

use super::change::Change;
use super::identity::{Changes, Context, Identity};
use super::output::KeptOutput;
use crate::named_files::FileStamps;
use crate::output::{Skip, Summary};

pub const VERSION: u32 = 2;

/// A line of the log: an event and its time.
#[derive(Debug, Serialize, Deserialize)]
pub struct LogLine<'a> {
    #[serde(flatten)]
    pub event: LogEvent<'a>,
    /// Milliseconds since the start of the run, including the time between a stop and a resume.
    pub at_ms: u64,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum LogEvent<'a> {
    Run(RunBegan),
    Delays(Delays),
    Queued(Queued<'a>),
    /// All arguments are queued.
    InputEnded,
    Started(Started),
    /// A command was paused for the reason in `paused_for`, or was resumed if that field is `None`.
    MemoryPause {
        number: u64,
        paused_for: Option<Bound>,
    },
    Ended(EndedEvent<'a>),
    Sample(SampleEvent),
    Summary(Summary),
    Worker(WorkerRecord),
    /// The result of an ended command does not count, and a resumed run repeats the command. For
    /// example, its work has changed, another run has started it since, or it
    /// failed when all processes of the run received a signal.
    Lost {
        number: u64,
    },
    /// The saved output of a command is damaged or gone, and has no checksum that would show this
    /// once other output has taken its place.
    OutputLost {
        number: u64,
    },
    Outdated(Outdated),
    /// A task does not have to run.
    Skipped {
        number: u64,
        cause: Skip,
    },
    /// A service has passed its readiness check.
    Ready {
        number: u64,
    },
    /// An event that a later version has written, and that this version can ignore.
    #[serde(other)]
    Unknown,
}

/// A run has started, or was resumed.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct RunBegan {
    pub v: u32,
    pub(crate) started_unix_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    command: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    command_base64: Option<Vec<String>>,
    pub jobs: usize,
    /// Whether the run has `-j auto`, so that `jobs` is only an upper limit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub auto_jobs: bool,
    pub memory_budget_bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    directory: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    directory_base64: Option<String>,
    /// Whether the arguments are the names of the commands.
    #[serde(default)]
    pub has_names: bool,
    /// The index of the run in its Slurm job array.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) array_task: Option<u64>,
    pub resumed: bool,
    /// Whether the commands that failed before this line run again.
    pub(crate) reruns_failed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub context: Option<Box<Context>>,
}

/// The waits that the user has asked for, from the last [`RunBegan`] on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delays {
    /// The least time between two starts.
    pub delay_ms: u64,
    /// The wait before the first retry of a command.
    pub retry_delay_ms: u64,
}

/// A command was added to the queue.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Queued<'a> {
    pub number: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    argument: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    argument_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    command: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    command_base64: Option<String>,
    /// Other things that differ from command to command, such as the directory of `--wd {#}`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub details: Vec<String>,
    /// The size of the command's input: the files that its arguments name, or its block of standard
    /// input.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size_bytes: Option<u64>,
    /// The names of the task's dependencies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<String>,
    /// A hash of the task's variables, by which a resumed run detects that they have changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) variables_hash: Option<String>,
    #[serde(flatten)]
    pub flags: TaskFlags,
}

/// How a task differs from an ordinary one.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TaskFlags {
    #[serde(skip_serializing_if = "Not::not")]
    pub service: bool,
    #[serde(skip_serializing_if = "Not::not")]
    pub always: bool,
    #[serde(skip_serializing_if = "Not::not")]
    pub may_fail: bool,
}

/// A task with `inputs` or `outputs` has to run.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Outdated {
    pub number: u64,
    /// The first few reasons why the task has to run. `change_count` is the total number of
    /// reasons.
    pub changes: Vec<Change>,
    pub change_count: usize,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Started {
    pub number: u64,
    pub attempt: u32,
    pub memory_reserved_bytes: u64,
    /// How long the attempt has waited for the ledger of the machine.
    #[serde(default)]
    pub others_ms: u64,
    /// How long the attempt was first in line for the budget of the run, before it asked the
    /// ledger.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_ms: Option<u64>,
    /// How long the attempt has waited because the processors were taken.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub processors_ms: Option<u64>,
    /// The predicted duration of the command.
    pub predicted_ms: Option<u64>,
    pub predicted_memory_bytes: Option<u64>,
    pub why: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub worker: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct EndedEvent<'a> {
    pub number: u64,
    pub attempt: u32,
    pub outcome: Cow<'a, str>,
    pub exit_code: Option<u8>,
    pub signal: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub worker: Option<String>,
    pub is_final: bool,
    pub wall_ms: u64,
    pub(crate) user_ms: u64,
    pub(crate) system_ms: u64,
    pub memory_peak_bytes: Option<u64>,
    pub memory_reserved_bytes: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused_for: Option<Bound>,
    /// Where the output is kept. It is set only for a final result with output.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stdout: Option<KeptOutput>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stderr: Option<KeptOutput>,
    /// The state of the files that the command names, as of its end.
    #[serde(flatten)]
    pub files: FileStamps,
    /// In a resumed run, the `at_ms` of the `run` event that this result belongs to. If the line of
    /// that event is damaged, the context of this result is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) resumed_ms: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SampleEvent {
    pub running: usize,
    pub waiting: usize,
    pub memory_used_bytes: u64,
    pub memory_reserved_bytes: u64,
    pub memory_budget_bytes: u64,
}

impl RunBegan {
    pub fn new(
        words: &[OsString],
        jobs: usize,
        memory_budget_bytes: u64,
        directory: &OsStr,
    ) -> Self {
        let texts: Option<Vec<_>> = words.iter().map(|w| w.to_str().map(str::to_owned)).collect();
        let encode = || words.iter().map(|word| STANDARD.encode(word.as_bytes())).collect();
        let (directory, directory_base64) = text_fields(directory);
        Self {
            v: VERSION,
            command_base64: texts.is_none().then(encode),
            command: texts,
            jobs,
            memory_budget_bytes,
            directory: directory.map(Cow::into_owned),
            directory_base64,
            ..Self::default()
        }
    }

    /// How the work in `now` differs from the work of this run. A log that has no `context` shows
    /// no changes.
    pub(crate) fn changes_to(&self, now: &Identity) -> Changes {
        let Some(context) = &self.context else { return Changes::default() };
        let directory = text(self.directory.as_deref(), self.directory_base64.as_deref());
        now.changes_since(context, directory.as_ref().map(Path::new))
    }

    pub fn words(&self) -> Option<Vec<OsString>> {
        match (&self.command, &self.command_base64) {
            (Some(words), _) => Some(words.iter().map(OsString::from).collect()),
            (None, Some(words)) => words.iter().map(|word| decode(word)).collect(),
            (None, None) => None,
        }
    }
}

impl<'a> Queued<'a> {
    pub fn new(number: u64, argument: &'a OsStr, command: &'a OsStr) -> Self {
        let (argument, argument_base64) = text_fields(argument);
        let (command, command_base64) = text_fields(command);
        Self { number, argument, argument_base64, command, command_base64, ..Self::default() }
    }

    pub fn argument(&self) -> Option<OsString> {
        text(self.argument.as_deref(), self.argument_base64.as_deref())
    }

    pub fn command(&self) -> Option<OsString> {
        text(self.command.as_deref(), self.command_base64.as_deref())
    }
}

fn text_fields(text: &OsStr) -> (Option<Cow<'_, str>>, Option<String>) {
    match text.to_str() {
        Some(text) => (Some(text.into()), None),
        None => (None, Some(STANDARD.encode(text.as_bytes()))),
    }
}

fn text(plain: Option<&str>, base64: Option<&str>) -> Option<OsString> {
    plain.map(OsString::from).or_else(|| decode(base64?))
}

fn decode(base64: &str) -> Option<OsString> {
    STANDARD.decode(base64).ok().map(OsString::from_vec)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn check(event: LogEvent<'_>, expected: serde_json::Value) {
        let line = serde_json::to_string(&LogLine { event, at_ms: 7 }).unwrap();
        assert_eq!(serde_json::from_str::<serde_json::Value>(&line).unwrap(), expected);
        let read: LogLine<'_> = serde_json::from_str(&line).unwrap();
        assert_eq!(serde_json::to_string(&read).unwrap(), line, "it is read as it was written");
    }

    #[test]
    fn lines_have_the_documented_fields() {
        let words = ["gzip".into(), "{}".into()];
        check(
            LogEvent::Run(RunBegan::new(&words, 1, 1024, OsStr::new("/data"))),
            serde_json::json!({
                "type": "run", "at_ms": 7, "v": 2, "started_unix_ms": 0, "command": ["gzip", "{}"],
                "jobs": 1, "memory_budget_bytes": 1024, "directory": "/data", "has_names": false, "resumed": false,
                "reruns_failed": false,
            }),
        );
        let odd = OsString::from_vec(vec![b'a', 0xff]);
        check(
            LogEvent::Queued(Queued::new(3, &odd, OsStr::new("gzip a"))),
            serde_json::json!({
                "type": "queued", "at_ms": 7, "number": 3, "argument_base64": "Yf8=",
                "command": "gzip a",
            }),
        );
        check(
            LogEvent::Started(Started {
                number: 3,
                attempt: 1,
                memory_reserved_bytes: 512,
                others_ms: 4,
                ..Started::default()
            }),
            serde_json::json!({
                "type": "started", "at_ms": 7, "number": 3, "attempt": 1,
                "memory_reserved_bytes": 512, "predicted_ms": null, "predicted_memory_bytes": null,
                "why": null, "others_ms": 4,
            }),
        );
    }

    #[test]
    fn text_that_is_no_utf_8_comes_back_as_it_was() {
        let odd = OsString::from_vec(vec![b'a', 0xff]);
        let queued = Queued::new(1, &odd, &odd);
        assert_eq!((queued.argument(), queued.command()), (Some(odd.clone()), Some(odd.clone())));
        let words = [odd, "{}".into()];
        assert_eq!(RunBegan::new(&words, 1, 1024, OsStr::new("/")).words().unwrap(), words);
    }

    #[test]
    fn an_event_of_a_later_version_is_passed_over() {
        let line = r#"{"type":"paused","at_ms":1,"number":3}"#;
        assert_matches!(
            serde_json::from_str::<LogLine<'_>>(line).unwrap().event,
            LogEvent::Unknown
        );
    }
}
