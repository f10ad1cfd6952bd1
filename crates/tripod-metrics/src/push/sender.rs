//! Sends queued bodies through a transport.

use std::error::Error;
use std::fmt;
use std::time::Instant;

use super::queue::{Due, Outcome, QueueLimits, RetryQueue};
use super::{Response, Transport, TransportError, basic_authorization, without_password};

/// The result of an attempt to send one queued request.
///
/// After `Delivered` or `Rejected`, take the next step at once; otherwise later.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Step {
    /// The queue is empty.
    Idle,
    /// Nothing was sent, because the last attempt failed and its delay is not over.
    Waiting {
        /// When to call `step` again.
        until: Instant,
    },
    /// One body was delivered. There may be more.
    Delivered,
    /// An attempt failed; it will be retried.
    Failed {
        /// Why the attempt failed.
        error: PushError,
    },
    /// The receiver refused a body permanently, so it was dropped. There may be more.
    Rejected {
        /// Why the body was refused.
        error: PushError,
    },
}

/// Why a body was not delivered.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum PushError {
    /// The receiver could not be reached, or did not respond.
    Transport(TransportError),
    /// The receiver responded with an error.
    Status {
        /// The address of the request.
        url: String,
        /// The HTTP status.
        status: u16,
        /// The beginning of the response body.
        message: String,
    },
}

impl fmt::Display for PushError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Transport(error) => error.fmt(f),
            Self::Status { url, status, message } => {
                write!(f, "{url} responded with status {status}: {message}")
            }
        }
    }
}

impl Error for PushError {}

impl From<TransportError> for PushError {
    fn from(error: TransportError) -> Self {
        Self::Transport(error)
    }
}

/// A queue with a transport and a destination.
pub(crate) struct Pusher<T> {
    url: String,
    headers: Vec<(String, String)>,
    is_retryable: fn(u16) -> bool,
    queue: RetryQueue,
    transport: T,
}

/// Leaves out the values of headers and a password in the address, so that logs contain no secret.
impl<T: fmt::Debug> fmt::Debug for Pusher<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pusher")
            .field("url", &without_password(&self.url))
            .field("headers", &Vec::from_iter(self.headers.iter().map(|(name, _)| name)))
            .field("queue", &self.queue)
            .field("transport", &self.transport)
            .finish_non_exhaustive()
    }
}

impl<T: Transport> Pusher<T> {
    /// Creates a pusher that posts every body to `url` with `headers`. It retries if `is_retryable`
    /// returns true for the response status.
    #[must_use]
    pub(crate) fn new(
        url: impl Into<String>,
        headers: Vec<(String, String)>,
        is_retryable: fn(u16) -> bool,
        limits: QueueLimits,
        transport: T,
    ) -> Self {
        let queue = RetryQueue::new(limits);
        Self { url: url.into(), headers, is_retryable, queue, transport }
    }

    /// Authenticates all requests with a token. Blanks and line ends around the token are removed,
    /// as is a byte-order mark, so it may be the contents of a file.
    pub(crate) fn set_bearer_token(&mut self, token: &str) {
        self.set_authorization(format!("Bearer {}", trimmed(token)));
    }

    /// Authenticates all requests with a user name and a password. Grafana Cloud expects its token
    /// as the password. Both are trimmed like [a token](Self::set_bearer_token).
    pub(crate) fn set_basic_auth(&mut self, user: &str, password: &str) {
        let credentials = format!("{}:{}", trimmed(user), trimmed(password));
        self.set_authorization(basic_authorization(credentials));
    }

    fn set_authorization(&mut self, value: String) {
        self.headers.retain(|(name, _)| !name.eq_ignore_ascii_case("authorization"));
        self.add_header("Authorization", value);
    }

    /// Adds a header to all requests, such as `X-Scope-OrgID`.
    pub(crate) fn add_header(&mut self, name: impl Into<String>, value: impl Into<String>) {
        self.headers.push((name.into(), value.into()));
    }

    /// Queues bodies; returns how many were dropped because the queue was full.
    pub(crate) fn push(&mut self, bodies: Vec<Vec<u8>>) -> usize {
        bodies.into_iter().map(|body| self.queue.push(body)).sum()
    }

