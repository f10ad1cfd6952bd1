//! The routes for schedules, which add a task at each time of a cron expression.

use axum::http::StatusCode;
use tripod::queue::ScheduleInfo;
use tripod_api::ProblemKind::{MemoryFull, QueueClosed, QueueFull, UnknownQueue, UnknownSchedule};
use tripod_api::{Added, GivenSchedule, LastRun, LastRuns, Problem, ScheduleState, ScheduleStates};

use super::tasks;
use crate::access::tokens::Role;
use crate::commands::command_queue;
use crate::http::handler::{ApiResult, AuthorizedCall};
use crate::http::route::Route;
use crate::{convert, outline};

pub(crate) fn routes() -> Vec<Route> {
    let change = |route: Route| route.status(StatusCode::NO_CONTENT).errors(&[UnknownSchedule]);
    vec![
        Route::get("/v1/schedules", Role::Read, list).about("List all schedules, by name."),
        Route::get("/v1/last-runs", Role::Read, last_runs)
            .about("List the newest task of each schedule."),
        Route::put("/v1/schedules/{name}", Role::Admin, set)
            .about(
                "Add a task at each time of a cron expression; replaces a schedule of this name.",
            )
            .errors(&[UnknownQueue, UnknownSchedule, MemoryFull]),
        change(Route::delete("/v1/schedules/{name}", Role::Admin, remove))
            .about("Remove a schedule; tasks that it has added stay."),
        change(Route::post("/v1/schedules/{name}/pause", Role::Admin, |call| pause(call, true)))
            .about("Pause a schedule: it skips its times, even if it is replaced."),
        change(Route::post("/v1/schedules/{name}/resume", Role::Admin, |call| pause(call, false)))
            .about("Resume a paused schedule."),
        Route::post("/v1/schedules/{name}/run", Role::Submit, run)
            .about("Add the task of a schedule now; its next time stays the same.")
            .status(StatusCode::CREATED)
            .errors(&[UnknownSchedule, QueueClosed, QueueFull, MemoryFull]),
    ]
}

fn find(call: &AuthorizedCall) -> Option<ScheduleInfo> {
    let name = call.path_parameter.as_str();
    call.server.queue.look(|table| table.schedules().find(|known| *known.name == *name))
}

/// The schedule that the path names. A schedule that adds commands can be changed only by a caller
/// who may add commands.
fn changeable(call: &AuthorizedCall) -> Result<&str, Problem> {
    if let Some(schedule) = find(call) {
        command_queue::allow_change(&call.caller, &schedule.queue)?;
    }
    Ok(&call.path_parameter)
}

async fn list(call: AuthorizedCall) -> ApiResult<ScheduleStates> {
    let schedules = call.server.queue.schedules();
    Ok(ScheduleStates { schedules: schedules.iter().map(convert::schedule).collect() })
}

async fn last_runs(call: AuthorizedCall) -> ApiResult<LastRuns> {
    let found = tasks::search_off_thread(&call, |queue| {
        let runs = queue.last_runs().into_iter().filter_map(|(name, id)| {
            Some(LastRun { schedule: name.to_string(), task: outline::task(&queue.task(id)?) })
        });
        Ok(LastRuns { runs: runs.collect() })
    });
    found.await
}

async fn set(call: AuthorizedCall, new: GivenSchedule) -> ApiResult<ScheduleState> {
    let name = changeable(&call)?;
    let task = convert::new_task(&tasks::accept(&call, new.task)?);
    call.server.queue.schedule(name, &new.cron, &new.zone, task).await?;
    let removed = || Problem::new(UnknownSchedule, "another request has removed the schedule");
    Ok(convert::schedule(&find(&call).ok_or_else(removed)?))
}

async fn run(call: AuthorizedCall) -> ApiResult<Added> {
    Ok(convert::added(&call.server.queue.run_schedule(changeable(&call)?).await?))
}

async fn pause(call: AuthorizedCall, paused: bool) -> ApiResult<()> {
    Ok(call.server.queue.pause_schedule(changeable(&call)?, paused).await?)
}

async fn remove(call: AuthorizedCall) -> ApiResult<()> {
    Ok(call.server.queue.unschedule(changeable(&call)?).await?)
}
