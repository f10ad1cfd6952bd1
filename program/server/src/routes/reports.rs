//! The routes by which workers renew and end their leases, and save steps.
//!
//! The token of a lease is easy to guess: it only grows, and events show it. So a lease also has an
//! owner, the access token or the socket that took it, and requests of other clients are refused.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use tripod::queue::{
    AfterSave, Answers, Claim, DurableQueue, QueueError, Refusal, Remark, Table, TaskId, TaskState,
};
use tripod_api::work::{Completion, Completions, Failures, Heartbeats, Release, Releases};
use tripod_api::{
    Problem, ProblemKind, RawValue, TaskAnswer, TaskAnswers, hints, is_command_queue, limits,
};

use super::tasks::combine;
use crate::access::tokens::Role;
use crate::http::handler::{ApiResult, AuthorizedCall};
use crate::http::openapi::{text, whole_number};
use crate::http::route::Route;
use crate::kinds::KnownKinds;
use crate::problems::{self, forbidden, invalid};
use crate::{convert, labels};

/// How long a task that has outgrown its worker is delayed, so that a larger worker gets it. A
/// request of `tripod work` waits for a second. So after this delay the small worker's request is
/// the newest, and any other worker is served first.
const OUTGROWN_PAUSE_MS: u64 = 2_100;

/// The queue's answer to one claim, the part of a request that names a task and the token of its
/// lease.
type Answer = Result<TaskState, QueueError>;

pub(crate) fn routes() -> Vec<Route> {
    use ProblemKind::{LeaseLost, MemoryFull, QueueClosed, QueueFull, UnknownQueue, UnknownTask};
    let all = [
        Route::post("/v1/leases/heartbeat", Role::Work, heartbeat)
            .about("Extend leases and save steps; the state `stopping` asks the worker to stop.")
            .query("begins", "With 1, the worker is about to run these tasks, which it has leased as `tentative`.", whole_number()),
        Route::post("/v1/leases/complete", Role::Work, complete).about("Report tasks as succeeded."),
        Route::post("/v1/leases/fail", Role::Work, fail).about("Report attempts as failed.").query(
            "outgrew_bytes",
            "The memory of this worker, if that was too little. While a larger worker is there, the tasks wait for it and \
             lose no attempt.",
            whole_number(),
        ),
        Route::post("/v1/leases/release", Role::Work, release)
            .about("Return tasks to the queue without using up an attempt, also to sleep or wait for children.")
            .query("reason", "Why the tasks return unfinished, for their history.", text(limits::NAME_CHARS_MAX))
            .errors(&[UnknownQueue, QueueClosed, QueueFull]),
    ];
    all.map(|route| route.errors(&[UnknownTask, LeaseLost, MemoryFull]).only_writing()).into()
}

async fn heartbeat(call: AuthorizedCall, request: Heartbeats) -> ApiResult<TaskAnswers> {
    let queue = &call.server.queue;
    let duration_ms = request.duration_ms;
    let duration = Duration::from_millis(duration_ms);
    let claims = Claims::new(&call, &request.claims, |held| (held.task, held.token)).await?;
    if call.number_in_query("begins") == Some(1) {
        if request.claims.iter().any(|held| held.progress.is_some() || !held.steps.is_empty()) {
            return Err(invalid("a task that begins has neither progress nor steps").into());
        }
        return claims.respond(each(queue.begin(&claims.own, duration).await?));
    }
    if request.claims.iter().all(|held| held.progress.is_none() && held.steps.is_empty()) {
        return claims.respond(each(queue.heartbeat(&claims.own, duration).await?));
    }
    // Requests that are sent together share one write.
    let answers = join_all(claims.own.iter().zip(&request.claims).map(async |(claim, held)| {
        match held.progress.as_ref().map(|progress| progress.get().as_bytes()) {
            progress if !held.steps.is_empty() => {
                let then = AfterSave::Renew { duration_ms, progress: progress.map(Into::into) };
                save(queue, *claim, &held.steps, then).await
            }
            Some(progress) => queue.progress(*claim, progress, duration).await,
            None => Ok(queue.heartbeat(&[*claim], duration).await?.remove(0)?),
        }
    }));
    claims.respond(answers.await)
}