    /// Sends at most one body, and waits for the response.
    ///
    /// After [`Step::Delivered`] or [`Step::Rejected`], call it again immediately with a new `now`;
    /// otherwise later.
    pub(crate) fn step(&mut self, now: Instant) -> Step {
        let body = match self.queue.due(now) {
            Due::Nothing => return Step::Idle,
            Due::At(until) => return Step::Waiting { until },
            Due::Now(body) => body,
        };
        let (outcome, step) = match self.transport.post(&self.url, &self.headers, body) {
            Ok(response) => self.judge(response),
            Err(error) => {
                (Outcome::Failed { retry_after: None }, Step::Failed { error: error.into() })
            }
        };
        self.queue.report(now, outcome);
        step
    }

    /// Drops all queued bodies, because the receiver would refuse them.
    #[cfg(feature = "remote-write")]
    pub(crate) fn reject_all(&mut self, now: Instant) {
        while !self.is_idle() {
            self.queue.report(now, Outcome::Rejected);
        }
    }

    /// Whether no body is queued.
    #[cfg(feature = "remote-write")]
    pub(crate) fn is_idle(&self) -> bool {
        self.queue.is_empty()
    }

    fn judge(&self, response: Response) -> (Outcome, Step) {
        let Response { status, retry_after, message } = response;
        if (200..300).contains(&status) {
            return (Outcome::Delivered, Step::Delivered);
        }
        let error = PushError::Status { url: without_password(&self.url), status, message };
        if (self.is_retryable)(status) {
            (Outcome::Failed { retry_after }, Step::Failed { error })
        } else {
            (Outcome::Rejected, Step::Rejected { error })
        }
    }
}

fn trimmed(secret: &str) -> &str {
    secret.trim_start_matches('\u{feff}').trim()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::time::Duration;

    use super::*;

    /// Returns predefined responses, and records the requests.
    #[derive(Debug, Default)]
    struct Scripted {
        answers: Vec<Result<u16, TransportError>>,
        sent: Vec<Vec<u8>>,
    }

    impl Transport for Scripted {
        fn post(
            &mut self,
            _: &str,
            headers: &[(String, String)],
            body: &[u8],
        ) -> Result<Response, TransportError> {
            assert_eq!(headers, [("A".to_owned(), "b".to_owned())]);
            self.sent.push(body.to_vec());
            let status = self.answers.remove(0)?;
            Ok(Response { status, message: "no".to_owned(), ..Response::default() })
        }
    }

    #[test]
    fn secrets_stay_out_of_errors_and_of_debug_output() {
        let transport = Scripted { answers: vec![Ok(401)], sent: vec![] };
        let url = "https://me:hush@example.org/a@b?token=hush";
        let mut pusher = Pusher::new(url, vec![], |_| false, QueueLimits::default(), transport);
        pusher.add_header("A", "b");
        pusher.push(vec![vec![1]]);
        let Step::Rejected { error } = pusher.step(Instant::now()) else { panic!() };
        assert_eq!(
            error.to_string(),
            "https://***@example.org/a@b?*** responded with status 401: no"
        );
        pusher.set_bearer_token("hush");
        assert!(!format!("{pusher:?}").contains("hush"), "{pusher:?}");
    }

    #[test]
    fn failures_are_tried_again_and_refusals_are_not() {
        let error = TransportError { url: "u".to_owned(), reason: "refused".to_owned() };
        let answers = vec![Err(error.clone()), Ok(503), Ok(204), Ok(400), Ok(200)];
        let transport = Scripted { answers, sent: vec![] };
        let limits = QueueLimits::default();
        let mut pusher = Pusher::new("u", vec![], |status| status >= 500, limits, transport);
        pusher.add_header("A", "b");
        pusher.push(vec![vec![1], vec![2], vec![3]]);

        let mut now = Instant::now();
        let status =
            |status| PushError::Status { url: "u".to_owned(), status, message: "no".to_owned() };
        assert_eq!(pusher.step(now), Step::Failed { error: error.into() });
        assert_matches!(pusher.step(now), Step::Waiting { until } if until > now);
        now += Duration::from_secs(1);
        assert_eq!(pusher.step(now), Step::Failed { error: status(503) });
        now += Duration::from_secs(2);
        assert_eq!(pusher.step(now), Step::Delivered);
        assert_eq!(pusher.step(now), Step::Rejected { error: status(400) });
        assert_eq!(pusher.step(now), Step::Delivered);
        assert_eq!(pusher.step(now), Step::Idle);
        assert_eq!(pusher.transport.sent, [[1], [1], [1], [2], [3]]);
    }
}
