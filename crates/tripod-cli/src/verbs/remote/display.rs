//! Formats tasks, queues and times for the verbs that show them.

use std::time::{Duration, SystemTime};

use console::Style;
use serde_json::Value;
use tripod::queue::headline;
use tripod_api::{
    Command, Queue, RawValue, Task, TaskState, Time, WAITS_IN_LINE, Word, Workers, is_command_queue,
};
use tripod_text::printable::one_line;
use tripod_text::table::Cell;
use tripod_text::units::{Elapsed, Size, plural};

pub(crate) fn state(state: TaskState) -> Cell {
    let style = match state {
        TaskState::Running => Style::new().cyan(),
        TaskState::Succeeded => Style::new().green(),
        TaskState::Dead => Style::new().red(),
        TaskState::Stopping | TaskState::Cancelled => Style::new().yellow(),
        TaskState::Blocked | TaskState::Queued => Style::new(),
    };
    Cell::styled(state.as_str(), style)
}

pub(crate) fn between(earlier: Time, later: Time) -> Elapsed {
    Elapsed(Duration::from_millis(later.as_ms().saturating_sub(earlier.as_ms())))
}

pub(crate) fn now() -> Time {
    SystemTime::now().into()
}

/// Whether a task is a command that the server has leased in advance, but not yet started.
pub(crate) fn is_waiting(task: &Task) -> bool {
    let progress = task.lease.as_ref().and_then(|lease| lease.progress.as_ref());
    progress.is_some_and(|progress| progress.get().trim_matches('"') == WAITS_IN_LINE)
}

/// The most important detail of a task in its state.
pub(crate) fn task_note(now: Time, task: &Task) -> String {
    let error = task.end.as_ref().and_then(|end| end.error.as_deref()).map(headline);
    match (task.state, &task.lease, error.as_deref()) {
        _ if is_waiting(task) => WAITS_IN_LINE.to_owned(),
        (TaskState::Running | TaskState::Stopping, Some(lease), _) => {
            let worker = if lease.worker.is_empty() { "a worker" } else { &lease.worker };
            format!("{worker} for {}", between(lease.started_at, now))
        }
        (TaskState::Queued, ..) if task.run_at > now => {
            let when = format!("in {}", between(now, task.run_at));
            error.map_or(when.clone(), |error| format!("{when}, after: {error}"))
        }
        (_, _, Some(error)) => error.to_owned(),
        (TaskState::Blocked, ..) if task.labels.is_empty() && !task.after.is_empty() => {
            let ids: Vec<String> = task.after.iter().map(u64::to_string).collect();
            format!("after {}", ids.join(", "))
        }
        _ => task.labels.iter().map(|(name, value)| format!("{name}={value} ")).collect(),
    }
}

/// Says how a task has ended, such as `task 7 is dead after 3 attempts: out of ink`.
pub(crate) fn describe_end(task: &Task) -> String {
    let attempts = match task.attempts {
        0 => String::new(),
        count => format!(" after {}", plural(count as usize, "attempt")),
    };
    let error = task.end.as_ref().and_then(|end| end.error.as_deref());
    let error = error.map(|error| format!(": {}", one_line(&*headline(error)))).unwrap_or_default();
    let verb = if task.state == TaskState::Succeeded { "has" } else { "is" };
    format!("task {} {verb} {}{attempts}{error}", task.id, task.state.as_str())
}

/// Formats a share as a percentage, the memory of a command as a size, and everything else as the
/// worker has sent it.
pub(crate) fn progress_text(progress: &RawValue) -> String {
    let value = serde_json::from_str::<Value>(progress.get()).unwrap_or_default();
    match (value.as_f64(), value["memory_bytes"].as_u64(), value.as_str()) {
        (Some(share), ..) if (0.0..=1.0).contains(&share) => format!("{:.0} %", share * 100.0),
        (_, Some(bytes), _) => Size(bytes).to_string(),
        (.., Some(text)) => one_line(text),
        _ => one_line(progress.get()),
    }
}

/// A command as in a shell, for display only.
pub(crate) fn command_line(command: &Command) -> String {
    let script = command.script.iter().map(|script| format!("sh -c {}", quoted(script)));
    script.chain(command.argv.iter().map(quoted)).collect::<Vec<_>>().join(" ")
}

fn quoted(word: &Word) -> String {
    let text = match word {
        Word::Text(text) => text,
        Word::Bytes { base64 } => return format!("<base64 {base64}>"),
    };
    let is_plain = |c: char| c.is_alphanumeric() || "-_./=:,+@%^".contains(c);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.clone()
    } else {
        one_line(format!("'{}'", text.replace('\'', r"'\''")))
    }
}

/// Notes about the state of a queue.
pub(crate) fn queue_note(now: Time, queue: &Queue, workers: Option<&Workers>) -> String {
    let waits =
        queue.ready_at.filter(|ready_at| *ready_at < now).map(|ready_at| between(ready_at, now));
    let mut notes = Vec::new();
    notes.extend(queue.is_paused.then(|| "paused".to_owned()));
    notes.extend(queue.is_closed.then(|| "closed".to_owned()));
    notes.extend(waits.map(|waits| format!("next waits {waits}")));
    if waits.is_some() && queue.counts.running == 0 && !is_command_queue(&queue.name) {
        let silence = workers.and_then(|workers| workers.silent_since(&queue.name));
        notes.extend(
            silence.map(|since| format!("no worker has asked for {}", between(since, now))),
        );
    }
    notes.extend(queue.settings.limits());
    notes.join(", ")
}
