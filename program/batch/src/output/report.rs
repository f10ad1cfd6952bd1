//! The result of a command, as a failure message or as a JSON record.
//!
//! The JSON is described in `docs/formats/runs.md`; a change that breaks a reader raises
//! [`RECORD_VERSION`].

use std::ffi::OsString;
use std::fmt;
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::ser::{Error as _, SerializeMap};
use serde::{Serialize, Serializer};
use tripod_runner::CommandError;
use tripod_runner::command::{CommandOutcome, Stream};
use tripod_text::printable::{label, one_line};
use tripod_text::units::{unix_ms, whole_ms};

use super::capture::{CapturedStream, FinishedJob};
use super::composed::ComposedCommand;
use super::live::Tag;
use super::omission::{Omission, OmissionCause};
use crate::template::Values;

/// The version of all JSON records that the program prints.
pub const RECORD_VERSION: u32 = 1;

/// A failed command is shortened to this width in messages.
const COMMAND_WIDTH_MAX: usize = 400;

/// The final result of a job.
#[derive(Debug)]
pub enum JobResult {
    Command(Box<CommandReport>),
    Omitted(Omission),
}

/// A command with a final result.
#[derive(Debug)]
pub struct CommandReport {
    pub number: u64,
    pub values: Values,
    /// The command as a person would type it.
    pub command: OsString,
    /// Whether the command is a named task, whose argument is its name.
    pub is_named: bool,
    pub attempts: u32,
    pub memory_stops: u32,
    pub budget_bytes: u64,
    pub finished: FinishedJob,
    /// The tag that begins each line of the command's output.
    pub tag: Option<Tag>,
    /// The name that is printed above the command's output.
    pub heading: Option<Arc<str>>,
    /// Whether the task has failed and has `may_fail`.
    pub(crate) is_failure_allowed: bool,
    /// Whether the result comes from the log of the resumed run.
    pub is_saved: bool,
    /// Set if a front end (`tripod parallel` or `xargs`) has composed the command. The front end
    /// then prints the result.
    pub composed: Option<Arc<dyn ComposedCommand>>,
}

impl JobResult {
    pub fn number(&self) -> u64 {
        match self {
            Self::Command(report) => report.number,
            Self::Omitted(omission) => omission.number,
        }
    }

    pub(super) fn write_json(&self, out: &mut impl Write) -> io::Result<()> {
        match self {
            Self::Command(report) => write_record(out, "command", report),
            Self::Omitted(omission) => match omission.cause {
                OmissionCause::Skipped(_) => write_record(out, "skipped", omission),
                _ => write_record(out, "not_run", omission),
            },
        }
    }
}

