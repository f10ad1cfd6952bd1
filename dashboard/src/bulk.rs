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
    /// How many of the tasks the server has answered for.
    sent: usize,
    done: u64,
    refused: u64,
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
            sent: 0,
            done: 0,
            refused: 0,
            problem,
            request,
            is_over: false,
        }
    }

    pub(crate) fn total(&self) -> u64 {
        self.tasks.len() as u64
    }

    /// The path and body of the next request. `None` if a request is under way, or if the change is
    /// over.
    pub(crate) fn next_request(&mut self, request: u32) -> Option<(String, String)> {
        if self.is_over || self.request.is_some() {
            return None;
        }
        self.request = Some(request);
        let path = format!("v1/tasks/{}?{}", self.change.to_bulk_action().name(), self.query);
        Some((path, format!(r#"{{"tasks":{}}}"#, to_json(&self.part()))))
    }

    fn part(&self) -> &[u64] {
        &self.tasks[self.sent..self.tasks.len().min(self.sent + BATCH_TASKS_MAX)]
    }

    /// Takes an answer if it is for this change; returns whether it was.
    pub(crate) fn take(&mut self, answer: &Answer) -> bool {
        if self.request.take_if(|request| *request == answer.request).is_none() {
            return false;
        }
        match answer.read() {
            Ok(answers) => self.take_changed(answers),
            Err(problem) => (self.problem, self.is_over) = (Some(problem.detail), true),
        }
        true
    }

    fn take_changed(&mut self, TaskAnswers { answers, .. }: TaskAnswers) {
        self.sent += self.part().len();
        self.is_over |= self.sent == self.tasks.len();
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

    /// Whether the change is over and has changed every task that was sent, so that a short notice
    /// is enough.
    pub(crate) fn is_complete_success(&self) -> bool {
        self.is_over() && self.problem.is_none() && self.done == self.sent as u64
    }

    /// The progress of the change, from 0 to 1.
    pub(crate) fn share(&self) -> f64 {
        self.sent as f64 / self.tasks.len().max(1) as f64
    }

    /// A report of the change so far, such as "4,198 tasks retried, 12 not: …".
    pub(crate) fn report(&self) -> String {
        let mut report = format!("{} {}", many(self.done, "task"), self.change.done());
        let changed = (self.sent as u64).saturating_sub(self.done + self.refused);
        if changed > 0 {
            report += &format!(", {} changed meanwhile and left alone", count(changed));
        }
        if self.refused > 0 {
            report += &format!(", {} not", count(self.refused));
        }
        report + &self.problem.as_ref().map(|problem| format!(": {problem}")).unwrap_or_default()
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
    }
}
