//! The route by which workers declare the options and the schedules in their code.

use futures_util::future::join_all;
use tripod::queue::{self, QueueError};
use tripod_api::work::{Declared, Function, Functions};
use tripod_api::{NewTask, Problem, is_command_queue};

use crate::access::tokens::Role;
use crate::http::handler::{ApiResult, AuthorizedCall};
use crate::http::route::Route;
use crate::problems::invalid;
use crate::{convert, labels};

pub(crate) fn routes() -> Vec<Route> {
    let route = Route::post("/v1/functions", Role::Work, declare).about(
        "Declare the options and schedules of kinds of tasks. A worker does so before it leases tasks, and then every \
         15 s. The newest code that a running worker has decides.",
    );
    vec![route]
}

async fn declare(call: AuthorizedCall, request: Functions) -> ApiResult<Declared> {
    request.functions.iter().try_for_each(|function| check(&call, function))?;
    // Requests that are sent together share one write.
    let warnings = join_all(request.functions.iter().map(|it| declare_one(&call, it))).await;
    let mut declared = Declared::default();
    declared.warnings =
        warnings.into_iter().filter_map(Result::transpose).collect::<Result<_, _>>()?;
    Ok(declared)
}

fn kind_of(task: &NewTask) -> &str {
    task.kind.as_ref().unwrap_or(&task.queue)
}

fn check(
    call: &AuthorizedCall,
    Function { options, schedules, .. }: &Function,
) -> Result<(), Problem> {
    for task in schedules.values().map(|schedule| &schedule.task).chain([options]) {
        if is_command_queue(&task.queue) || task.command.is_some() {
            return Err(invalid("a function cannot be a command"));
        }
        if (&task.queue, kind_of(task)) != (&options.queue, kind_of(options)) {
            return Err(invalid(
                "the schedules of a function must add tasks of its own queue and kind",
            ));
        }
        labels::check(call, &task.queue, &task.labels)?;
    }
    Ok(())
}

/// Returns a warning unless all of the function applies.
async fn declare_one(
    call: &AuthorizedCall,
    function: &Function,
) -> Result<Option<String>, QueueError> {
    let queue = &call.server.queue;
    let (name, kind) = (&*function.options.queue, kind_of(&function.options));
    let changed_at = convert::time_from_api(function.changed_at.unwrap_or_default());
    let options = queue::Function::new(convert::new_task(&function.options.clone().into()))
        .code(&*function.code, changed_at);
    let whole = function.schedules.iter().fold(options.clone(), |all, (name, schedule)| {
        all.schedule(
            &**name,
            &schedule.cron,
            &schedule.zone,
            convert::new_task(&schedule.task.clone().into()),
        )
    });
    let has_schedules =
        queue.look(|table| table.declared_schedules().any(|it| (it.1, it.2) == (name, kind)));
    let obstacle = if (has_schedules || !function.schedules.is_empty())
        && !call.caller.has(Role::Submit)
    {
        "its schedules need a token with the role submit too".to_owned()
    } else {
        match queue.declare(vec![whole]).await {
            Ok(applies) if applies == [true] => {
                call.server.kinds.note_schedules(queue, function, None);
                return Ok(None);
            }
            Ok(_) => {
                return Ok(Some(format!(
                    "{kind} has the options and schedules of newer code; these apply once no worker with that code has \
                     run for a minute"
                )));
            }
            Err(
                error @ (QueueError::Refused(_)
                | QueueError::Recurrence(_)
                | QueueError::TooLarge { .. }),
            ) => error.to_string(),
            Err(error) => return Err(error),
        }
    };
    call.server.kinds.note_schedules(queue, function, Some(&obstacle));
    // A fault in a schedule must neither remove the schedules that work, nor cost a new function
    // its options.
    if !has_schedules {
        let _ = queue.declare(vec![options]).await;
    }
    Ok(Some(format!("cannot declare {kind}: {obstacle}")))
}
