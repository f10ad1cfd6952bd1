//! The requests to a server, with their time limits and retries. Each that is retried takes effect only once.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use tokio::time::{Instant, sleep, timeout};
use tripod_api::{self as api, limits, work};

use super::gathering::Gatherer;
use super::{Transport, wire};
use crate::command::Claim;
use crate::effect::Refusal;
use crate::error::QueueError;
use crate::queue::{Enqueued, is_queue_name};
use crate::task::{NewTask, TaskId, TaskInfo, TaskState, whole_ms};
use crate::task_queue::failure::Failure;
use crate::task_queue::handler_state::Wanted;
use crate::task_queue::leased::{Ended, Leased, Outcomes, Wait};
use crate::typed::to_json;

/// How long a request is repeated while the server is unreachable.
const OUTAGE_MAX: Duration = Duration::from_secs(60);

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The delay before a request is repeated doubles from the first to the second.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(20);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(1);

/// How long a request waits for tasks. It is short, since a shutdown waits for the answer.
const LEASE_WAIT_MS: u64 = 1_000;

/// The most tasks that a server leases at once.
const LEASES_MAX: u32 = 1_000;

/// How long the random key of a new task holds. A frozen member can act on a request long after it was repeated.
const IDEMPOTENCY_WINDOW: Duration = Duration::from_secs(3_600);

const READ_SETTINGS_EVERY: Duration = Duration::from_secs(5);

const HEARTBEAT: &str = "/v1/leases/heartbeat";

pub(in crate::task_queue) struct Server {
    transport: Box<dyn Transport>,
    gatherer: Gatherer,
    worker: String,
    /// Whether the log has said why no tasks can be leased.
    has_warned: AtomicBool,
    /// For each queue, whether it keeps the order of a key, and when that was read.
    ordered: Mutex<BTreeMap<Arc<str>, (bool, Instant)>>,
}

impl Server {
    pub(super) fn new(transport: Box<dyn Transport>, gatherer: Gatherer) -> Self {
        let worker = format!("{}:{}", tripod_os::host::name(), std::process::id());
        Self {
            transport,
            gatherer,
            worker,
            has_warned: AtomicBool::new(false),
            ordered: Mutex::default(),
        }
    }

    pub(in crate::task_queue) async fn create(&self, queue: &str) -> Result<(), QueueError> {
        if !is_queue_name(queue) {
            return Err(QueueError::BadName { name: queue.into() });
        }
        let path = format!("/v1/queues/{queue}");
        match self.send::<IgnoredAny>("GET", &path, b"").await {
            Err(QueueError::Server { status: 404, .. }) => {}
            found => return found.map(drop),
        }
        match self.send::<IgnoredAny>("PUT", &path, b"{}").await {
            Err(QueueError::Server { status: 403, .. }) => {
                Err(Refusal::UnknownQueue { queue: queue.into() }.into())
            }
            created => created.map(drop),
        }
    }

    pub(in crate::task_queue) async fn enqueue(
        &self,
        mut task: NewTask,
    ) -> Result<Enqueued, QueueError> {
        let has_own_key = task.unique.is_some();
        if !has_own_key {
            let [high, low] = [0, 1].map(|half| RandomState::new().hash_one((half, &self.worker)));
            task = task.unique(format!("{high:016x}{low:016x}"), IDEMPOTENCY_WINDOW);
        }
        let added = self.gatherer.add(self, wire::new_task(task)?).await?;
        Ok(Enqueued { id: TaskId::new(added.id), is_new: added.is_new || !has_own_key })
    }

    /// Adds a task that has a unique key.
    pub(super) async fn add(&self, task: api::NewTask) -> Result<api::Added, QueueError> {
        let added: api::AddedTasks = self.post("/v1/tasks", task).await?;
        added.tasks.first().copied().ok_or_else(|| unexpected("it names no task"))
    }

    /// Adds all tasks or none. The request is not repeated.
    pub(super) async fn try_add_all(
        &self,
        tasks: Vec<api::NewTask>,
    ) -> Result<Vec<api::Added>, QueueError> {
        let request = body(api::NewTasks { tasks })?;
        Ok(self.send_once::<api::AddedTasks>("POST", "/v1/tasks", &request).await?.tasks)
    }

    pub(super) async fn wait(&self, id: TaskId) -> Result<TaskInfo, QueueError> {
        // A member that is cut off from the others reports that only to a new request.
        let path = format!("/v1/tasks/{id}/wait?timeout_ms=5000");
        loop {
            let task: api::Task = self.send("GET", &path, b"").await?;
            if task.state.is_final() {
                return Ok(wire::ended(task));
            }
        }
    }

