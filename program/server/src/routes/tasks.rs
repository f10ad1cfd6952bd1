//! The routes for tasks: add, list, show and change them.

use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use axum::http::{HeaderMap, HeaderName, StatusCode};
use serde_json::json;
use tripod::queue::{self, DurableQueue, QueueError, Table, TaskId, TaskInfo, Timestamp};
use tripod_api::{
    Added, AddedTasks, BulkAction, COMMAND_QUEUE, GivenSubmission, GivenTask, NewTask, Problem,
    ProblemKind, QueryError, Rescheduling, Selection, Task, TaskAnswer, TaskAnswers, TaskList,
    TaskQuery, is_command_queue, limits,
};

use crate::access::tokens::Role;
use crate::commands::command_queue;
use crate::convert;
use crate::http::answer::split_off_rest;
use crate::http::handler::{ApiResult, AuthorizedCall};
use crate::http::openapi::{text, whole_number};
use crate::http::route::Route;
use crate::problems::{invalid, malformed, unavailable};
use crate::{labels, outline, worker};

/// The default number of tasks in a list.
const LIMIT: u32 = 100;
/// A request that asks for a list of more tasks than this is refused.
const LIMIT_MAX: u32 = 1_000;

/// How long a request waits by default. This is shorter than the timeouts of usual proxies.
const WAIT: Duration = Duration::from_secs(30);
/// The longest wait that a request may ask for. A request for a longer wait is refused.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(60);

/// The longest time that a request really waits, even if it asks for more. Proxies such as nginx
/// give up after a minute by default.
pub(crate) const WAIT_LONGEST: Duration = Duration::from_secs(55);

const IDEMPOTENCY_KEY: &str = "Idempotency-Key";
static IDEMPOTENCY_HEADER: HeaderName = HeaderName::from_static("idempotency-key");

/// The path to add and list tasks.
const PATH: &str = "/v1/tasks";

/// For this long, a request that repeats an `Idempotency-Key` adds no second task.
const IDEMPOTENCY_WINDOW: Duration = Duration::from_secs(24 * 60 * 60);

pub(crate) fn routes() -> Vec<Route> {
    use ProblemKind::{MemoryFull, QueueClosed, QueueFull, UnknownQueue, UnknownTask, WrongState};
    let limit = json!({ "type": "integer", "minimum": 1, "maximum": LIMIT_MAX });
    let bulk = |route| with_filter(route).errors(&[UnknownQueue, UnknownTask, WrongState]);
    let action = |path, action| {
        bulk(Route::post(path, Role::Submit, move |call, all| change(call, all, action)))
    };
    vec![
        Route::post(PATH, Role::Submit, add)
            .about("Add a task, or several: all or none.")
            .status(StatusCode::CREATED)
            .only_writing()
            .parameter(
                "header",
                IDEMPOTENCY_KEY,
                "Makes it safe to resend a request: within a day, the same key in the same queue \
                 returns the existing task.",
                json!({ "type": "string", "minLength": 1, "maxLength": 255 }),
            )
            .errors(&[UnknownQueue, UnknownTask, WrongState, QueueClosed, QueueFull, MemoryFull]),
        with_filter(Route::get(PATH, Role::Read, list))
            .about("List tasks, newest first.")
            .query("limit", "The maximum number of tasks; default: 100.", limit)
            .query("cursor", "The `next` of the previous page.", whole_number())
            .errors(&[UnknownQueue]),
        Route::get("/v1/tasks/{id}", Role::Read, show).about(
            "Get a task with its payload and result. Only `admin` and the socket see the values \
             in the `environment` of a command; for others they are empty.",
        ),
        Route::get("/v1/tasks/{id}/wait", Role::Read, wait)
            .about(
                "Wait until a task has ended or the timeout has passed, then return it like \
                 `/v1/tasks/{id}`.",
            )
            .query(
                "timeout_ms",
                "How long to wait; default: 30 s.",
                json!({ "type": "integer", "minimum": 0, "maximum": WAIT_MAX.as_millis() as u64 }),
            ),
        action("/v1/tasks/cancel", BulkAction::Cancel)
            .about("Cancel tasks; workers that run them are asked to stop."),
        action("/v1/tasks/retry", BulkAction::Retry)
            .about("Retry dead or cancelled tasks with a fresh set of attempts."),
        action("/v1/tasks/prune", BulkAction::Prune)
            .about("Delete ended tasks before their retention ends."),
        bulk(Route::post("/v1/tasks/reschedule", Role::Submit, reschedule))
            .about("Change the earliest start time of tasks that have not started."),
    ]
}

