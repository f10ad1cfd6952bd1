//! Converts between the types of the API and those of the queue.
//!
//! Enums are matched without a wildcard, and requests and settings are destructured in full. So a
//! new variant or field does not compile until it is converted here.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tripod::queue::{
    self, AfterFailure, EndInfo, LeaseInfo, QueueInfo, Refusal, ScheduleInfo, TaskId, TaskInfo,
    Timestamp,
};
use tripod_api::work::Lease;
use tripod_api::{
    Added, Backoff, Child, Durability, End, Filter, GivenTask, Holder, NewTask, Outcomes, Priority,
    Problem, Queue, QueueSettings, Rate, RawValue, Retention, Retry, ScheduleState, StateCounts,
    Task, TaskAnswer, TaskState, Time, Unique, hints,
};
use tripod_text::units::{parse_duration, whole_ms};

use crate::commands::command_queue::stored_command;
use crate::problems;

/// Converts a task that [`accept`](crate::commands::command_queue::accept) has checked.
pub(crate) fn new_task(given: &GivenTask) -> queue::NewTask {
    let NewTask {
        queue,
        kind,
        payload,
        // The command is stored in the payload.
        command: _,
        priority,
        run_at,
        delay_ms,
        attempts,
        backoff,
        timeout_ms,
        key,
        unique,
        after,
        after_earlier,
        labels,
        // The durability applies to the whole request.
        durability: _,
    } = &given.task;
    let mut new = queue::NewTask::new(queue.as_str(), payload.get());
    if given.has_priority {
        new = new.priority(priority_from_api(*priority));
    }
    if given.has_delay {
        new = new.delay(Duration::from_millis(*delay_ms));
    }
    if let Some(kind) = kind {
        new = new.kind(kind.as_str());
    }
    if let Some(run_at) = run_at {
        new = new.run_at(time_from_api(*run_at));
    }
    if let Some(attempts) = attempts {
        new = new.attempts(*attempts);
    }
    if let Some(Backoff { initial_ms, max_ms }) = *backoff {
        new = new.backoff(
            Duration::from_millis(initial_ms.into()),
            Duration::from_millis(max_ms.into()),
        );
    }
    new = match *timeout_ms {
        None => new,
        Some(0) => new.without_timeout(),
        Some(ms) => new.timeout(Duration::from_millis(ms)),
    };
    new = match expiry(labels, kind.as_ref().unwrap_or(queue)) {
        Ok(Some(Expiry::After(time))) => new.expires(time),
        Ok(Some(Expiry::At(time))) => new.expires_at(time_from_api(time)),
        Ok(None) | Err(_) => new,
    };
    if let Some(key) = key {
        new = new.key(key.as_str());
    }
    if let Some(Unique { key, window_ms }) = unique {
        new = new.unique(key.as_str(), Duration::from_millis(*window_ms));
    }
    for id in after {
        new = new.after(TaskId::new(*id));
    }
    for index in after_earlier {
        new = new.after_earlier(*index);
    }
    labels.iter().fold(new, |new, (name, value)| new.label(name.as_str(), value.as_str()))
}

pub(crate) enum Expiry {
    After(Duration),
    At(Time),
}

/// Reads the label that says when a task of this kind expires.
pub(crate) fn expiry(
    labels: &BTreeMap<String, String>,
    kind: &str,
) -> Result<Option<Expiry>, Problem> {
    let Some(text) = hints::expires(labels, kind) else { return Ok(None) };
    let read = parse_duration(text).map(Expiry::After).ok().or(text.parse().map(Expiry::At).ok());
    let detail = || {
        format!("invalid expiry {text:?}; write a duration such as 10min, or a time of RFC 3339")
    };
    read.map(Some).ok_or_else(|| problems::invalid(detail()))
}

/// Converts a child. The queue adds the key and labels of its parent.
pub(crate) fn child(child: Child, parent: &TaskInfo) -> queue::NewTask {
    let Child {
        queue,
        kind,
        payload,
        priority: own,
        delay_ms,
        attempts,
        backoff,
        timeout_ms,
        key,
        labels,
    } = child;
    let mut given = GivenTask::from(NewTask {
        queue: queue.unwrap_or_else(|| parent.queue.to_string()),
        kind,
        payload,
        priority: own.unwrap_or(priority(parent.priority)),
        delay_ms: delay_ms.unwrap_or(0),
        attempts,
        backoff,
        timeout_ms,
        key,
        labels,
        ..NewTask::default()
    });
    given.has_priority |= own.is_some();
    given.has_delay |= delay_ms.is_some();
    new_task(&given)
}

