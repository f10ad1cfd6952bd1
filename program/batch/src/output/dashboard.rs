//! Shows a run to its dashboard: `GET /v1/run`, and `/v1/run/end` to wait for its last state.
//!
//! Every user of the machine can reach the address. So only requests with the token that the run
//! has printed get arguments and output. Other requests get only the numbers.

use std::collections::VecDeque;
use std::io;
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse;
use axum::routing::get;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures_util::stream;
use sha2::{Digest, Sha256};
use tokio::sync::{mpsc, oneshot, watch};
use tripod_api::{FailedCommand, Run};
use tripod_dashboard::Host;
use tripod_runner::command::Stream;

use super::report::CommandReport;

const FAILURES_MAX: usize = 20;
const OUTPUT_BYTES_MAX: u64 = 2 << 10;

/// How long the run keeps answering requests after its end. A visible page polls every second.
const LINGER: Duration = Duration::from_millis(1_500);
/// After this time without a request, the run assumes that no browser shows the dashboard.
const WATCHED_FOR: Duration = Duration::from_secs(3);
/// How often a client that waits for the end gets a line break, since proxies close a silent
/// connection.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

pub(crate) type StateRequest = oneshot::Sender<Run>;

/// Receives the requests of the route, for the engine to answer.
#[derive(Debug)]
pub struct Dashboard {
    requests: mpsc::Receiver<StateRequest>,
    last_request: Option<Instant>,
    /// Signals the end of the run. Each client that waits for the end holds a receiver.
    has_ended: watch::Sender<bool>,
    failures: VecDeque<FailedCommand>,
}

impl Dashboard {
    /// Returns the dashboard, its routes and its token.
    pub fn new() -> io::Result<(Self, Router, String)> {
        let mut secret = [0; 18];
        tripod_os::random::fill(&mut secret)?;
        let token = URL_SAFE_NO_PAD.encode(secret);
        let (sender, requests) = mpsc::channel(1);
        let has_ended = watch::Sender::new(false);
        let routes = Router::new().route("/v1/run", get(state)).route("/v1/run/end", get(end));
        let routes = routes.with_state(RunHandle {
            token_hash: Sha256::digest(&token).into(),
            requests: sender,
            has_ended: has_ended.clone(),
        });
        let host =
            Host { has_run: true, has_queries: tripod_dashboard::HAS_QUERIES, has_tasks: false };
        let router = tripod_dashboard::router(host).merge(routes);
        let dashboard = Self { requests, last_request: None, has_ended, failures: VecDeque::new() };
        Ok((dashboard, router, token))
    }

    /// Waits for a request. Cancel-safe.
    pub async fn request(&mut self) -> Option<StateRequest> {
        let request = self.requests.recv().await;
        self.last_request = Some(Instant::now());
        request
    }

    pub(crate) fn note_failure(&mut self, report: &CommandReport) {
        let streams =
            [Stream::Err, Stream::Out].map(|stream| report.finished.output.stream(stream));
        let written = streams.into_iter().find(|stream| !stream.is_empty());
        let output = match written.map(|stream| stream.tail(OUTPUT_BYTES_MAX)).transpose() {
            Ok(tail) => String::from_utf8_lossy(&tail.unwrap_or_default()).into_owned(),
            Err(error) => format!("(cannot read the output: {error})"),
        };
        self.failures.push_front(FailedCommand { summary: report.failure_line(), output });
        self.failures.truncate(FAILURES_MAX);
    }

    /// Answers `request` with the state of the run and the latest failures.
    pub fn answer(&self, request: StateRequest, run: Run) {
        // The browser may have closed the connection.
        let _ = request.send(Run { failures: self.failures.iter().cloned().collect(), ..run });
    }