/// Adds the parameters of [`TaskQuery::from_query`] that select tasks.
pub(crate) fn with_filter(route: Route) -> Route {
    let time =
        || json!({ "type": "string", "format": "date-time", "maxLength": limits::TIME_CHARS_MAX });
    let states = json!({ "enum": tripod_api::TaskState::ALL });
    let states = json!({ "type": "array", "maxItems": limits::STATES_MAX, "items": states });
    // A label is written as a name, a colon and a value.
    let label_chars_max = 2 * limits::NAME_CHARS_MAX + 1;
    let label = json!({ "type": "string", "pattern": "^[^:]*:", "maxLength": label_chars_max });
    let labels = json!({ "type": "array", "maxItems": limits::LABELS_MAX, "items": label });
    route
        .query("queue", "In this queue.", text(limits::QUEUE_CHARS_MAX))
        .query("state", "Only tasks in this state; repeatable.", states)
        .query("kind", "Of this kind.", text(limits::NAME_CHARS_MAX))
        .query("label", "Only tasks with this label, as name:value; repeatable.", labels)
        .query(
            "search",
            "Only tasks with this text in their kind, keys, labels, command, payload, progress, result, or \
             the worker or error of an attempt. Letter case and the escapes and spacing of JSON do not matter.",
            text(limits::NAME_CHARS_MAX),
        )
        .query(
            "error",
            "Only tasks whose last error is of the same group as this one, as in the summary.",
            text(limits::NAME_CHARS_MAX),
        )
        .query("parent", "Only the children of this task.", whole_number())
        .query("added_from", "Only tasks added at this time or later.", time())
        .query("added_before", "Added before.", time())
}

async fn add(call: AuthorizedCall, submission: GivenSubmission) -> ApiResult<AddedTasks> {
    let key = idempotency_key(&call.head.headers)?;
    let tasks = match submission {
        GivenSubmission::One(task) => vec![accept(&call, *task)?],
        GivenSubmission::All(all) if key.is_none() => {
            all.into_iter().map(|task| accept(&call, task)).collect::<Result<_, _>>()?
        }
        GivenSubmission::All(_) => {
            let detail = format!(
                "{IDEMPOTENCY_KEY} works for a single task; give each task a `unique` key instead"
            );
            return Err(invalid(detail).into());
        }
    };
    let queue = &call.server.queue;
    let tasks = match key {
        Some(key) => vec![Box::pin(add_once(queue, &tasks[0], key)).await?],
        None => add_all(queue, tasks).await?,
    };
    Ok(AddedTasks { tasks })
}

/// Checks a new task. A command that names no member goes to this member's queue.
pub(crate) fn accept(call: &AuthorizedCall, mut given: GivenTask) -> Result<GivenTask, Problem> {
    given.task = command_queue::accept(&call.caller, given.task)?;
    let NewTask { queue, kind, labels, .. } = &mut given.task;
    labels::check(call, queue, labels)?;
    if let Some(kind) = kind.as_ref().filter(|_| tripod_api::is_command_queue(queue)) {
        labels::check_kind(kind, labels)?;
    }
    call.server.resolve_queue(queue);
    Ok(given)
}