/// A task with all its details.
pub(crate) fn task(info: &TaskInfo) -> Task {
    let stored = stored_command(info);
    let timeout_ms = stored.as_ref().and_then(|stored| stored.timeout_ms);
    Task {
        payload: if stored.is_none() { json(&info.payload) } else { None },
        timeout_ms: timeout_ms.or(info.timeout.map(whole_ms)),
        command: stored.map(|stored| stored.command),
        lease: info
            .lease
            .as_ref()
            .map(|lease| Holder { progress: json(&lease.progress), ..holder(lease) }),
        end: info.end.as_ref().map(|info| End { result: json(&info.result), ..end(info) }),
        ..outline(info)
    }
}

/// A task without its payload, progress and result, which can be long.
pub(crate) fn outline(info: &TaskInfo) -> Task {
    Task {
        id: info.id.get(),
        queue: info.queue.to_string(),
        kind: info.kind.to_string(),
        state: state(info.state),
        why: Vec::new(),
        priority: priority(info.priority),
        payload: None,
        command: None,
        added_at: time(info.added_at),
        run_at: time(info.run_at),
        attempts: info.attempts,
        attempts_max: info.attempts_max,
        timeout_ms: info.timeout.map(whole_ms),
        lease: info.lease.as_ref().map(holder),
        end: info.end.as_ref().map(end),
        key: info.key.as_deref().map(str::to_owned),
        unique_key: info.unique_key.as_deref().map(str::to_owned),
        after: info.after.iter().map(|id| id.get()).collect(),
        labels: info.labels.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect(),
    }
}

/// The approximate length of an outline, without its short fields.
pub(crate) fn outline_bytes(info: &TaskInfo) -> usize {
    let labels = info.labels.iter().map(|(name, value)| name.len() + value.len());
    let error = info.end.as_ref().map_or(0, |end| end.error.len());
    let worker = info.lease.as_ref().map_or(0, |lease| lease.worker.len());
    labels.sum::<usize>() + error + worker + size_of::<TaskId>() * info.after.len()
}

fn holder(lease: &LeaseInfo) -> Holder {
    Holder {
        worker: lease.worker.to_string(),
        started_at: time(lease.started_at),
        until: time(lease.until),
        progress: None,
    }
}

fn end(end: &EndInfo) -> End {
    let error = (!end.error.is_empty()).then(|| end.error.to_string());
    End { at: time(end.at), result: None, error }
}

/// Converts a lease. With `outcomes` as `None`, the lease says that they are omitted, and the
/// worker fetches them itself.
pub(crate) fn lease(lease: &queue::Lease, outcomes: Option<Outcomes>) -> Lease {
    let omits_outcomes = outcomes.is_none();
    let Outcomes { inputs, children, next: _ } = outcomes.unwrap_or_default();
    let steps = lease.steps.iter();
    let steps =
        steps.filter_map(|step| Some((step.name.to_string(), json_or_null(step.result()?))));
    let task = &lease.task;
    Lease {
        task: task.id.get(),
        token: lease.claim.token,
        idempotency_key: lease.idempotency_key.clone(),
        until: task.lease.as_ref().map_or(Time::default(), |lease| time(lease.until)),
        queue: task.queue.to_string(),
        kind: task.kind.to_string(),
        payload: json_or_null(&task.payload),
        priority: priority(task.priority),
        attempt: task.attempts,
        attempts_max: task.attempts_max,
        timeout_ms: task.timeout.map(whole_ms),
        key: task.key.as_deref().map(str::to_owned),
        labels: task.labels.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect(),
        parent: task.parent.map(TaskId::get),
        steps: steps.collect(),
        children,
        inputs,
        omits_outcomes,
    }
}

pub(crate) fn json_or_null(bytes: &[u8]) -> Box<RawValue> {
    json(bytes).unwrap_or_else(|| RawValue::NULL.to_owned())
}

/// Converts stored bytes to JSON; `None` if they are empty. Payloads sent through this API are JSON
/// already. Other data, which another program may have stored, becomes a string or base64.
fn json(bytes: &[u8]) -> Option<Box<RawValue>> {
    let Ok(text) = std::str::from_utf8(bytes) else {
        let bytes = serde_json::json!({ "base64": STANDARD.encode(bytes) });
        return tripod_api::to_raw(&bytes).ok();
    };
    if text.is_empty() {
        return None;
    }
    RawValue::from_string(text.to_owned()).or_else(|_| tripod_api::to_raw(text)).ok()
}

pub(crate) fn added(added: &queue::Enqueued) -> Added {
    Added { id: added.id.get(), is_new: added.is_new }
}

