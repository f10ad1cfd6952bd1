//! Takes what the tasks of workers print, and serves it as one text for all starts of a task.
//!
//! A member stores the output that it receives, so a reader joins the pieces of all members. A line
//! that begins with `tripod:` stands before each later start, and wherever something is missing.

use std::fmt::Write;
use std::io;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::join_all;
use futures_util::stream;
use tripod::queue::{Claim, Refusal, StartOutcome, Table, TaskState};
use tripod_api::work::OutputPieces;
use tripod_api::{OutputRange, ProblemKind, Stream, TaskAnswers};
use tripod_text::units::Size;

use super::output::wait_for_more;
use super::reports::Claims;
use crate::access::tokens::Role;
use crate::commands::output_log::is_nearly_full;
use crate::http::handler::{ApiResult, AuthorizedCall};
use crate::http::route::Route;
use crate::members::transport::Topic;
use crate::problems::{invalid, unavailable};
use crate::server::Server;
use crate::worker_output::{Deleted, Place, Position, StartNumbers};

pub(crate) fn routes() -> Vec<Route> {
    let route = Route::post("/v1/leases/output", Role::Work, store)
        .about("Store what tasks have printed. Send it before the report that ends their leases.")
        .errors(&[ProblemKind::LeaseLost])
        .only_writing();
    vec![route]
}

/// Never fails for the disk, since a worker would wait with its reports.
async fn store(call: AuthorizedCall, request: OutputPieces) -> ApiResult<TaskAnswers> {
    let claims = Claims::new(&call, &request.claims, |piece| (piece.task, piece.token)).await?;
    let (mut pieces, mut answers) = (Vec::new(), Vec::new());
    for (&claim, piece) in claims.own().iter().zip(&request.claims) {
        let bytes = STANDARD.decode(&piece.base64);
        let bytes = bytes.map_err(|error| invalid(format!("`base64`: {error}")))?;
        if piece.from.checked_add(bytes.len() as u64).is_none() {
            return Err(invalid("`from` is too large").into());
        }
        let found = call.server.queue.look(|table| start_of(table, claim));
        let position = Position { task: piece.task, token: piece.token, from: piece.from };
        pieces.extend(found.map(|(_, numbers)| (Place { position, numbers }, bytes)));
        let lost = Refusal::LeaseLost { task: claim.task, token: claim.token };
        answers.push(found.map(|(state, _)| state).ok_or(lost.into()));
    }
    let server = Arc::clone(&call.server);
    let write = move || {
        // The queue looks at the disk less often than a flood of output needs.
        let mut has_room = !server.queue.is_disk_tight() && !is_nearly_full(&server.output);
        for (place, bytes) in pieces {
            let has_succeeded = |task| server.has_succeeded(task);
            has_room = has_room
                && (server.worker_output.write(place, &bytes, has_succeeded))
                    .inspect_err(
                        |error| tracing::warn!(%error, "cannot store the output of a task"),
                    )
                    .is_ok();
            if !has_room {
                server.worker_output.note_loss(place.position.task);
            }
        }
    };
    tokio::task::spawn_blocking(write).await.map_err(unavailable)?;
    claims.respond(answers)
}

/// The state of the task of a lease, and which start that lease is. The last failed attempt counts
/// too, since a task that has run out of time goes on printing until its worker has stopped it.
fn start_of(table: &Table, claim: Claim) -> Option<(TaskState, StartNumbers)> {
    let (state, history) = (table.state_of(claim.task)?.1, table.history(claim.task)?);
    let outcome = match table.lease_of(claim) {
        Some(_) => StartOutcome::Running,
        None if table.has_ended(claim) && state != TaskState::Succeeded => StartOutcome::Failed,
        None => return None,
    };
    let index = history.starts.iter().rposition(|start| start.outcome == outcome)?;
    let start = index as u64 + 1 + u64::from(history.omitted);
    Some((state, StartNumbers { start, attempt: history.starts[index].attempt.into() }))
}

/// The output of all starts of `task`. Both of its streams count as standard output.
pub(super) fn body(server: Arc<Server>, task: u64, range: OutputRange) -> Body {
    if range.stream == Stream::Err {
        return Body::empty();
    }
    let position = Position { task, token: 0, from: 0 };
    let reader = Reader { server, range, position, is_within_line: false, notes: Vec::new() };
    Body::from_stream(stream::try_unfold(reader, async |mut reader| {
        let part = reader.next().await?;
        Ok::<_, io::Error>(part.map(|part| (part, reader)))
    }))
}

