//! The routes for the dashboard: counts of tasks, running commands, and live metrics.
//!
//! The files of the dashboard need no token, so that the page can load and then ask for one.

use std::time::SystemTime;

use axum::Router;
use axum::body::Body;
use axum::response::Response;
use futures_util::StreamExt;
use tripod::metrics::http::{self, SUBSCRIBERS_MAX};
use tripod::queue::{self, Summary as QueueSummary};
use tripod_api::{ErrorCount, ProblemKind, ReasonCount, StateCounts, Summary, Workload};
use tripod_dashboard::Host;

use super::tasks::{self, search_off_thread};
use super::why;
use crate::access::tokens::Role;
use crate::convert;
use crate::http::answer::BYTES;
use crate::http::handler::{ApiResult, AuthorizedCall};
use crate::http::route::Route;
use crate::problems::unavailable;

const ERRORS_MAX: usize = 20;

/// With more waiting commands than this, the response has no estimate of when all will be done.
const ESTIMATED_MAX: usize = 20_000;

pub(crate) fn files() -> Router {
    tripod_dashboard::router(Host { has_tasks: true, has_queries: true, has_run: false })
}

pub(crate) fn routes() -> Vec<Route> {
    vec![
        tasks::with_filter(Route::get("/v1/tasks/summary", Role::Read, summary))
            .about("Count the tasks that match, by state, by error and by what they wait for.")
            .errors(&[ProblemKind::UnknownQueue]),
        Route::get("/v1/commands", Role::Read, commands)
            .about("List the running commands, and estimate when all will be done."),
        Route::raw("/metrics/live", Some(Role::Read), BYTES, live)
            .about(
                "Stream the changes of all metrics, for dashboards; `docs/formats` has the format.",
            )
            .errors(&[ProblemKind::Unavailable]),
    ]
}

async fn commands(call: AuthorizedCall) -> ApiResult<Workload> {
    let own = call.server.command_queue();
    let states = vec![queue::TaskState::Queued, queue::TaskState::Blocked];
    let filter =
        queue::Filter { queue: Some(own.as_str().into()), states, ..queue::Filter::default() };
    let waiting =
        search_off_thread(&call, move |queue| queue.tasks(&filter, None, ESTIMATED_MAX)).await?;
    let is_paused =
        call.server.queue.look(|table| table.queue(&own).is_some_and(|queue| queue.paused));
    let now = SystemTime::now().into();
    let due = waiting.tasks.into_iter().filter(|task| !is_paused && task.run_at <= now);
    let mut workload = call.server.commands.workload(due.map(|task| task.kind).collect()).await;
    workload.left.take_if(|_| waiting.next.is_some());
    Ok(workload)
}

async fn summary(call: AuthorizedCall) -> ApiResult<Summary> {
    let search = tasks::search_of(&call)?;
    Ok(to_api(
        &search_off_thread(&call, move |queue| queue.summary(&search, ERRORS_MAX + 1)).await?,
    ))
}

fn to_api(found: &QueueSummary) -> Summary {
    let error = |count: &queue::ErrorCount| ErrorCount {
        error: count.error.to_string(),
        tasks: count.tasks,
        latest: count.latest.get(),
        latest_at: convert::time(count.latest_at),
    };
    let reason = |&(obstacle, tasks)| ReasonCount { reason: why::kind(obstacle), tasks };
    Summary {
        counts: StateCounts::new(|state| found.count(convert::state_from_api(state))),
        errors: found.errors.iter().take(ERRORS_MAX).map(error).collect(),
        has_more_errors: found.errors.len() > ERRORS_MAX,
        reasons: found.obstacles.iter().map(reason).collect(),
    }
}

async fn live(call: AuthorizedCall) -> ApiResult<Response> {
    let sampler = call.server.history()?.sampler();
    let sampler = sampler.ok_or_else(|| unavailable("the server is stopping"))?;
    if sampler.subscriber_count() >= SUBSCRIBERS_MAX {
        return Err(
            unavailable(format!("{SUBSCRIBERS_MAX} clients follow the metrics already")).into()
        );
    }
    let stopping = call.server.shutdown.clone().cancelled_owned();
    let until_stop = |body: Body| Body::from_stream(body.into_data_stream().take_until(stopping));
    Ok(http::follow(&sampler).map(until_stop))
}
