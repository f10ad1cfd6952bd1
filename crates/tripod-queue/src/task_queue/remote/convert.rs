//! Converts between the types of this crate and those of the HTTP API, for a client.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tripod_api::limits::JSON_BYTES_MAX;
use tripod_api::{self as api, RawValue, work};
use tripod_scheduler::Priority;

use crate::command::{AfterFailure, Claim};
use crate::error::QueueError;
use crate::task::{
    After, Attempts, EndInfo, Expiry, NewTask, TaskId, TaskInfo, TaskState, whole_ms,
};
use crate::task_flags::TaskFlags;
use crate::task_queue::failure::Failure;
use crate::task_queue::leased::{ChildOutcome, Leased, Outcomes, ReportedAttempt, ResumeCondition};
use crate::time::Timestamp;

/// Checks a JSON text; `what` names it in the error.
pub(super) fn raw(what: &'static str, json: &[u8]) -> Result<Box<RawValue>, QueueError> {
    if json.len() > JSON_BYTES_MAX {
        return Err(QueueError::TooLarge { what, bytes: json.len(), bytes_max: JSON_BYTES_MAX });
    }
    serde_json::from_slice(json)
        .map_err(|error| QueueError::Json { what, error: error.to_string() })
}

pub(super) fn new_task(task: NewTask) -> Result<api::NewTask, QueueError> {
    let NewTask {
        queue,
        kind,
        payload,
        priority,
        run_at,
        delay_ms,
        attempts,
        timeout_ms,
        key,
        unique,
        after,
        labels,
        extension,
    } = task;
    let is_given = |mark, is_default: bool| !is_default || extension.marks.has(mark);
    let mut new = api::NewTask {
        queue: queue.to_string(),
        kind: Some(kind.to_string()),
        payload: raw("payload", &payload)?,
        priority: priority_to_api(priority),
        run_at: (run_at != Timestamp::default()).then(|| api::Time::from_ms(run_at.as_ms())),
        delay_ms,
        attempts: is_given(TaskFlags::OWN_ATTEMPTS, attempts.max == Attempts::default().max)
            .then_some(attempts.max),
        backoff: is_given(TaskFlags::OWN_BACKOFF, attempts.has_default_backoff())
            .then_some(api::Backoff { initial_ms: attempts.initial_ms, max_ms: attempts.cap_ms }),
        timeout_ms: is_given(TaskFlags::OWN_TIMEOUT, timeout_ms == 0).then_some(timeout_ms),
        key: key.as_deref().map(str::to_owned),
        unique: unique.map(|it| api::Unique { key: it.key.to_string(), window_ms: it.window_ms }),
        labels: labels.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect(),
        ..api::NewTask::default()
    };
    let expiry = extension.expiry.map(|expiry| match expiry {
        Expiry::After { ms } => format!("{ms}ms"),
        Expiry::At { time } => api::Time::from_ms(time.as_ms()).to_string(),
    });
    new.labels.extend(expiry.map(|text| (format!("{}{kind}", api::hints::EXPIRES_LABEL), text)));
    for dependency in after {
        match dependency {
            After::Task { id } => new.after.push(id.get()),
            After::Earlier { place } => new.after_earlier.push(place),
        }
    }
    Ok(new)
}

fn child(now: Timestamp, task: NewTask) -> Result<api::Child, QueueError> {
    let delay_ms = Some(whole_ms(task.due(now).since(now))).filter(|ms| *ms > 0);
    let api::NewTask {
        queue,
        kind,
        payload,
        priority,
        attempts,
        backoff,
        timeout_ms,
        key,
        labels,
        ..
    } = new_task(task)?;
    let queue = Some(queue);
    let priority = Some(priority);
    Ok(api::Child {
        queue,
        kind,
        payload,
        priority,
        delay_ms,
        attempts,
        backoff,
        timeout_ms,
        key,
        labels,
    })
}

pub(super) fn heartbeat(claim: Claim) -> work::Heartbeat {
    work::Heartbeat { task: claim.task.get(), token: claim.token, ..Default::default() }
}

pub(super) fn completion(
    (ended, result): &(ReportedAttempt, Vec<u8>),
) -> Result<work::Completion, QueueError> {
    Ok(work::Completion {
        task: ended.claim.task.get(),
        token: ended.claim.token,
        result: Some(raw("result", result)?),
        memory_peak_bytes: ended.heap_peak_bytes,
    })
}

pub(super) fn failure(ended: ReportedAttempt, failure: &Failure) -> work::Failure {
    let retry = match failure.retry() {
        AfterFailure::Backoff => api::Retry::Backoff,
        AfterFailure::Never => api::Retry::Never,
        AfterFailure::After { delay_ms } => api::Retry::AfterMs(delay_ms),
    };
    // Cut the message to a size that the server accepts. The server itself keeps even less of it.
    let message = failure.message();
    let error = message[..message.floor_char_boundary(JSON_BYTES_MAX)].to_owned();
    work::Failure {
        task: ended.claim.task.get(),
        token: ended.claim.token,
        error,
        retry,
        memory_peak_bytes: ended.heap_peak_bytes,
        ..Default::default()
    }
}

pub(super) fn release(claim: Claim) -> work::Release {
    work::Release { task: claim.task.get(), token: claim.token, ..Default::default() }
}

