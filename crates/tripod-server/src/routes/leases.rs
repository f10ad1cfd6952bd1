//! The routes for workers: lease tasks, extend leases, and report results.
//!
//! The token of a lease is easy to guess: it only grows, and events show it. So a lease also has an
//! owner, the access token or the socket that took it, and requests of other clients are refused.

use std::time::Duration;

use futures_util::future::join_all;
use tripod::queue::{self, Answers, Claim, QueueError, Refusal, Table, TaskId};
use tripod_api::{
    Completion, Completions, Failures, Heartbeats, LeaseRequest, Leases, NextLeases, NextRequest,
    ProblemKind, Releases, TaskAnswer, TaskAnswers, is_command_queue,
};

use super::tasks::{WAIT_LONGEST, WAIT_MAX, combine};
use crate::access::tokens::Role;
use crate::http::answer::split_off_rest;
use crate::http::handler::{ApiResult, AuthorizedCall};
use crate::http::route::Route;
use crate::memory::busy;
use crate::problems::{invalid, unavailable};
use crate::server::Server;
use crate::wire;

/// The maximum number of tasks in a lease request.
const TASKS_MAX: u32 = 1_000;

pub(crate) fn routes() -> Vec<Route> {
    const CLAIM_ERRORS: &[ProblemKind] = &[ProblemKind::UnknownTask, ProblemKind::LeaseLost];
    let all = [
        Route::post("/v1/leases", Role::Work, lease)
            .about("Lease tasks; if there are none, wait up to `wait_ms` for one.")
            .errors(&[ProblemKind::UnknownQueue])
            // If the response is dropped, the queue releases the leases.
            .abortable(),
        Route::post("/v1/leases/heartbeat", Role::Work, heartbeat)
            .about("Extend leases; the state `stopping` asks the worker to stop.")
            .errors(CLAIM_ERRORS),
        Route::post("/v1/leases/complete", Role::Work, complete)
            .about("Report tasks as succeeded.")
            .errors(CLAIM_ERRORS),
        Route::post("/v1/leases/next", Role::Work, next)
            .about(
                "Report tasks as succeeded and lease the next ones, with one write. After an error, \
                 the reports may have been saved; it is safe to send them again.",
            )
            .errors(&[ProblemKind::UnknownQueue])
            .abortable(),
        Route::post("/v1/leases/fail", Role::Work, fail)
            .about("Report attempts as failed.")
            .errors(CLAIM_ERRORS),
        Route::post("/v1/leases/release", Role::Work, release)
            .about("Return tasks to the queue, without using up an attempt.")
            .errors(CLAIM_ERRORS),
    ];
    all.map(Route::only_writing).into()
}

async fn lease(mut call: AuthorizedCall, request: LeaseRequest) -> ApiResult<Leases> {
    check(&request)?;
    // The memory of the body is not needed while waiting for tasks.
    call.memory = None;
    let leases = wait_for_tasks(&call, &request).await?;
    Ok(Leases { leases: leases.iter().map(wire::lease).collect() })
}

async fn next(mut call: AuthorizedCall, request: NextRequest) -> ApiResult<NextLeases> {
    check(&request.lease)?;
    let claims = Claims::new(&call, &request.complete, |held| (held.task, held.token)).await?;
    let memory = call.memory.take();
    let completed = async {
        let _memory = memory;
        if claims.own.is_empty() {
            return Ok(Vec::new());
        }
        claims.answers(vec![call.server.queue.complete_all(claims.results(request.complete)).await])
    };
    // The results are saved even if no task can be leased, as when the server stops.
    let leased = async { Ok(wait_for_tasks(&call, &request.lease).await) };
    let (answers, leases) = tokio::try_join!(biased; completed, leased)?;
    Ok(NextLeases { answers, leases: leases?.iter().map(wire::lease).collect() })
}

