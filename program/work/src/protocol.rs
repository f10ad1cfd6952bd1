//! The lines of JSON between the worker and a process. A process reports on its task with the
//! fields of the HTTP API's reports, but without the task's ID and the lease's token.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tripod_api::work::Function;
use tripod_api::{Child, RawValue, Retry};

use crate::code::Code;

/// The variable that tells a program the version of the protocol.
const VERSION: (&str, &str) = ("TRIPOD_WORK", "1");
/// The variable that lists optional fields of `ready`.
const FIELDS: (&str, &str) =
    ("TRIPOD_WORK_FIELDS", "code,last_words,functions,crashes,answers_crashes");
pub(crate) const VARIABLES: [(&str, &str); 2] = [VERSION, FIELDS];
/// The variable that asks a program to be the template of the other processes.
pub(crate) const FORK_VARIABLE: (&str, &str) = ("TRIPOD_WORK_FORK", "1");
pub(crate) const LINE_BYTES_MAX: usize = tripod_api::limits::BODY_BYTES_MAX;

pub(crate) type StepResults = BTreeMap<String, Box<RawValue>>;

/// A line from a process.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum ProcessMessage {
    Ready(Ready),
    Heartbeat {
        #[serde(default)]
        steps: StepResults,
        progress: Option<Box<RawValue>>,
    },
    Complete {
        result: Option<Box<RawValue>>,
    },
    Fail(TaskFailure),
    Release(WaitRequest),
    /// The process wants no task after this one.
    Retire {},
    /// The process has dealt with a [`Crash`].
    Noted {},
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Ready {
    pub(crate) queues: BTreeSet<String>,
    pub(crate) kinds: BTreeSet<String>,
    #[serde(default)]
    pub(crate) code: Code,
    /// Whether the process writes plain text to the socket when it crashes.
    #[serde(default)]
    pub(crate) last_words: bool,
    /// The options and schedules in the program's code.
    #[serde(default)]
    pub(crate) functions: Vec<Function>,
    /// Whether the process wants to be told of each [`Crash`], as for an error tracker.
    #[serde(default)]
    pub(crate) crashes: bool,
    /// Whether it answers each, so that what it prints for a crash does not go to its next task.
    #[serde(default)]
    pub(crate) answers_crashes: bool,
    /// Whether the process is a template, which forks the others.
    #[serde(default)]
    pub(crate) forks: bool,
}

/// An attempt that has failed without a report from its process. Another process gets this as a
/// line.
#[derive(Debug, Serialize)]
pub(crate) struct Crash {
    pub(crate) task: u64,
    pub(crate) kind: String,
    pub(crate) attempt: u32,
    pub(crate) attempts_max: u32,
    pub(crate) error: String,
}

/// The queues and the kinds of tasks that a process can handle.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Abilities {
    pub(crate) queues: BTreeSet<String>,
    pub(crate) kinds: BTreeSet<String>,
}

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct TaskFailure {
    pub(crate) error: String,
    pub(crate) retry: Retry,
    /// The memory budget that the task has outgrown, here or on an earlier worker. The server then
    /// leaves the task to a larger worker, if there is one.
    #[serde(skip)]
    pub(crate) outgrew_bytes: Option<u64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct WaitRequest {
    pub(crate) steps: StepResults,
    pub(crate) delay_ms: Option<u64>,
    pub(crate) children: BTreeMap<String, Vec<Child>>,
    /// Whether the worker returns the task before a process has got it.
    #[serde(skip)]
    pub(crate) is_unstarted: bool,
}

/// The answer to a heartbeat: nothing, or why its steps were refused.
#[derive(Debug, Serialize)]
pub(crate) struct HeartbeatAnswer {
    #[serde(flatten)]
    pub(crate) refusal: Option<TaskFailure>,
}

impl TaskFailure {
    pub(crate) fn new(error: String) -> Self {
        Self { error, retry: Retry::Backoff, outgrew_bytes: None }
    }
}

/// Reads a line; `None` if it is blank.
pub(crate) fn parse(line: &[u8]) -> Result<Option<ProcessMessage>, TaskFailure> {
    let text = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line).trim_ascii();
    let invalid = |problem: String, retry| {
        let start = String::from_utf8_lossy(&text[..text.len().min(120)]);
        TaskFailure {
            error: format!(
                "the program has sent an invalid line: {problem:.300}; it begins with {start}"
            ),
            retry,
            outgrew_bytes: None,
        }
    };
    if line.len() > LINE_BYTES_MAX {
        return Err(invalid(format!("it has more than {LINE_BYTES_MAX} bytes"), Retry::Never));
    }
    match (!text.is_empty()).then(|| serde_json::from_slice(text)).transpose() {
        Ok(Some(ProcessMessage::Ready(ready)))
            if ready.queues.is_empty() || ready.kinds.is_empty() =>
        {
            Err(invalid("it needs at least one queue and one kind".to_owned(), Retry::Backoff))
        }
        read => read.map_err(|error| invalid(error.to_string(), Retry::Backoff)),
    }
}

/// Serializes `value` as one line. Line breaks are removed or escaped: raw payloads may contain
/// them, and some readers also split lines at Unicode line separators.
pub(crate) fn line(value: &impl Serialize) -> String {
    let text = serde_json::to_string(value).expect("all keys are strings");
    let breaks = [
        ('\n', " "),
        ('\r', " "),
        ('\u{85}', r"\u0085"),
        ('\u{2028}', r"\u2028"),
        ('\u{2029}', r"\u2029"),
    ];
    let replace = |text: String, (from, to)| {
        if text.contains::<char>(from) { text.replace(from, to) } else { text }
    };
    breaks.into_iter().fold(text, replace) + "\n"
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_payload_with_line_breaks_stays_one_line() {
        let payload = RawValue::from_string("[1,\r\n\"a\u{2028}\\n\"]".to_owned()).unwrap();
        assert_eq!(line(&payload), "[1,  \"a\\u2028\\n\"]\n");
    }

    #[test]
    fn marks_and_blank_lines_are_skipped_and_other_faults_are_named() {
        let read = |text: &str| parse(text.as_bytes()).map_err(|failure| failure.error);
        assert_matches!(read(" \r\n"), Ok(None));
        assert_matches!(
            read("\u{feff}{\"complete\": {}}\r\n"),
            Ok(Some(ProcessMessage::Complete { result: None }))
        );
        for (text, cause) in [
            ("hello", "it begins with hello"),
            (r#"{"done": {}}"#, "unknown variant `done`"),
            (r#"{"complete": {"value": 1}}"#, "unknown field `value`"),
            (r#"{"ready": {"queues": ["a"], "kinds": []}}"#, "one kind"),
        ] {
            assert!(read(text).unwrap_err().contains(cause), "{:?}", read(text));
        }
    }
}