/// Adds a task, unless an earlier request had the same `key`.
async fn add_once(queue: &DurableQueue, given: &GivenTask, key: &str) -> ApiResult<Added> {
    let task = &given.task;
    let queue = queue.with(convert::durability(task.durability));
    if task.unique.is_some() {
        return Err(invalid(format!("use either {IDEMPOTENCY_KEY} or `unique`, not both")).into());
    }
    let new =
        convert::new_task(given).unique(format!("{IDEMPOTENCY_KEY}: {key}"), IDEMPOTENCY_WINDOW);
    let added = queue.enqueue(new).await?;
    if !added.is_new && queue.task(added.id).is_some_and(|first| !is_same(&first, task)) {
        let detail = format!(
            "{IDEMPOTENCY_KEY} {key:?} was already used for another request, which added task {}; \
             use a new key",
            added.id
        );
        return Err(invalid(detail).into());
    }
    Ok(convert::added(&added))
}

/// Whether the task `first` has the same kind as the requested `task`, and the same payload if that
/// is still stored.
fn is_same(first: &TaskInfo, task: &NewTask) -> bool {
    let kind = task.kind.as_ref().unwrap_or(&task.queue);
    let is_kept = !first.payload.is_empty();
    *first.kind == **kind && (!is_kept || *first.payload == *task.payload.get().as_bytes())
}

async fn add_all(queue: &DurableQueue, mut tasks: Vec<GivenTask>) -> ApiResult<Vec<Added>> {
    let Some(durability) = tasks.iter().map(|given| given.task.durability).max() else {
        return Err(invalid("`tasks` is empty; give at least one").into());
    };
    let queue = queue.with(convert::durability(durability));
    tasks.iter_mut().for_each(|given| _ = separate_key(&queue, &mut given.task));
    let mut added = queue.enqueue_all(tasks.iter().map(convert::new_task).collect()).await?;
    // A task of another kind may have taken a key at the same moment.
    for (given, added) in tasks.iter_mut().zip(&mut added).filter(|(_, added)| !added.is_new) {
        if given.task.after_earlier.is_empty() && separate_key(&queue, &mut given.task) {
            *added = Box::pin(queue.enqueue(convert::new_task(given))).await?;
        }
    }
    Ok(added.iter().map(convert::added).collect())
}

/// Adds the kind to the idempotency key of a task, if a task of another kind has taken that key.
/// Otherwise this task would never run, and its caller would get the other one's result. Returns
/// whether the key has changed.
fn separate_key(queue: &DurableQueue, task: &mut NewTask) -> bool {
    let kind = task.kind.as_ref().unwrap_or(&task.queue);
    let Some(unique) = task.unique.as_mut().filter(|it| it.key.starts_with(IDEMPOTENCY_KEY)) else {
        return false;
    };
    let own_key = format!("{} (for {kind})", unique.key);
    let is_taken = queue.look(|table| {
        table.kind_with_key(&task.queue, &own_key).is_some()
            || table.kind_with_key(&task.queue, &unique.key).is_some_and(|other| **other != **kind)
    });
    if is_taken {
        unique.key = own_key;
    }
    is_taken
}

fn idempotency_key(headers: &HeaderMap) -> Result<Option<&str>, Problem> {
    let Some(key) = headers.get(&IDEMPOTENCY_HEADER) else { return Ok(None) };
    match key.to_str() {
        Ok(text) if (1..=255).contains(&text.len()) => Ok(Some(text)),
        _ => Err(malformed(format!("{IDEMPOTENCY_KEY} must be 1 to 255 ASCII characters"))),
    }
}

async fn list(call: AuthorizedCall) -> ApiResult<TaskList> {
    let (mut tasks, mut next) = find(&call, &TaskQuery::from_query(call.query())?).await?;
    if !split_off_rest(&mut tasks, convert::outline_bytes).is_empty() {
        next = tasks.last().map(|task| task.id.get());
    }
    let mut list = TaskList::default();
    list.arguments
        .extend(tasks.iter().filter_map(|it| Some((it.id.to_string(), outline::arguments(it)?))));
    (list.tasks, list.next) = (tasks.iter().map(convert::outline).collect(), next);
    worker::add_progress(&call.server, &mut list.tasks, false).await;
    Ok(list)
}

