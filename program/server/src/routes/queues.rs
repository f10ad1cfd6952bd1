//! The routes for queues.

use axum::http::StatusCode;
use tripod::queue::{DurableQueue, QueueInfo};
use tripod_api::ProblemKind::{QueueInUse, UnknownQueue};
use tripod_api::{Policy, Problem, QueueSettings, QueueState, QueueStates};

use super::policy;
use crate::access::tokens::Role;
use crate::commands::command_queue;
use crate::convert;
use crate::http::handler::{ApiResult, AuthorizedCall};
use crate::http::route::Route;
use crate::worker;

pub(crate) fn routes() -> Vec<Route> {
    let existing = |route: Route| route.errors(&[UnknownQueue]);
    vec![
        Route::get("/v1/queues", Role::Read, list).about("List all queues."),
        existing(Route::get("/v1/queues/{name}", Role::Read, show))
            .about("Get a queue: its settings, and the number of tasks in each state."),
        Route::put("/v1/queues/{name}", Role::Admin, configure).about(
            "Change the settings of a queue; create it if it does not exist. Its policy stays.",
        ),
        existing(Route::put("/v1/queues/{name}/policy", Role::Admin, set_policy))
            .about("Set whether keys take turns, and who gets notices of dead and late tasks."),
        existing(Route::delete("/v1/queues/{name}", Role::Admin, remove))
            .about("Remove a queue that has no tasks, not even ended ones.")
            .status(StatusCode::NO_CONTENT)
            .errors(&[QueueInUse]),
        existing(Route::post("/v1/queues/{name}/pause", Role::Admin, |call| pause(call, true)))
            .about("Pause a queue: it still accepts tasks, but starts none."),
        existing(Route::post("/v1/queues/{name}/resume", Role::Admin, |call| pause(call, false)))
            .about("Resume a paused queue."),
        existing(Route::post("/v1/queues/{name}/close", Role::Admin, |call| close(call, true)))
            .about("Close a queue: it accepts no new tasks, but finishes the existing ones."),
        existing(Route::post("/v1/queues/{name}/open", Role::Admin, |call| close(call, false)))
            .about("Reopen a closed queue."),
    ]
}

async fn list(call: AuthorizedCall) -> ApiResult<QueueStates> {
    let queues = call.server.queue.queues();
    let mut queues = Vec::from_iter(queues.iter().map(|info| state(&call, info)));
    for state in &mut queues {
        worker::count_waiting_commands(&call.server, &mut state.queue).await;
    }
    Ok(QueueStates { queues })
}

async fn show(call: AuthorizedCall) -> ApiResult<QueueState> {
    let mut state = state(&call, &find(&call.server.queue, &call.path_parameter)?);
    worker::count_waiting_commands(&call.server, &mut state.queue).await;
    Ok(state)
}

fn state(call: &AuthorizedCall, info: &QueueInfo) -> QueueState {
    QueueState { queue: convert::queue(info), policy: policy::show(&call.caller, &info.policy) }
}

pub(crate) fn find(queue: &DurableQueue, name: &str) -> Result<QueueInfo, Problem> {
    queue.look(|table| table.queue(name)).ok_or_else(|| {
        let detail = format!("there is no queue {name:?}; `PUT /v1/queues/{name}` creates it");
        Problem::new(UnknownQueue, detail)
    })
}

/// The queue that the path names, if the caller may change it.
fn changeable(call: &AuthorizedCall) -> Result<&str, Problem> {
    command_queue::allow_change(&call.caller, &call.path_parameter)?;
    Ok(&call.path_parameter)
}

async fn configure(call: AuthorizedCall, settings: QueueSettings) -> ApiResult<QueueState> {
    call.server.queue.configure(changeable(&call)?, convert::settings_from_api(&settings)).await?;
    show(call).await
}

async fn set_policy(call: AuthorizedCall, new: Policy) -> ApiResult<QueueState> {
    let old = find(&call.server.queue, changeable(&call)?)?;
    call.server.queue.set_policy(old.name, policy::accept(&call, &old.policy, new)?).await?;
    show(call).await
}

async fn remove(call: AuthorizedCall) -> ApiResult<()> {
    call.server.queue.remove_queue(changeable(&call)?).await?;
    call.server.demands.forget(&call.path_parameter);
    call.server.kinds.forget(&call.path_parameter);
    Ok(())
}

async fn pause(call: AuthorizedCall, paused: bool) -> ApiResult<QueueState> {
    call.server.queue.pause(changeable(&call)?, paused).await?;
    show(call).await
}

async fn close(call: AuthorizedCall, closed: bool) -> ApiResult<QueueState> {
    call.server.queue.close_queue(changeable(&call)?, closed).await?;
    show(call).await
}