async fn complete(call: AuthorizedCall, request: Completions) -> ApiResult<TaskAnswers> {
    let claims = Claims::new(&call, &request.claims, |held| (held.task, held.token)).await?;
    combine(claims.complete(&call, request.claims).await?)
}

async fn fail(call: AuthorizedCall, request: Failures) -> ApiResult<TaskAnswers> {
    let queue = &call.server.queue;
    let claims = Claims::new(&call, &request.claims, |held| (held.task, held.token)).await?;
    claims.note_memory(&call, request.claims.iter().map(|held| held.memory_peak_bytes));
    let outgrown = match call.number_in_query("outgrew_bytes") {
        Some(bytes) => Some((bytes, Box::pin(KnownKinds::of(&call.server)).await)),
        None => None,
    };
    let answers = join_all(claims.own.iter().zip(&request.claims).map(async |(claim, held)| {
        let remark = Remark::default().memory_peak_bytes(held.memory_peak_bytes);
        let error = held.error.as_str();
        let retry = convert::retry(held.retry);
        if let Some((bytes, known)) = &outgrown
            && let Some(task) = queue.task(claim.task)
            && known.largest_bytes(&task.queue, &task.kind) > Some(*bytes)
        {
            let note = format!("{}{bytes}", hints::OUTGREW_STEP);
            let then = AfterSave::Release { delay_ms: OUTGROWN_PAUSE_MS, children: Vec::new() };
            // A worker that only reads the note of an earlier one has not started the task, and
            // reports no peak.
            let remark = remark.reason(error).unstarted(held.memory_peak_bytes.is_none());
            return queue
                .remarking([(claim.task, remark)])
                .save(*claim, &[(&note, b"null")], then)
                .await;
        }
        let queue = &queue.remarking([(claim.task, remark)]);
        if held.steps.is_empty() {
            return queue.fail(*claim, error, retry).await;
        }
        save(queue, *claim, &held.steps, AfterSave::Fail { error: error.into(), retry }).await
    }));
    claims.respond(answers.await)
}

async fn release(call: AuthorizedCall, request: Releases) -> ApiResult<TaskAnswers> {
    let queue = &call.server.queue;
    let claims = Claims::new(&call, &request.claims, |held| (held.task, held.token)).await?;
    claims.note_memory(&call, request.claims.iter().map(|held| held.memory_peak_bytes));
    let reason = call.text_in_query("reason").unwrap_or_default();
    let remark = |held: &Release| {
        let remark = Remark::default().memory_peak_bytes(held.memory_peak_bytes);
        (TaskId::new(held.task), remark.reason(&reason).unstarted(held.unstarted))
    };
    let is_unstarted = request.claims.iter().any(|held| held.unstarted);
    if request.claims.iter().all(|held| is_plain(held) && held.unstarted == is_unstarted) {
        let queue = &queue.remarking(request.claims.iter().map(remark));
        return claims.respond(each(give_back(queue, &claims.own, is_unstarted).await?));
    }
    request.claims.iter().try_for_each(|held| allow_children(&call, held))?;
    let answers = join_all(claims.own.iter().zip(request.claims).map(async |(claim, held)| {
        let queue = &queue.remarking([remark(&held)]);
        // If the task does not exist, send a plain release too, so that the queue reports the
        // refusal.
        let Some(parent) = queue.task(claim.task).filter(|_| !is_plain(&held)) else {
            return Ok(give_back(queue, &[*claim], held.unstarted).await?.remove(0)?);
        };
        let children = held.children.into_iter().map(move |(step, children)| {
            (
                step.into(),
                children.into_iter().map(|child| convert::child(child, &parent)).collect(),
            )
        });
        let then = AfterSave::Release {
            delay_ms: held.delay_ms.unwrap_or(0),
            children: children.collect(),
        };
        save(queue, *claim, &held.steps, then).await
    }));
    claims.respond(answers.await)
}

