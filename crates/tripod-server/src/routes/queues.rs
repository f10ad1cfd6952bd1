//! The routes for queues and schedules.

use std::sync::Arc;

use axum::http::{Method, StatusCode};
use serde_json::json;
use tripod::queue::DurableQueue;
use tripod_api::limits::QUEUE_CHARS_MAX;
use tripod_api::{
    Added, NewSchedule, Problem, ProblemKind, Queue, QueueSettings, Queues, ScheduleState,
    ScheduleStates,
};

use super::tasks;
use crate::access::tokens::Role;
use crate::commands::command_queue;
use crate::http::route::{AuthorizedCall, Route};
use crate::wire;

pub(crate) fn routes() -> Vec<Route> {
    const UNKNOWN: &[ProblemKind] = &[ProblemKind::UnknownQueue];
    let action = |path, answer: fn(AuthorizedCall) -> _, about| {
        named(Route::json(Method::POST, path, Role::Admin, answer)).about(about).errors(UNKNOWN)
    };
    vec![
        Route::json(Method::GET, "/v1/queues", Role::Read, list).about("List all queues."),
        named(Route::json(Method::GET, "/v1/queues/{name}", Role::Read, show))
            .about("Get a queue: its settings, and the number of tasks in each state.")
            .errors(UNKNOWN),
        named(Route::with_body(Method::PUT, "/v1/queues/{name}", Role::Admin, configure))
            .about("Change the settings of a queue; create it if it does not exist."),
        named(Route::json(Method::DELETE, "/v1/queues/{name}", Role::Admin, remove))
            .about("Remove a queue that has no tasks, not even ended ones.")
            .status(StatusCode::NO_CONTENT)
            .errors(&[ProblemKind::UnknownQueue, ProblemKind::QueueInUse]),
        action(
            "/v1/queues/{name}/pause",
            |call| switch(call, Switch::Pause(true)),
            "Pause a queue: it still accepts tasks, but starts none.",
        ),
        action(
            "/v1/queues/{name}/resume",
            |call| switch(call, Switch::Pause(false)),
            "Resume a paused queue.",
        ),
        action(
            "/v1/queues/{name}/close",
            |call| switch(call, Switch::Close(true)),
            "Close a queue: it accepts no new tasks, but finishes the existing ones.",
        ),
        action(
            "/v1/queues/{name}/open",
            |call| switch(call, Switch::Close(false)),
            "Reopen a closed queue.",
        ),
    ]
}

pub(crate) fn schedule_routes() -> Vec<Route> {
    let action = |path, answer: fn(AuthorizedCall) -> _, about| {
        named(Route::json(Method::POST, path, Role::Admin, answer))
            .about(about)
            .status(StatusCode::NO_CONTENT)
            .errors(&[ProblemKind::UnknownSchedule])
    };
    vec![
        action(
            "/v1/schedules/{name}/pause",
            |call| pause_schedule(call, true),
            "Pause a schedule: it skips its times, even if it is replaced.",
        ),
        action(
            "/v1/schedules/{name}/resume",
            |call| pause_schedule(call, false),
            "Resume a paused schedule.",
        ),
        Route::json(Method::GET, "/v1/schedules", Role::Read, schedules)
            .about("List all schedules, by name."),
        named(Route::with_body(Method::PUT, "/v1/schedules/{name}", Role::Admin, schedule))
            .about(
                "Add a task at each time of a cron expression; replaces a schedule of this name.",
            )
            .errors(&[
                ProblemKind::UnknownQueue,
                ProblemKind::UnknownSchedule,
                ProblemKind::MemoryFull,
            ]),
        named(Route::json(Method::POST, "/v1/schedules/{name}/run", Role::Submit, run_schedule))
            .about("Add the task of a schedule now; its next time stays the same.")
            .status(StatusCode::CREATED)
            .errors(&[
                ProblemKind::UnknownSchedule,
                ProblemKind::QueueClosed,
                ProblemKind::QueueFull,
                ProblemKind::MemoryFull,
            ]),
        named(Route::json(Method::DELETE, "/v1/schedules/{name}", Role::Admin, unschedule))
            .about("Remove a schedule; tasks that it has added stay.")
            .status(StatusCode::NO_CONTENT)
            .errors(&[ProblemKind::UnknownSchedule]),
    ]
}

fn named(route: Route) -> Route {
    let schema = json!({ "type": "string", "minLength": 1, "maxLength": QUEUE_CHARS_MAX });
    route.parameter("path", "name", "The name of the queue or schedule.", schema)
}

