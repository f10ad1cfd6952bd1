//! The route that lists which workers ask for tasks, at this server and at the other members.

use futures_util::future::join_all;
use tripod_api::Workers;

use crate::access::tokens::Role;
use crate::demand::{WORKERS_MAX, add_busy};
use crate::http::handler::{ApiResult, AuthorizedCall};
use crate::http::route::Route;
use crate::members::transport::Topic;
use crate::server::Server;

pub(crate) fn routes() -> Vec<Route> {
    let route = Route::get("/v1/workers", Role::Read, list)
        .about("List the queues that workers have asked for tasks.");
    vec![route]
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
