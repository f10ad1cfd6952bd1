//! The routes that explain why a task is not running, how its starts have ended, and what waits for
//! it.

use std::time::{Duration, SystemTime};

use tripod::queue::{self, Obstacle, Table, TaskId, TaskInfo, Timestamp};
use tripod_api::{
    Dependents, FailedAttempt, FailedAttempts, History, LastState, Reason, ReasonKind, Start,
    StartOutcome, Why, command_queue_of, hints, is_command_queue,
};
use tripod_text::units::{Size, parse_size};

use super::tasks;
use crate::access::tokens::Role;
use crate::convert;
use crate::demand::LEASES_MAX;
use crate::http::handler::{ApiResult, AuthorizedCall};
use crate::http::route::Route;
use crate::kinds::KnownKinds;

/// The maximum number of dependent tasks to list.
const DEPENDENTS_MAX: usize = 100;
/// A worker that starts together with the server may need this long to ask for tasks.
const WORKER_COMES_WITHIN: Duration = Duration::from_secs(5);

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/tasks/{id}/why", Role::Read, why)
            .about("Explain why a task is not running."),
        Route::get("/v1/tasks/{id}/dependents", Role::Read, dependents)
            .about("List the tasks that wait for this one."),
        Route::get("/v1/tasks/{id}/failures", Role::Read, failures)
            .about("List the failed attempts of a task, with their errors."),
        Route::get("/v1/tasks/{id}/history", Role::Read, history).about(
            "List every start of a task, with its worker, its peak of memory and why it has ended.",
        ),
        Route::get("/v1/tasks/{id}/state", Role::Read, last_state).about(
            "Get the state of a task. For some time after Tripod's own clients have added tasks, this also \
             says how a task has ended that is no longer kept.",
        ),
    ]
}

async fn dependents(call: AuthorizedCall) -> ApiResult<Dependents> {
    let needed_by =
        |table: &Table, id| table.state_of(id).map(|_| table.needed_by(id, DEPENDENTS_MAX));
    let tasks = tasks::look_up(&call, needed_by)?;
    Ok(Dependents { tasks: tasks.into_iter().map(TaskId::get).collect() })
}

async fn failures(call: AuthorizedCall) -> ApiResult<FailedAttempts> {
    let failures = tasks::look_up(&call, |table, id| table.failures(id).map(<[_]>::to_vec))?;
    let failures = failures.into_iter().map(|failure| FailedAttempt {
        attempt: failure.attempt,
        worker: failure.worker.to_string(),
        at: convert::time(failure.at),
        duration_ms: failure.duration_ms,
        error: failure.error.to_string(),
    });
    Ok(FailedAttempts { failures: failures.collect() })
}

async fn last_state(call: AuthorizedCall) -> ApiResult<LastState> {
    let read = |table: &Table, id| {
        table.state_of(id).map(|(_, state)| state).or_else(|| table.state_of_forgotten(id))
    };
    Ok(convert::state(tasks::look_up(&call, read)?).into())
}

async fn history(call: AuthorizedCall) -> ApiResult<History> {
    let read = |table: &Table, id| Some((table.history(id)?, table.outcome(id).is_none()));
    let (own, is_forgotten) = tasks::look_up(&call, read)?;
    let mut history = History::default();
    history.starts = own.starts.iter().map(start).collect();
    (history.omitted, history.is_forgotten) = (own.omitted, is_forgotten);
    history.expires_at = own.expires_at.map(convert::time);
    Ok(history)
}

fn start(own: &queue::Start) -> Start {
    let mut start = Start::default();
    start.outcome = match own.outcome {
        queue::StartOutcome::Running => StartOutcome::Running,
        queue::StartOutcome::Succeeded => StartOutcome::Succeeded,
        queue::StartOutcome::Failed => StartOutcome::Failed,
        queue::StartOutcome::Waited => StartOutcome::Waited,
        queue::StartOutcome::Returned => StartOutcome::Returned,
        queue::StartOutcome::Cancelled => StartOutcome::Cancelled,
        _ => StartOutcome::Other,
    };
    (start.attempt, start.worker) = (own.attempt, own.worker.to_string());
    start.started_at = convert::time(own.started_at);
    start.duration_ms = (start.outcome != StartOutcome::Running).then_some(own.duration_ms);
    start.detail = (!own.detail.is_empty()).then(|| own.detail.to_string());
    start.memory_peak_bytes = own.memory_peak_bytes;
    start
}

