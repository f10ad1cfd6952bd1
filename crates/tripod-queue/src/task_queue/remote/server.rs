//! A server as the source of tasks for handlers: it turns their calls into
//! [requests](super::requests).

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde::Serialize;
use serde::de::IgnoredAny;
use tokio::time::{Instant, sleep};
use tripod_api::{self as api, work};

use super::gathering::Gatherer;
use super::numbering::Numbering;
use super::requests::{REQUEST_TIMEOUT, RETRY_DELAY_MAX, Requests, unexpected};
use super::{Transport, convert};
use crate::command::Claim;
use crate::effect::Refusal;
use crate::error::QueueError;
use crate::queue::{Enqueued, is_queue_name};
use crate::task::{NewTask, TaskId, TaskInfo, TaskState, whole_ms};
use crate::task_queue::failure::Failure;
use crate::task_queue::handler_state::TaskDemand;
use crate::task_queue::leased::{Leased, Outcomes, ReportedAttempt, ResumeCondition};

/// How long a request is repeated while the server is unreachable. Then the caller gets the error.
const OUTAGE_MAX: Duration = Duration::from_secs(60);

/// How long the server may hold a lease request if no task is ready, before it answers with none.
/// The time is short, since a shutdown waits for the answer.
const LEASE_WAIT_MS: u64 = 1_000;

/// The maximum number of tasks that a server leases in one request.
const LEASES_MAX: u32 = 1_000;

/// How long the server remembers this client after its last new task. It is long, because a member
/// of a cluster that was stalled can still act on a request long after the request was repeated.
const IDEMPOTENCY_WINDOW: Duration = Duration::from_secs(3_600);

const READ_SETTINGS_EVERY: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(in crate::task_queue) struct Server {
    requests: Requests,
    /// Those of attempts. If they gave up, an outage would cost a task its attempt.
    of_attempts: Requests,
    gatherer: Gatherer,
    numbering: Numbering,
    worker: String,
    /// Whether a warning about the current failure to lease tasks has been logged.
    has_warned: AtomicBool,
    /// The queues that run the tasks of a key in order, and when this list was read from the
    /// server.
    ordered: Mutex<Option<(BTreeSet<String>, Instant)>>,
}

impl Server {
    pub(super) fn new(transport: impl Transport, gatherer: Gatherer) -> Self {
        let requests = Requests::new(transport, Some(OUTAGE_MAX));
        Self {
            of_attempts: requests.patient(),
            requests,
            gatherer,
            numbering: Numbering::new(),
            worker: format!("{}:{}", tripod_os::host::name(), std::process::id()),
            has_warned: AtomicBool::new(false),
            ordered: Mutex::default(),
        }
    }

    pub(in crate::task_queue) async fn create(&self, queue: &str) -> Result<(), QueueError> {
        if !is_queue_name(queue) {
            return Err(QueueError::BadName { name: queue.into() });
        }
        let path = format!("/v1/queues/{queue}");
        match self.requests.get::<IgnoredAny>(&path).await {
            Err(QueueError::Server { status: 404, .. }) => {}
            found => return found.map(drop),
        }
        match self.requests.send::<IgnoredAny>("PUT", &path, b"{}").await {
            Err(QueueError::Server { status: 403, .. }) => {
                Err(Refusal::UnknownQueue { queue: queue.into() }.into())
            }
            created => created.map(drop),
        }
    }

    pub(in crate::task_queue) async fn enqueue(
        &self,
        task: NewTask,
    ) -> Result<Enqueued, QueueError> {
        self.enqueue_with(&self.requests, task).await
    }

    pub(in crate::task_queue) async fn enqueue_for_attempt(
        &self,
        task: NewTask,
    ) -> Result<Enqueued, QueueError> {
        self.enqueue_with(&self.of_attempts, task).await
    }

