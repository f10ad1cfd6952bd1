//! The requests of a worker to a server, with their time limits and retries. Rust handlers and
//! `tripod work` both use them. Each request that is repeated takes effect only once.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, timeout};
use tripod_api::{self as api, limits, work};

use super::Transport;
use crate::error::QueueError;
use crate::typed::to_json;

/// A request without a response after this time counts as failed. The limit is needed because a
/// connection can go silent without an error.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The first delay before a request is repeated. The delay doubles each time, up to
/// `RETRY_DELAY_MAX`.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(20);
pub(super) const RETRY_DELAY_MAX: Duration = Duration::from_secs(1);

/// Sends the requests of a worker to a server. This is not a stable interface. All errors come from
/// [`Transport::send`], or say that a request is too large.
#[derive(Clone)]
pub struct Requests {
    transport: Arc<dyn Transport>,
    /// How long a request is repeated during an outage; `None` for ever.
    patience: Option<Duration>,
}

#[derive(Serialize)]
struct Claims<'a, T> {
    claims: &'a [T],
    #[serde(skip_serializing_if = "Option::is_none")]
    duration_ms: Option<u128>,
}

#[allow(clippy::missing_errors_doc, reason = "the type says it once")]
impl Requests {
    /// Creates the sender, without sending anything. During an outage it repeats a request for
    /// `patience`, or for ever if that is `None`.
    pub fn new(transport: impl Transport, patience: Option<Duration>) -> Self {
        Self { transport: Arc::new(transport), patience }
    }

    /// Whether `error` means that the server is unavailable, so that the same request may succeed
    /// later.
    #[must_use]
    pub fn is_outage(error: &QueueError) -> bool {
        matches!(error, QueueError::Unreachable(_) | QueueError::Server { status: 408 | 500.., .. })
    }

    /// Whether `error` means that the lease in a request with one claim has ended. If the request
    /// adds children, the same statuses can be about their queue instead.
    #[must_use]
    pub fn is_lost(error: &QueueError) -> bool {
        matches!(error, QueueError::Server { status: 404 | 409, .. })
    }

    /// Asks for tasks. `memory_bytes` is the most memory that the worker can give one task. The
    /// request is not repeated, since a failed one may still have leased tasks.
    pub async fn lease(
        &self,
        request: &work::LeaseRequest,
        memory_bytes: Option<u64>,
    ) -> Result<Vec<work::Lease>, QueueError> {
        let memory = memory_bytes.map(|bytes| format!("&memory_bytes={bytes}")).unwrap_or_default();
        let answer: work::Leases =
            self.post_once(&format!("/v1/leases?tentative=1{memory}"), request).await?;
        Ok(answer.leases)
    }