/// A page of the tasks that match a filter, and the cursor of the next page.
async fn find(
    call: &AuthorizedCall,
    search: &TaskQuery,
) -> ApiResult<(Vec<TaskInfo>, Option<u64>)> {
    let limit = search.filter.limit.unwrap_or(LIMIT);
    if !(1..=LIMIT_MAX).contains(&limit) {
        let error = QueryError::invalid("limit", &limit.to_string(), "it must be from 1 to 1000");
        return Err(error.into());
    }
    let below = search.filter.cursor.map(TaskId::new);
    let search = to_search(call, search);
    let page =
        search_off_thread(call, move |queue| queue.search(&search, below, limit as usize)).await?;
    Ok((page.tasks, page.next.map(TaskId::get)))
}

/// Runs a search on a blocking thread. It takes about 30 ms for a million tasks, and would
/// otherwise block the other requests of this thread.
pub(crate) async fn search_off_thread<T: Send + 'static>(
    call: &AuthorizedCall,
    search: impl FnOnce(&DurableQueue) -> Result<T, QueueError> + Send + 'static,
) -> ApiResult<T> {
    let queue = call.server.queue.clone();
    let found = tokio::task::spawn_blocking(move || search(&queue)).await;
    Ok(found.map_err(unavailable)??)
}

/// The search that the query of a request describes.
pub(crate) fn search_of(call: &AuthorizedCall) -> ApiResult<queue::Search> {
    Ok(to_search(call, &TaskQuery::from_query(call.query())?))
}

/// Converts a query to a search. The payload of a command contains the values of its variables, so
/// it is searched only for callers who may see them.
fn to_search(call: &AuthorizedCall, search: &TaskQuery) -> queue::Search {
    let mut filter = search.filter.clone();
    if let Some(queue) = &mut filter.queue {
        call.server.resolve_queue(queue);
    }
    let mut found = queue::Search::from(convert::filter(&filter)).containing(&search.text);
    if let Some(error) = &search.error {
        found = found.failed_with(error);
    }
    if let Some(parent) = search.parent {
        found = found.child_of(TaskId::new(parent));
    }
    let search = found.showing_payloads_of(is_command_queue, command_queue::searchable_text);
    if call.caller.may_run_commands() {
        search
    } else {
        search.except_payloads_of(is_command_queue)
    }
}

/// Reads something about the task that the path names. `read` returns `None` if there is no such
/// task.
pub(crate) fn look_up<T>(
    call: &AuthorizedCall,
    read: impl FnOnce(&Table, TaskId) -> Option<T>,
) -> ApiResult<T> {
    let id = call.task_id()?;
    Ok(call.server.queue.look(|table| read(table, id)).ok_or_else(|| unknown(id))?)
}

/// The task that the path names, and why it is not running.
pub(crate) fn with_reasons(call: &AuthorizedCall) -> ApiResult<(TaskInfo, Vec<queue::Reason>)> {
    let now = Timestamp::from(SystemTime::now());
    look_up(call, |table, id| Some((table.task(id)?, table.why(id, now)?)))
}

/// The task that the path names, as the caller may see it.
fn details(call: &AuthorizedCall) -> ApiResult<Task> {
    let (info, why) = with_reasons(call)?;
    let why = why.iter().map(ToString::to_string).collect();
    let mut task = Task { why, ..convert::task(&info) };
    if !call.caller.may_run_commands() {
        command_queue::hide_values(&mut task);
    }
    Ok(task)
}

fn unknown(id: TaskId) -> Problem {
    let detail = format!("there is no task {id}, or it is no longer stored");
    Problem::new(ProblemKind::UnknownTask, detail)
}

async fn show(call: AuthorizedCall) -> ApiResult<Task> {
    let mut task = details(&call)?;
    worker::add_progress(&call.server, std::slice::from_mut(&mut task), true).await;
    Ok(task)
}

async fn wait(call: AuthorizedCall) -> ApiResult<Task> {
    let id = call.task_id()?;
    let timeout = timeout(call.number_in_query("timeout_ms"))?;
    let ended = call.server.queue.wait(id);
    tokio::select! {
        biased;
        _ = ended => {}
        slept = call.server.sleep_while_connected(timeout.min(WAIT_LONGEST)) => slept?,
    }
    details(&call)
}

