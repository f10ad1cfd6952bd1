//! A change of one or many tasks, sent in batches that the server can each handle quickly.
//!
//! The list of tasks is fixed before the user confirms the change. Each batch carries the query
//! that selected them, so the server skips tasks that no longer match it.

use tripod_api::{TaskAnswers, TaskQuery};

use crate::action::Change;
use crate::fetch::Answer;
use crate::format::{count, many};
use crate::json::to_json;

/// How many tasks to change with one request.
const BATCH_TASKS_MAX: usize = 1_000;

/// The progress of a change.
#[derive(Debug)]
pub(crate) struct Bulk {
    change: Change,
    tasks: Vec<u64>,
    query: String,
    /// The dead parents of the tasks, which are retried after them.
    parents: Vec<u64>,
    /// How many of the tasks the server has answered for.
    sent: usize,
    done: u64,
    refused: u64,
    /// How many tasks were in a request whose answer was lost.
    uncertain: u64,
    /// Why the first refused task was refused, or why the request failed.
    problem: Option<String>,
    request: Option<u32>,
    is_over: bool,
}

impl Bulk {
    pub(crate) fn new(change: Change, tasks: Vec<u64>, query: &TaskQuery) -> Self {
        let query = query.to_query();
        let problem = None;
        let request = None;
        Self {
            change,
            tasks,
            query,
            parents: Vec::new(),
            sent: 0,
            done: 0,
            refused: 0,
            uncertain: 0,
            problem,
            request,
            is_over: false,
        }
    }

    /// Sets the dead parents that are retried after the tasks.
    pub(crate) fn set_parents(&mut self, parents: Vec<u64>) {
        self.parents = parents;
    }

    pub(crate) fn has_parents(&self) -> bool {
        !self.parents.is_empty()
    }

    pub(crate) fn total(&self) -> u64 {
        (self.tasks.len() + self.parents.len()) as u64
    }

