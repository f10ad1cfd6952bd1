//! The routes by which workers lease tasks.

use std::pin::pin;
use std::time::Duration;

use tripod::queue::{self, Step};
use tripod_api::work::{Lease, LeaseRequest, Leases, NextLeases, NextRequest};
use tripod_api::{ProblemKind, is_command_queue};

use super::reports::Claims;
use super::steps::OutcomePage;
use super::tasks::{WAIT_LONGEST, WAIT_MAX};
use crate::access::tokens::Role;
use crate::convert;
use crate::http::answer::LIST_BYTES_MAX;
use crate::http::handler::{ApiResult, AuthorizedCall};
use crate::http::input::ClientInput;
use crate::http::openapi::whole_number;
use crate::http::route::Route;
use crate::memory::busy;
use crate::problems::{invalid, unavailable};
use crate::server::Server;

/// A lease request that asks for more tasks than this is refused.
const TASKS_MAX: u32 = 1_000;

pub(crate) fn routes() -> Vec<Route> {
    let all = [
        Route::post("/v1/leases", Role::Work, lease)
            .about("Lease tasks; if there are none, wait up to `wait_ms` for one.")
            .errors(&[ProblemKind::UnknownQueue])
            // If the response is dropped, the queue releases the leases.
            .abortable(),
        Route::post("/v1/leases/next", Role::Work, next)
            .about(
                "Report tasks as succeeded and lease the next ones, with one write. After an error, \
                 the reports may have been saved; it is safe to send them again.",
            )
            .errors(&[ProblemKind::UnknownQueue])
            .abortable(),
    ];
    let with_query = |route: Route| {
        route
            .query("memory_bytes", "The most memory that this worker can give to a task.", whole_number())
            .query(
                "tentative",
                "With 1, the worker promises to send a heartbeat with `begins` before it runs a task that has a single \
                 attempt. If the lease of such a task ends before that, the task keeps its attempt.",
                whole_number(),
            )
    };
    all.map(with_query).map(Route::only_writing).into()
}

async fn lease(mut call: AuthorizedCall, request: LeaseRequest) -> ApiResult<Leases> {
    check(&request)?;
    // The memory of the body is not needed while waiting for tasks.
    call.memory = None;
    Ok(Leases { leases: wait_for_tasks(&call, &request).await? })
}

async fn next(mut call: AuthorizedCall, request: NextRequest) -> ApiResult<NextLeases> {
    check(&request.lease)?;
    let claims = Claims::new(&call, &request.complete, |held| (held.task, held.token)).await?;
    let memory = call.memory.take();
    let completed = pin!(async {
        let _memory = memory;
        if request.complete.is_empty() {
            return Ok(Vec::new());
        }
        claims.complete(&call, request.complete).await
    });
    // The results are saved even if no task can be leased, as when the server stops.
    let leased = pin!(async { Ok(wait_for_tasks(&call, &request.lease).await) });
    let (answers, leases) = tokio::try_join!(biased; completed, leased)?;
    Ok(NextLeases { answers, leases: leases? })
}

fn check(request: &LeaseRequest) -> ApiResult<()> {
    let wait = Duration::from_millis(request.wait_ms);
    if request.queues.is_empty() || !(1..=TASKS_MAX).contains(&request.tasks_max) || wait > WAIT_MAX
    {
        let detail =
            "give at least one of `queues`, `tasks_max` from 1 to 1000, and `wait_ms` up to 60000";
        return Err(invalid(detail).into());
    }
    if request.kinds.as_ref().is_some_and(Vec::is_empty) {
        return Err(invalid("`kinds` is empty; name at least one, or leave it out for all").into());
    }
    if request.queues.iter().any(|queue| is_command_queue(queue)) {
        return Err(invalid("the queue `commands` is reserved for the server itself").into());
    }
    Ok(())
}

async fn wait_for_tasks(call: &AuthorizedCall, request: &LeaseRequest) -> ApiResult<Vec<Lease>> {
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
    if let Some(kinds) = &request.kinds {
        wanted = wanted.kinds(kinds.iter().map(String::as_str));
    }
    if call.number_in_query("tentative") == Some(1) {
        wanted = wanted.tentative();
    }
    let queue = &call.server.queue;
    call.server.roster.record_request(request);
    let _waiting = call.server.demands.begin(queue, request);
    let _asking = call.server.kinds.begin(queue, request, call.number_in_query("memory_bytes"));
    // Try without waiting first, so that a ready task is granted even if the wait would end at
    // once. That happens if the wait is short, or if the client has closed its sending half after
    // the request.
    let mut leases = queue.try_lease(&wanted).await?;
    if leases.is_empty() && !wait.is_zero() {
        let input: &ClientInput = call.head.extensions.get().expect("the route is abortable");
        // Boxed, since it is large, and every request would copy it.
        let sleep = Box::pin(call.server.sleep_while_connected(wait.min(WAIT_LONGEST)));
        tokio::select! {
            biased;
            () = input.ended() => {}
            granted = queue.lease(&wanted) => leases = granted?,
            slept = sleep => slept?,
        }
    }
    deliver(&call.server, leases).await
}

/// Converts the leases that fit in one response and in the memory for responses, and releases the
/// others.
async fn deliver(server: &Server, leases: Vec<queue::Lease>) -> ApiResult<Vec<Lease>> {
    let mut fitting = Vec::new();
    let mut all_bytes = 0;
    for lease in &leases {
        let page = Some(OutcomePage::read(&server.queue, &lease.task.after, &lease.steps, 0))
            .filter(OutcomePage::is_last);
        all_bytes += lease.task.payload.len() + page.as_ref().map_or(0, OutcomePage::bytes);
        all_bytes += lease.steps.iter().map(Step::bytes).sum::<usize>();
        // Each lease is in memory twice while the response is built: as a value and as JSON text.
        if (all_bytes > LIST_BYTES_MAX && !fitting.is_empty())
            || !server.memory.has_room(2 * all_bytes)
        {
            break;
        }
        fitting.push((lease, page));
    }
    let rest = Vec::from_iter(leases[fitting.len()..].iter().map(|lease| lease.claim));
    if !rest.is_empty() {
        server.queue.decline(&rest).await?;
        if fitting.is_empty() {
            return Err(busy().into());
        }
    }
    Ok(fitting
        .into_iter()
        .map(|(lease, page)| convert::lease(lease, page.map(OutcomePage::into_outcomes)))
        .collect())
}