async fn give_back(
    queue: &DurableQueue,
    claims: &[Claim],
    is_unstarted: bool,
) -> Result<Answers, QueueError> {
    if is_unstarted { queue.decline(claims).await } else { queue.release(claims).await }
}

/// Whether a release only returns the task, without steps, children or a delay. A cluster accepts
/// such a release even during an upgrade.
fn is_plain(held: &Release) -> bool {
    held.steps.is_empty() && held.children.is_empty() && held.delay_ms.unwrap_or(0) == 0
}

/// A worker may add children to the queue of their parent, and to others only if it may add tasks.
/// The payload of a child must never reach a queue of commands.
fn allow_children(call: &AuthorizedCall, held: &Release) -> Result<(), Problem> {
    let own =
        call.server.queue.look(|table| Some(table.state_of(TaskId::new(held.task))?.0.clone()));
    let (Some(own), may_submit) = (own, call.caller.has(Role::Submit)) else { return Ok(()) };
    for (step, children) in &held.children {
        for child in children {
            let queue = child.queue.as_deref().unwrap_or(&own);
            labels::check(call, &own, &child.labels)?;
            if is_command_queue(queue) {
                return Err(invalid(format!(
                    "cannot save step {step:?}: a child cannot be a command"
                )));
            }
            if *queue != *own && !may_submit {
                return Err(forbidden(format!(
                    "cannot save step {step:?}: a child in another queue, {queue:?}, needs the role submit too"
                )));
            }
        }
    }
    Ok(())
}

async fn save(
    queue: &DurableQueue,
    claim: Claim,
    steps: &BTreeMap<String, Box<RawValue>>,
    then: AfterSave,
) -> Answer {
    let steps =
        Vec::from_iter(steps.iter().map(|(name, result)| (name.as_str(), result.get().as_bytes())));
    queue.save(claim, &steps, then).await
}

fn each(answers: Answers) -> impl Iterator<Item = Answer> {
    answers.into_iter().map(|answer| Ok(answer?))
}

/// The leases in a request.
pub(super) struct Claims {
    /// The claims that the worker has sent.
    sent: Vec<Claim>,
    /// The claims to pass to the queue. A claim on another caller's lease gets the token 0, which
    /// no lease has. So the queue refuses it, even if a lease with the guessed token begins at this
    /// moment.
    own: Vec<Claim>,
}

impl Claims {
    pub(super) async fn new<T>(
        call: &AuthorizedCall,
        sent: &[T],
        task_and_token: fn(&T) -> (u64, u64),
    ) -> ApiResult<Self> {
        let claim = |(task, token)| Claim { task: TaskId::new(task), token };
        let sent: Vec<_> = sent.iter().map(task_and_token).map(claim).collect();
        // A lease's token is the index of the log entry that granted it. If that happened through
        // another member, this one may be behind.
        if let Some(cluster) = call.server.cluster()
            && sent.iter().map(|claim| claim.token).max() > Some(cluster.index())
        {
            Box::pin(cluster.catch_up()).await?;
        }
        let caller = call.caller.lease_owner();
        let queue = &call.server.queue;
        let own = queue.look(|table| {
            sent.iter().map(|claim| restrict_to_owner(table, *claim, caller)).collect()
        });
        Ok(Self { sent, own })
    }

    pub(super) async fn complete(
        &self,
        call: &AuthorizedCall,
        completions: Vec<Completion>,
    ) -> ApiResult<Vec<TaskAnswer>> {
        self.note_memory(call, completions.iter().map(|held| held.memory_peak_bytes));
        let remark =
            |held: &Completion| Remark::default().memory_peak_bytes(held.memory_peak_bytes);
        let queue = call
            .server
            .queue
            .remarking(completions.iter().map(|it| (TaskId::new(it.task), remark(it))));
        let results = self.own.iter().zip(completions).map(|(claim, held)| {
            let result = held.result.map(|result| Box::<str>::from(result).into_string());
            (*claim, result.unwrap_or_default().into_bytes())
        });
        self.answers(each(queue.complete_all(results.collect()).await?))
    }