fn check(request: &LeaseRequest) -> ApiResult<()> {
    let wait = Duration::from_millis(request.wait_ms);
    if request.queues.is_empty() || !(1..=TASKS_MAX).contains(&request.tasks_max) || wait > WAIT_MAX
    {
        let detail =
            "give at least one of `queues`, `tasks_max` from 1 to 1000, and `wait_ms` up to 60000";
        return Err(invalid(detail).into());
    }
    if request.queues.iter().any(|queue| is_command_queue(queue)) {
        return Err(invalid("the queue `commands` is reserved for the server itself").into());
    }
    Ok(())
}

async fn wait_for_tasks(
    call: &AuthorizedCall,
    request: &LeaseRequest,
) -> ApiResult<Vec<queue::Lease>> {
    if call.server.is_stopping() {
        return Err(unavailable("the server is stopping; retry later").into());
    }
    let wait = Duration::from_millis(request.wait_ms);
    let duration = Duration::from_millis(request.duration_ms);
    let queues = request.queues.iter().map(String::as_str);
    let mut wanted =
        queue::LeaseRequest::new(queues, &*request.worker, duration).tasks_max(request.tasks_max);
    if let Some(owner) = call.caller.lease_owner() {
        wanted = wanted.owner(owner);
    }
    let queue = &call.server.queue;
    let _waiting = call.server.demands.begin(queue, request);
    // A cluster may take longer than a short wait to grant a task that is ready.
    let at_once = if wait.is_zero() || call.server.membership.is_some() {
        queue.try_lease(&wanted).await
    } else {
        Ok(Vec::new())
    };
    let leases = if wait.is_zero() || !at_once.as_ref().is_ok_and(Vec::is_empty) {
        at_once
    } else {
        tokio::select! {
            biased;
            leases = queue.lease(&wanted) => leases,
            slept = call.server.sleep_while_connected(wait.min(WAIT_LONGEST)) => slept.map(|()| Ok(Vec::new()))?,
        }
    };
    release_excess(&call.server, leases?).await
}

/// Releases the leases whose payloads do not fit in one response or in the memory for responses.
async fn release_excess(
    server: &Server,
    mut leases: Vec<queue::Lease>,
) -> ApiResult<Vec<queue::Lease>> {
    let payload_bytes = |lease: &queue::Lease| lease.task.payload.len();
    // The response contains two copies of each payload: the value and its text.
    let has_room = |leases: &[queue::Lease]| {
        server.memory.has_room(2 * leases.iter().map(payload_bytes).sum::<usize>())
    };
    let mut rest = split_off_rest(&mut leases, payload_bytes);
    while !has_room(&leases) {
        rest.extend(leases.split_off(leases.len() / 2));
    }
    let is_busy = leases.is_empty() && !rest.is_empty();
    if !rest.is_empty() {
        let claims: Vec<_> = rest.iter().map(|lease| lease.claim).collect();
        server.queue.release(&claims).await?;
    }
    if is_busy { Err(busy().into()) } else { Ok(leases) }
}

async fn heartbeat(call: AuthorizedCall, request: Heartbeats) -> ApiResult<TaskAnswers> {
    let duration = Duration::from_millis(request.duration_ms);
    let queue = &call.server.queue;
    let claims = Claims::new(&call, &request.claims, |held| (held.task, held.token)).await?;
    if request.claims.iter().all(|held| held.progress.is_none()) {
        return claims.respond(vec![queue.heartbeat(&claims.own, duration).await]);
    }
    // Requests that are sent together share one write.
    let answers = join_all(claims.own.iter().zip(&request.claims).map(async |(claim, held)| {
        match &held.progress {
            Some(progress) => as_list(queue.progress(*claim, progress.get(), duration).await),
            None => queue.heartbeat(&[*claim], duration).await,
        }
    }));
    claims.respond(answers.await)
}

async fn complete(call: AuthorizedCall, request: Completions) -> ApiResult<TaskAnswers> {
    let claims = Claims::new(&call, &request.claims, |held| (held.task, held.token)).await?;
    claims.respond(vec![call.server.queue.complete_all(claims.results(request.claims)).await])
}

