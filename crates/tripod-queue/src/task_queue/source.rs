//! Where tasks come from: a queue in this process, or a server. Handlers and the lease thread treat
//! both alike.

use std::sync::Arc;
use std::time::Duration;

use super::failure::Failure;
use super::handler_state::{STARTS_WITHIN, TaskDemand};
use super::leased::{Leased, Outcomes, ReportedAttempt, ResumeCondition};
#[cfg(feature = "remote")]
use super::remote::Server;
use crate::codec::{Decode, Encode};
use crate::command::{Claim, QueueSettings};
use crate::error::QueueError;
use crate::queue::{DurableQueue, Enqueued, LeaseRequest};
use crate::shared::Durability;
use crate::shared::Lease;
use crate::step::AfterSave;
use crate::task::{NewTask, TaskId, TaskInfo, TaskState, whole_ms};
use crate::{Obstacle, Reason};

/// The delay before a retry after an error that [passes](is_passing).
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub(super) enum TaskSource {
    Local(DurableQueue),
    #[cfg(feature = "remote")]
    Remote(Arc<Server>),
}

impl TaskSource {
    pub(super) fn local(&self) -> Option<&DurableQueue> {
        match self {
            Self::Local(queue) => Some(queue),
            #[cfg(feature = "remote")]
            Self::Remote(_) => None,
        }
    }

    /// Creates a queue unless it exists.
    pub(super) async fn create(&self, name: &str) -> Result<(), QueueError> {
        match self {
            Self::Local(queue) if queue.look(|table| table.queue(name).is_some()) => Ok(()),
            Self::Local(queue) => queue.configure(name, QueueSettings::default()).await,
            #[cfg(feature = "remote")]
            Self::Remote(server) => server.create(name).await,
        }
    }

    pub(super) async fn enqueue(&self, task: NewTask) -> Result<Enqueued, QueueError> {
        match self {
            Self::Local(queue) => queue.enqueue(reallocated(task)).await,
            #[cfg(feature = "remote")]
            Self::Remote(server) => server.enqueue_for_attempt(task).await,
        }
    }

    /// Whether the queue runs the tasks of a key one at a time, so that users rely on their order.
    async fn keeps_order(&self, name: &Arc<str>) -> bool {
        match self {
            Self::Local(queue) => queue
                .look(|table| table.queue(name))
                .is_some_and(|it| it.settings.key_concurrency == Some(1)),
            #[cfg(feature = "remote")]
            Self::Remote(server) => server.keeps_order(name).await,
        }
    }

    /// Leases tasks. A request that waits does so only briefly at a server. Returns `None` if a
    /// local queue is closed or fails the request.
    pub(super) async fn lease(&self, wanted: TaskDemand) -> Option<Vec<Leased>> {
        if wanted.may_overtake && self.keeps_order(&wanted.queue).await {
            tokio::time::sleep(STARTS_WITHIN).await;
            return Some(Vec::new());
        }
        match self {
            Self::Local(queue) => lease(queue, wanted).await,
            #[cfg(feature = "remote")]
            Self::Remote(server) => Some(server.lease(wanted).await),
        }
    }

    /// Leases only tasks of `kinds`. If that could break the order of a key's tasks, leases all the
    /// kinds in `wanted` instead.
    pub(super) async fn lease_preferring(
        &self,
        kinds: Option<Vec<Arc<str>>>,
        mut wanted: TaskDemand,
    ) -> Option<Vec<Leased>> {
        if kinds != wanted.kinds && !self.keeps_order(&wanted.queue).await {
            wanted.kinds = kinds;
        }
        self.lease(wanted).await
    }

    /// Whether a task waits only for a worker, or for limits that others may use up first.
    pub(super) async fn is_in_line(&self, task: TaskId) -> bool {
        match self {
            Self::Local(queue) => {
                let reasons = queue.look(|table| table.why(task, table.now())).unwrap_or_default();
                matches!(
                    reasons.first().map(Reason::obstacle),
                    Some(Obstacle::Full | Obstacle::Rate | Obstacle::InLine)
                )
            }
            #[cfg(feature = "remote")]
            Self::Remote(server) => server.is_in_line(task).await,
        }
    }

    pub(super) async fn outcomes(&self, task: &TaskInfo) -> Result<Outcomes, QueueError> {
        match self {
            Self::Local(queue) => Ok(Outcomes::read(queue, task)),
            #[cfg(feature = "remote")]
            Self::Remote(server) => server.outcomes(task.id).await,
        }
    }

    /// Renews leases, and says for each whether its attempt may continue.
    pub(super) async fn renew(
        &self,
        claims: &[Claim],
        lease: Duration,
    ) -> Result<Vec<bool>, QueueError> {
        match self {
            Self::Local(queue) => {
                // Renewals need not survive a power failure.
                let answers = queue.with(Durability::Written).heartbeat(claims, lease).await?;
                Ok(answers.into_iter().map(|state| state == Ok(TaskState::Running)).collect())
            }
            #[cfg(feature = "remote")]
            Self::Remote(server) => server.renew(claims, lease).await,
        }
    }

    /// Says that a task with a single attempt begins. Returns whether it may.
    pub(super) async fn begin(&self, claim: Claim, lease: Duration) -> Result<bool, QueueError> {
        match self {
            Self::Local(queue) => {
                let claims = [claim];
                Ok(despite_outage(|| queue.begin(&claims, lease)).await?
                    == [Ok(TaskState::Running)])
            }
            #[cfg(feature = "remote")]
            Self::Remote(server) => server.begin(claim, lease).await,
        }
    }