/// Writes one line of JSON with the version, the type and the `fields`, and flushes.
pub fn write_record(
    out: &mut (impl Write + ?Sized),
    r#type: &str,
    fields: impl Serialize,
) -> io::Result<()> {
    #[derive(Serialize)]
    struct Record<'a, T> {
        v: u32,
        r#type: &'a str,
        #[serde(flatten)]
        fields: T,
    }
    serde_json::to_writer(&mut *out, &Record { v: RECORD_VERSION, r#type, fields })?;
    out.write_all(b"\n")?;
    out.flush()
}

impl CommandReport {
    pub fn is_success(&self) -> bool {
        self.finished.outcome.is_success()
    }

    /// Whether the command was killed because the run was stopped, and so is not to blame for its
    /// end.
    pub(crate) fn is_unfinished(&self) -> bool {
        self.finished.outcome == CommandOutcome::Killed && !self.is_failure_allowed
    }

    /// The line that reports a failure, such as `#3 failed (exit code 1): gzip -9 'a b'`. A task
    /// has its name instead of `#3`.
    pub(crate) fn failure_line(&self) -> String {
        let attempts = match self.attempts {
            1 => String::new(),
            attempts => format!(", {attempts} attempts"),
        };
        let command = label(&self.command, COMMAND_WIDTH_MAX);
        let explain = if self.is_saved { FinishedJob::reason } else { reason_with_hint };
        let reason = one_line(explain(&self.finished, self.budget_bytes));
        let name = if self.is_named {
            label(self.values.text(), COMMAND_WIDTH_MAX)
        } else {
            format!("#{}", self.number)
        };
        let allowed = if self.is_failure_allowed { ", allowed" } else { "" };
        let place =
            self.finished.remote.as_ref().map(|it| format!(" on {}", it.name)).unwrap_or_default();
        let saved = if self.is_saved { ", earlier; --resume-failed runs it again" } else { "" };
        let end = if self.is_unfinished() { "did not finish" } else { "failed" };
        format!("{name} {end}{place} ({reason}{attempts}{allowed}{saved}): {command}")
    }
}

impl Serialize for CommandReport {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let finished = &self.finished;
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("number", &self.number)?;
        let text = self.values.text();
        match text.to_str() {
            Some(text) => map.serialize_entry("argument", text)?,
            None => map.serialize_entry("argument_base64", &STANDARD.encode(text.as_bytes()))?,
        }
        if self.values.len() > 1 {
            let values = self.values.iter().map(|value| value.to_string_lossy());
            map.serialize_entry("arguments", &values.collect::<Vec<_>>())?;
        }
        map.serialize_entry("outcome", finished.outcome.name())?;
        map.serialize_entry("exit_code", &finished.outcome.exit_code())?;
        map.serialize_entry("signal", &finished.outcome.signal())?;
        if !self.is_success() {
            map.serialize_entry("reason", &reason_with_hint(finished, self.budget_bytes))?;
        }
        if self.is_failure_allowed {
            map.serialize_entry("may_fail", &true)?;
        }
        if let Some(remote) = &finished.remote {
            map.serialize_entry("worker", &*remote.name)?;
        }
        map.serialize_entry("attempts", &self.attempts)?;
        map.serialize_entry("memory_stops", &self.memory_stops)?;
        map.serialize_entry("started_unix_ms", &unix_ms(finished.started))?;
        map.serialize_entry("wall_ms", &whole_ms(finished.wall_time))?;
        map.serialize_entry("user_ms", &whole_ms(finished.user_time))?;
        map.serialize_entry("system_ms", &whole_ms(finished.system_time))?;
        map.serialize_entry("memory_peak_bytes", &finished.memory_peak_bytes)?;
        map.serialize_entry("memory_reserved_bytes", &finished.memory_reserved_bytes)?;
        if let Some(paused) = finished.paused {
            map.serialize_entry("paused_ms", &whole_ms(paused.time))?;
            map.serialize_entry("paused_for", &paused.bound)?;
        }
        let output = &finished.output;
        serialize_stored(&mut map, ["stdout", "stdout_base64"], output.stream(Stream::Out))?;
        serialize_stored(&mut map, ["stderr", "stderr_base64"], output.stream(Stream::Err))?;
        map.end()
    }
}

