//! Finds tasks by a filter, a text and an error, in portions that each lock the table only briefly.

use std::ops::ControlFlow;

use super::Table;
use super::headline::{CAUSED_BY, headline};
use super::needle::Needle;
use super::pattern::{MASK, pattern};
use super::query::Filter;
use super::record::Task;
use crate::effect::Refusal;
use crate::task::{TaskId, TaskState};

/// Searching this many bytes takes about as long as looking at a task.
const BYTES_PER_LOOK: usize = 128;

/// Up to this many dead tasks are taken from the retention lists, without scanning all tasks. The
/// limit exists because each portion of a search sorts them.
const FEW_DEAD_MAX: usize = 4096;

/// Selects queues by their names.
type IsQueue = fn(&str) -> bool;

/// Turns a payload into the text that people see.
type Show = fn(&[u8]) -> String;

/// Selects the tasks that match a filter, contain a text, and have failed with an error.
///
/// # Examples
/// ```
/// use tripod_queue::{Filter, Search, TaskState};
///
/// let dead = Filter { states: vec![TaskState::Dead], ..Filter::default() };
/// let search = Search::from(dead).containing("customer=acme").failed_with("order 17 not found");
/// ```
#[derive(Clone, Debug, Default)]
pub struct Search {
    filter: Filter,
    text: String,
    pattern: Option<String>,
    parent: Option<TaskId>,
    secret_queues: Option<IsQueue>,
    shown_payloads: Option<(IsQueue, Show)>,
}

impl From<Filter> for Search {
    fn from(filter: Filter) -> Self {
        Self { filter, ..Self::default() }
    }
}

impl Search {
    /// Requires a text in the kind, a key, a label (also as `name=value`), the payload, the
    /// progress, the result, or the worker or error of an attempt. Letter case and the escapes and
    /// spacing of JSON do not matter.
    #[must_use]
    pub fn containing(self, text: &str) -> Self {
        Self { text: text.to_owned(), ..self }
    }

    /// Requires that a task's last error is in the same group as `error`. `error` is either any
    /// error of that group, or an [`ErrorCount::error`](super::ErrorCount::error).
    #[must_use]
    pub fn failed_with(self, error: &str) -> Self {
        let is_pattern = error.contains(MASK) && !error.contains('\n');
        Self { pattern: Some(if is_pattern { error.to_owned() } else { pattern(error) }), ..self }
    }

    /// Requires that a task is a child of `parent`.
    #[must_use]
    pub fn child_of(self, parent: TaskId) -> Self {
        Self { parent: Some(parent), ..self }
    }

    /// Does not look into the payloads of the queues whose names match. A caller who may not read
    /// them could otherwise guess them letter by letter.
    #[must_use]
    pub fn except_payloads_of(self, is_secret: fn(&str) -> bool) -> Self {
        Self { secret_queues: Some(is_secret), ..self }
    }

    /// Also searches the text that `show` makes of each payload in the queues whose names match.
    /// This applies even to queues whose raw payloads are excluded from the search.
    #[must_use]
    pub fn showing_payloads_of(
        self,
        is_queue: fn(&str) -> bool,
        show: fn(&[u8]) -> String,
    ) -> Self {
        Self { shown_payloads: Some((is_queue, show)), ..self }
    }
}

/// A search, prepared for a table.
struct Matcher<'a> {
    table: &'a Table,
    search: &'a Search,
    queue: Option<u32>,
    needle: Needle,
    /// Whether the search text may have been copied from a summary of errors, so that headlines and
    /// patterns must be searched too.
    is_summary: bool,
    looks: usize,
}

impl<'a> Matcher<'a> {
    fn new(table: &'a Table, search: &'a Search) -> Result<Self, Refusal> {
        let Search { filter, text, .. } = search;
        let queue = filter.queue.as_ref().map(|name| table.queue_id(name)).transpose()?;
        let is_summary = text.contains(MASK) || text.contains(CAUSED_BY.trim_matches([';', ' ']));
        Ok(Self { table, search, queue, needle: Needle::new(text), is_summary, looks: 0 })
    }

    /// The work so far; long texts count as several tasks.
    fn looks(&self) -> usize {
        self.looks + self.needle.bytes / BYTES_PER_LOOK
    }

    fn matches(&mut self, task: &Task) -> bool {
        self.looks += 1;
        self.search.filter.fits(task, self.queue)
            && self.search.parent.is_none_or(|parent| task.parent() == Some(parent))
            && self.search.pattern.as_ref().is_none_or(|wanted| self.has_failed_with(task, wanted))
            && (self.search.text.is_empty() || self.is_in(task))
    }

    fn has_failed_with(&mut self, task: &Task, wanted: &str) -> bool {
        self.looks += task.error().map_or(0, looks_of_error);
        task.error().is_some_and(|error| pattern(error) == wanted)
    }

    fn is_in(&mut self, task: &Task) -> bool {
        let lease = task.lease.as_deref();
        let attempts = task.failures().iter().flat_map(|failure| [&failure.worker, &failure.error]);
        let unique = task.unique().map(|unique| &unique.key);
        let names = [Some(&task.kind), task.key(), unique, lease.map(|lease| &lease.worker)];
        let texts = names.into_iter().flatten().chain(attempts).map(|text| text.as_bytes());
        let json = [lease.map(|lease| &*lease.progress), task.end.as_ref().map(|end| &*end.result)];
        texts.chain(json.into_iter().flatten()).any(|text| self.needle.is_in(text))
            || task.error().is_some_and(|error| self.is_in_error(error))
            || self.is_in_labels(task)
            || self.is_in_payload(task)
    }

