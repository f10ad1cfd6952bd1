//! Numbers of the tasks that match a filter, and the errors that they have in common.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use super::Table;
use super::search::Search;
use super::why::Obstacle;
use crate::effect::Refusal;
use crate::task::{TaskId, TaskState};
use crate::time::Timestamp;

/// The maximum number of different errors to tell apart.
const ERRORS_MAX: usize = 10_000;

/// The maximum length of an error in a summary, in characters.
const ERROR_CHARS_MAX: usize = 200;

/// How many tasks match a filter.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// The number of tasks in each state.
    pub counts: [(TaskState, u32); TaskState::ALL.len()],
    /// The errors of their last attempts, the most frequent first. Of an error with several lines, only the first
    /// counts.
    pub errors: Vec<ErrorCount>,
    /// How many of them wait for what. Each waiting task counts once.
    pub obstacles: Vec<(Obstacle, u32)>,
}

/// How many tasks have failed with the same error.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ErrorCount {
    /// The first line of the error, truncated after 200 characters.
    pub error: Arc<str>,
    /// The number of tasks.
    pub tasks: u32,
    /// The task that failed last.
    pub latest: TaskId,
    /// When it failed.
    pub latest_at: Timestamp,
}

/// A summary of the tasks that were looked at so far.
#[derive(Debug, Default)]
pub(crate) struct Summarizer {
    counts: [u32; TaskState::ALL.len()],
    errors: HashMap<Arc<str>, ErrorCount>,
    obstacles: [u32; Obstacle::ALL.len()],
}

impl Summarizer {
    fn add(&mut self, state: TaskState) {
        self.counts[state as usize] += 1;
    }

    fn add_error(&mut self, error: &Arc<str>, id: TaskId, at: Timestamp) {
        let line = first_line(error);
        if let Some(known) = self.errors.get_mut(line) {
            known.tasks += 1;
            if at > known.latest_at {
                (known.latest, known.latest_at) = (id, at);
            }
        } else if self.errors.len() < ERRORS_MAX {
            let is_whole = line.len() == error.len();
            let error: Arc<str> = if is_whole { Arc::clone(error) } else { line.into() };
            let key = Arc::clone(&error);
            self.errors.insert(key, ErrorCount { error, tasks: 1, latest: id, latest_at: at });
        }
    }

    /// Returns the summary with the `errors_max` most frequent errors.
    pub(crate) fn finish(self, errors_max: usize) -> Summary {
        let mut errors: Vec<_> = self.errors.into_values().collect();
        errors.sort_unstable_by(|a, b| {
            (b.tasks, b.latest_at, b.latest).cmp(&(a.tasks, a.latest_at, a.latest))
        });
        errors.truncate(errors_max);
        let obstacles =
            Obstacle::ALL.into_iter().zip(self.obstacles).filter(|(_, tasks)| *tasks > 0);
        let counts = TaskState::ALL.map(|state| (state, self.counts[state as usize]));
        Summary { counts, errors, obstacles: obstacles.collect() }
    }
}

fn first_line(error: &str) -> &str {
    let line = error.trim_start().lines().next().unwrap_or_default();
    let end = line.char_indices().nth(ERROR_CHARS_MAX).map_or(line.len(), |(end, _)| end);
    &line[..end]
}

impl Summary {
    /// Returns the number of tasks in `state`.
    #[must_use]
    pub const fn count(&self, state: TaskState) -> u32 {
        self.counts[state as usize].1
    }
}

impl Table {
    /// Adds matching tasks with an ID lower than `below` to a summary, after checking `looks_max` tasks at most. Returns
    /// where to continue; `None` at the end.
    ///
    /// # Errors
    /// [`Refusal::UnknownQueue`] if the filter names a queue that does not exist.
    pub(crate) fn summarize(
        &self,
        now: Timestamp,
        search: &Search,
        below: Option<TaskId>,
        looks_max: usize,
        summary: &mut Summarizer,
    ) -> Result<Option<TaskId>, Refusal> {
        let (now, mut reasons) = (now.max(self.now), Vec::new());
        self.visit(search, below, looks_max, |id, task| {
            if let Some(obstacle) = self.obstacle(now, task, &mut reasons) {
                summary.obstacles[obstacle as usize] += 1;
            }
            summary.add(task.state);
            if let Some(end) = task.end.as_ref().filter(|end| !end.error.is_empty()) {
                summary.add_error(&end.error, id, end.at);
            }
            ControlFlow::Continue(())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_counted_by_their_first_line() {
        let mut summary = Summarizer::default();
        let long = "ä".repeat(ERROR_CHARS_MAX);
        let errors = [
            "refused\nby 10.0.0.1",
            "no route",
            "refused\nby 10.0.0.2",
            &long,
            &format!("{long}b"),
        ];
        for (number, error) in (1..).zip(errors) {
            summary.add(TaskState::Dead);
            summary.add_error(&error.into(), TaskId::new(number), Timestamp::from_ms(10 - number));
        }
        let summary = summary.finish(2);
        assert_eq!(summary.count(TaskState::Dead), 5);
        let seen: Vec<_> = summary
            .errors
            .iter()
            .map(|count| (&*count.error, count.tasks, count.latest.get()))
            .collect();
        assert_eq!(seen, [("refused", 2, 1), (&*long, 2, 4)]);
    }

    #[test]
    fn more_errors_than_can_be_told_apart_take_no_more_memory() {
        let mut summary = Summarizer::default();
        for number in 0..ERRORS_MAX as u64 + 5 {
            let error = format!("error {number}").into();
            summary.add_error(&error, TaskId::new(number), Timestamp::from_ms(1));
        }
        assert_eq!(summary.errors.len(), ERRORS_MAX);
    }
}
