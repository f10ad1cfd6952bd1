//! The route that previews a change of many tasks: which tasks match, and which side effects it
//! has.

use tripod::queue::{DurableQueue, QueueError, QueueInfo, Search, TaskId, TaskState};
use tripod_api::{Overflow, Preview, PreviewRequest, ProblemKind};

use super::tasks;
use crate::access::tokens::Role;
use crate::http::handler::{ApiResult, AuthorizedCall};
use crate::http::route::Route;
use crate::memory;

const TASKS_MAX: usize = 1_000_000;

/// The approximate length of an ID in the response.
const ID_BYTES: usize = 16;

pub(crate) fn routes() -> Vec<Route> {
    let route = Route::post("/v1/tasks/preview", Role::Read, preview)
        .about("List the IDs of the tasks that match, and what else it would change to cancel them. Changes nothing.")
        .abortable()
        .errors(&[ProblemKind::UnknownQueue]);
    vec![tasks::with_filter(route)]
}

async fn preview(call: AuthorizedCall, request: PreviewRequest) -> ApiResult<Preview> {
    let search = tasks::search_of(&call)?;
    let preview =
        tasks::search_off_thread(&call, move |queue| find(queue, &search, request)).await?;
    if call.server.memory.has_room(preview.tasks.len() * ID_BYTES) {
        Ok(preview)
    } else {
        Err(memory::busy().into())
    }
}

fn find(
    queue: &DurableQueue,
    search: &Search,
    request: PreviewRequest,
) -> Result<Preview, QueueError> {
    let mut ids = match request.tasks {
        Some(mut ids) => {
            ids.sort_unstable();
            ids.dedup();
            queue.matching(search, &ids.into_iter().rev().map(TaskId::new).collect::<Vec<_>>())?
        }
        None => queue.ids(search, TASKS_MAX + 1)?,
    };
    let has_more = ids.len() > TASKS_MAX;
    ids.truncate(TASKS_MAX);
    let (reach, ancestors) = (queue.reach(&ids), queue.ancestors(&ids));
    let overflow = |queue: &QueueInfo| overflow(queue, *reach.queues.get(&queue.name)?);
    Ok(Preview {
        tasks: ids.into_iter().map(TaskId::get).collect(),
        has_more,
        dependents: reach.dependents,
        overflows: queue.queues().iter().filter_map(overflow).collect(),
        waiting_parents: ancestors.waiting.len() as u32,
        dead_parents: ancestors.dead.into_iter().map(TaskId::get).collect(),
    })
}

/// How many tasks a queue would drop from its history if `tasks` more were cancelled; `None` if
/// they all fit.
fn overflow(queue: &QueueInfo, tasks: u32) -> Option<Overflow> {
    let tasks_max = queue.settings.history.tasks_max;
    let kept = queue.count(TaskState::Succeeded) + queue.count(TaskState::Cancelled);
    let earlier = kept.saturating_sub(tasks_max.saturating_sub(tasks));
    let queue = queue.name.to_string();
    let cancelled = tasks.saturating_sub(tasks_max);
    (earlier > 0 || cancelled > 0).then_some(Overflow { queue, tasks_max, earlier, cancelled })
}