    /// Gives the last state to the clients that wait for it. Clients that poll get time to ask once
    /// more, unless the user has interrupted the run.
    pub(crate) async fn linger(mut self, last: Run, is_interrupted: bool) {
        let is_polled = self.last_request.is_some_and(|last| last.elapsed() < WATCHED_FOR);
        self.has_ended.send_replace(true);
        let answers = async {
            loop {
                tokio::select! {
                    Some(request) = self.requests.recv() => self.answer(request, last.clone()),
                    // All waiting clients are served. The server runs on this thread, so it has
                    // written their responses by now.
                    () = self.has_ended.closed(), if is_interrupted || !is_polled => break,
                    else => break,
                }
            }
        };
        let _elapsed = tokio::time::timeout(LINGER, answers).await;
    }
}

/// The routes' access to the run.
#[derive(Clone, Debug)]
struct RunHandle {
    /// The hash of the token. Hashes are compared instead of tokens, so that the time of a
    /// comparison reveals nothing about the token.
    token_hash: [u8; 32],
    requests: mpsc::Sender<StateRequest>,
    has_ended: watch::Sender<bool>,
}

impl RunHandle {
    fn is_token_in(&self, headers: &HeaderMap) -> bool {
        headers
            .get("x-tripod-token")
            .is_some_and(|token| Sha256::digest(token)[..] == self.token_hash)
    }
}

async fn state(State(run): State<RunHandle>, headers: HeaderMap) -> impl IntoResponse {
    let json = ask(&run.requests, run.is_token_in(&headers)).await;
    json.map(|json| ([(CONTENT_TYPE, "application/json")], json))
        .ok_or(StatusCode::SERVICE_UNAVAILABLE)
}

/// Sends the headers at once, and the state when the run has ended.
async fn end(State(run): State<RunHandle>, headers: HeaderMap) -> impl IntoResponse {
    // Refuse other tokens. Otherwise each tab of an earlier run at this address would hold one of
    // the browser's few connections.
    if !run.is_token_in(&headers) {
        return Err((StatusCode::FORBIDDEN, "X-Tripod-Token needs the token of this run's link\n"));
    }
    let waiting = Some((run.has_ended.subscribe(), run.requests));
    let chunks = stream::unfold(waiting, |waiting| async move {
        let (mut has_ended, requests) = waiting?;
        if tokio::time::timeout(KEEP_ALIVE, has_ended.wait_for(|it| *it)).await.is_err() {
            return Some((Ok("\n".to_owned()), Some((has_ended, requests))));
        }
        Some((ask(&requests, true).await.ok_or("the run is gone"), None))
    });
    let headers = [("content-type", "application/json"), ("x-accel-buffering", "no")];
    Ok((headers, Body::from_stream(chunks)))
}

/// The state as JSON; `None` if the run is gone.
async fn ask(sender: &mpsc::Sender<StateRequest>, has_token: bool) -> Option<String> {
    let (request, answer) = oneshot::channel();
    sender.send(request).await.ok()?;
    let mut run = answer.await.ok()?;
    if !has_token {
        (run.has_texts, run.failures) = (false, Vec::new());
        for command in &mut run.workload.running {
            command.label.clear();
        }
        for machine in &mut run.machines {
            (machine.name, machine.reason) = Default::default();
        }
    }
    serde_json::to_string(&run).ok()
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_client_that_waits_for_the_end_gets_a_line_break_every_15_seconds() {
        let run = RunHandle {
            token_hash: Sha256::digest("token").into(),
            requests: mpsc::channel(1).0,
            has_ended: watch::Sender::new(false),
        };
        let mut headers = HeaderMap::new();
        headers.insert("x-tripod-token", "token".parse().unwrap());
        let response = end(State(run.clone()), headers).await.into_response();
        let mut chunks = response.into_body().into_data_stream();
        let begin = tokio::time::Instant::now();
        for seconds in [15, 30] {
            assert_eq!(chunks.next().await.unwrap().unwrap(), "\n");
            assert_eq!(begin.elapsed().as_secs(), seconds);
        }
    }
}