pub(crate) fn retry(retry: Retry) -> AfterFailure {
    match retry {
        Retry::Backoff => AfterFailure::Backoff,
        Retry::Never => AfterFailure::Never,
        Retry::AfterMs(delay_ms) => AfterFailure::After { delay_ms },
    }
}

pub(crate) fn durability(durability: Durability) -> queue::Durability {
    match durability {
        Durability::None => queue::Durability::None,
        Durability::Written => queue::Durability::Written,
        Durability::Fsync => queue::Durability::Fsync,
    }
}

pub(crate) fn filter(filter: &Filter) -> queue::Filter {
    let Filter {
        queue,
        states,
        kind,
        labels,
        added_from,
        added_before,
        // `limit` and `cursor` select a page, and are not part of the filter.
        limit: _,
        cursor: _,
    } = filter;
    let text = |text: &Option<String>| text.as_deref().map(Arc::from);
    let labels = labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    queue::Filter {
        queue: text(queue),
        states: states.iter().map(|state| state_from_api(*state)).collect(),
        kind: text(kind),
        labels: labels.map(|(name, value)| (name.into(), value.into())).collect(),
        added_from: added_from.map(time_from_api),
        added_before: added_before.map(time_from_api),
    }
}

pub(crate) fn queue(info: &QueueInfo) -> Queue {
    Queue {
        name: info.name.to_string(),
        settings: settings(&info.settings),
        is_paused: info.paused,
        is_closed: info.closed,
        counts: StateCounts::new(|state| info.count(state_from_api(state))),
        ready_at: info.ready_at.map(time),
    }
}

fn settings(settings: &queue::QueueSettings) -> QueueSettings {
    let from_rate =
        |rate: queue::Rate| Rate { tasks: rate.tasks(), period_ms: whole_ms(rate.period()) };
    let from_retention = |queue::Retention { tasks_max, age_ms }| Retention { tasks_max, age_ms };
    let queue::QueueSettings {
        concurrency,
        rate,
        key_concurrency,
        key_rate,
        tasks_max,
        history,
        dead,
    } = *settings;
    QueueSettings {
        concurrency,
        rate: rate.map(from_rate),
        key_concurrency,
        key_rate: key_rate.map(from_rate),
        tasks_max,
        history: from_retention(history),
        dead: from_retention(dead),
    }
}

pub(crate) fn settings_from_api(settings: &QueueSettings) -> queue::QueueSettings {
    let to_rate =
        |Rate { tasks, period_ms }| queue::Rate::new(tasks, Duration::from_millis(period_ms));
    let to_retention = |Retention { tasks_max, age_ms }| queue::Retention { tasks_max, age_ms };
    let QueueSettings { concurrency, rate, key_concurrency, key_rate, tasks_max, history, dead } =
        *settings;
    queue::QueueSettings {
        concurrency,
        rate: rate.map(to_rate),
        key_concurrency,
        key_rate: key_rate.map(to_rate),
        tasks_max,
        history: to_retention(history),
        dead: to_retention(dead),
    }
}

pub(crate) fn schedule(info: &ScheduleInfo) -> ScheduleState {
    let times = Vec::from_iter(info.times().take(5));
    let zone = jiff::tz::TimeZone::get(&info.zone).ok();
    let offset = |time: &Timestamp| {
        let time = jiff::Timestamp::from_millisecond(time.as_ms().cast_signed()).ok()?;
        Some(zone.as_ref()?.to_offset(time).seconds() / 60)
    };
    ScheduleState {
        name: info.name.to_string(),
        cron: info.cron.to_string(),
        zone: info.zone.to_string(),
        queue: info.queue.to_string(),
        next: time(info.next),
        utc_offsets_min: times.iter().map_while(offset).collect(),
        later: times.into_iter().skip(1).map(time).collect(),
        is_paused: info.paused,
        skipped: info.skipped,
    }
}

pub(crate) fn time(time: Timestamp) -> Time {
    Time::from_ms(time.as_ms())
}

pub(crate) fn time_from_api(time: Time) -> Timestamp {
    Timestamp::from_ms(time.as_ms())
}

fn priority(priority: tripod::Priority) -> Priority {
    match priority {
        tripod::Priority::Low => Priority::Low,
        tripod::Priority::Normal => Priority::Normal,
        tripod::Priority::High => Priority::High,
        tripod::Priority::Critical => Priority::Critical,
        tripod::Priority::Emergency => Priority::Emergency,
    }
}

