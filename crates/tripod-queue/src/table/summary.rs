//! Counts the tasks that match a filter, and groups their errors.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use super::Table;
use super::headline::headline;
use super::pattern::{CHARS_MAX, MASK, pattern};
use super::search::{Search, looks_of_error};
use super::why::Obstacle;
use crate::effect::Refusal;
use crate::task::{TaskId, TaskState};
use crate::time::Timestamp;

/// The maximum number of groups of errors in a summary. Once it is reached, an error with a new
/// pattern gets no group.
const ERRORS_MAX: usize = 10_000;

/// How many tasks match a filter.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// The number of tasks in each state.
    pub counts: [(TaskState, u32); TaskState::ALL.len()],
    /// The errors of their last attempts, the most frequent first.
    pub errors: Vec<ErrorCount>,
    /// The number of waiting tasks for each kind of obstacle. Each waiting task counts once.
    pub obstacles: Vec<(Obstacle, u32)>,
}

/// How many tasks have failed with the same error: with the same [headline](super::headline()),
/// apart from numbers and IDs. Exit codes, signals and statuses tell errors apart.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ErrorCount {
    /// The headline, in at most 200 characters; `…` stands for numbers and IDs if they differ.
    /// [`Search::failed_with`] accepts this text to find the tasks.
    pub error: Arc<str>,
    /// The number of tasks.
    pub tasks: u32,
    /// The task that failed last.
    pub latest: TaskId,
    /// When the `latest` task failed.
    pub latest_at: Timestamp,
}

/// A summary of the tasks that were looked at so far.
#[derive(Debug, Default)]
pub(crate) struct Summarizer {
    counts: [u32; TaskState::ALL.len()],
    /// The groups of errors, keyed by their pattern.
    errors: HashMap<String, ErrorCount>,
    obstacles: [u32; Obstacle::ALL.len()],
}

impl Summarizer {
    fn add(&mut self, state: TaskState) {
        self.counts[state as usize] += 1;
    }

    pub(super) fn add_error(&mut self, error: &str, id: TaskId, at: Timestamp) {
        let pattern = pattern(error);
        if let Some(known) = self.errors.get_mut(&pattern) {
            known.tasks += 1;
            if at > known.latest_at {
                (known.latest, known.latest_at) = (id, at);
            }
            if *known.error != pattern && *known.error != headline(error) {
                known.error = pattern.into();
            }
        } else if self.errors.len() < ERRORS_MAX {
            let error = label(error).into();
            self.errors.insert(pattern, ErrorCount { error, tasks: 1, latest: id, latest_at: at });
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

/// The text that stands for an error's group: its headline if a search for the headline finds the
/// same group, and otherwise its pattern.
pub(super) fn label(error: &str) -> String {
    let line = headline(error);
    let own = pattern(error);
    let fits =
        line.chars().nth(CHARS_MAX).is_none() && !line.contains(MASK) && pattern(&line) == own;
    if fits { line.into_owned() } else { own }
}

impl Summary {
    /// Returns the number of tasks in `state`.
    #[must_use]
    pub const fn count(&self, state: TaskState) -> u32 {
        self.counts[state as usize].1
    }
}

impl Table {
    /// Adds matching tasks with an ID lower than `below` to a summary, after checking `looks_max`
    /// tasks at most. Returns where to continue; `None` at the end.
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
        let now = now.max(self.now);
        let mut reasons = Vec::new();
        let mut looks = 0;
        self.visit(search, below, looks_max, |id, task| {
            if let Some(obstacle) = self.obstacle(now, task, &mut reasons) {
                summary.obstacles[obstacle as usize] += 1;
            }
            summary.add(task.state);
            if let Some((error, end)) = task.error().zip(task.end.as_ref()) {
                summary.add_error(error, id, end.at);
                looks += looks_of_error(error);
            }
            if looks < looks_max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_counted_by_their_headline_and_show_the_numbers_that_they_share() {
        let mut summary = Summarizer::default();
        let long = "ä".repeat(CHARS_MAX);
        let errors = [
            "refused by 10.0.0.1\nat 9:00",
            "order 17 not found",
            "refused by 10.0.0.1\nat 9:01",
            "order 18 not found",
            "no route",
            &format!("{long}a"),
            &format!("{long}b"),
        ];
        for (number, error) in (1..).zip(errors) {
            summary.add(TaskState::Dead);
            summary.add_error(error, TaskId::new(number), Timestamp::from_ms(10 - number));
        }
        let summary = summary.finish(3);
        assert_eq!(summary.count(TaskState::Dead), 7);
        let seen: Vec<_> = summary
            .errors
            .iter()
            .map(|count| (&*count.error, count.tasks, count.latest.get()))
            .collect();
        let cut = long.replacen('ä', "", 1) + "…";
        assert_eq!(
            seen,
            [("refused by 10.0.0.1", 2, 1), ("order … not found", 2, 2), (&*cut, 2, 6)]
        );
    }

    #[test]
    fn more_errors_than_can_be_told_apart_take_no_more_memory() {
        let mut summary = Summarizer::default();
        for number in 0..ERRORS_MAX as u64 + 5 {
            let error = format!("exit code {number}");
            summary.add_error(&error, TaskId::new(number), Timestamp::from_ms(1));
        }
        assert_eq!(summary.errors.len(), ERRORS_MAX);
    }
}
