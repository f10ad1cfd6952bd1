//! The routes that show the steps and family of a task, and the outcomes of its children and
//! dependencies.

use tripod::queue::{self, DurableQueue, EndInfo, TaskId, TaskInfo, TaskState};
use tripod_api::{Family, Outcome, Outcomes, QueryError, Step, Steps};

use super::tasks;
use crate::access::tokens::Role;
use crate::http::handler::{ApiResult, AuthorizedCall};
use crate::http::openapi::whole_number;
use crate::http::route::Route;
use crate::{convert, outline};

/// Once a page of outcomes has this length, the remaining outcomes are left for the next page.
const PAGE_BYTES: usize = 2 << 20;

/// The approximate length of an outcome without its result and error.
const OUTCOME_BYTES: usize = 50;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/tasks/{id}/steps", Role::Read, steps)
            .about("Get the parent of a task, and its saved steps with their results or children."),
        Route::get("/v1/tasks/{id}/family", Role::Read, family).about(
            "Outline the ancestors, steps and descendants of a task, however many there are.",
        ),
        Route::get("/v1/tasks/{id}/outcomes", Role::Read, outcomes)
            .about("List the results and errors of the dependencies and children of a task.")
            .query("cursor", "The `next` of the previous page.", whole_number()),
    ]
}

fn task_with_steps(call: &AuthorizedCall) -> ApiResult<(TaskInfo, Vec<queue::Step>)> {
    tasks::look_up(call, |table, id| Some((table.task(id)?, table.steps(id)?.to_vec())))
}

async fn steps(call: AuthorizedCall) -> ApiResult<Steps> {
    let (task, steps) = task_with_steps(&call)?;
    let steps = steps.iter().filter(|step| !step.is_note()).map(|step| Step {
        name: step.name.to_string(),
        saved_at: convert::time(step.saved_at),
        result: step.result().map(convert::json_or_null),
        children: step.result().is_none().then(|| step.children().map(TaskId::get).collect()),
    });
    Ok(Steps { parent: task.parent.map(TaskId::get), steps: steps.collect() })
}

async fn family(call: AuthorizedCall) -> ApiResult<Family> {
    let id = tasks::look_up(&call, |table, id| table.state_of(id).map(|_| id))?;
    tasks::search_off_thread(&call, move |queue| Ok(outline::family(queue, id))).await
}

async fn outcomes(call: AuthorizedCall) -> ApiResult<Outcomes> {
    let (cursor, (task, steps)) = (cursor(call.query())?, task_with_steps(&call)?);
    Ok(OutcomePage::read(&call.server.queue, &task.after, &steps, cursor).into_outcomes())
}

fn cursor(query: &str) -> Result<usize, QueryError> {
    match query.split_once('=').unwrap_or((query, "")) {
        ("", "") => Ok(0),
        ("cursor", value) => {
            value.parse().map_err(|_| QueryError::invalid("cursor", value, "write a whole number"))
        }
        (name, _) => Err(QueryError::Unknown { name: name.to_owned(), known: "cursor" }),
    }
}

/// A page of outcomes, whose texts are still shared with the table.
pub(super) struct OutcomePage<'a> {
    steps: &'a [queue::Step],
    found: Vec<TaskOutcome<'a>>,
    bytes: usize,
    next: Option<u64>,
}

struct TaskOutcome<'a> {
    /// The step that added this child; `None` for a dependency.
    step: Option<&'a str>,
    task: TaskId,
    outcome: Option<(TaskState, Option<EndInfo>)>,
}

impl<'a> OutcomePage<'a> {
    /// Reads the outcomes of the tasks in `after` and of the children in `steps`, without the first
    /// `cursor` of them.
    pub(super) fn read(
        queue: &DurableQueue,
        after: &[TaskId],
        steps: &'a [queue::Step],
        cursor: usize,
    ) -> Self {
        let children =
            steps.iter().flat_map(|step| step.children().map(|id| (Some(&*step.name), id)));
        let all = after.iter().map(|id| (None, *id)).chain(children);
        let mut page = Self { steps, found: Vec::new(), bytes: 0, next: None };
        for (place, (step, task)) in (0..).zip(all).skip(cursor) {
            if page.bytes >= PAGE_BYTES {
                page.next = Some(place);
                break;
            }
            let outcome = queue.look(|table| table.outcome(task));
            let end = outcome.as_ref().and_then(|(_, end)| end.as_ref());
            page.bytes += OUTCOME_BYTES + end.map_or(0, |end| end.result.len() + end.error.len());
            page.found.push(TaskOutcome { step, task, outcome });
        }
        page
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_last(&self) -> bool {
        self.next.is_none()
    }

    pub(super) fn into_outcomes(self) -> Outcomes {
        // List every step that has added children, even an empty list of them, so that the worker
        // sees that the step is done.
        let groups = self.steps.iter().filter(|step| step.result().is_none());
        let children = groups.map(|step| (step.name.to_string(), Vec::new())).collect();
        let mut all = Outcomes { inputs: Vec::new(), children, next: self.next };
        for found in self.found {
            let list = found.step.and_then(|step| all.children.get_mut(step));
            list.unwrap_or(&mut all.inputs).push(found.into_outcome());
        }
        all
    }
}

impl TaskOutcome<'_> {
    fn into_outcome(self) -> Outcome {
        let (result, error) = match &self.outcome {
            None => (None, Some("it is no longer kept".to_owned())),
            Some((_, None)) => (None, None),
            Some((TaskState::Succeeded, Some(end))) => {
                (Some(convert::json_or_null(&end.result)), None)
            }
            Some((state, Some(end))) if end.error.is_empty() => {
                (None, Some(format!("it is {state}")))
            }
            Some((_, Some(end))) => (None, Some(end.error.to_string())),
        };
        let state = self.outcome.map(|(state, _)| convert::state(state));
        Outcome { task: self.task.get(), state, result, error }
    }
}