    /// Passes the memory peaks of valid leases to the metrics. Call it before the leases end, since
    /// their tasks may be gone afterwards.
    fn note_memory(&self, call: &AuthorizedCall, peaks: impl Iterator<Item = Option<u64>>) {
        let reported = self.own.iter().zip(peaks).filter_map(|(claim, peak)| Some((*claim, peak?)));
        let mut reported = reported.peekable();
        if reported.peek().is_none() {
            return;
        }
        let by_kind: Vec<_> = call.server.queue.look(|table| {
            reported
                .filter_map(|(claim, peak)| Some((table.kind_of(claim)?.clone(), peak)))
                .collect()
        });
        by_kind.iter().for_each(|(kind, peak)| call.server.peaks.note(kind, *peak));
    }

    pub(super) fn own(&self) -> &[Claim] {
        &self.own
    }

    pub(super) fn respond(
        &self,
        answers: impl IntoIterator<Item = Answer>,
    ) -> ApiResult<TaskAnswers> {
        combine(self.answers(answers)?)
    }

    /// Converts the queue's answers. An error that concerns one claim goes into that claim's
    /// answer; any other error fails the whole request.
    fn answers(&self, answers: impl IntoIterator<Item = Answer>) -> ApiResult<Vec<TaskAnswer>> {
        let answers =
            self.sent.iter().zip(answers).map(|(&Claim { task, token }, answer)| match answer {
                Ok(state) => Ok(convert::answer(task, Ok(state))),
                Err(QueueError::Refused(Refusal::LeaseLost { .. })) => {
                    Ok(convert::answer(task, Err(Refusal::LeaseLost { task, token })))
                }
                Err(
                    error @ (QueueError::Refused(_)
                    | QueueError::MemoryFull { .. }
                    | QueueError::NotUpgraded),
                ) => Ok(TaskAnswer {
                    task: task.get(),
                    state: None,
                    problem: Some(problems::of_queue(error)),
                }),
                Err(error) => Err(error.into()),
            });
        answers.collect()
    }
}

/// Returns `claim` if its lease belongs to `caller`, or to nobody because it was taken without an
/// access token, or if that lease has already ended its task's attempt. Otherwise returns a claim
/// that matches no lease.
fn restrict_to_owner(table: &Table, claim: Claim, caller: Option<u64>) -> Claim {
    let is_own = match table.lease_of(claim) {
        Some(lease) => lease.owner.is_none() || lease.owner == caller,
        // Workers may resend a result, in case the first response was lost.
        None => table.has_ended(claim),
    };
    if is_own { claim } else { Claim { token: 0, ..claim } }
}

#[cfg(test)]
mod tests {
    use tripod::queue::{LeaseRequest, NewTask};

    use super::*;

    #[tokio::test]
    async fn only_the_owner_of_a_lease_can_claim_it() {
        let directory = tempfile::tempdir().unwrap();
        let queue = DurableQueue::open(directory.path()).unwrap();
        let id = queue.enqueue(NewTask::new("default", "")).await.unwrap().id;
        let request = LeaseRequest::new(["default"], "one", Duration::from_secs(600)).owner(7);
        let claim = queue.lease(&request).await.unwrap().remove(0).claim;
        let counts = |claim: Claim, caller| {
            queue.look(|table| restrict_to_owner(table, claim, caller)) == claim
        };
        assert_eq!(
            [Some(7), Some(8), None].map(|caller| counts(claim, caller)),
            [true, false, false]
        );
        // A guess of the next lease is refused, even if that lease begins before the queue gets the
        // claim.
        for guess in [
            Claim { token: claim.token + 1, ..claim },
            Claim { task: TaskId::new(id.get() + 1), ..claim },
        ] {
            assert!(!counts(guess, Some(7)));
        }
        queue.complete(claim, "").await.unwrap();
        assert!(counts(claim, Some(8)), "a result can be resent");
    }
}
