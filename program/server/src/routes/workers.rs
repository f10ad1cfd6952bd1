//! The routes that list the workers of this server and of the other members, and the queues that
//! they ask for.

use futures_util::future::join_all;
use tripod_api::work::WorkerStatus;
use tripod_api::{WorkerStates, Workers};

use crate::access::tokens::Role;
use crate::demand::{WORKERS_MAX, add_busy};
use crate::http::handler::{ApiResult, AuthorizedCall};
use crate::http::route::Route;
use crate::members::transport::Topic;
use crate::roster;
use crate::server::Server;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/workers", Role::Read, list)
            .about("List the queues that workers have asked for tasks."),
        Route::get("/v1/workers/status", Role::Read, states)
            .about("List the workers, with their memory and tasks."),
        Route::post("/v1/workers/status", Role::Work, tell)
            .about("Tell the memory of a worker, for that list.")
            .only_writing(),
    ]
}

async fn tell(call: AuthorizedCall, status: WorkerStatus) -> ApiResult<WorkerStatus> {
    call.server.roster.record_status(&status);
    Ok(status)
}

async fn states(call: AuthorizedCall) -> ApiResult<WorkerStates> {
    let mut all = call.server.roster.list();
    if let Some(membership) = &call.server.membership {
        let others = membership.working_others();
        let answers =
            join_all(others.iter().map(|it| membership.ask(it, Topic::Roster, b""))).await;
        let lists =
            answers.iter().flatten().filter_map(|answer| serde_json::from_slice(answer).ok());
        lists.for_each(|other| roster::merge(&mut all, other));
    }
    call.server.queue.look(|table| roster::add_tasks(&mut all, table));
    let mut states = WorkerStates::default();
    states.workers.extend(all.into_values());
    Ok(states)
}

async fn list(call: AuthorizedCall) -> ApiResult<Workers> {
    let mut all = all(&call.server).await;
    call.server.queue.look(|table| add_busy(&mut all, table));
    Ok(all)
}

/// The demand at this server and at the other members of its cluster, combined.
pub(crate) async fn all(server: &Server) -> Workers {
    let mut all = server.demands.list();
    let Some(membership) = &server.membership else { return all };
    let others = membership.working_others();
    let answers =
        join_all(others.iter().map(|other| membership.ask(other, Topic::Workers, b""))).await;
    for other in
        answers.iter().flatten().filter_map(|answer| serde_json::from_slice::<Workers>(answer).ok())
    {
        all.since = all.since.max(other.since);
        all.queues.extend(other.queues);
    }
    all.queues
        .sort_by(|one, other| one.queue.cmp(&other.queue).then(other.asked_at.cmp(&one.asked_at)));
    all.queues.dedup_by(|earlier, latest| {
        let is_same = earlier.queue == latest.queue;
        if is_same {
            latest.waiting += earlier.waiting;
            earlier.workers.retain(|worker| !latest.workers.contains(worker));
            latest.workers.append(&mut earlier.workers);
            latest.workers.truncate(WORKERS_MAX);
        }
        is_same
    });
    all
}