    fn is_in_error(&mut self, error: &str) -> bool {
        self.needle.is_in(error)
            || self.is_summary
                && (self.needle.is_in(&*headline(error)) || self.needle.is_in(pattern(error)))
    }

    fn is_in_labels(&mut self, task: &Task) -> bool {
        let labels = task.cold.as_ref().map_or(&[][..], |cold| &cold.labels);
        let written = |sign: &str| -> String {
            labels.iter().flat_map(|(name, value)| [&**name, sign, value, " "]).collect()
        };
        !labels.is_empty() && ["=", ": "].into_iter().any(|sign| self.needle.is_in(written(sign)))
    }

    fn is_in_payload(&mut self, task: &Task) -> bool {
        let queue = &self.table.queues[task.queue as usize].name;
        let is_secret = self.search.secret_queues.is_some_and(|is_secret| is_secret(queue));
        let shown = self.search.shown_payloads.filter(|(is_queue, _)| is_queue(queue));
        !is_secret && self.needle.is_in(&task.payload)
            || shown.is_some_and(|(_, show)| self.needle.is_in(show(&task.payload)))
    }
}

/// The cost of finding the group of an error, as the number of tasks that could be checked in that
/// time.
pub(super) fn looks_of_error(error: &str) -> usize {
    4 + error.len() / 16
}

impl Table {
    /// Calls `visit` for matching tasks with an ID lower than `below`, the newest first, until it
    /// breaks or `looks_max` tasks were checked; long texts count as several. Returns where to
    /// continue; `None` at the end.
    pub(super) fn visit(
        &self,
        search: &Search,
        below: Option<TaskId>,
        looks_max: usize,
        mut visit: impl FnMut(TaskId, &Task) -> ControlFlow<()>,
    ) -> Result<Option<TaskId>, Refusal> {
        let mut matcher = Matcher::new(self, search)?;
        if below.is_none() && !self.has_any(matcher.queue, &search.filter.states) {
            return Ok(None);
        }
        let top = below.map_or(self.last_id, |below| below.get().saturating_sub(1));
        let mut is_over = false;
        let look = |(id, task): (TaskId, &Task)| {
            if is_over || matcher.looks() >= looks_max {
                return Some(TaskId::new(id.get() + 1));
            }
            is_over = matcher.matches(task) && visit(id, task).is_break();
            None
        };
        // A fast path, since every overview of the dashboard asks for the dead tasks.
        if search.filter.states == [TaskState::Dead]
            && let Some(ids) = self.few_dead()
        {
            let ids = ids.into_iter().rev().skip_while(|id| id.get() > top);
            return Ok(ids.filter_map(|id| Some((id, self.tasks.get(id)?))).find_map(look));
        }
        Ok(self.tasks.down_from(top).find_map(look))
    }

    /// The IDs of all dead tasks in ascending order; `None` if they can only be found by scanning
    /// all tasks.
    fn few_dead(&self) -> Option<Vec<TaskId>> {
        let count: usize =
            self.queues.iter().map(|queue| queue.count(TaskState::Dead) as usize).sum();
        if count > FEW_DEAD_MAX {
            return None;
        }
        let mut ids = Vec::from_iter(self.queues.iter().flat_map(|queue| queue.dead.ids()));
        ids.sort_unstable();
        // The list may be incomplete: a dead task that is kept only for its unique key is on no
        // retention list.
        (ids.len() == count).then_some(ids)
    }

    /// Adds the IDs of matching tasks to `found`, as [`visit`](Self::visit) finds them.
    pub(crate) fn find_ids(
        &self,
        search: &Search,
        below: Option<TaskId>,
        looks_max: usize,
        found: &mut Vec<TaskId>,
    ) -> Result<Option<TaskId>, Refusal> {
        self.visit(search, below, looks_max, |id, _| {
            found.push(id);
            ControlFlow::Continue(())
        })
    }

    /// Adds each of `ids` that matches to `found`, until `looks_max` tasks were checked. Returns
    /// the IDs that were not checked.
    pub(crate) fn match_ids<'a>(
        &self,
        search: &Search,
        mut ids: &'a [TaskId],
        looks_max: usize,
        found: &mut Vec<TaskId>,
    ) -> Result<&'a [TaskId], Refusal> {
        let mut matcher = Matcher::new(self, search)?;
        while let Some((id, rest)) = ids.split_first().filter(|_| matcher.looks() < looks_max) {
            found.extend(self.tasks.get(*id).filter(|task| matcher.matches(task)).map(|_| *id));
            ids = rest;
        }
        Ok(ids)
    }

    /// Whether there is a task in `queue` with one of `states`. `None` stands for all queues, and
    /// empty `states` for all states.
    fn has_any(&self, queue: Option<u32>, states: &[TaskState]) -> bool {
        let states = if states.is_empty() { &TaskState::ALL } else { states };
        let queues = queue
            .map_or(&self.queues[..], |place| std::slice::from_ref(&self.queues[place as usize]));
        queues.iter().any(|queue| states.iter().any(|state| queue.count(*state) > 0))
    }
}