async fn fail(call: AuthorizedCall, request: Failures) -> ApiResult<TaskAnswers> {
    let queue = &call.server.queue;
    let claims = Claims::new(&call, &request.claims, |held| (held.task, held.token)).await?;
    let answers = join_all(claims.own.iter().zip(&request.claims).map(async |(claim, held)| {
        as_list(queue.fail(*claim, &held.error, wire::retry(held.retry)).await)
    }));
    claims.respond(answers.await)
}

async fn release(call: AuthorizedCall, request: Releases) -> ApiResult<TaskAnswers> {
    let claims = Claims::new(&call, &request.claims, |held| (held.task, held.token)).await?;
    claims.respond(vec![call.server.queue.release(&claims.own).await])
}

/// The leases in a request.
struct Claims {
    /// The claims that the worker has sent.
    sent: Vec<Claim>,
    /// The claims for the queue. Leases of other callers have the token 0, which no lease has, so
    /// the queue refuses them even if a guessed lease begins at this moment.
    own: Vec<Claim>,
}

impl Claims {
    async fn new<T>(
        call: &AuthorizedCall,
        sent: &[T],
        task_and_token: fn(&T) -> (u64, u64),
    ) -> ApiResult<Self> {
        let claim = |(task, token)| Claim { task: TaskId::new(task), token };
        let sent: Vec<_> = sent.iter().map(task_and_token).map(claim).collect();
        // A lease's token is the index of the log entry that granted it. If that happened through another member, this
        // one may be behind.
        if let Some(cluster) = call.server.cluster()
            && sent.iter().map(|claim| claim.token).max() > Some(cluster.index())
        {
            cluster.catch_up().await?;
        }
        let caller = call.caller.lease_owner();
        let queue = &call.server.queue;
        let own = queue.look(|table| {
            sent.iter().map(|claim| restrict_to_owner(table, *claim, caller)).collect()
        });
        Ok(Self { sent, own })
    }

    fn results(&self, completions: Vec<Completion>) -> Vec<(Claim, Vec<u8>)> {
        let results = self.own.iter().zip(completions).map(|(claim, held)| {
            let result = held.result.map(|result| Box::<str>::from(result).into_string());
            (*claim, result.unwrap_or_default().into_bytes())
        });
        results.collect()
    }

    fn respond(&self, answers: Vec<Result<Answers, QueueError>>) -> ApiResult<TaskAnswers> {
        combine(self.answers(answers)?)
    }

    fn answers(&self, answers: Vec<Result<Answers, QueueError>>) -> ApiResult<Vec<TaskAnswer>> {
        let answers: Result<Vec<_>, _> = answers.into_iter().collect();
        let answers = answers?.into_iter().flatten();
        let answers = self.sent.iter().zip(answers).map(|(claim, answer)| {
            let answer = answer.map_err(|refusal| match refusal {
                Refusal::LeaseLost { task, .. } => Refusal::LeaseLost { task, token: claim.token },
                other => other,
            });
            wire::answer(claim.task, answer)
        });
        Ok(answers.collect())
    }
}

/// Returns `claim` if its lease belongs to `caller`, or to nobody because it was taken without an
/// access token. Otherwise returns a claim that matches no lease.
fn restrict_to_owner(table: &Table, claim: Claim, caller: Option<u64>) -> Claim {
    let is_own = match table.lease_of(claim) {
        Some(lease) => lease.owner.is_none() || lease.owner == caller,
        // Workers may resend a result, in case the first response was lost.
        None => table.has_ended(claim),
    };
    if is_own { claim } else { Claim { token: 0, ..claim } }
}

/// Converts the result for one task to a list of results.
fn as_list(answer: Result<queue::TaskState, QueueError>) -> Result<Answers, QueueError> {
    match answer {
        Ok(state) => Ok(vec![Ok(state)]),
        Err(QueueError::Refused(refusal)) => Ok(vec![Err(refusal)]),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use tripod::queue::{DurableQueue, LeaseRequest, NewTask};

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
        // A guess of the next lease is refused, even if that lease begins before the queue gets the claim.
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
