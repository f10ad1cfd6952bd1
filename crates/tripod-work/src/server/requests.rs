//! The requests of a worker. All but those for leases are safe to send again.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::Serialize;
use tripod_api::work::{self, Completion, Heartbeat, Lease, LeaseRequest, Leases, Release};
use tripod_api::{
    Claim, Outcomes, Problem, ProblemKind, Queues, Retry, TaskAnswer, TaskAnswers, TaskState,
};
use tripod_client::{Client, ClientError};
use tripod_text::units::Elapsed;

use crate::protocol::Failure;

/// A connection can go silent without an error.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// The server keeps less of an error.
const ERROR_BYTES_MAX: usize = 128 << 10;

/// What the server says to a claim.
#[derive(Debug, Clone)]
pub(crate) enum Reply {
    Accepted,
    /// The task was cancelled, or its lease has ended.
    Stop,
    Refused(Failure),
}

#[derive(Debug, Clone)]
pub(super) struct Requests {
    pub(super) client: Client,
    pub(super) lease: Duration,
}

#[derive(Serialize)]
struct Claims<'a, T> {
    claims: &'a [T],
    #[serde(skip_serializing_if = "Option::is_none")]
    duration_ms: Option<u128>,
}

/// Whether the same request may succeed later.
pub(crate) fn is_passing(error: &ClientError) -> bool {
    match error {
        ClientError::Refused(problem) => {
            problem.status >= 500 || problem.kind == ProblemKind::TooSlow
        }
        // A proxy has answered. Most of its refusals end when its server is back.
        ClientError::Unexpected { problem, .. } => !problem.starts_with("413"),
        ClientError::OutcomeUnknown(error) => is_passing(error),
        _ => error.is_outage(),
    }
}

impl Requests {
    pub(super) async fn lease(&self, request: LeaseRequest) -> Result<Vec<Lease>, ClientError> {
        let leases: Leases =
            self.within(ANSWER_WITHIN, self.client.post("/v1/leases", &request)).await?;
        Ok(leases.leases)
    }

    pub(super) async fn ordered_queues(&self) -> Option<BTreeSet<String>> {
        let all: Queues = self.within(ANSWER_WITHIN, self.client.get("/v1/queues")).await.ok()?;
        let ordered =
            all.queues.into_iter().filter(|queue| queue.settings.key_concurrency == Some(1));
        Some(ordered.map(|queue| queue.name).collect())
    }

    pub(super) async fn with_outcomes(&self, mut lease: Lease) -> Result<Box<Lease>, ClientError> {
        let mut next = Some(0);
        while let Some(cursor) = next {
            let path = format!("/v1/tasks/{}/outcomes?cursor={cursor}", lease.task);
            let page: Outcomes = self.persist(|| self.client.get(&path)).await?;
            lease.inputs.extend(page.inputs);
            for (name, outcomes) in page.children {
                lease.children.entry(name).or_default().extend(outcomes);
            }
            next = page.next;
        }
        Ok(Box::new(Lease { omits_outcomes: false, ..lease }))
    }

    /// Returns the tasks that have to stop. Without an answer all go on, since a cluster extends leases over an outage.
    pub(super) async fn renew(&self, claims: Vec<Claim>) -> Vec<Claim> {
        if claims.is_empty() {
            return claims;
        }
        let sent = self.within(self.lease / 3, self.send("heartbeat", &claims)).await;
        let replies = replies(sent, claims.len());
        claims
            .into_iter()
            .zip(replies)
            .filter(|(_, reply)| matches!(reply, Reply::Stop))
            .map(|it| it.0)
            .collect()
    }

    pub(super) async fn save(&self, heartbeat: Heartbeat) -> Reply {
        self.tell("heartbeat", &heartbeat)
            .await
            .naming(heartbeat.steps.keys().next(), "the progress")
    }

    pub(super) async fn give_back(&self, claims: &[Claim], unstarted: bool) {
        let release =
            |&Claim { task, token }| Release { task, token, unstarted, ..Release::default() };
        let claims = Vec::from_iter(claims.iter().map(release));
        // After a refusal, the leases expire.
        let _ = self.persist(|| self.send("release", &claims)).await;
    }