fn priority_from_api(priority: Priority) -> tripod::Priority {
    match priority {
        Priority::Low => tripod::Priority::Low,
        Priority::Normal => tripod::Priority::Normal,
        Priority::High => tripod::Priority::High,
        Priority::Critical => tripod::Priority::Critical,
        Priority::Emergency => tripod::Priority::Emergency,
    }
}

pub(crate) fn state(state: queue::TaskState) -> TaskState {
    match state {
        queue::TaskState::Blocked => TaskState::Blocked,
        queue::TaskState::Queued => TaskState::Queued,
        queue::TaskState::Running => TaskState::Running,
        queue::TaskState::Stopping => TaskState::Stopping,
        queue::TaskState::Succeeded => TaskState::Succeeded,
        queue::TaskState::Dead => TaskState::Dead,
        queue::TaskState::Cancelled => TaskState::Cancelled,
    }
}

pub(crate) fn state_from_api(state: TaskState) -> queue::TaskState {
    match state {
        TaskState::Blocked => queue::TaskState::Blocked,
        TaskState::Queued => queue::TaskState::Queued,
        TaskState::Running => queue::TaskState::Running,
        TaskState::Stopping => queue::TaskState::Stopping,
        TaskState::Succeeded => queue::TaskState::Succeeded,
        TaskState::Dead => queue::TaskState::Dead,
        TaskState::Cancelled => queue::TaskState::Cancelled,
    }
}

/// The result for one task of a request.
pub(crate) fn answer(task: TaskId, answer: Result<queue::TaskState, Refusal>) -> TaskAnswer {
    let (state, problem) = match answer {
        Ok(now) => (Some(state(now)), None),
        Err(refusal) => (None, Some(problems::of_refusal(&refusal))),
    };
    TaskAnswer { task: task.get(), state, problem }
}

#[cfg(test)]
mod tests {
    use tripod::queue::QueueError;

    use super::*;

    #[test]
    fn every_priority_and_state_round_trips_under_the_same_name() {
        assert_eq!(tripod::Priority::ALL.map(priority), Priority::ALL);
        for engine in tripod::Priority::ALL {
            assert_eq!(priority_from_api(priority(engine)), engine);
            assert_eq!(priority(engine).as_str(), engine.as_str());
        }
        assert_eq!(queue::TaskState::ALL.map(state), TaskState::ALL);
        for engine in queue::TaskState::ALL {
            assert_eq!(state_from_api(state(engine)), engine);
            assert_eq!(state(engine).as_str(), engine.as_str());
            assert_eq!(state(engine).is_final(), engine.is_final());
        }
    }

    #[test]
    fn queue_settings_round_trip() {
        let limits = queue::QueueSettings {
            concurrency: Some(1),
            rate: Some(queue::Rate::new(2, Duration::from_millis(3))),
            key_concurrency: Some(4),
            key_rate: Some(queue::Rate::new(5, Duration::from_millis(6))),
            tasks_max: 7,
            history: queue::Retention { tasks_max: 8, age_ms: 9 },
            dead: queue::Retention { tasks_max: 10, age_ms: 11 },
        };
        assert_eq!(settings_from_api(&settings(&limits)), limits);
    }

    #[test]
    fn the_api_and_the_queue_have_the_same_defaults() {
        let defaults = queue::QueueSettings::default();
        assert_eq!(settings(&defaults), QueueSettings::default());
        assert_eq!(settings_from_api(&QueueSettings::default()), defaults);
        let task = NewTask { backoff: Some(Backoff::default()), ..NewTask::default() };
        let of_queue = queue::NewTask::new("default", "null");
        assert_eq!(new_task(&NewTask::default().into()), of_queue);
        assert_eq!(
            new_task(&task.into()),
            of_queue.backoff(Duration::from_secs(1), Duration::from_secs(3_600))
        );
    }

    #[test]
    fn payloads_that_are_not_json_are_converted() {
        for (bytes, expected) in [
            (&b"{\"a\": 1.0}"[..], Some("{\"a\": 1.0}")),
            (b"resize 7.png", Some("\"resize 7.png\"")),
            (b"\xff\x00", Some("{\"base64\":\"/wA=\"}")),
            (b"", None),
        ] {
            assert_eq!(json(bytes).as_deref().map(RawValue::get), expected);
        }
    }

    #[test]
    fn disk_and_memory_errors_have_their_own_status() {
        for (error, status) in [
            (QueueError::DiskFull("no space left".into()), 507),
            (QueueError::Broken("fdatasync failed".into()), 503),
            (QueueError::Closed, 503),
            (QueueError::MemoryFull { bytes: 2, bytes_max: 1 }, 429),
        ] {
            assert_eq!(problems::of_queue(error).status, status);
        }
    }
}