    pub(in crate::task_queue) async fn is_in_line(&self, id: TaskId) -> bool {
        use api::ReasonKind::{Full, InLine, Rate};
        let why = self.send_once::<api::Why>("GET", &format!("/v1/tasks/{id}/why"), b"").await;
        why.is_ok_and(|why| {
            matches!(why.reasons.first().map(|it| it.kind), Some(Full | Rate | InLine))
        })
    }

    /// It is also true while the server does not answer.
    pub(in crate::task_queue) async fn keeps_order(&self, queue: &Arc<str>) -> bool {
        let ordered = || self.ordered.lock().unwrap_or_else(PoisonError::into_inner);
        let known = ordered().get(queue).copied();
        if let Some((is_ordered, _)) =
            known.filter(|(_, read)| read.elapsed() < READ_SETTINGS_EVERY)
        {
            return is_ordered;
        }
        let Ok(found) =
            self.send_once::<api::Queue>("GET", &format!("/v1/queues/{queue}"), b"").await
        else {
            sleep(RETRY_DELAY_MAX).await;
            return true;
        };
        let is_ordered = found.settings.key_concurrency == Some(1);
        ordered().insert(Arc::clone(queue), (is_ordered, Instant::now()));
        is_ordered
    }

    pub(in crate::task_queue) async fn lease(&self, wanted: Wanted) -> Vec<Leased> {
        let request = work::LeaseRequest {
            queues: vec![wanted.queue.to_string()],
            kinds: wanted.kinds.map(|kinds| kinds.iter().map(ToString::to_string).collect()),
            worker: self.worker.clone(),
            tasks_max: wanted.tasks_max.min(LEASES_MAX),
            duration_ms: whole_ms(wanted.lease),
            wait_ms: if wanted.waits { LEASE_WAIT_MS } else { 0 },
        };
        let answer = async { self.send_once("POST", "/v1/leases", &body(request)?).await }.await;
        let has_warned = self.has_warned.swap(answer.is_err(), Ordering::Relaxed);
        match answer {
            Ok(work::Leases { leases }) => leases.into_iter().map(wire::leased).collect(),
            Err(error) => {
                if !has_warned {
                    tracing::warn!(%error, queue = &*wanted.queue, "cannot lease tasks; trying again");
                }
                sleep(RETRY_DELAY_MAX).await;
                Vec::new()
            }
        }
    }

    pub(in crate::task_queue) async fn outcomes(
        &self,
        task: TaskId,
    ) -> Result<Outcomes, QueueError> {
        let (mut all, mut next) = (Outcomes::default(), Some(0));
        while let Some(cursor) = next {
            let path = format!("/v1/tasks/{task}/outcomes?cursor={cursor}");
            let page: api::Outcomes = self.send("GET", &path, b"").await?;
            wire::add_outcomes(&mut all, page.inputs, page.children);
            next = page.next;
        }
        Ok(all)
    }

    /// It is not repeated, since the next renewal follows soon.
    pub(in crate::task_queue) async fn renew(
        &self,
        claims: &[Claim],
        lease: Duration,
    ) -> Result<Vec<bool>, QueueError> {
        let claims = claims.iter().copied().map(wire::heartbeat).collect();
        let request = body(work::Heartbeats { claims, duration_ms: whole_ms(lease) })?;
        match self.send_once("POST", HEARTBEAT, &request).await {
            Ok(api::TaskAnswers { answers, .. }) => Ok(answers
                .iter()
                .map(|answer| answer.state == Some(api::TaskState::Running))
                .collect()),
            Err(error) if is_lost(&error) => Ok(vec![false]),
            Err(error) => Err(error),
        }
    }

    pub(in crate::task_queue) async fn progress(
        &self,
        claim: Claim,
        json: &[u8],
        lease: Duration,
    ) -> Result<TaskState, QueueError> {
        let progress = Some(wire::raw("progress", json)?);
        self.heartbeat(work::Heartbeat { progress, ..wire::heartbeat(claim) }, lease).await
    }

    pub(in crate::task_queue) async fn save(
        &self,
        claim: Claim,
        step: &str,
        json: &[u8],
        lease: Duration,
    ) -> Result<TaskState, QueueError> {
        let steps = [(step.to_owned(), wire::raw("its result", json)?)].into();
        self.heartbeat(work::Heartbeat { steps, ..wire::heartbeat(claim) }, lease).await
    }