    /// The path and body of the next request. `None` if a request is under way, or if the change is
    /// over.
    pub(crate) fn next_request(&mut self, request: u32) -> Option<(String, String)> {
        if self.is_over || self.request.is_some() {
            return None;
        }
        self.request = Some(request);
        let query = if self.sent < self.tasks.len() { &self.query } else { "state=dead" };
        let path = format!("v1/tasks/{}?{query}", self.change.to_bulk_action().name());
        Some((path, format!(r#"{{"tasks":{}}}"#, to_json(&self.part()))))
    }

    fn part(&self) -> &[u64] {
        let rest = match self.sent.checked_sub(self.tasks.len()) {
            Some(sent) => &self.parents[sent..],
            None => &self.tasks[self.sent..],
        };
        &rest[..rest.len().min(BATCH_TASKS_MAX)]
    }

    /// Takes an answer if it is for this change; returns whether it was.
    pub(crate) fn take(&mut self, answer: &Answer) -> bool {
        if self.request.take_if(|request| *request == answer.request).is_none() {
            return false;
        }
        match answer.read() {
            Ok(answers) => self.take_changed(answers),
            Err(problem) => {
                self.uncertain = if answer.is_lost() { self.part().len() as u64 } else { 0 };
                (self.problem, self.is_over) = (Some(problem.detail), true);
            }
        }
        true
    }

    fn take_changed(&mut self, TaskAnswers { answers, .. }: TaskAnswers) {
        self.sent += self.part().len();
        self.is_over |= self.sent as u64 == self.total();
        for answer in answers {
            match answer.problem {
                None => self.done += 1,
                Some(problem) => {
                    self.refused += 1;
                    self.problem.get_or_insert(problem.detail);
                }
            }
        }
    }

    pub(crate) fn stop(&mut self) {
        self.is_over = true;
    }

    pub(crate) fn is_over(&self) -> bool {
        self.is_over && self.request.is_none()
    }

    /// Whether the change is over and has changed every task, so that a short notice
    /// is enough.
    pub(crate) fn is_complete_success(&self) -> bool {
        self.is_over() && self.problem.is_none() && self.done == self.total()
    }

    /// The progress of the change, from 0 to 1.
    pub(crate) fn share(&self) -> f64 {
        self.sent as f64 / self.total().max(1) as f64
    }

    /// A report of the change so far, such as "4,198 tasks retried, 12 not: …".
    pub(crate) fn report(&self) -> String {
        self.report_with(self.uncertain)
    }

    /// The report to show after the page was reloaded now, which ends the change.
    pub(crate) fn report_after_reload(&self) -> Option<String> {
        let under_way = if self.request.is_some() { self.part().len() as u64 } else { 0 };
        (!self.is_over()).then(|| {
            format!("Leaving the page has stopped a change: {}", self.report_with(under_way))
        })
    }

    fn report_with(&self, uncertain: u64) -> String {
        let mut parts = Vec::new();
        if self.done > 0 || uncertain == 0 {
            parts.push(format!("{} {}", many(self.done, "task"), self.change.done()));
        }
        if uncertain > 0 {
            parts.push(format!("{} may have been {}", many(uncertain, "task"), self.change.done()));
        }
        let changed = (self.sent as u64).saturating_sub(self.done + self.refused);
        let remaining = self.total() - self.sent as u64 - uncertain;
        for (tasks, says) in [
            (changed, "changed meanwhile and left alone"),
            (remaining, "remaining"),
            (self.refused, "not"),
        ] {
            parts.extend((tasks > 0).then(|| format!("{} {says}", count(tasks))));
        }
        parts.join(", ") + &self.problem.as_ref().map(|it| format!(": {it}")).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(request: u32, body: &str) -> Answer {
        Answer { request, status: 200, body: body.to_owned(), took_ms: 1.0, is_in_pause: false }
    }

    #[test]
    fn parts_follow_each_other_and_the_sum_is_reported() {
        let query = TaskQuery::from_query("state=dead&search=x").unwrap();
        let mut bulk = Bulk::new(Change::Retry, (1..=1_002).collect(), &query);
        bulk.next_request(1).unwrap();
        assert_eq!(bulk.next_request(2), None);
        assert!(bulk.take(&answer(1, r#"{"answers": [{"task": 7, "state": "queued"}]}"#)));
        assert!(!bulk.is_over());
        let (path, body) = bulk.next_request(2).unwrap();
        assert_eq!(
            (&*path, &*body),
            ("v1/tasks/retry?state=dead&search=x", r#"{"tasks":[1001,1002]}"#)
        );
        let refused = r#"{"answers": [{"task": 1001, "state": "queued"}, {"task": 1002, "problem":
            {"type": "urn:tripod:problem:forbidden", "title": "", "status": 403, "detail": "it is a command"}}]}"#;
        assert!(bulk.take(&answer(2, refused)));
        assert!(bulk.is_over());
        assert_eq!(bulk.share(), 1.0);
        assert_eq!(
            bulk.report(),
            "2 tasks retried, 999 changed meanwhile and left alone, 1 not: it is a command"
        );
    }

    #[test]
    fn a_stop_ends_it_after_the_current_part() {
        let mut bulk = Bulk::new(Change::Delete, (0..2_500).collect(), &TaskQuery::default());
        bulk.next_request(1).unwrap();
        bulk.stop();
        assert!(!bulk.is_over());
        bulk.take(&answer(1, r#"{"answers": []}"#));
        assert!(bulk.is_over() && bulk.next_request(2).is_none());
        assert!(!bulk.is_complete_success() && bulk.report().ends_with(", 1,500 remaining"));
    }

    #[test]
    fn a_lost_answer_may_have_made_the_change_and_a_refusal_has_not() {
        for (status, report) in [
            (0, "1,000 tasks may have been deleted, 200 remaining: the server does not answer"),
            (503, "0 tasks deleted, 1,200 remaining: the server answers with status 503"),
        ] {
            let mut bulk = Bulk::new(Change::Delete, (0..1_200).collect(), &TaskQuery::default());
            bulk.next_request(1).unwrap();
            bulk.take(&Answer { status, ..answer(1, "") });
            assert_eq!(bulk.report(), report);
        }
    }
}