async fn why(call: AuthorizedCall) -> ApiResult<Why> {
    let (task, reasons) = tasks::with_reasons(&call)?;
    let state = task.state;
    let is_command = *task.queue == *call.server.command_queue();
    let mut reasons: Vec<_> = reasons.iter().map(reason).collect();
    let command_error = call.server.command_error.borrow().clone();
    // If this server cannot run commands, a task that shows as running is only still leased by an
    // earlier server process.
    let is_due = matches!(state, queue::TaskState::Queued | queue::TaskState::Running);
    if let Some(error) = command_error.filter(|_| is_command && is_due) {
        let detail = format!("waiting until the server can run commands: {error}");
        reasons.insert(0, Reason { kind: ReasonKind::Other, detail, until: None });
    }
    if matches!(state, queue::TaskState::Queued | queue::TaskState::Blocked) {
        let known = KnownKinds::of(&call.server).await;
        let detail = call.server.queue.look(|table| match state {
            queue::TaskState::Queued => what_workers_lack(table, &task, &known),
            _ => what_blocks_for_good(table, &task, &known),
        });
        // Add this reason last, since scripts take the first reason as the state of the task.
        reasons.extend(detail.map(|detail| Reason {
            kind: ReasonKind::Other,
            detail,
            until: None,
        }));
    }
    let members = call.server.cluster().map(|cluster| cluster.status().members);
    for status in members.unwrap_or_default() {
        let name = &status.member.name;
        if let Some(trouble) =
            status.trouble.filter(|_| is_due && *task.queue == *command_queue_of(name))
        {
            let detail = format!("waiting for member {name}: {trouble}");
            reasons.insert(0, Reason { kind: ReasonKind::Other, detail, until: None });
        }
    }
    Ok(Why { task: task.id.get(), state: convert::state(state), reasons })
}

/// Returns a phrase if a task that `blocked` waits for, directly or through others, cannot end
/// without an operator.
fn what_blocks_for_good(table: &Table, blocked: &TaskInfo, known: &KnownKinds) -> Option<String> {
    table.awaited(blocked.id, DEPENDENTS_MAX).into_iter().find_map(|id| {
        let task = table.task(id)?;
        let why = match task.state {
            // Its own dependencies are among its reasons already.
            queue::TaskState::Dead if blocked.after.contains(&id) => return None,
            queue::TaskState::Dead => "it is dead".to_owned(),
            queue::TaskState::Queued if table.queue(&task.queue)?.paused => {
                format!("queue {:?} is paused", task.queue)
            }
            queue::TaskState::Queued => what_workers_lack(table, &task, known)?,
            _ => return None,
        };
        Some(format!("needs task {id}, but {why}"))
    })
}

/// Returns a phrase if there is no worker for a task, or if the present ones do not accept its kind
/// or lack the memory for it.
fn what_workers_lack(table: &Table, task: &TaskInfo, known: &KnownKinds) -> Option<String> {
    if is_command_queue(&task.queue) {
        return None;
    }
    let waited = Timestamp::from(SystemTime::now()).since(task.run_at.max(task.added_at));
    if known.queues().all(|queue| *queue != *task.queue) && waited >= WORKER_COMES_WITHIN {
        let is_busy = table.leases().take(LEASES_MAX).any(|(queue, _)| *queue == *task.queue);
        return (!is_busy)
            .then(|| format!("no worker asks for the tasks of queue {:?}", task.queue));
    }
    if known.lacks(&task.queue, &task.kind) {
        return Some(format!(
            "no worker knows the kind {:?}; {}",
            task.kind,
            known.describe(&task.queue)
        ));
    }
    let largest_bytes = known.largest_bytes(&task.queue, &task.kind)?;
    let labels =
        task.labels.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
    let given_bytes = hints::memory(&labels, &task.kind).and_then(|size| parse_size(size).ok());
    let outgrown_bytes =
        hints::outgrown_bytes(table.steps(task.id)?.iter().map(|step| &*step.name));
    let needs = match (given_bytes, outgrown_bytes) {
        (Some(bytes), _) if bytes > largest_bytes => Size(bytes).to_string(),
        (_, Some(bytes)) if bytes >= largest_bytes => format!("more than {}", Size(bytes)),
        (_, Some(bytes)) => {
            return Some(format!("waits for a worker with more than {} of memory", Size(bytes)));
        }
        _ => return None,
    };
    Some(format!(
        "no worker can hold it: it needs {needs} of memory, and the largest has {} (--mem)",
        Size(largest_bytes)
    ))
}

fn reason(reason: &queue::Reason) -> Reason {
    let until = match reason {
        queue::Reason::NotDue { at, .. } | queue::Reason::Rate { open_at: at, .. } => {
            Some(convert::time(*at))
        }
        _ => None,
    };
    Reason { kind: kind(reason.obstacle()), detail: reason.to_string(), until }
}

pub(crate) fn kind(obstacle: Obstacle) -> ReasonKind {
    match obstacle {
        Obstacle::After => ReasonKind::After,
        Obstacle::NotDue => ReasonKind::NotDue,
        Obstacle::Paused => ReasonKind::Paused,
        Obstacle::Full => ReasonKind::Full,
        Obstacle::Rate => ReasonKind::Rate,
        Obstacle::InLine => ReasonKind::InLine,
        _ => ReasonKind::Other,
    }
}
