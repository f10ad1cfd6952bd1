//! `tripod show`: prints all details of a task.

use std::io::{self, Write};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde::Serialize;
use tripod_api::{
    Dependents, FailedAttempt, FailedAttempts, History, RawValue, Start, StartOutcome, Task, Time,
};
use tripod_text::failure::VerbResult;
use tripod_text::printable::{self, one_line};
use tripod_text::units::{Elapsed, Size};

use super::remote::display::{between, command_line, now, progress_text, state};
use super::remote::{EXIT_CODES, ServerArgs, print_as};

/// Show a task in detail.
#[derive(Debug, Args)]
#[command(after_help = EXIT_CODES)]
pub(crate) struct ShowArgs {
    /// ID of the task
    id: u64,

    /// Print a JSON object instead
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    server: ServerArgs,
}

pub(super) async fn run(args: &ShowArgs) -> VerbResult {
    let client = args.server.viewer()?;
    let task = client.task(args.id).await?;
    let path = |part| format!("/v1/tasks/{}/{part}", args.id);
    let FailedAttempts { failures } = client.get(&path("failures")).await?;
    let Dependents { tasks } = client.get(&path("dependents")).await?;
    let history = client.get(&path("history")).await?;
    let details = Details { task, failures, needed_by: tasks, history };
    print_as(args.json, &details, |out| write(out, now(), &details))?;
    Ok(ExitCode::SUCCESS)
}

/// A task, with its starts and the tasks that wait for it.
#[derive(Debug, Serialize)]
struct Details {
    #[serde(flatten)]
    task: Task,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    failures: Vec<FailedAttempt>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    needed_by: Vec<u64>,
    history: History,
}

fn write(out: &mut dyn Write, now: Time, details: &Details) -> io::Result<()> {
    let Details { task, failures, needed_by, history } = details;
    let mut line = |name: &str, value: String| {
        if value.is_empty() { Ok(()) } else { writeln!(out, "{name:<9} {value}") }
    };
    let at = |time: Time| {
        if time <= now {
            format!("{time}, {} ago", between(time, now))
        } else {
            format!("{time}, in {}", between(now, time))
        }
    };
    let when = |time: Option<Time>| time.map(at).unwrap_or_default();
    let ids = |ids: &[u64]| ids.iter().map(u64::to_string).collect::<Vec<_>>().join(", ");
    let lease = task.lease.as_ref();
    let end = task.end.as_ref();
    let progress = lease.and_then(|lease| lease.progress.as_deref());
    line("task", task.id.to_string())?;
    line("state", state(task.state).to_string())?;
    line("queue", one_line(&task.queue))?;
    line("kind", one_line(&task.kind))?;
    line("priority", format!("{:?}", task.priority).to_lowercase())?;
    line("command", task.command.as_ref().map(command_line).unwrap_or_default())?;
    line("payload", json(task.payload.as_deref()))?;
    line("added", at(task.added_at))?;
    line("starts", when((task.run_at > now).then_some(task.run_at)))?;
    line("expires", when(history.expires_at))?;
    line("attempts", format!("{} of {}", task.attempts, task.attempts_max))?;
    line("started", when(lease.map(|lease| lease.started_at)))?;
    line("worker", lease.map(|lease| one_line(&lease.worker)).unwrap_or_default())?;
    line("progress", progress.map(progress_text).unwrap_or_default())?;
    line("ended", when(end.map(|end| end.at)))?;
    line("error", end.and_then(|end| end.error.as_deref()).map(indented).unwrap_or_default())?;
    line("result", json(end.and_then(|end| end.result.as_deref())))?;
    if history.is_forgotten {
        line("kept", "only its unique key; its payload, result and history are gone".to_owned())?;
    }
    line("key", task.key.as_deref().map(one_line).unwrap_or_default())?;
    line("unique", task.unique_key.as_deref().map(one_line).unwrap_or_default())?;
    line("after", ids(&task.after))?;
    let labels = task.labels.iter().map(|(name, value)| format!("{name}={value}"));
    line("labels", one_line(labels.collect::<Vec<_>>().join(" ")))?;
    line("needed by", ids(needed_by))?;
    for FailedAttempt { attempt, at, error, .. } in failures {
        let age = between(*at, now);
        line("failed", format!("attempt {attempt}, {age} ago: {}", one_line(error)))?;
    }
    let starts = history.starts.iter();
    starts.into_iter().try_for_each(|start| line("ran", describe_start(now, start)))
}

fn describe_start(now: Time, start: &Start) -> String {
    let mut parts =
        vec![format!("{} ago on {}", between(start.started_at, now), one_line(&start.worker))];
    parts.extend(start.duration_ms.map(|ms| format!("for {}", Elapsed(Duration::from_millis(ms)))));
    parts.extend(start.memory_peak_bytes.map(|bytes| format!("with {}", Size(bytes))));
    // The error of a failed attempt has a line of its own.
    let detail = start.detail.as_deref().filter(|_| start.outcome != StartOutcome::Failed);
    let detail = detail.map(|text| format!(" ({})", one_line(text))).unwrap_or_default();
    format!("{}: {}{detail}", parts.join(" "), start.outcome.as_str())
}

/// A text of several lines, such as a traceback, in the column of values.
fn indented(text: &str) -> String {
    let lines: Vec<String> = text.trim().lines().map(printable::lines).collect();
    lines.join("\n          ")
}

fn json(value: Option<&RawValue>) -> String {
    value.map(|value| one_line(value.get())).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verbs::remote::display::{describe_end, task_note};

    #[test]
    fn a_traceback_keeps_its_lines_here_and_is_summed_up_elsewhere() {
        let now = Time::from_ms(1_000);
        let error = "Traceback (most recent call last):\n  File \"a.py\", line 1\nKeyError: 7\n";
        let task = serde_json::json!({
            "id": 7, "queue": "q", "kind": "k", "state": "dead", "priority": "high",
            "attempts": 1, "attempts_max": 1, "added_at": now, "run_at": now,
            "end": { "at": now, "error": error },
        });
        let task = serde_json::from_value(task).unwrap();
        assert_eq!(task_note(now, &task), "KeyError: 7");
        assert_eq!(describe_end(&task), "task 7 is dead after 1 attempt: KeyError: 7");
        let details = Details {
            task,
            failures: Vec::new(),
            needed_by: Vec::new(),
            history: History::default(),
        };
        let mut text = Vec::new();
        write(&mut text, now, &details).unwrap();
        assert!(
            text.ends_with(b"last):\n            File \"a.py\", line 1\n          KeyError: 7\n")
        );
    }

    #[test]
    fn missing_details_are_omitted() {
        let task = serde_json::json!({
            "id": 7, "queue": "commands", "kind": "ls", "state": "queued", "priority": "high",
            "command": { "argv": ["ls", "a b"] }, "attempts": 0, "attempts_max": 1,
            "added_at": Time::from_ms(1_000), "run_at": Time::from_ms(1_000),
            "after": [5, 6], "labels": { "team": "a" },
        });
        let task = serde_json::from_value(task).unwrap();
        let details = Details {
            task,
            failures: Vec::new(),
            needed_by: Vec::new(),
            history: History::default(),
        };
        let mut text = Vec::new();
        write(&mut text, Time::from_ms(3_000), &details).unwrap();
        let expected = "\
task      7
state     queued
queue     commands
kind      ls
priority  high
command   ls 'a b'
added     1970-01-01T00:00:01.000Z, 2.0 s ago
attempts  0 of 1
after     5, 6
labels    team=a
";
        assert_eq!(String::from_utf8(text).unwrap(), expected);
    }
}
