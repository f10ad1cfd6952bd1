//! Delivers the reports of a worker. If the server refuses a step, or has no room for a result, the
//! attempt fails with that reason. A result that the server can never take is replaced by a note,
//! since the work is done.

use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use tripod::queue::{QueueError, Requests, Step};
use tripod_api::work::{self, Completion, Heartbeat, Release};
use tripod_api::{Claim, ProblemKind, RawValue, Retry, TaskAnswer, TaskState};
use tripod_client::path_segment;

use super::output::Outbox;
use crate::protocol::{StepResults, TaskFailure};

/// Longer error texts are cut to this size before they are sent. The server stores even less.
const ERROR_BYTES_MAX: usize = 128 << 10;

/// The server's answer to a report about one task.
#[derive(Debug, Clone)]
pub(crate) enum ReportReply {
    Accepted,
    /// The task was cancelled, or its lease has ended.
    Stop,
    Refused(TaskFailure),
}

#[derive(Debug, Clone)]
pub(super) struct Reports {
    pub(super) requests: Requests,
    pub(super) lease: Duration,
    pub(super) output: Arc<Outbox>,
}

fn first_step(steps: &StepResults) -> Option<&String> {
    steps.keys().find(|name| !name.starts_with(Step::NOTE_PREFIX))
}

impl Reports {
    /// Renews leases, and returns the tasks that have to stop. Without an answer all tasks
    /// continue, since a cluster extends leases over an outage.
    pub(super) async fn renew(&self, claims: Vec<Claim>) -> Vec<Claim> {
        if claims.is_empty() {
            return claims;
        }
        let go_on = self.requests.renew(&claims, self.lease).await.unwrap_or_default();
        claims
            .into_iter()
            .zip(go_on)
            .filter(|(_, goes_on)| !goes_on)
            .map(|(claim, _)| claim)
            .collect()
    }

    pub(super) async fn send_output(&self) {
        self.output.deliver(&self.requests).await;
    }

    /// Sends a report that ends leases. Their output goes first, so that it is whole once a task
    /// has ended.
    async fn end(
        &self,
        route: &str,
        claims: &[impl Serialize + Sync],
    ) -> Result<Vec<TaskAnswer>, QueueError> {
        self.send_output().await;
        self.requests.report(route, claims, None).await
    }

    pub(super) async fn save(&self, heartbeat: Heartbeat) -> ReportReply {
        let sent =
            self.requests.report("heartbeat", std::slice::from_ref(&heartbeat), Some(self.lease));
        only_reply(sent.await).with_context(first_step(&heartbeat.steps), "the progress")
    }

    pub(super) async fn give_back(&self, releases: &[Release], reason: &str) {
        let route =
            format!("release?reason={}", path_segment(&reason[..reason.floor_char_boundary(200)]));
        // If the server refuses, the tasks return anyway when their leases expire.
        let _ = self.end(&route, releases).await;
    }

    pub(super) async fn complete(&self, batch: Vec<Completion>) -> Vec<Claim> {
        let claim = |it: &Completion| Claim { task: it.task, token: it.token };
        let sent = self.end("complete", &batch).await;
        for (completion, mut reply) in batch.iter().zip(replies(sent, batch.len())) {
            // One bad result can make the server refuse the whole batch, so send this result again
            // alone.
            if batch.len() > 1 && matches!(reply, ReportReply::Refused(_)) {
                reply = self.tell("complete", completion).await;
            }
            if let ReportReply::Refused(TaskFailure { error, retry: Retry::Never, .. }) = &reply {
                tracing::warn!(
                    task = completion.task,
                    error,
                    "the task succeeds without its result"
                );
                let result = RawValue::from_string(Requests::unkept_result(error)).ok();
                reply = self.tell("complete", &Completion { result, ..*completion }).await;
            }
            match reply.with_context(None, "the result") {
                ReportReply::Refused(failure) => {
                    self.fail(claim(completion), failure, completion.memory_peak_bytes).await
                }
                ReportReply::Stop => tracing::warn!(
                    task = completion.task,
                    "the result came after the end of its lease"
                ),
                ReportReply::Accepted => {}
            }
        }
        batch.iter().map(claim).collect()
    }