    pub(super) async fn complete(&self, batch: Vec<Completion>) -> Vec<Claim> {
        let claim = |it: &Completion| Claim { task: it.task, token: it.token };
        let sent = self.persist(|| self.send("complete", &batch)).await;
        for (completion, mut reply) in batch.iter().zip(replies(sent, batch.len())) {
            // One result can have spoilt the whole request.
            if batch.len() > 1 && matches!(reply, Reply::Refused(_)) {
                reply = self.tell("complete", completion).await;
            }
            match reply.naming(None, "the result") {
                Reply::Refused(failure) => {
                    self.fail(claim(completion), failure, completion.memory_peak_bytes).await
                }
                Reply::Stop => tracing::warn!(
                    task = completion.task,
                    "the result came after the end of its lease"
                ),
                Reply::Accepted => {}
            }
        }
        batch.iter().map(claim).collect()
    }

    pub(super) async fn release(&self, release: Release) {
        let step = release.children.keys().chain(release.steps.keys()).next();
        if let Reply::Refused(failure) =
            self.tell("release", &release).await.naming(step, "the wait")
        {
            self.fail(
                Claim { task: release.task, token: release.token },
                failure,
                release.memory_peak_bytes,
            )
            .await;
        }
    }

    pub(super) async fn fail(
        &self,
        claim: Claim,
        failure: Failure,
        memory_peak_bytes: Option<u64>,
    ) {
        let (Claim { task, token }, Failure { mut error, retry }) = (claim, failure);
        if error.len() > ERROR_BYTES_MAX {
            let [start, end] = [ERROR_BYTES_MAX / 2, error.len() - ERROR_BYTES_MAX / 2]
                .map(|at| error.floor_char_boundary(at));
            error.replace_range(start..end, "");
        }
        // Python ends a traceback with the exception, and other languages indent what follows it.
        let summary = error.lines().rfind(|line| line.starts_with(|c: char| !c.is_whitespace()));
        tracing::warn!(task, error = format!("{:.300}", summary.unwrap_or_default()), "failed");
        self.tell(
            "fail",
            &work::Failure { task, token, error, retry, memory_peak_bytes, ..Default::default() },
        )
        .await;
    }

    async fn tell(&self, verb: &str, claim: &impl Serialize) -> Reply {
        let sent = self.persist(|| self.send(verb, std::slice::from_ref(claim))).await;
        replies(sent, 1).pop().unwrap_or(Reply::Stop)
    }

    async fn send(
        &self,
        verb: &str,
        claims: &[impl Serialize],
    ) -> Result<TaskAnswers, ClientError> {
        let duration_ms = (verb == "heartbeat").then_some(self.lease.as_millis());
        self.client.post(&format!("/v1/leases/{verb}"), &Claims { claims, duration_ms }).await
    }

    async fn persist<T, F: Future<Output = Result<T, ClientError>>>(
        &self,
        request: impl Fn() -> F,
    ) -> F::Output {
        loop {
            match self.within(ANSWER_WITHIN, request()).await {
                Err(error) if is_passing(&error) => tracing::debug!(%error, "trying again"),
                answer => return answer,
            }
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    async fn within<T, F: Future<Output = Result<T, ClientError>>>(
        &self,
        time: Duration,
        request: F,
    ) -> F::Output {
        tokio::time::timeout(time, request).await.unwrap_or_else(|_| {
            let problem = format!("no answer for {}", Elapsed(time));
            Err(ClientError::Unreachable { address: self.client.address().clone(), problem })
        })
    }
}

fn replies(sent: Result<TaskAnswers, ClientError>, count: usize) -> Vec<Reply> {
    let of_answer = |answer: TaskAnswer| match answer.problem {
        Some(problem) => Reply::of(problem),
        None if answer.state == Some(TaskState::Stopping) => Reply::Stop,
        None => Reply::Accepted,
    };
    match sent {
        Ok(answers) => answers.answers.into_iter().map(of_answer).collect(),
        Err(ClientError::Refused(problem)) => vec![Reply::of(problem); count],
        Err(error) => vec![Reply::Refused(Failure::new(error.to_string())); count],
    }
}

impl Reply {
    fn of(problem: Problem) -> Self {
        let retry = match problem.kind {
            ProblemKind::LeaseLost | ProblemKind::UnknownTask => return Self::Stop,
            ProblemKind::Malformed | ProblemKind::TooLarge | ProblemKind::Invalid => Retry::Never,
            _ => Retry::Backoff,
        };
        Self::Refused(Failure { error: problem.detail, retry })
    }

    /// Makes a refusal say what was refused.
    fn naming(mut self, step: Option<&String>, otherwise: &str) -> Self {
        if let Self::Refused(Failure { error, .. }) = &mut self
            && !error.starts_with("cannot save")
        {
            let what = step.map_or(otherwise.to_owned(), |step| format!("step {step:?}"));
            *error = format!("cannot save {what}: {error}");
        }
        self
    }
}