    /// Says that a task with a single attempt begins, and returns whether it may. Each such task
    /// needs this call.
    pub async fn begin(&self, claim: api::Claim, lease: Duration) -> Result<bool, QueueError> {
        match self.report("heartbeat?begins=1", &[claim], Some(lease)).await {
            Ok(answers) => Ok(answers.iter().all(|it| it.state == Some(api::TaskState::Running))),
            Err(error) if Self::is_lost(&error) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Declares the functions of a worker. The request is not repeated.
    pub async fn declare(&self, functions: &work::Functions) -> Result<work::Declared, QueueError> {
        self.post_once("/v1/functions", functions).await
    }

    /// Tells the state of a worker. The request is not repeated.
    pub async fn tell_status(
        &self,
        status: &work::WorkerStatus,
    ) -> Result<work::WorkerStatus, QueueError> {
        self.post_once("/v1/workers/status", status).await
    }

    /// The result with which a task succeeds if the server has refused its own result for good.
    #[must_use]
    pub fn unkept_result(error: &str) -> String {
        crate::typed::unkept_result(error)
    }

    /// Reads all pages of the outcomes of a task's dependencies and children.
    pub async fn outcomes(&self, task: u64) -> Result<api::Outcomes, QueueError> {
        let mut all = api::Outcomes { next: Some(0), ..api::Outcomes::default() };
        while let Some(cursor) = all.next {
            let page: api::Outcomes =
                self.get(&format!("/v1/tasks/{task}/outcomes?cursor={cursor}")).await?;
            all.inputs.extend(page.inputs);
            for (name, outcomes) in page.children {
                all.children.entry(name).or_default().extend(outcomes);
            }
            all.next = page.next;
        }
        Ok(all)
    }

    /// Returns the queues that run the tasks of a key one at a time, so that users rely on their
    /// order. The request is not repeated.
    pub async fn ordered_queues(&self) -> Result<BTreeSet<String>, QueueError> {
        let all: api::Queues = self.get_once("/v1/queues").await?;
        let ordered = all.queues.into_iter().filter(|it| it.settings.key_concurrency == Some(1));
        Ok(ordered.map(|queue| queue.name).collect())
    }

    /// Renews leases, and returns for each whether its task may continue. The request is not
    /// repeated, since the next renewal follows soon. It times out after a third of `lease`.
    pub async fn renew(
        &self,
        claims: &[api::Claim],
        lease: Duration,
    ) -> Result<Vec<bool>, QueueError> {
        let request = body(Claims { claims, duration_ms: Some(lease.as_millis()) })?;
        match self.send_once("POST", "/v1/leases/heartbeat", &request, lease / 3).await {
            Ok(api::TaskAnswers { answers, .. }) => {
                Ok(answers.iter().map(|it| it.state == Some(api::TaskState::Running)).collect())
            }
            Err(error) if Self::is_lost(&error) => Ok(vec![false]),
            Err(error) => Err(error),
        }
    }

    /// Sends claims to a route below `/v1/leases`. For a heartbeat, `lease` is the time by which to
    /// renew the leases.
    pub async fn report(
        &self,
        route: &str,
        claims: &[impl Serialize + Sync],
        lease: Option<Duration>,
    ) -> Result<Vec<api::TaskAnswer>, QueueError> {
        let request = Claims { claims, duration_ms: lease.map(|lease| lease.as_millis()) };
        let answer: api::TaskAnswers = self.post(&format!("/v1/leases/{route}"), request).await?;
        Ok(answer.answers)
    }

    /// The same requests, which never give up during an outage.
    pub(super) fn patient(&self) -> Self {
        Self { patience: None, ..self.clone() }
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, QueueError> {
        self.send("GET", path, b"").await
    }

    pub(super) async fn get_once<T: DeserializeOwned>(&self, path: &str) -> Result<T, QueueError> {
        self.send_once("GET", path, b"", REQUEST_TIMEOUT).await
    }

    async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        request: impl Serialize,
    ) -> Result<T, QueueError> {
        self.send("POST", path, &body(request)?).await
    }

    async fn post_once<T: DeserializeOwned>(
        &self,
        path: &str,
        request: impl Serialize,
    ) -> Result<T, QueueError> {
        self.send_once("POST", path, &body(request)?, REQUEST_TIMEOUT).await
    }

    pub(super) async fn send<T: DeserializeOwned>(
        &self,
        method: &'static str,
        path: &str,
        body: &[u8],
    ) -> Result<T, QueueError> {
        let deadline = self.patience.map(|patience| Instant::now() + patience);
        let mut delay = RETRY_DELAY_MIN;
        loop {
            match self.send_once(method, path, body, REQUEST_TIMEOUT).await {
                Err(error)
                    if Self::is_outage(&error)
                        && deadline.is_none_or(|end| Instant::now() < end) =>
                {
                    if delay == RETRY_DELAY_MIN {
                        tracing::warn!(%error, path, "a request has failed; trying again");
                    }
                }
                answer => return answer,
            }
            sleep(delay).await;
            delay = RETRY_DELAY_MAX.min(2 * delay);
        }
    }

    pub(super) async fn send_once<T: DeserializeOwned>(
        &self,
        method: &'static str,
        path: &str,
        body: &[u8],
        time: Duration,
    ) -> Result<T, QueueError> {
        let answer = timeout(time, self.transport.send(method, path, body)).await;
        let answer = answer.map_err(|_| {
            QueueError::Unreachable(format!("the server has not answered for {time:?}"))
        })?;
        serde_json::from_slice(&answer?).map_err(unexpected)
    }
}

impl fmt::Debug for Requests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The transport is left out, because it holds the token.
        f.debug_struct("Requests").field("patience", &self.patience).finish_non_exhaustive()
    }
}

/// Serializes a request, and refuses it if it is too long. A server may close the connection on
/// such a body, which would look like an outage.
pub(super) fn body(request: impl Serialize) -> Result<Vec<u8>, QueueError> {
    let what = "the request";
    let bytes_max = limits::BODY_BYTES_MAX;
    let body = to_json(what, &request)?;
    if body.len() > bytes_max {
        return Err(QueueError::TooLarge { what, bytes: body.len(), bytes_max });
    }
    Ok(body)
}

pub(super) fn unexpected(problem: impl fmt::Display) -> QueueError {
    QueueError::Unreachable(format!("unexpected response from the server: {problem}"))
}
