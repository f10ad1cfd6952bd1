//! Finds tasks by a filter and by a text in them, in portions that each hold the table for a moment.

use std::ops::ControlFlow;

use super::Table;
use super::query::Filter;
use super::record::Task;
use crate::effect::Refusal;
use crate::task::{TaskId, TaskState};

/// Searching this many bytes takes about as long as looking at a task.
const BYTES_PER_LOOK: usize = 128;

/// Selects the tasks that match a filter and contain a text.
///
/// # Examples
/// ```
/// use tripod_queue::{Filter, Search, TaskState};
///
/// let dead = Filter { states: vec![TaskState::Dead], ..Filter::default() };
/// let search = Search::from(dead).containing("connection refused");
/// ```
#[derive(Clone, Debug, Default)]
pub struct Search {
    filter: Filter,
    /// In lower case.
    text: Vec<u8>,
    secret_queues: Option<fn(&str) -> bool>,
}

impl From<Filter> for Search {
    fn from(filter: Filter) -> Self {
        Self { filter, ..Self::default() }
    }
}

impl Search {
    /// Requires a text in the kind, a key, a label, the payload or the last error. ASCII letters match in either case.
    #[must_use]
    pub fn containing(self, text: &str) -> Self {
        Self { text: text.as_bytes().to_ascii_lowercase(), ..self }
    }

    /// Does not look into the payloads of the queues whose names match. A caller who may not read them could otherwise guess them letter by
    /// letter.
    #[must_use]
    pub fn except_payloads_of(self, is_secret: fn(&str) -> bool) -> Self {
        Self { secret_queues: Some(is_secret), ..self }
    }
}

/// The texts of a task that a search looks into.
fn texts(task: &Task, has_secret_payload: bool) -> impl Iterator<Item = &[u8]> {
    let labels =
        task.cold.iter().flat_map(|cold| &cold.labels).flat_map(|(name, value)| [name, value]);
    let error = task.end.as_ref().map(|end| &end.error);
    let others = [Some(&task.kind), error, task.key(), task.unique().map(|unique| &unique.key)];
    let texts = others.into_iter().flatten().chain(labels).map(|text| text.as_bytes());
    texts.chain((!has_secret_payload).then_some(&*task.payload))
}

impl Table {
    /// Calls `visit` for matching tasks with an ID lower than `below`, the newest first, until it breaks or `looks_max`
    /// tasks were checked; long texts count as several. Returns where to continue; `None` at the end.
    pub(super) fn visit(
        &self,
        search: &Search,
        below: Option<TaskId>,
        looks_max: usize,
        mut visit: impl FnMut(TaskId, &Task) -> ControlFlow<()>,
    ) -> Result<Option<TaskId>, Refusal> {
        let Search { filter, text, secret_queues } = search;
        let queue = filter.queue.as_ref().map(|name| self.queue_id(name)).transpose()?;
        if below.is_none() && !self.has_any(queue, &filter.states) {
            return Ok(None);
        }
        let is_secret = secret_queues.filter(|_| !text.is_empty()).into_iter();
        let secret = is_secret
            .flat_map(|is_secret| self.names.iter().filter(move |(name, _)| is_secret(name)));
        let secret: Vec<_> = secret.map(|(_, id)| *id).collect();
        let (finder, mut lowered) = (memchr::memmem::Finder::new(text), Vec::new());
        let top = below.map_or(self.last_id, |below| below.get().saturating_sub(1));
        let mut looks_left = looks_max;
        for (id, task) in self.tasks.down_from(top) {
            if looks_left == 0 {
                return Ok(Some(TaskId::new(id.get() + 1)));
            }
            looks_left -= 1;
            let contains = |own: &[u8]| {
                looks_left = looks_left.saturating_sub(own.len() / BYTES_PER_LOOK);
                lowered.clear();
                lowered.extend(own.iter().map(u8::to_ascii_lowercase));
                finder.find(&lowered).is_some()
            };
            let matches = filter.fits(task, queue)
                && (text.is_empty() || texts(task, secret.contains(&task.queue)).any(contains));
            if matches && visit(id, task).is_break() {
                looks_left = 0;
            }
        }
        Ok(None)
    }

    /// Whether a queue, or any, has a task in one of the states, or in any.
    fn has_any(&self, queue: Option<u32>, states: &[TaskState]) -> bool {
        let states = if states.is_empty() { &TaskState::ALL } else { states };
        let queues = queue
            .map_or(&self.queues[..], |place| std::slice::from_ref(&self.queues[place as usize]));
        queues.iter().any(|queue| states.iter().any(|state| queue.count(*state) > 0))
    }
}