pub(super) fn suspension(
    ended: ReportedAttempt,
    wait: ResumeCondition,
) -> Result<work::Release, QueueError> {
    let now = SystemTime::now().into();
    let children = wait.children.into_iter().map(|(name, tasks)| {
        let tasks: Result<_, _> = tasks.into_iter().map(|task| child(now, task)).collect();
        tasks.map(|tasks| (name.to_string(), tasks))
    });
    let sleeps = wait.sleeps.iter().map(|name| Ok((name.to_string(), RawValue::NULL.to_owned())));
    let notes = wait.notes.iter().map(|(name, json)| Ok((name.to_string(), raw("a note", json)?)));
    Ok(work::Release {
        steps: sleeps.chain(notes).collect::<Result<_, QueueError>>()?,
        delay_ms: Some(wait.delay_ms),
        children: children.collect::<Result<_, _>>()?,
        memory_peak_bytes: ended.heap_peak_bytes,
        ..release(ended.claim)
    })
}

pub(super) fn leased(lease: work::Lease) -> Leased {
    let outcomes = outcomes(lease.inputs, lease.children);
    let task = TaskInfo {
        id: TaskId::new(lease.task),
        queue: lease.queue.into(),
        kind: lease.kind.into(),
        state: TaskState::Running,
        priority: priority(lease.priority),
        payload: bytes(Some(lease.payload)),
        attempts: lease.attempt,
        attempts_max: lease.attempts_max,
        timeout: lease.timeout_ms.map(Duration::from_millis),
        key: lease.key.map(Arc::from),
        labels: labels(lease.labels),
        parent: lease.parent.map(TaskId::new),
        // A lease from a server does not contain the following fields.
        added_at: Timestamp::default(),
        run_at: Timestamp::default(),
        lease: None,
        end: None,
        unique_key: None,
        after: Vec::new(),
    };
    let claim = Claim { task: task.id, token: lease.token };
    let steps = lease.steps.into_iter().map(|(name, json)| (name.into(), bytes(Some(json))));
    Leased {
        claim,
        task,
        idempotency_key: lease.idempotency_key,
        steps: steps.collect(),
        outcomes,
        omits_outcomes: lease.omits_outcomes,
    }
}

pub(super) fn outcomes(
    inputs: Vec<api::Outcome>,
    children: BTreeMap<String, Vec<api::Outcome>>,
) -> Outcomes {
    let group = |(step, children): (String, Vec<_>)| {
        (step.into(), children.into_iter().map(outcome).collect())
    };
    Outcomes {
        inputs: inputs.into_iter().map(outcome).collect(),
        children: children.into_iter().map(group).collect(),
    }
}

fn outcome(outcome: api::Outcome) -> ChildOutcome {
    let result = match outcome.state {
        Some(api::TaskState::Succeeded) => Ok(bytes(outcome.result)),
        _ => Err(outcome.error.unwrap_or_default().into()),
    };
    ChildOutcome { task: TaskId::new(outcome.task), result }
}

pub(super) fn ended(task: api::Task) -> TaskInfo {
    let time = |time: api::Time| Timestamp::from_ms(time.as_ms());
    TaskInfo {
        id: TaskId::new(task.id),
        queue: task.queue.into(),
        kind: task.kind.into(),
        state: state(task.state),
        priority: priority(task.priority),
        payload: bytes(task.payload),
        added_at: time(task.added_at),
        run_at: time(task.run_at),
        attempts: task.attempts,
        attempts_max: task.attempts_max,
        timeout: task.timeout_ms.map(Duration::from_millis),
        lease: None,
        end: task.end.map(|end| EndInfo {
            at: time(end.at),
            token: 0,
            result: bytes(end.result),
            error: end.error.unwrap_or_default().into(),
            run: None,
        }),
        key: task.key.map(Arc::from),
        unique_key: task.unique_key.map(Arc::from),
        after: task.after.into_iter().map(TaskId::new).collect(),
        labels: labels(task.labels),
        parent: None,
    }
}

/// The bytes of an optional JSON value. `None` becomes `null`, since serde reads `null` as `None`.
fn bytes(json: Option<Box<RawValue>>) -> Arc<[u8]> {
    json.as_deref().unwrap_or(RawValue::NULL).get().as_bytes().into()
}

fn labels(labels: BTreeMap<String, String>) -> Vec<(Arc<str>, Arc<str>)> {
    labels.into_iter().map(|(name, value)| (name.into(), value.into())).collect()
}

pub(super) fn state(state: api::TaskState) -> TaskState {
    match state {
        api::TaskState::Blocked => TaskState::Blocked,
        api::TaskState::Queued => TaskState::Queued,
        api::TaskState::Running => TaskState::Running,
        api::TaskState::Stopping => TaskState::Stopping,
        api::TaskState::Succeeded => TaskState::Succeeded,
        api::TaskState::Dead => TaskState::Dead,
        api::TaskState::Cancelled => TaskState::Cancelled,
    }
}

fn priority(priority: api::Priority) -> Priority {
    match priority {
        api::Priority::Low => Priority::Low,
        api::Priority::Normal => Priority::Normal,
        api::Priority::High => Priority::High,
        api::Priority::Critical => Priority::Critical,
        api::Priority::Emergency => Priority::Emergency,
    }
}

fn priority_to_api(priority: Priority) -> api::Priority {
    match priority {
        Priority::Low => api::Priority::Low,
        Priority::Normal => api::Priority::Normal,
        Priority::High => api::Priority::High,
        Priority::Critical => api::Priority::Critical,
        Priority::Emergency => api::Priority::Emergency,
    }
}