/// Adds output as text under `text_name`, or as base64 under `base64_name` if it is not valid
/// UTF-8. The output may be too large for memory, so it goes through a formatter, which JSON
/// escapes piece by piece.
fn serialize_stored<M: SerializeMap>(
    map: &mut M,
    [text_name, base64_name]: [&'static str; 2],
    stored: &CapturedStream,
) -> Result<(), M::Error> {
    let is_text = for_each_text(stored, |_| Ok(())).map_err(M::Error::custom)?;
    let value = fmt::from_fn(|f| {
        let write = |text: &str| f.write_str(text).map_err(io::Error::other);
        let written = if is_text {
            for_each_text(stored, write).map(drop)
        } else {
            for_each_base64(stored, write)
        };
        written.map_err(|_| fmt::Error)
    });
    map.serialize_entry(if is_text { text_name } else { base64_name }, &format_args!("{value}"))
}

/// Passes the text of `stored` to `take`, split only between characters. Returns false if it is not
/// valid UTF-8.
fn for_each_text(
    stored: &CapturedStream,
    mut take: impl FnMut(&str) -> io::Result<()>,
) -> io::Result<bool> {
    let mut pending = Vec::new();
    let mut is_text = true;
    stored.for_each_chunk(|chunk| {
        if !is_text {
            return Ok(());
        }
        pending.extend_from_slice(chunk);
        let error = str::from_utf8(&pending).err();
        is_text = error.is_none_or(|error| error.error_len().is_none());
        // An incomplete character at the end stays in `pending`, until the next chunk completes it.
        let valid = pending.drain(..error.map_or(pending.len(), |error| error.valid_up_to()));
        take(str::from_utf8(valid.as_slice()).map_err(io::Error::other)?)
    })?;
    Ok(is_text && pending.is_empty())
}

/// Passes `stored` to `take` as base64. Only the last piece can have padding: the others encode
/// whole triples of bytes.
fn for_each_base64(
    stored: &CapturedStream,
    mut take: impl FnMut(&str) -> io::Result<()>,
) -> io::Result<()> {
    let mut pending = Vec::new();
    stored.for_each_chunk(|chunk| {
        pending.extend_from_slice(chunk);
        take(&STANDARD.encode(pending.drain(..pending.len() / 3 * 3)))
    })?;
    take(&STANDARD.encode(pending))
}

/// Why a command has not succeeded, followed by the option that would help, if there is one.
pub fn reason_with_hint(finished: &FinishedJob, budget_bytes: u64) -> String {
    let hint = match &finished.outcome {
        CommandOutcome::OutOfMemory if finished.fits_budget(budget_bytes) => {
            "; --resume-failed runs it again, and --rerun does so at once if that is safe"
        }
        CommandOutcome::OutOfMemory if finished.remote.is_some() => "; it needs a larger worker",
        _ if finished.lacks_budget() => "; raise --mem",
        CommandOutcome::OutOfMemory => {
            "; free some memory or raise the container's limit, and pass --resume-failed"
        }
        _ if finished.has_failed_after_pause() => {
            "; a --task-mem that no command exceeds avoids pauses"
        }
        CommandOutcome::Error(CommandError::NulByte) => "; separate arguments by NUL with -0",
        CommandOutcome::Error(CommandError::WantedTerminal) => {
            "; --tty lets one command at a time do that, and options such as `ssh -o BatchMode=yes` or `sudo -n` prevent it"
        }
        _ => "",
    };
    finished.reason(budget_bytes) + hint + &finished.remarks_on_kill()
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use tripod_memory::MemoryManager;
    use tripod_os::process::reaper::ExitStatus;
    use tripod_runner::command::Output;

    use super::super::{Capture, Summary};
    use super::*;

    fn report(out: &[u8], outcome: CommandOutcome) -> CommandReport {
        let memory = MemoryManager::builder().build().unwrap();
        let mut output = Capture::new(memory);
        for chunk in out.chunks(4095) {
            output.append(Stream::Out, chunk).unwrap();
        }
        let finished = FinishedJob {
            remote: None,
            outcome,
            output,
            started: UNIX_EPOCH + Duration::from_millis(1_700_000_000_123),
            wall_time: Duration::from_millis(1500),
            user_time: Duration::from_millis(900),
            system_time: Duration::from_millis(50),
            memory_peak_bytes: Some(4096),
            memory_reserved_bytes: 8192,
            killed_for: None,
            has_cut_call: false,
            heap_advice: None,
            paused: None,
            was_killed_by_system: false,
        };
        CommandReport {
            composed: None,
            number: 3,
            values: Values::from(OsString::from("a b")),
            command: "gzip 'a b'".into(),
            is_named: false,
            attempts: 2,
            memory_stops: 1,
            budget_bytes: 1 << 30,
            finished,
            tag: None,
            heading: None,
            is_failure_allowed: false,
            is_saved: false,
        }
    }

    fn json(report: &CommandReport) -> serde_json::Value {
        let mut line = Vec::new();
        write_record(&mut line, "command", report).unwrap();
        assert_eq!(line.iter().filter(|b| **b == b'\n').count(), 1, "one line");
        serde_json::from_slice(&line).unwrap()
    }

    #[test]
    fn a_record_has_every_documented_field() {
        let record = json(&report(b"out\n", CommandOutcome::Exited(ExitStatus::Code(0))));
        let expected = serde_json::json!({
            "v": 1, "type": "command", "number": 3, "argument": "a b", "outcome": "succeeded",
            "exit_code": 0, "signal": null, "attempts": 2, "memory_stops": 1,
            "started_unix_ms": 1_700_000_000_123_u64, "wall_ms": 1500, "user_ms": 900,
            "system_ms": 50, "memory_peak_bytes": 4096, "memory_reserved_bytes": 8192,
            "stdout": "out\n", "stderr": "",
        });
        assert_eq!(record, expected);
    }

    #[test]
    fn output_of_any_size_keeps_its_text_across_pieces() {
        let text = "zwölf Boxkämpfer \u{1f94a} \"quoted\" \\ \t".repeat(60_000);
        let record = json(&report(text.as_bytes(), CommandOutcome::Exited(ExitStatus::Code(0))));
        assert_eq!(record["stdout"].as_str().unwrap(), text);
    }

    #[test]
    fn output_that_is_no_text_is_base64() {
        for bytes in [&b"\xff\xfe\x00\x01"[..], b"cut character \xe2\x82", &[0x80; 10_000]] {
            let record = json(&report(bytes, CommandOutcome::Exited(ExitStatus::Signal(9))));
            let encoded = record["stdout_base64"].as_str().unwrap();
            assert_eq!(STANDARD.decode(encoded).unwrap(), bytes);
            assert!(record.get("stdout").is_none());
            assert_eq!(record["signal"], 9);
            assert_eq!(record["reason"], "killed by signal 9");
        }
    }

    #[test]
    fn a_failure_is_one_line_with_the_reason() {
        let line = report(b"", CommandOutcome::Exited(ExitStatus::Code(2))).failure_line();
        assert_eq!(line, "#3 failed (exit code 2, 2 attempts): gzip 'a b'");
        let mut too_large = report(b"", CommandOutcome::OutOfMemory);
        too_large.finished.memory_peak_bytes = Some(2 << 30);
        let line = too_large.failure_line();
        assert!(line.contains("more than the whole budget of 1 GiB"), "{line}");
    }

    #[test]
    fn a_command_that_was_stopped_with_its_run_is_not_called_failed() {
        assert_eq!(
            report(b"", CommandOutcome::Killed).failure_line(),
            "#3 did not finish (killed when the run was stopped, 2 attempts): gzip 'a b'"
        );
    }

    #[test]
    fn the_counts_of_the_summary_add_up_to_its_total() {
        let ended = Summary { commands: 4, succeeded: 1, failed: 3, ..Summary::default() };
        let text = Summary { unfinished: 2, skipped: 5, not_run: 6, ..ended }.to_string();
        let counts = "15 commands: 1 succeeded, 1 failed, 2 unfinished, 5 skipped, 6 not run;";
        assert!(text.starts_with(counts), "{text}");
    }

    #[test]
    fn the_summary_names_only_what_happened() {
        let mut summary = Summary {
            commands: 2,
            succeeded: 2,
            wall_ms: 1500,
            memory_budget_bytes: 1 << 30,
            memory_peak_bytes: 5 << 20,
            ..Summary::default()
        };
        assert_eq!(
            summary.to_string(),
            "2 commands: 2 succeeded; 1.5 s; peak memory 5 MiB of 1 GiB"
        );
        summary.failed = 1;
        summary.memory_waits = 4;
        summary.interrupted = true;
        let text = summary.to_string();
        assert!(text.contains(", 1 failed;") && text.contains("4 waited for memory"), "{text}");
        assert!(text.ends_with("; interrupted"), "{text}");
    }
}
