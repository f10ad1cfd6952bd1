//! The queue `commands`: how a command is stored as a task, and who may change the queue.
//!
//! Every task that a client adds passes [`accept`], so no client can write a payload there.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use tripod::queue::TaskInfo;
use tripod_api::{COMMAND_QUEUE, Command, NewTask, Problem, Task, Word, is_command_queue};

use crate::access::Caller;
use crate::problems::{forbidden, invalid};

/// The payload of a task in the queue `commands`.
///
/// The timeout is stored here rather than in the task, because the queue would count it from the
/// lease on. A leased command can still wait for memory, and that time must not count.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StoredCommand {
    pub(crate) command: Command,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) timeout_ms: Option<u64>,
    /// If a queue has added this command to report dead or late tasks, the fields of that report;
    /// otherwise empty.
    #[serde(flatten)]
    pub(crate) notice: Map<String, Value>,
}

/// The command of a task; `None` for other tasks, and once the payload is no longer stored.
pub(crate) fn stored_command(task: &TaskInfo) -> Option<StoredCommand> {
    let is_command = is_command_queue(&task.queue);
    is_command.then(|| serde_json::from_slice(&task.payload).ok()).flatten()
}

/// Whether the user has asked that the command of `task` may start again.
pub(crate) fn may_rerun(task: &TaskInfo) -> bool {
    // The attempts of a notice are the queue's default, and no choice of the user.
    stored_command(task).is_some_and(|StoredCommand { command, notice, .. }| {
        command.rerun || (task.attempts_max > 1 && notice.is_empty())
    })
}

/// The searchable text of a command, without its variables: its command line, then its words
/// without quotes.
pub(crate) fn searchable_text(payload: &[u8]) -> String {
    let Ok(StoredCommand { command, .. }) = serde_json::from_slice(payload) else {
        return String::new();
    };
    let words = command.argv.iter().filter_map(decode).map(|word| word.display().to_string());
    std::iter::once(command.line()).chain(words).collect::<Vec<_>>().join(" ")
}

/// Refuses to change a queue of commands, its tasks and its schedules unless `caller` may add
/// commands: retrying or cancelling a command also decides what the server runs.
pub(crate) fn allow_change(caller: &Caller, queue: &str) -> Result<(), Problem> {
    if !is_command_queue(queue) || caller.may_run_commands() {
        return Ok(());
    }
    let detail = "commands can be changed through the socket of the server, or with a token for the role admin";
    Err(forbidden(detail))
}

/// Removes the values of a command's variables, which may be passwords, and keeps their names.
pub(crate) fn hide_values(task: &mut Task) {
    if !is_command_queue(&task.queue) {
        return;
    }
    // Only a command that this version cannot parse still has a payload.
    task.payload = None;
    task.command.iter_mut().for_each(hide_variables);
}

pub(crate) fn hide_variables(command: &mut Command) {
    command.environment.values_mut().for_each(|value| *value = Word::from(""));
}

/// Checks a new task. If it has a command that `caller` may add, stores the command in its payload.
pub(crate) fn accept(caller: &Caller, mut task: NewTask) -> Result<NewTask, Problem> {
    let Some(command) = task.command.take() else {
        let detail =
            "a task in the queue `commands` needs a `command`, and must not have a `payload`";
        return if is_command_queue(&task.queue) { Err(invalid(detail)) } else { Ok(task) };
    };
    if !caller.may_run_commands() {
        let detail = "commands are taken through the socket of the server, or with a token for the role admin";
        return Err(forbidden(detail));
    }
    if task.queue == "default" {
        COMMAND_QUEUE.clone_into(&mut task.queue);
    }
    if task.payload.get() != "null" || !is_command_queue(&task.queue) {
        let detail = "a task with a `command` must be in the queue `commands`, without a `payload`";
        return Err(invalid(detail));
    }
    let name = program_name(&command)
        .ok_or_else(|| invalid("a `command` needs either `argv` or `script`, with valid base64"))?;
    let stored = StoredCommand { command, timeout_ms: task.timeout_ms.take(), notice: Map::new() };
    task.payload = tripod_api::to_raw(&stored).map_err(invalid)?;

    task.kind.get_or_insert(name);
    task.attempts.get_or_insert(1);
    Ok(task)
}

/// The name of the program of a command; `None` if it cannot be run.
fn program_name(command: &Command) -> Option<String> {
    let words = command.argv.iter().chain(&command.script).chain(&command.directory);
    if words.chain(command.environment.values()).any(|word| decode(word).is_none()) {
        return None;
    }
    let program = command.script.as_ref().or(command.argv.first()).and_then(decode)?;
    let program = program.to_string_lossy();
    let first = match command.script {
        Some(_) => program.split_whitespace().next().unwrap_or("sh"),
        None => &program,
    };
    let name = Path::new(first).file_name().map(|name| name.to_string_lossy().into_owned());
    Some(name.unwrap_or_else(|| first.to_owned()))
}

pub(crate) fn decode(word: &Word) -> Option<OsString> {
    match word {
        Word::Text(text) => Some(text.into()),
        Word::Bytes { base64 } => STANDARD.decode(base64).ok().map(OsString::from_vec),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::http::HeaderMap;

    use super::*;
    use crate::access::ListenerKind;
    use crate::access::tokens::{Role, Tokens};

    /// A caller without a token.
    fn caller(listener_kind: ListenerKind) -> Caller {
        let directory = tempfile::tempdir().unwrap();
        let tokens = Arc::new(Tokens::open(directory.path()).unwrap());
        Caller::admit(listener_kind, &tokens, &HeaderMap::new(), Role::Submit).unwrap()
    }

    #[track_caller]
    fn refused(caller: &Caller, task: &str, detail: &str) {
        let problem = accept(caller, serde_json::from_str(task).unwrap()).unwrap_err();
        assert!(problem.detail.contains(detail), "{problem}");
    }

    #[test]
    fn only_permitted_callers_can_add_commands() {
        let [owner, stranger] = [ListenerKind::Socket, ListenerKind::Loopback].map(caller);
        refused(&stranger, r#"{"command": {"argv": ["ls"]}}"#, "with a token for the role admin");
        for caller in [&stranger, &owner] {
            let forged = r#"{"queue": "commands", "payload": {"command": {"argv": ["ls"]}}}"#;
            refused(caller, forged, "needs a `command`");
        }
        refused(
            &owner,
            r#"{"queue": "mail", "command": {"argv": ["ls"]}}"#,
            "in the queue `commands`",
        );
        refused(&owner, r#"{"command": {}}"#, "either `argv` or `script`");
        refused(&owner, r#"{"command": {"argv": ["ls", {"base64": "?"}]}}"#, "valid base64");
    }

    #[test]
    fn a_command_is_named_after_its_program_and_has_one_attempt() {
        let owner = caller(ListenerKind::Socket);
        for (command, kind) in [
            (r#"{"argv": ["/usr/bin/ls", "-l"]}"#, "ls"),
            (r#"{"script": " ./a.sh x | sort"}"#, "a.sh"),
            (r#"{"script": ""}"#, "sh"),
        ] {
            let task = format!(r#"{{"timeout_ms": 5, "command": {command}}}"#);
            let task = accept(&owner, serde_json::from_str(&task).unwrap()).unwrap();
            assert_eq!((task.kind.as_deref(), task.attempts), (Some(kind), Some(1)));
            assert_eq!((task.queue.as_str(), task.timeout_ms), (COMMAND_QUEUE, None));
            let stored: StoredCommand = serde_json::from_str(task.payload.get()).unwrap();
            assert_eq!(stored.timeout_ms, Some(5));
        }
    }
}
