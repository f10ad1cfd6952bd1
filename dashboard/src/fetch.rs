//! Answers of the server, and when to ask for them again.

use serde::Deserialize;
use serde::de::DeserializeOwned;
use tripod_api::{Problem, ProblemKind};

use crate::json::from_json;

/// The shortest time between two requests for the same data, even while the numbers of tasks keep
/// changing.
const PAUSE_MS: f64 = 2_000.0;
/// After this time, data is requested again even if nothing seems to have changed.
const AGE_MAX_MS: f64 = 30_000.0;
/// The pause between requests, as a multiple of the time that the last answer took. So a page takes
/// at most about a hundredth of the server's time with each kind of request.
const PAUSE_PER_ANSWER_TIME: f64 = 100.0;

/// The last answer to a repeated request. A *question* is a text that identifies the requested
/// data, usually the request's path.
#[derive(Debug)]
pub(crate) struct Fetched<T> {
    value: Option<T>,
    state: State,
}

/// Everything in a `Fetched` except the value. It is not generic, so its code is compiled once for
/// all types of values.
#[derive(Debug, Default)]
struct State {
    /// The question that the stored value answers.
    answered: String,
    problem: Option<Problem>,
    /// The question that was asked last.
    question: String,
    /// The request that is under way.
    request: Option<u32>,
    /// Whether the request under way only refreshes a value that is already shown.
    is_update: bool,
    asked_ms: f64,
    took_ms: f64,
    stamp: u64,
}

impl<T> Default for Fetched<T> {
    fn default() -> Self {
        Self { value: None, state: State::default() }
    }
}

impl State {
    fn is_due(&self, question: &str, now_ms: f64, stamp: u64) -> bool {
        if self.question != question {
            return true;
        }
        let age_ms = now_ms - self.asked_ms;
        let pause_ms = (PAUSE_PER_ANSWER_TIME * self.took_ms).clamp(PAUSE_MS, AGE_MAX_MS);
        self.request.is_none()
            && age_ms >= pause_ms
            && (self.stamp != stamp || age_ms >= AGE_MAX_MS || self.problem.is_some())
    }

    /// Notes an answer. Returns true if it answers the request under way and is still wanted. A
    /// mere refresh is not wanted while updates are paused.
    fn take(&mut self, answer: &Answer) -> bool {
        if self.request != Some(answer.request) {
            return false;
        }
        self.request = None;
        if answer.status != 0 {
            self.took_ms = answer.took_ms;
        }
        let is_wanted = !(self.is_update && answer.is_in_pause);
        if !is_wanted {
            // Make the request due as soon as the user resumes updates.
            self.asked_ms = f64::NEG_INFINITY;
        }
        is_wanted
    }
}

impl<T: DeserializeOwned> Fetched<T> {
    /// Whether `question` differs from the question that was asked last.
    pub(crate) fn is_new(&self, question: &str) -> bool {
        self.state.question != question
    }

    /// Whether to send the request now. The caller changes `stamp` whenever the answer may have
    /// changed.
    pub(crate) fn is_due(&self, question: &str, now_ms: f64, stamp: u64) -> bool {
        self.state.is_due(question, now_ms, stamp)
    }

    /// Whether the last request has been answered, and was sent at an earlier tick than `now_ms`.
    pub(crate) fn is_older_than(&self, now_ms: f64) -> bool {
        self.state.request.is_none() && self.state.asked_ms.total_cmp(&now_ms).is_ne()
    }

    /// Notes that a request for `question` was sent.
    pub(crate) fn ask(&mut self, question: &str, request: u32, now_ms: f64, stamp: u64) {
        self.state.is_update = !self.is_new(question) && self.state.answered == question;
        question.clone_into(&mut self.state.question);
        (self.state.request, self.state.asked_ms, self.state.stamp) =
            (Some(request), now_ms, stamp);
    }

    /// Whether there is no need to repeat the request: it has been sent, and has not failed in a
    /// way that a retry could mend.
    pub(crate) fn is_settled(&self) -> bool {
        !self.state.question.is_empty()
            && self.problem().is_none_or(|problem| (400..500).contains(&problem.status))
    }

    /// Stores the answer if it is for the request under way and is still wanted; returns whether it
    /// did.
    pub(crate) fn take(&mut self, answer: &Answer) -> bool {
        if !self.state.take(answer) {
            return false;
        }
        match answer.read() {
            Ok(value) => {
                (self.value, self.state.problem) = (Some(value), None);
                self.state.answered.clone_from(&self.state.question);
            }
            Err(problem) => {
                if problem.status >= 400 {
                    self.value = None;
                }
                self.state.problem = Some(problem);
            }
        }
        true
    }

    /// The value of the last answer, which may belong to an earlier question.
    pub(crate) fn value(&self) -> Option<&T> {
        self.value.as_ref()
    }

    /// The value of the last answer, if it belongs to `question`.
    pub(crate) fn answer_to(&self, question: &str) -> Option<&T> {
        self.value().filter(|_| self.state.answered == question)
    }

    /// Why the last request failed, if it did.
    pub(crate) fn problem(&self) -> Option<&Problem> {
        self.state.problem.as_ref()
    }

    /// The request that is under way.
    pub(crate) fn request(&self) -> Option<u32> {
        self.state.request
    }

    /// Hands the value over to a caller that keeps it.
    pub(crate) fn take_value(&mut self) -> Option<T> {
        self.value.take()
    }