fn timeout(asked_ms: Option<u64>) -> Result<Duration, QueryError> {
    let Some(ms) = asked_ms else { return Ok(WAIT) };
    Some(Duration::from_millis(ms)).filter(|timeout| *timeout <= WAIT_MAX).ok_or_else(|| {
        let problem = format!("it must be a number from 0 to {}", WAIT_MAX.as_millis());
        QueryError::invalid("timeout_ms", &ms.to_string(), problem)
    })
}

async fn reschedule(call: AuthorizedCall, request: Rescheduling) -> ApiResult<TaskAnswers> {
    let Rescheduling { tasks, filter, run_at } = request;
    change(call, Selection { tasks, filter }, BulkAction::Reschedule(run_at)).await
}

async fn change(
    call: AuthorizedCall,
    all: Selection,
    action: BulkAction,
) -> ApiResult<TaskAnswers> {
    let queue = &call.server.queue;
    let (ids, next) = match (all.tasks, all.filter) {
        (Some(tasks), None) => (tasks.into_iter().map(TaskId::new).collect(), None),
        (None, Some(mut filter)) => {
            if filter.states.is_empty() {
                filter.states = action.states();
            }
            let (tasks, next) = find(&call, &filter.into()).await?;
            (tasks.iter().map(|task| task.id).collect::<Vec<_>>(), next)
        }
        _ => return Err(invalid("give either `tasks` or `filter`").into()),
    };
    let ids = still_matching(&call, ids).await?;
    let refused = refused(&call, &ids);
    let allowed = ids.iter().zip(&refused).filter(|(_, problem)| problem.is_none());
    let allowed: Vec<_> = allowed.map(|(id, _)| *id).collect();
    let answers = match action {
        _ if allowed.is_empty() => Vec::new(),
        BulkAction::Cancel => queue.cancel(&allowed).await?,
        BulkAction::Retry => queue.retry(&allowed).await?,
        BulkAction::Prune => {
            let answers = queue.prune(&allowed).await?;
            call.server.has_pruned.store(true, Ordering::Relaxed);
            answers
        }
        BulkAction::Reschedule(run_at) => {
            queue
                .reschedule(&allowed, run_at.map(convert::time_from_api).unwrap_or_default())
                .await?
        }
    };
    let mut answers = answers.into_iter();
    let answers = ids.iter().zip(refused).filter_map(|(id, problem)| match problem {
        None => Some(convert::answer(*id, answers.next()?)),
        problem => Some(TaskAnswer { task: id.get(), state: None, problem }),
    });
    Ok(TaskAnswers { next, ..combine(answers.collect())? })
}

/// Drops the tasks that no longer match the query of the request, because they have changed since
/// the client selected them.
async fn still_matching(call: &AuthorizedCall, ids: Vec<TaskId>) -> ApiResult<Vec<TaskId>> {
    if call.query().is_empty() {
        return Ok(ids);
    }
    let search = search_of(call)?;
    search_off_thread(call, move |queue| queue.matching(&search, &ids)).await
}

/// For each task, the reason why the caller may not change it, or `None` if it may.
fn refused(call: &AuthorizedCall, ids: &[TaskId]) -> Vec<Option<Problem>> {
    let Err(problem) = command_queue::allow_change(&call.caller, COMMAND_QUEUE) else {
        return vec![None; ids.len()];
    };
    let refuse = |table: &Table, id| match table.state_of(id) {
        Some((queue, _)) => is_command_queue(queue).then(|| problem.clone()),
        // Refuse an unknown ID here rather than in the queue, since a command may get that ID
        // before the change is made.
        None => Some(unknown(id)),
    };
    call.server.queue.look(|table| ids.iter().map(|id| refuse(table, *id)).collect())
}

/// Combines the results for several tasks. If the request has only one task, a problem with it is
/// returned as the request's error.
pub(crate) fn combine(mut answers: Vec<TaskAnswer>) -> ApiResult<TaskAnswers> {
    if let [only] = &mut answers[..]
        && let Some(problem) = only.problem.take()
    {
        return Err(problem.into());
    }
    Ok(TaskAnswers { answers, next: None })
}