    async fn enqueue_with(
        &self,
        requests: &Requests,
        task: NewTask,
    ) -> Result<Enqueued, QueueError> {
        let mut task = convert::new_task(task)?;
        if task.unique.is_some() {
            let added = self.gatherer.add(requests, &task).await?;
            return Ok(Enqueued { id: TaskId::new(added.id), is_new: added.is_new });
        }
        let added = match self.add_numbered(requests, &mut task).await {
            Err(QueueError::Server { detail, .. })
                if detail == Refusal::OutdatedCall.to_string() =>
            {
                self.numbering.rename();
                self.add_numbered(requests, &mut task).await?
            }
            added => added?,
        };
        Ok(Enqueued { id: TaskId::new(added.id), is_new: true })
    }

    async fn add_numbered(
        &self,
        requests: &Requests,
        task: &mut api::NewTask,
    ) -> Result<api::Added, QueueError> {
        let call = self.numbering.begin();
        let window_ms = whole_ms(IDEMPOTENCY_WINDOW);
        task.unique = Some(api::Unique { key: call.key.to_string(), window_ms });
        self.gatherer.add(requests, task).await
    }

    /// Adds all tasks or none. The request is not repeated.
    pub(super) async fn try_add_all(&self, tasks: &[&[u8]]) -> Result<Vec<api::Added>, QueueError> {
        let body = [br#"{"tasks":["#, &*tasks.join(&b','), b"]}"].concat();
        let added: api::AddedTasks =
            self.requests.send_once("POST", "/v1/tasks", &body, REQUEST_TIMEOUT).await?;
        Ok(added.tasks)
    }

    pub(super) async fn wait(&self, id: TaskId) -> Result<TaskInfo, QueueError> {
        // The wait is short, because a member that is cut off from the others reports that only to
        // a new request.
        let path = format!("/v1/tasks/{id}/wait?timeout_ms=5000");
        loop {
            let task: api::Task = self.requests.get(&path).await?;
            if task.state.is_final() {
                return self.unless_forgotten(task).await.map(convert::ended);
            }
        }
    }

    /// Refuses a task of which only the unique key is left, since its result would read as `null`.
    async fn unless_forgotten(&self, task: api::Task) -> Result<api::Task, QueueError> {
        let has_result = task.end.as_ref().is_some_and(|end| end.result.is_some());
        if task.payload.is_none() && task.unique_key.is_some() && !has_result {
            let history =
                self.requests.get::<api::History>(&format!("/v1/tasks/{}/history", task.id)).await;
            if history.is_ok_and(|it| it.is_forgotten) {
                let detail = format!(
                    "task {} has ended as {}, and is no longer stored",
                    task.id,
                    task.state.as_str()
                );
                return Err(QueueError::Server { status: 404, detail });
            }
        }
        Ok(task)
    }

    pub(in crate::task_queue) async fn is_in_line(&self, id: TaskId) -> bool {
        use api::ReasonKind::{Full, InLine, Rate};
        let why = self.requests.get_once::<api::Why>(&format!("/v1/tasks/{id}/why")).await;
        why.is_ok_and(|why| {
            matches!(why.reasons.first().map(|it| it.kind), Some(Full | Rate | InLine))
        })
    }

    /// Whether the queue runs the tasks of a key one at a time. Also returns true while the server
    /// does not answer.
    pub(in crate::task_queue) async fn keeps_order(&self, queue: &Arc<str>) -> bool {
        let ordered = || self.ordered.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((queues, _)) =
            ordered().as_ref().filter(|(_, read)| read.elapsed() < READ_SETTINGS_EVERY)
        {
            return queues.contains(&**queue);
        }
        let Ok(queues) = self.requests.ordered_queues().await else {
            sleep(RETRY_DELAY_MAX).await;
            return true;
        };
        ordered().insert((queues, Instant::now())).0.contains(&**queue)
    }

    pub(in crate::task_queue) async fn lease(&self, wanted: TaskDemand) -> Vec<Leased> {
        let request = work::LeaseRequest {
            queues: vec![wanted.queue.to_string()],
            kinds: wanted.kinds.map(|kinds| kinds.iter().map(ToString::to_string).collect()),
            worker: self.worker.clone(),
            tasks_max: wanted.tasks_max.min(LEASES_MAX),
            duration_ms: whole_ms(wanted.lease),
            wait_ms: if wanted.waits { LEASE_WAIT_MS } else { 0 },
        };
        let answer = self.requests.lease(&request, None).await;
        let has_warned = self.has_warned.swap(answer.is_err(), Ordering::Relaxed);
        match answer {
            Ok(leases) => leases.into_iter().map(convert::leased).collect(),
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
        self.of_attempts
            .outcomes(task.get())
            .await
            .map(|all| convert::outcomes(all.inputs, all.children))
    }

    pub(in crate::task_queue) async fn renew(
        &self,
        claims: &[Claim],
        lease: Duration,
    ) -> Result<Vec<bool>, QueueError> {
        let claims = claims.iter().map(|it| api::Claim { task: it.task.get(), token: it.token });
        self.requests.renew(&Vec::from_iter(claims), lease).await
    }

    pub(in crate::task_queue) async fn begin(
        &self,
        claim: Claim,
        lease: Duration,
    ) -> Result<bool, QueueError> {
        self.of_attempts
            .begin(api::Claim { task: claim.task.get(), token: claim.token }, lease)
            .await
    }

    pub(in crate::task_queue) async fn progress(
        &self,
        claim: Claim,
        json: &[u8],
        lease: Duration,
    ) -> Result<TaskState, QueueError> {
        let progress = Some(convert::raw("progress", json)?);
        self.heartbeat(work::Heartbeat { progress, ..convert::heartbeat(claim) }, lease).await
    }

    pub(in crate::task_queue) async fn save(
        &self,
        claim: Claim,
        step: &str,
        json: &[u8],
        lease: Duration,
    ) -> Result<TaskState, QueueError> {
        let steps = [(step.to_owned(), convert::raw("its result", json)?)].into();
        self.heartbeat(work::Heartbeat { steps, ..convert::heartbeat(claim) }, lease).await
    }

    async fn heartbeat(
        &self,
        claim: work::Heartbeat,
        lease: Duration,
    ) -> Result<TaskState, QueueError> {
        let lost = Refusal::LeaseLost { task: TaskId::new(claim.task), token: claim.token };
        match self.of_attempts.report("heartbeat", &[claim], Some(lease)).await {
            Ok(answers) => {
                let state = answers.first().and_then(|answer| answer.state);
                state.map(convert::state).ok_or_else(|| unexpected("it has no state"))
            }
            Err(error) if Requests::is_lost(&error) => Err(lost.into()),
            Err(error) => Err(error),
        }
    }

    pub(in crate::task_queue) async fn complete(
        &self,
        results: &[(ReportedAttempt, Vec<u8>)],
    ) -> Result<(), QueueError> {
        let claims = results.iter().map(convert::completion).collect::<Result<Vec<_>, _>>()?;
        self.end("complete", &claims).await
    }

    pub(in crate::task_queue) async fn fail(
        &self,
        ended: ReportedAttempt,
        failure: &Failure,
    ) -> Result<(), QueueError> {
        self.end("fail", &[convert::failure(ended, failure)]).await
    }

    pub(in crate::task_queue) async fn suspend(
        &self,
        ended: ReportedAttempt,
        wait: ResumeCondition,
    ) -> Result<(), QueueError> {
        let claims = [convert::suspension(ended, wait)?];
        // Statuses 404 and 409 are not ignored here, because they can also be about the queue of a
        // child.
        self.of_attempts.report("release", &claims, None).await.map(drop)
    }

    pub(in crate::task_queue) async fn release(
        &self,
        claims: &[Claim],
        unstarted: bool,
    ) -> Result<(), QueueError> {
        let claims: Vec<_> = claims
            .iter()
            .map(|claim| work::Release { unstarted, ..convert::release(*claim) })
            .collect();
        self.end("release", &claims).await
    }

    /// Ends leases, unless they have ended before.
    async fn end(&self, route: &str, claims: &[impl Serialize + Sync]) -> Result<(), QueueError> {
        match self.of_attempts.report(route, claims, None).await {
            Err(error) if !Requests::is_lost(&error) => Err(error),
            _ => Ok(()),
        }
    }
}