    pub(super) async fn release(&self, release: Release) {
        let step = release.children.keys().next().or(first_step(&release.steps));
        // Treat every error as a refusal, since a 404 or 409 can be about the queue of a child. If
        // it is about the lease instead, reporting the failure has no effect.
        let sent = self.end("release", std::slice::from_ref(&release)).await;
        let reply = sent.map_or_else(ReportReply::refused, |_| ReportReply::Accepted);
        if let ReportReply::Refused(failure) = reply.with_context(step, "the wait") {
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
        failure: TaskFailure,
        memory_peak_bytes: Option<u64>,
    ) {
        let (Claim { task, token }, TaskFailure { mut error, retry, outgrew_bytes }) =
            (claim, failure);
        if error.len() > ERROR_BYTES_MAX {
            let [start, end] = [ERROR_BYTES_MAX / 2, error.len() - ERROR_BYTES_MAX / 2]
                .map(|at| error.floor_char_boundary(at));
            error.replace_range(start..end, "");
        }
        // Summarize the error by its last line without an indent. Python ends a traceback with the
        // exception, and other languages indent the stack that follows the exception.
        let summary = error.lines().rfind(|line| line.starts_with(|c: char| !c.is_whitespace()));
        let what = if outgrew_bytes.is_some() { "too large for this worker" } else { "failed" };
        tracing::warn!(task, error = format!("{:.300}", summary.unwrap_or_default()), "{what}");
        let route =
            outgrew_bytes.map_or("fail".to_owned(), |bytes| format!("fail?outgrew_bytes={bytes}"));
        let claim =
            work::Failure { task, token, error, retry, memory_peak_bytes, ..Default::default() };
        self.tell(&route, &claim).await;
    }

    async fn tell(&self, route: &str, claim: &(impl Serialize + Sync)) -> ReportReply {
        only_reply(self.end(route, std::slice::from_ref(claim)).await)
    }
}

fn only_reply(sent: Result<Vec<TaskAnswer>, QueueError>) -> ReportReply {
    replies(sent, 1).pop().unwrap_or(ReportReply::Stop)
}

fn replies(sent: Result<Vec<TaskAnswer>, QueueError>, count: usize) -> Vec<ReportReply> {
    let of_answer = |answer: TaskAnswer| match answer.problem {
        Some(problem)
            if matches!(problem.kind, ProblemKind::LeaseLost | ProblemKind::UnknownTask) =>
        {
            ReportReply::Stop
        }
        Some(problem) => ReportReply::refused(QueueError::Server {
            status: problem.status,
            detail: problem.detail,
        }),
        None if answer.state == Some(TaskState::Stopping) => ReportReply::Stop,
        None => ReportReply::Accepted,
    };
    match sent {
        Ok(answers) => answers.into_iter().map(of_answer).collect(),
        Err(error) if Requests::is_lost(&error) => vec![ReportReply::Stop; count],
        Err(error) => vec![ReportReply::refused(error); count],
    }
}

impl ReportReply {
    fn refused(error: QueueError) -> Self {
        let retry = match error {
            QueueError::TooLarge { .. } | QueueError::Server { status: 400 | 413 | 422, .. } => {
                Retry::Never
            }
            _ => Retry::Backoff,
        };
        Self::Refused(TaskFailure { retry, ..TaskFailure::new(error.to_string()) })
    }

    /// If this is a refusal, begins its error with "cannot save" and the name of `step`. Without a
    /// step, `otherwise` says what could not be saved.
    fn with_context(mut self, step: Option<&String>, otherwise: &str) -> Self {
        if let Self::Refused(TaskFailure { error, .. }) = &mut self
            && !error.starts_with("cannot save")
        {
            let what = step.map_or(otherwise.to_owned(), |step| format!("step {step:?}"));
            *error = format!("cannot save {what}: {error}");
        }
        self
    }
}
