//! Serves the output of commands, optionally while they still write it.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::response::Response;
use futures_util::stream;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tripod::queue::{Table, TaskId, TaskInfo};
use tripod_api::{ANY_MEMBER, OutputRange, Problem, ProblemKind, Stream, is_command_queue};

use super::{tasks, worker_output};
use crate::access::tokens::Role;
use crate::commands::command_queue::stored_command;
use crate::commands::{TaskAttempt, output_log};
use crate::http::answer::{BYTES, streamed};
use crate::http::handler::{ApiResult, AuthorizedCall};
use crate::http::openapi::whole_number;
use crate::http::route::Route;
use crate::members::transport::Topic;
use crate::problems::unavailable;
use crate::server::Server;
use crate::worker;

/// The size of the parts in which files are read.
const PART_BYTES: usize = 64 << 10;

/// How often to check for new output.
const CHECK_EVERY: Duration = Duration::from_millis(100);

pub(crate) fn routes() -> Vec<Route> {
    let streams = json!({ "enum": ["out", "err"] });
    let flag = json!({ "type": "boolean" });
    let route = Route::raw("/v1/tasks/{id}/output", Some(Role::Read), BYTES, output)
        .about(
            "Get the output of the last attempt of a command, or of all starts of a worker's task.",
        )
        .query("stream", "The stream, if the command splits its output; default: out.", streams)
        .query("from", "How many bytes to skip.", whole_number())
        .query("follow", "Continue with new output until the task has ended.", flag)
        .errors(&[ProblemKind::WrongState]);
    vec![route]
}

async fn output(call: AuthorizedCall) -> ApiResult<Response> {
    let id = call.task_id()?;
    let range = OutputRange::from_query(call.query())?;
    let task = tasks::look_up(&call, Table::task)?;
    if !is_command_queue(&task.queue) {
        return Ok(streamed(BYTES, worker_output::body(call.server, id.get(), range)));
    }
    let position = OutputPosition {
        task: id.get(),
        attempt: task.attempts,
        is_err: range.stream == Stream::Err,
        from: range.from,
    };
    // Check first that the output is available. Once the response has begun, an error can only cut
    // it off.
    if call.server.membership.is_some() && task.attempts > 0 {
        let (part, _) = fetch(&call.server, &task, position).await.map_err(unavailable)?;
        let is_joined = stored_command(&task).is_some_and(|stored| !stored.command.splits_output);
        if part.is_empty()
            && is_joined
            && !position.is_err
            && result(&task)["output_bytes"].as_u64() > Some(position.from)
        {
            let detail = "the output was lost with the member that has run the command";
            return Err(Problem::new(ProblemKind::WrongState, detail).into());
        }
    }
    let reader = OutputReader { server: call.server, position, follows: range.follow, lease: None };
    let parts = stream::try_unfold(reader, async |mut reader| {
        let part = reader.next().await?;
        Ok::<_, io::Error>(part.map(|part| (part, reader)))
    });
    Ok(streamed(BYTES, Body::from_stream(parts)))
}

/// A client that reads the output of a task.
#[derive(Debug)]
struct OutputReader {
    server: Arc<Server>,
    position: OutputPosition,
    follows: bool,
    /// The token of the lease whose output was read last.
    lease: Option<u64>,
}

/// A position in the output of a task.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct OutputPosition {
    task: u64,
    attempt: u32,
    is_err: bool,
    from: u64,
}

/// Bytes of output, and the position after them.
type OutputPart = (Vec<u8>, u64);

impl OutputReader {
    /// Returns the next part; `None` at the end.
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        loop {
            // Read the state of the task before the file. Otherwise, output that was written
            // shortly before its end could be missed.
            let task = self.server.queue.task(TaskId::new(self.position.task));
            // A command whose lease was released runs again under the same attempt number, with new
            // output.
            if let Some(task) = &task
                && let Some(token) = last_token(task)
                && self.lease.replace(token).is_some_and(|old| old != token)
                && task.attempts == self.position.attempt
            {
                self.position.from = 0;
            }
            let (part, from) = match &task {
                Some(task) if task.attempts > 0 && self.server.membership.is_some() => {
                    match fetch(&self.server, task, self.position).await {
                        // The member may come back, or another member may run the command.
                        Err(_) if self.follows && !task.state.is_final() => {
                            (Vec::new(), self.position.from)
                        }
                        fetched => fetched?,
                    }
                }
                _ => self.position.read(&self.server).await?,
            };
            self.position.from = from;
            if !part.is_empty() {
                return Ok(Some(part.into()));
            }
            if !self.follows || !self.may_continue(task.as_ref()) {
                return Ok(None);
            }
            wait_for_more(&self.server).await?;
        }
    }

    /// Whether more output may follow, perhaps of another attempt.
    fn may_continue(&mut self, task: Option<&TaskInfo>) -> bool {
        let Some(task) = task else { return false };
        if task.attempts > self.position.attempt {
            (self.position.attempt, self.position.from) = (task.attempts, 0);
            return true;
        }
        !task.state.is_final()
    }
}