async fn list(call: AuthorizedCall) -> Result<Queues, Problem> {
    Ok(Queues { queues: call.server.queue.queues().iter().map(wire::queue).collect() })
}

async fn show(call: AuthorizedCall) -> Result<Queue, Problem> {
    find(&call.server.queue, call.path_parameter())
}

pub(crate) fn find(queue: &DurableQueue, name: &str) -> Result<Queue, Problem> {
    queue.look(|table| table.queue(name)).as_ref().map(wire::queue).ok_or_else(|| {
        let detail = format!("there is no queue {name:?}; `PUT /v1/queues/{name}` creates it");
        Problem::new(ProblemKind::UnknownQueue, detail)
    })
}

async fn configure(call: AuthorizedCall, settings: QueueSettings) -> Result<Queue, Problem> {
    command_queue::allow_change(&call.caller, call.path_parameter())?;
    let name: Arc<str> = call.path_parameter().into();
    let configured = call.server.queue.configure(Arc::clone(&name), wire::settings_in(&settings));
    configured.await.map_err(wire::problem)?;
    find(&call.server.queue, &name)
}

async fn remove(call: AuthorizedCall) -> Result<(), Problem> {
    command_queue::allow_change(&call.caller, call.path_parameter())?;
    let removed = call.server.queue.remove_queue(call.path_parameter()).await;
    removed.map_err(wire::problem)?;
    call.server.demands.forget(call.path_parameter());
    Ok(())
}

/// A change of a queue's state.
#[derive(Clone, Copy, Debug)]
enum Switch {
    Pause(bool),
    Close(bool),
}

async fn switch(call: AuthorizedCall, switch: Switch) -> Result<Queue, Problem> {
    command_queue::allow_change(&call.caller, call.path_parameter())?;
    let queue = &call.server.queue;
    let switched = match switch {
        Switch::Pause(paused) => queue.pause(call.path_parameter(), paused).await,
        Switch::Close(closed) => queue.close_queue(call.path_parameter(), closed).await,
    };
    switched.map_err(wire::problem)?;
    find(queue, call.path_parameter())
}

async fn schedules(call: AuthorizedCall) -> Result<ScheduleStates, Problem> {
    let schedules = call.server.queue.schedules();
    Ok(ScheduleStates { schedules: schedules.iter().map(wire::schedule).collect() })
}

async fn schedule(call: AuthorizedCall, new: NewSchedule) -> Result<ScheduleState, Problem> {
    let name = call.path_parameter();
    allow_schedule_change(&call, name)?;
    let task = tasks::accept_at(&call, new.task)?;
    let task = wire::new_task(&task);
    let next = call.server.queue.schedule(name, &new.cron, &new.zone, task).await;
    next.map_err(wire::problem)?;
    let stored =
        call.server.queue.look(|table| table.schedules().find(|known| *known.name == *name));
    let removed =
        || Problem::new(ProblemKind::UnknownSchedule, "another request has removed the schedule");
    stored.as_ref().map(wire::schedule).ok_or_else(removed)
}

/// Refuses to remove or replace a schedule of commands, unless the caller may add commands.
fn allow_schedule_change(call: &AuthorizedCall, schedule: &str) -> Result<(), Problem> {
    let queue = call.server.queue.look(|table| {
        table.schedules().find(|known| *known.name == *schedule).map(|known| known.queue)
    });
    queue.map_or(Ok(()), |queue| command_queue::allow_change(&call.caller, &queue))
}

async fn run_schedule(call: AuthorizedCall) -> Result<Added, Problem> {
    allow_schedule_change(&call, call.path_parameter())?;
    let added = call.server.queue.run_schedule(call.path_parameter()).await;
    let added = added.map_err(wire::problem)?;
    Ok(Added { id: added.id.get(), is_new: added.is_new })
}

async fn pause_schedule(call: AuthorizedCall, paused: bool) -> Result<(), Problem> {
    allow_schedule_change(&call, call.path_parameter())?;
    let changed = call.server.queue.pause_schedule(call.path_parameter(), paused).await;
    changed.map_err(wire::problem)
}

async fn unschedule(call: AuthorizedCall) -> Result<(), Problem> {
    allow_schedule_change(&call, call.path_parameter())?;
    let ended = call.server.queue.unschedule(call.path_parameter()).await;
    ended.map_err(wire::problem)
}
