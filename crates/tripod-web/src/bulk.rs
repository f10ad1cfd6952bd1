//! A change of many tasks, in parts that each take the server a moment.

use tripod_api::{Search, TaskAnswers, TaskPage};

use crate::action::Change;
use crate::fetch::Answer;
use crate::format::{count, many};
use crate::json::to_json;

/// How many tasks to change with one request.
const PART: usize = 1_000;

/// The progress of a change.
#[derive(Debug)]
pub(crate) struct Bulk {
    pub(crate) change: Change,
    /// The tasks to change next.
    tasks: Vec<u64>,
    /// Finds the tasks after those.
    rest: Option<Search>,
    /// How many there were when the user decided.
    total: u64,
    done: u64,
    refused: u64,
    /// Why the first of those was refused, or the request failed.
    problem: Option<String>,
    request: Option<u32>,
    is_over: bool,
}

impl Bulk {
    pub(crate) fn of_tasks(change: Change, tasks: Vec<u64>) -> Self {
        let (total, done, refused, problem, request, is_over) =
            (tasks.len() as u64, 0, 0, None, None, false);
        Self { change, tasks, rest: None, total, done, refused, problem, request, is_over }
    }

    pub(crate) fn of_matching(change: Change, search: Search, total: u64) -> Self {
        Self { rest: Some(search), total, ..Self::of_tasks(change, Vec::new()) }
    }

    /// The path of the next request, with a body if it is a change; `None` if one is under way, or at the end.
    pub(crate) fn next_request(&mut self, request: u32) -> Option<(String, Option<String>)> {
        if self.is_over || self.request.is_some() {
            return None;
        }
        self.request = Some(request);
        let limit = self.left().min(PART as u64) as u32;
        if let Some(rest) = self.rest.as_mut().filter(|_| self.tasks.is_empty()) {
            rest.filter.limit = Some(limit);
            return Some((format!("v1/tasks?{}", rest.to_query()), None));
        }
        let body = format!(r#"{{"tasks":{}}}"#, to_json(&self.part()));
        Some((format!("v1/tasks/{}", self.change.of_api().name()), Some(body)))
    }

    fn part(&self) -> &[u64] {
        &self.tasks[..self.tasks.len().min(PART)]
    }

    /// More may match by now, but the user has agreed to a number.
    fn left(&self) -> u64 {
        self.total.saturating_sub(self.done + self.refused)
    }

    /// Takes an answer if it is for this change; returns whether it was.
    pub(crate) fn take(&mut self, answer: &Answer) -> bool {
        if self.request.take_if(|request| *request == answer.request).is_none() {
            return false;
        }
        let taken = match self.tasks.is_empty() && self.rest.is_some() {
            true => answer.read().map(|page| self.take_found(&page)),
            false => answer.read().map(|answers| self.take_changed(answers)),
        };
        if let Err(problem) = taken {
            (self.problem, self.is_over) = (Some(problem.detail), true);
        }
        self.is_over |= self.left() == 0 || (self.tasks.is_empty() && self.rest.is_none());
        true
    }

    fn take_found(&mut self, page: &TaskPage) {
        self.tasks = page.tasks.iter().map(|task| task.id).collect();
        match (&mut self.rest, page.next) {
            (Some(rest), Some(_)) => rest.filter.cursor = page.next,
            _ => self.rest = None,
        }
    }

    fn take_changed(&mut self, TaskAnswers { answers, .. }: TaskAnswers) {
        self.tasks.drain(..self.part().len());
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

    /// Whether a short message says it all.
    pub(crate) fn is_plain(&self) -> bool {
        self.is_over() && self.problem.is_none()
    }

    /// How far it is, from 0 to 1.
    pub(crate) fn share(&self) -> f64 {
        ((self.done + self.refused) as f64 / self.total.max(1) as f64).min(1.0)
    }

    /// What it has done: "4,198 tasks retried, 12 were not: …".
    pub(crate) fn report(&self) -> String {
        let done = format!("{} {}", many(self.done, "task"), self.change.done());
        let refused = match self.refused {
            0 => String::new(),
            refused => format!(", {} not", count(refused)),
        };
        let problem = self.problem.as_ref().map(|problem| format!(": {problem}"));
        format!("{done}{refused}{}", problem.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::app::tests::task;

    fn answer(request: u32, body: &str) -> Answer {
        Answer { request, status: 200, body: body.to_owned(), took_ms: 1.0 }
    }

    /// Answers the next request, which must be for this query, with these tasks.
    #[track_caller]
    fn find(bulk: &mut Bulk, query: &str, ids: &[u64], next: Option<u64>) {
        assert_eq!(bulk.next_request(9), Some((format!("v1/tasks?{query}"), None)));
        let tasks: Vec<_> = ids.iter().map(|id| task(*id, "dead")).collect();
        bulk.take(&answer(9, &serde_json::json!({ "tasks": tasks, "next": next }).to_string()));
    }

    #[test]
    fn parts_follow_each_other_and_the_sum_is_reported() {
        let mut bulk =
            Bulk::of_matching(Change::Retry, Search::from_query("state=dead&search=x").unwrap(), 3);
        find(&mut bulk, "state=dead&limit=3&search=x", &[9, 8], Some(8));
        let (path, body) = bulk.next_request(1).unwrap();
        assert_eq!((&*path, body.as_deref()), ("v1/tasks/retry", Some(r#"{"tasks":[9,8]}"#)));
        assert_eq!(bulk.next_request(2), None);
        let refused = r#"{"answers": [{"task": 9, "state": "queued"}, {"task": 8, "problem":
            {"type": "urn:tripod:problem:forbidden", "title": "", "status": 403, "detail": "it is a command"}}]}"#;
        assert!(bulk.take(&answer(1, refused)));
        assert!(!bulk.is_over());
        find(&mut bulk, "state=dead&limit=1&cursor=8&search=x", &[7], None);
        bulk.next_request(2).unwrap();
        assert!(bulk.take(&answer(2, r#"{"answers": [{"task": 7, "state": "queued"}]}"#)));
        assert!(bulk.is_over());
        assert_eq!(bulk.share(), 1.0);
        assert_eq!(bulk.report(), "2 tasks retried, 1 not: it is a command");
    }

    #[test]
    fn no_more_tasks_are_changed_than_the_user_has_agreed_to() {
        let mut bulk = Bulk::of_matching(Change::Delete, Search::default(), 1_001);
        let many = vec![r#"{"task": 1, "state": "dead"}"#; 1_000].join(",");
        find(&mut bulk, "limit=1000", &[7; 1_000], Some(7));
        bulk.next_request(1).unwrap();
        bulk.take(&answer(1, &format!(r#"{{"answers": [{many}]}}"#)));
        find(&mut bulk, "limit=1&cursor=7", &[6], Some(6));
        bulk.next_request(2).unwrap();
        bulk.take(&answer(2, r#"{"answers": [{"task": 1, "state": "dead"}]}"#));
        assert!(bulk.next_request(3).is_none() && bulk.is_over());
    }

    #[test]
    fn a_stop_ends_it_after_the_current_part() {
        let mut bulk = Bulk::of_tasks(Change::Delete, (0..2_500).collect());
        bulk.next_request(1).unwrap();
        bulk.stop();
        assert!(!bulk.is_over());
        bulk.take(&answer(1, r#"{"answers": []}"#));
        assert!(bulk.is_over() && bulk.next_request(2).is_none());
    }
}