/// Waits until it is time to look for more output. An error cuts the response off, so that the
/// client does not take it for the whole output.
pub(super) async fn wait_for_more(server: &Server) -> io::Result<()> {
    if server.is_stopping() {
        return Err(io::Error::other("the server is stopping"));
    }
    let slept = server.sleep_while_connected(CHECK_EVERY).await;
    slept.map_err(|problem| io::Error::other(problem.detail))
}

/// The token of a task's current lease. A short lease can begin and end between two polls, so the
/// token that ended the last attempt counts too.
fn last_token(task: &TaskInfo) -> Option<u64> {
    let ended = task.end.as_ref().map(|end| end.token).filter(|token| *token != 0);
    task.lease.as_ref().map(|lease| lease.token).or(ended)
}

impl OutputPosition {
    async fn read(mut self, server: &Server) -> io::Result<OutputPart> {
        let attempt = TaskAttempt { id: self.task, number: self.attempt };
        let files = |is_joined| output_log::files(&server.output, attempt, is_joined).into_iter();
        // The stream is in its own file, or in the one for both.
        let files: Vec<_> = if self.is_err {
            files(false).skip(1).collect()
        } else {
            files(true).chain(files(false).take(1)).collect()
        };
        tokio::task::spawn_blocking(move || Ok((read(&files, &mut self.from)?, self.from))).await?
    }
}

/// Reads a part of the output from the member that has run the command, or from any member if that
/// is unknown.
async fn fetch(
    server: &Server,
    task: &TaskInfo,
    position: OutputPosition,
) -> io::Result<OutputPart> {
    let Some(membership) = &server.membership else { return position.read(server).await };
    let members = membership.cluster.status().members;
    let ask = async |name: &str| {
        if server.name() == Some(name) {
            return position.read(server).await;
        }
        let status = members
            .iter()
            .find(|status| *status.member.name == *name)
            .ok_or_else(|| io::Error::other("it was removed"))?;
        let answer =
            membership.ask(&status.member, Topic::Output, &serde_json::to_vec(&position)?).await?;
        let (from, part) = answer.split_first_chunk().ok_or(io::ErrorKind::InvalidData)?;
        Ok((part.to_vec(), u64::from_le_bytes(*from)))
    };
    if let Some(name) = last_member(server, task) {
        return ask(&name).await.map_err(|error| {
            io::Error::other(format!(
                "cannot get the output from member {name}, which has run the command: {error}"
            ))
        });
    }
    for status in &members {
        if status.trouble.is_none()
            && let Ok(part) = ask(&status.member.name).await
            && !part.0.is_empty()
        {
            return Ok(part);
        }
    }
    Ok((Vec::new(), position.from))
}

/// The member that has run the last attempt; `None` if the task does not record it, as after a
/// cancellation.
fn last_member(server: &Server, task: &TaskInfo) -> Option<String> {
    let pinned =
        task.queue.split_once('@').map(|(_, member)| member).filter(|member| *member != ANY_MEMBER);
    let failure = server.queue.look(|table| {
        table.failures(task.id)?.last().filter(|last| last.attempt == task.attempts).cloned()
    });
    let result = result(task);
    let member = pinned
        .or_else(|| worker::member_of(&task.lease.as_ref()?.worker))
        .or_else(|| result["member"].as_str())
        .or_else(|| worker::member_of(&failure.as_ref()?.worker));
    member.map(str::to_owned)
}

fn result(task: &TaskInfo) -> Value {
    task.end.as_ref().and_then(|end| serde_json::from_slice(&end.result).ok()).unwrap_or_default()
}

/// Answers the request that another member sends in [`fetch`].
pub(crate) async fn answer(server: &Server, question: &[u8]) -> io::Result<Vec<u8>> {
    let (part, from) = serde_json::from_slice::<OutputPosition>(question)?.read(server).await?;
    Ok([&from.to_le_bytes()[..], &part].concat())
}

/// Reads the next part of the first of `files` that exists, and advances `from`; empty at the end
/// of the file.
fn read(files: &[PathBuf], from: &mut u64) -> io::Result<Vec<u8>> {
    let is_missing = |error: &io::Error| error.kind() == io::ErrorKind::NotFound;
    let file = files.iter().map(File::open).find(|file| !file.as_ref().is_err_and(is_missing));
    let Some(file) = file.transpose()? else { return Ok(Vec::new()) };
    if file.metadata()?.len() < *from {
        // The command was restarted with more memory, so its output begins again.
        *from = 0;
    }
    let mut part = vec![0; PART_BYTES];
    let len = file.read_at(&mut part, *from)?;
    part.truncate(len);
    *from += len as u64;
    Ok(part)
}