#[derive(Debug)]
struct Reader {
    server: Arc<Server>,
    /// Its `from` says how many bytes are still to be skipped.
    range: OutputRange,
    position: Position,
    is_within_line: bool,
    /// The notes about the whole task that the client has got.
    notes: Vec<String>,
}

/// What a member has at a position or after it.
#[derive(Debug)]
struct Found {
    place: Option<Place>,
    deleted: Deleted,
    bytes: Vec<u8>,
}

impl Reader {
    /// Returns the next part; `None` at the end.
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        loop {
            // Read the state first, or output from shortly before the end could be missed.
            let state = self.server.state_of(self.position.task);
            let mut part = Bytes::from(self.read(state == Some(TaskState::Succeeded)).await?);
            if part.is_empty() {
                if !self.range.follow || state.is_none_or(TaskState::is_final) {
                    return Ok(None);
                }
                wait_for_more(&self.server).await?;
            }
            let skipped = part.split_to(self.range.from.min(part.len() as u64) as usize);
            self.range.from -= skipped.len() as u64;
            if !part.is_empty() {
                return Ok(Some(part));
            }
        }
    }

    /// The next bytes of any member, after the notes that are due.
    async fn read(&mut self, has_succeeded: bool) -> io::Result<Vec<u8>> {
        let (all, mut notes) = self.ask_members().await?;
        if all.iter().any(|found| found.deleted.may_include(self.position.task, has_succeeded)) {
            notes.push("output of this task may be missing: the server had no room for it".into());
        }
        notes.retain(|note| !self.notes.contains(note));
        self.notes.extend_from_slice(&notes);
        let parts = all.into_iter().filter_map(|found| Some((found.place?, found.bytes)));
        let mut bytes = Vec::new();
        if let Some((Place { position, numbers }, first)) = parts.min_by_key(|it| it.0.position) {
            let is_same_start = position.token == self.position.token;
            if !is_same_start && numbers.start > 1 {
                notes.push(format!("start {}, attempt {}", numbers.start, numbers.attempt));
            }
            let gap = position.from - if is_same_start { self.position.from } else { 0 };
            notes.extend((gap > 0).then(|| format!("{} of output were not kept", Size(gap))));
            self.position = Position { from: position.from + first.len() as u64, ..position };
            bytes = first;
        }
        let mut lines =
            String::from(if self.is_within_line && !notes.is_empty() { "\n" } else { "" });
        notes.iter().for_each(|note| _ = writeln!(lines, "tripod: {note}"));
        let part = [lines.into_bytes(), bytes].concat();
        self.is_within_line = part.last().map_or(self.is_within_line, |last| *last != b'\n');
        Ok(part)
    }

    /// What each member has, and a note for each that does not answer.
    async fn ask_members(&self) -> io::Result<(Vec<Found>, Vec<String>)> {
        let (mut all, mut notes) = (vec![find(&self.server, self.position).await?], Vec::new());
        let Some(membership) = &self.server.membership else { return Ok((all, notes)) };
        let question = serde_json::to_vec(&self.position)?;
        let mut others = membership.cluster.status().members;
        others.retain(|other| other.member != *membership.cluster.own());
        let answers = join_all(others.iter().map(async |other| {
            other.trouble.is_none().then_some(())?;
            let answer =
                membership.ask(&other.member, Topic::WorkerOutput, &question).await.ok()?;
            let (head, bytes) = answer.split_at(answer.iter().position(|byte| *byte == b'\n')? + 1);
            let (place, deleted) = serde_json::from_slice(head).ok()?;
            Some(Found { place, deleted, bytes: bytes.to_vec() })
        }));
        for (answer, other) in answers.await.into_iter().zip(&others) {
            let name = &other.member.name;
            match answer {
                Some(found) => all.push(found),
                None => notes.push(format!("output may be missing: member {name} does not answer")),
            }
        }
        Ok((all, notes))
    }
}

async fn find(server: &Arc<Server>, position: Position) -> io::Result<Found> {
    let server = Arc::clone(server);
    let find = move || {
        let (place, bytes) = server.worker_output.read(position)?.unzip();
        let deleted = server.worker_output.deleted();
        Ok(Found { place, deleted, bytes: bytes.unwrap_or_default() })
    };
    tokio::task::spawn_blocking(find).await?
}

/// Answers another member with a line of JSON, and the bytes after it.
pub(crate) async fn answer(server: &Arc<Server>, question: &[u8]) -> io::Result<Vec<u8>> {
    let Found { place, deleted, bytes } = find(server, serde_json::from_slice(question)?).await?;
    Ok([serde_json::to_vec(&(place, deleted))?, vec![b'\n'], bytes].concat())
}