    pub(super) async fn progress(
        &self,
        claim: Claim,
        json: &[u8],
        lease: Duration,
    ) -> Result<TaskState, QueueError> {
        match self {
            Self::Local(queue) => {
                queue.with(Durability::Written).progress(claim, json, lease).await
            }
            #[cfg(feature = "remote")]
            Self::Remote(server) => server.progress(claim, json, lease).await,
        }
    }

    pub(super) async fn save(
        &self,
        claim: Claim,
        step: &str,
        json: &[u8],
        lease: Duration,
    ) -> Result<TaskState, QueueError> {
        match self {
            Self::Local(queue) => {
                let then = AfterSave::Renew { duration_ms: whole_ms(lease), progress: None };
                queue.save(claim, &[(step, json)], then).await
            }
            #[cfg(feature = "remote")]
            Self::Remote(server) => server.save(claim, step, json, lease).await,
        }
    }

    /// Ends tasks as succeeded. If the request is refused, none of the results is saved.
    pub(super) async fn complete(
        &self,
        results: &[(ReportedAttempt, Vec<u8>)],
    ) -> Result<(), QueueError> {
        match self {
            Self::Local(queue) => {
                let queue = queue.remarking(results.iter().map(|(ended, _)| ended.remark()));
                let results = results.iter().map(|(ended, result)| (ended.claim, result.clone()));
                despite_outage(|| queue.complete_all(results.clone().collect())).await.map(drop)
            }
            #[cfg(feature = "remote")]
            Self::Remote(server) => server.complete(results).await,
        }
    }

    pub(super) async fn fail(
        &self,
        ended: ReportedAttempt,
        failure: &Failure,
    ) -> Result<(), QueueError> {
        match self {
            Self::Local(queue) => {
                let queue = queue.remarking([ended.remark()]);
                despite_outage(|| queue.fail(ended.claim, failure.message(), failure.retry()))
                    .await
                    .map(drop)
            }
            #[cfg(feature = "remote")]
            Self::Remote(server) => server.fail(ended, failure).await,
        }
    }

    pub(super) async fn suspend(
        &self,
        ended: ReportedAttempt,
        wait: ResumeCondition,
    ) -> Result<(), QueueError> {
        match self {
            Self::Local(queue) => {
                let ResumeCondition { sleeps, delay_ms, children, notes } = wait;
                let then = reallocated(AfterSave::Release { delay_ms, children });
                let sleeps = sleeps.iter().map(|name| (&**name, &b"null"[..]));
                let steps = Vec::from_iter(
                    sleeps.chain(notes.iter().map(|(name, json)| (&**name, &**json))),
                );
                queue.remarking([ended.remark()]).save(ended.claim, &steps, then).await.map(drop)
            }
            #[cfg(feature = "remote")]
            Self::Remote(server) => server.suspend(ended, wait).await,
        }
    }

    pub(super) async fn release(
        &self,
        claims: &[Claim],
        is_unstarted: bool,
    ) -> Result<(), QueueError> {
        match self {
            Self::Local(queue) if is_unstarted => queue.decline(claims).await.map(drop),
            Self::Local(queue) => queue.release(claims).await.map(drop),
            #[cfg(feature = "remote")]
            Self::Remote(server) => server.release(claims, is_unstarted).await,
        }
    }
}

/// Returns a deep copy of `value`. The original's memory is charged to the task that allocated it,
/// so the queue must not keep it.
fn reallocated<T: Encode + Decode>(value: T) -> T {
    let mut bytes = Vec::new();
    value.encode(&mut bytes);
    T::decode_all(&bytes).unwrap_or(value)
}

/// Whether the same request can succeed later.
fn is_passing(error: &QueueError) -> bool {
    matches!(
        error,
        QueueError::DiskFull(_)
            | QueueError::NotUpgraded
            | QueueError::NoMajority(_)
            | QueueError::Unconfirmed
    )
}

/// Repeats a request that is safe to repeat, for as long as a cluster cannot confirm it.
pub(super) async fn despite_outage<T, F: Future<Output = Result<T, QueueError>>>(
    request: impl Fn() -> F,
) -> Result<T, QueueError> {
    loop {
        match request().await {
            Err(QueueError::NoMajority(_) | QueueError::Unconfirmed) => {
                tokio::time::sleep(RETRY_DELAY).await
            }
            answer => return answer,
        }
    }
}

async fn lease(queue: &DurableQueue, wanted: TaskDemand) -> Option<Vec<Leased>> {
    let mut request = LeaseRequest::new([wanted.queue], queue.own_worker(), wanted.lease)
        .tasks_max(wanted.tasks_max)
        .tentative();
    if let Some(kinds) = wanted.kinds {
        request = request.kinds(kinds);
    }
    // A request that does not wait ignores errors. The next request that waits reports them.
    let leases = if wanted.waits {
        await_leases(queue, &request).await
    } else {
        queue.try_lease(&request).await.ok()
    };
    Some(leases?.into_iter().map(Leased::from).collect())
}

/// Waits for leases, also through an outage. Returns `None` if the queue will give no more.
pub(crate) async fn await_leases(
    queue: &DurableQueue,
    request: &LeaseRequest,
) -> Option<Vec<Lease>> {
    loop {
        match queue.lease(request).await {
            Ok(leases) => return Some(leases),
            Err(error) if is_passing(&error) => tokio::time::sleep(RETRY_DELAY).await,
            Err(QueueError::Closed) => return None,
            Err(error) => {
                tracing::error!(%error, "cannot lease tasks; no more tasks will start");
                return None;
            }
        }
    }
}