    async fn heartbeat(
        &self,
        claim: work::Heartbeat,
        lease: Duration,
    ) -> Result<TaskState, QueueError> {
        let lost = Refusal::LeaseLost { task: TaskId::new(claim.task), token: claim.token };
        let request = work::Heartbeats { claims: vec![claim], duration_ms: whole_ms(lease) };
        match self.post(HEARTBEAT, request).await {
            Ok(api::TaskAnswers { answers, .. }) => {
                let state = answers.first().and_then(|answer| answer.state);
                state.map(wire::state).ok_or_else(|| unexpected("it has no state"))
            }
            Err(error) if is_lost(&error) => Err(lost.into()),
            Err(error) => Err(error),
        }
    }

    pub(in crate::task_queue) async fn complete(
        &self,
        results: &[(Ended, Vec<u8>)],
    ) -> Result<(), QueueError> {
        let claims = results.iter().map(wire::completion).collect::<Result<_, _>>()?;
        self.end("/v1/leases/complete", work::Completions { claims }).await
    }

    pub(in crate::task_queue) async fn fail(
        &self,
        ended: Ended,
        failure: &Failure,
    ) -> Result<(), QueueError> {
        self.end("/v1/leases/fail", work::Failures { claims: vec![wire::failure(ended, failure)] })
            .await
    }

    pub(in crate::task_queue) async fn suspend(
        &self,
        ended: Ended,
        wait: Wait,
    ) -> Result<(), QueueError> {
        let request = work::Releases { claims: vec![wire::suspension(ended, wait)?] };
        // Here, 404 and 409 can also be about the queue of a child.
        self.post::<IgnoredAny>("/v1/leases/release", request).await.map(drop)
    }

    pub(in crate::task_queue) async fn release(
        &self,
        claims: &[Claim],
        unstarted: bool,
    ) -> Result<(), QueueError> {
        let claims = claims
            .iter()
            .map(|claim| work::Release { unstarted, ..wire::release(*claim) })
            .collect();
        self.end("/v1/leases/release", work::Releases { claims }).await
    }

    /// Ends leases, unless they have ended before.
    async fn end(&self, path: &str, claims: impl Serialize) -> Result<(), QueueError> {
        match self.post::<IgnoredAny>(path, claims).await {
            Err(error) if !is_lost(&error) => Err(error),
            _ => Ok(()),
        }
    }

    async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        request: impl Serialize,
    ) -> Result<T, QueueError> {
        self.send("POST", path, &body(request)?).await
    }

    async fn send<T: DeserializeOwned>(
        &self,
        method: &'static str,
        path: &str,
        body: &[u8],
    ) -> Result<T, QueueError> {
        let (deadline, mut delay) = (Instant::now() + OUTAGE_MAX, RETRY_DELAY_MIN);
        loop {
            match self.send_once(method, path, body).await {
                Err(error) if is_outage(&error) && Instant::now() < deadline => {
                    if delay == RETRY_DELAY_MIN {
                        tracing::warn!(%error, path, "a request has failed; trying again for a minute");
                    }
                }
                answer => return answer,
            }
            sleep(delay).await;
            delay = RETRY_DELAY_MAX.min(2 * delay);
        }
    }

    async fn send_once<T: DeserializeOwned>(
        &self,
        method: &'static str,
        path: &str,
        body: &[u8],
    ) -> Result<T, QueueError> {
        let answer = timeout(REQUEST_TIMEOUT, self.transport.send(method, path, body)).await;
        let answer = answer.map_err(|_| {
            QueueError::Unreachable(format!("the server has not answered for {REQUEST_TIMEOUT:?}"))
        })?;
        serde_json::from_slice(&answer?).map_err(unexpected)
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The transport has the token.
        f.debug_struct("Server").field("worker", &self.worker).finish_non_exhaustive()
    }
}

/// A server may hang up on a body that is too long, which would look like an outage.
fn body(request: impl Serialize) -> Result<Vec<u8>, QueueError> {
    let (what, bytes_max) = ("the request", limits::BODY_BYTES_MAX);
    let body = to_json(what, &request)?;
    if body.len() > bytes_max {
        return Err(QueueError::TooLarge { what, bytes: body.len(), bytes_max });
    }
    Ok(body)
}

fn is_outage(error: &QueueError) -> bool {
    matches!(error, QueueError::Unreachable(_) | QueueError::Server { status: 408 | 500.., .. })
}

/// Whether the only lease of a request has ended.
fn is_lost(error: &QueueError) -> bool {
    matches!(error, QueueError::Server { status: 404 | 409, .. })
}

fn unexpected(problem: impl fmt::Display) -> QueueError {
    QueueError::Unreachable(format!("unexpected response from the server: {problem}"))
}