    /// Makes the request due now, and ignores an answer that is under way. The old value stays
    /// until the new value arrives.
    pub(crate) fn expire(&mut self) {
        self.state.question.clear();
        self.state.request = None;
    }
}

/// The body with which the Prometheus query API refuses a query.
#[derive(Deserialize)]
struct QueryError {
    error: String,
}

/// The answer to a request. Its status is 0 if the server did not answer.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub(crate) request: u32,
    pub(crate) status: u16,
    pub(crate) body: String,
    pub(crate) took_ms: f64,
    /// Whether the answer arrived while the user had paused updates.
    pub(crate) is_in_pause: bool,
}

impl Answer {
    /// Why the request has failed, if it has.
    pub(crate) fn problem(&self) -> Option<Problem> {
        // Only the status counts here, since a successful change may be answered without a body.
        (!(200..300).contains(&self.status)).then(|| self.refusal())
    }

    /// Whether the request may have been carried out although it has failed. The statuses 502 and
    /// 504 come from a proxy that got no answer from the server.
    pub(crate) fn is_lost(&self) -> bool {
        matches!(self.status, 0 | 502 | 504)
    }

    /// Parses the body of a successful answer, or returns why the request failed.
    pub(crate) fn read<T: DeserializeOwned>(&self) -> Result<T, Problem> {
        if !(200..300).contains(&self.status) {
            return Err(self.refusal());
        }
        from_json(&self.body).map_err(|error| unexpected(&error))
    }

    /// Why the request has failed.
    fn refusal(&self) -> Problem {
        if self.status == 0 {
            return other(0, "the server does not answer");
        }
        from_json(&self.body).unwrap_or_else(|_| {
            match from_json(&self.body) {
                Ok(QueryError { error }) => other(self.status, &error),
                // The body is in neither of our formats, so it probably comes from a proxy in front
                // of the server.
                Err(_) => {
                    other(self.status, &format!("the server answers with status {}", self.status))
                }
            }
        })
    }
}

fn unexpected(error: &serde_json::Error) -> Problem {
    other(500, &format!("the answer of the server is not what was expected: {error}"))
}

fn other(status: u16, detail: &str) -> Problem {
    Problem { status, ..Problem::new(ProblemKind::Other, detail) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(request: u32, status: u16, body: &str) -> Answer {
        Answer { request, status, body: body.to_owned(), took_ms: 30.0, is_in_pause: false }
    }

    #[test]
    fn a_slow_answer_is_asked_for_less_often() {
        let mut fetched = Fetched::<u32>::default();
        assert!(fetched.is_due("a", 1_000.0, 0));
        fetched.ask("a", 1, 1_000.0, 0);
        assert!(!fetched.is_due("a", 9_000.0, 1), "it is under way");
        assert!(fetched.take(&answer(1, 200, "7")));
        // The answer took 30 ms, so the next request is due 3 s later, if something has changed.
        let due = [(3_900.0, 1), (4_100.0, 0), (4_100.0, 1), (31_100.0, 0)];
        let due = due.map(|(now_ms, stamp)| fetched.is_due("a", now_ms, stamp));
        assert_eq!(due, [false, false, true, true]);
        // A slow line or an outage does not end the updates.
        fetched.ask("a", 2, 40_000.0, 0);
        fetched.take(&Answer { took_ms: 20_000.0, ..answer(2, 200, "7") });
        assert!(fetched.is_due("a", 70_000.0, 0));
        fetched.expire();
        assert!(fetched.is_due("a", 40_000.0, 0));
        assert!(fetched.is_due("b", 1_100.0, 0));
    }

    #[test]
    fn an_answer_that_comes_too_late_is_not_shown() {
        let mut fetched = Fetched::<u32>::default();
        fetched.ask("a", 1, 0.0, 0);
        fetched.ask("b", 2, 0.0, 0);
        assert!(!fetched.take(&answer(1, 200, "7")));
        assert!(fetched.take(&answer(2, 200, "8")));
        assert_eq!((fetched.answer_to("a"), fetched.answer_to("b")), (None, Some(&8)));
        fetched.ask("c", 3, 0.0, 0);
        assert_eq!((fetched.value(), fetched.answer_to("c")), (Some(&8), None));
    }

    #[test]
    fn an_outage_keeps_the_last_value_and_a_refusal_does_not() {
        let mut fetched = Fetched::<u32>::default();
        fetched.ask("a", 1, 0.0, 0);
        fetched.take(&answer(1, 200, "7"));
        fetched.ask("a", 2, 0.0, 0);
        fetched.take(&answer(2, 0, ""));
        assert_eq!(
            (fetched.value(), fetched.problem().map(|problem| problem.status)),
            (Some(&7), Some(0))
        );
        fetched.ask("a", 3, 0.0, 0);
        let gone = r#"{"type": "urn:tripod:problem:unknown-task", "title": "x", "status": 404, "detail": "no task 1"}"#;
        fetched.take(&answer(3, 404, gone));
        assert_eq!(
            (fetched.value(), fetched.problem().map(|problem| &*problem.detail)),
            (None, Some("no task 1"))
        );
    }

    #[test]
    fn refusals_that_are_no_problem_documents_are_told_as_well() {
        for (status, body, detail) in [
            (502, "<html>Bad Gateway</html>", "the server answers with status 502"),
            (
                400,
                r#"{"status": "error", "errorType": "bad_data", "error": "no such function"}"#,
                "no such function",
            ),
        ] {
            let problem = answer(1, status, body).read::<u32>().unwrap_err();
            assert_eq!((problem.status, &*problem.detail), (status, detail));
        }
    }
}
