//! The worker's side of its leases: renews them, and delivers reports until the server has
//! answered.
//!
//! No request holds up the worker. Each runs as a task, and its end is a [`ServerEvent`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use tripod::queue::{QueueError, Requests};
use tripod_api::work::{
    Completion, Declared, Functions, Heartbeat, Lease, LeaseRequest, Release, WorkerStatus,
};
use tripod_api::{Claim, Outcomes, RawValue};
use tripod_client::Client;

use crate::protocol::{TaskFailure, WaitRequest};
pub(crate) use output::TaskOutput;
pub(crate) use reports::ReportReply;
use reports::Reports;

mod output;
mod reports;

/// The longest pause between the answer to one heartbeat and the next heartbeat. Heartbeats also
/// tell the worker which tasks were cancelled.
const HEARTBEAT_EVERY_MAX: Duration = Duration::from_secs(1);
/// Results are batched into one request up to this size, which is the default limit of nginx.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// The approximate size of one task's report in a request, without its result.
const CLAIM_BYTES: usize = 128;
/// While this many bytes of results wait to be sent, no more tasks are leased. While as much
/// output waits, only the end of further output is kept.
const BACKLOG_BYTES_MAX: usize = 16 << 20;
/// How long the output of running tasks is gathered, unless it fills a request.
const OUTPUT_EVERY: Duration = Duration::from_millis(200);
const REQUESTS_MAX: usize = 256;

/// How an attempt has ended.
#[derive(Debug)]
pub(crate) enum AttemptReport {
    Complete(Option<Box<RawValue>>),
    Fail(TaskFailure),
    Release(WaitRequest),
}

#[derive(Debug)]
pub(crate) enum ServerEvent {
    /// The answer to the request with this number.
    Leased(u64, Result<Vec<Lease>, QueueError>),
    /// The queues that run the tasks of a key one by one, if the server has answered.
    Ordered(Option<BTreeSet<String>>),
    /// A lease, completed with the outcomes of the task's inputs and children.
    Fetched(Claim, Result<Box<Lease>, QueueError>),
    /// Whether a task with a single attempt may begin.
    Begun(Box<Lease>, Result<bool, QueueError>),
    Declared(Result<Declared, QueueError>),
    /// The server has heard the state of this worker, or could not be told.
    StatusTold,
    /// The answer to the heartbeat of a process.
    Saved(Claim, ReportReply),
    /// The leases were renewed, except for these tasks, which have to stop.
    Renewed(Vec<Claim>),
    OutputSent,
    Completed(Vec<Claim>),
    Returned(Vec<Claim>),
    Reported(Claim),
}

#[derive(Debug)]
pub(crate) struct Server {
    requests: Requests,
    reports: Reports,
    pending: JoinSet<ServerEvent>,
    /// When each lease was received, by task and token. An entry stays until its report has reached
    /// the server.
    held: BTreeMap<(u64, u64), Instant>,
    completions: VecDeque<Completion>,
    backlog_bytes: usize,
    is_completing: bool,
    /// How many requests that return tasks to their queues are in flight.
    returning: usize,
    heartbeat_every: Duration,
    /// When the next heartbeat is due; `None` while one is in flight.
    heartbeat_due: Option<Instant>,
    /// When the output of running tasks may be sent next; `None` while it is being sent.
    output_due: Option<Instant>,
    /// The leases that the next heartbeat renews, however young they are.
    overdue: BTreeSet<(u64, u64)>,
}

fn bytes_of(completion: &Completion) -> usize {
    CLAIM_BYTES + completion.result.as_ref().map_or(0, |result| result.get().len())
}

impl Server {
    pub(crate) fn new(client: Client, lease: Duration) -> Self {
        let requests = Requests::new(client, None);
        Self {
            reports: Reports { requests: requests.clone(), lease, output: Arc::default() },
            requests,
            pending: JoinSet::new(),
            held: BTreeMap::new(),
            completions: VecDeque::new(),
            backlog_bytes: 0,
            is_completing: false,
            returning: 0,
            heartbeat_every: HEARTBEAT_EVERY_MAX.min(lease / 5),
            heartbeat_due: Some(Instant::now()),
            output_due: Some(Instant::now()),
            overdue: BTreeSet::new(),
        }
    }

    /// Waits for the next request to finish; `None` if there is none. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Option<ServerEvent> {
        let joined = self.pending.join_next().await?;
        let event = joined.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
        let now = Instant::now();
        match &event {
            ServerEvent::Leased(_, Ok(leases)) => {
                self.held.extend(leases.iter().map(|it| ((it.task, it.token), now)))
            }
            ServerEvent::Renewed(_) => self.heartbeat_due = Some(now + self.heartbeat_every),
            ServerEvent::OutputSent => self.output_due = Some(now + OUTPUT_EVERY),
            ServerEvent::Completed(claims) => {
                self.is_completing = false;
                self.forget(claims);
            }
            ServerEvent::Returned(claims) => {
                self.returning -= 1;
                self.forget(claims);
            }
            ServerEvent::Reported(claim) => self.forget(&[*claim]),
            _ => {}
        }
        Some(event)
    }

    fn forget(&mut self, claims: &[Claim]) {
        for claim in claims {
            self.held.remove(&(claim.task, claim.token));
        }
    }

    /// How many tasks the server still considers to be running on this worker.
    pub(crate) fn held(&self) -> usize {
        self.held.len()
    }

    /// Whether more tasks may be leased: the reports keep up, and all returned tasks are back in
    /// their queues.
    pub(crate) fn may_lease(&self) -> bool {
        self.returning == 0
            && self.backlog_bytes < BACKLOG_BYTES_MAX
            && self.reports.output.bytes() < BACKLOG_BYTES_MAX
            && self.pending.len() < REQUESTS_MAX
    }

    pub(crate) fn lease(&mut self, number: u64, request: LeaseRequest, memory_bytes: Option<u64>) {
        let requests = self.requests.clone();
        self.pending.spawn(async move {
            ServerEvent::Leased(number, requests.lease(&request, memory_bytes).await)
        });
    }

    pub(crate) fn read_queues(&mut self) {
        let requests = self.requests.clone();
        self.pending
            .spawn(async move { ServerEvent::Ordered(requests.ordered_queues().await.ok()) });
    }

    pub(crate) fn declare(&mut self, functions: Functions) {
        let requests = self.requests.clone();
        self.pending
            .spawn(async move { ServerEvent::Declared(requests.declare(&functions).await) });
    }

    pub(crate) fn tell_status(&mut self, status: WorkerStatus) {
        let requests = self.requests.clone();
        self.pending.spawn(async move {
            // The status is only for display.
            let _ = requests.tell_status(&status).await;
            ServerEvent::StatusTold
        });
    }

    pub(crate) fn begin(&mut self, lease: Box<Lease>) {
        let Reports { requests, lease: duration, .. } = self.reports.clone();
        self.pending.spawn(async move {
            let may_begin = requests.begin(lease.claim(), duration).await;
            ServerEvent::Begun(lease, may_begin)
        });
    }

    pub(crate) fn fetch_outcomes(&mut self, lease: Box<Lease>) {
        let requests = self.requests.clone();
        self.pending.spawn(async move {
            let claim = lease.claim();
            let outcomes = requests.outcomes(lease.task).await;
            let whole = outcomes.map(|Outcomes { inputs, children, .. }| {
                Box::new(Lease { inputs, children, omits_outcomes: false, ..*lease })
            });
            ServerEvent::Fetched(claim, whole)
        });
    }

    pub(crate) fn save(&mut self, heartbeat: Heartbeat) {
        let reports = self.reports.clone();
        let claim = Claim { task: heartbeat.task, token: heartbeat.token };
        self.pending.spawn(async move { ServerEvent::Saved(claim, reports.save(heartbeat).await) });
    }

    /// Returns a task that has started to its queue, without using up an attempt.
    pub(crate) fn give_back(
        &mut self,
        Claim { task, token }: Claim,
        reason: String,
        memory_peak_bytes: Option<u64>,
    ) {
        self.release(
            vec![Release { task, token, memory_peak_bytes, ..Release::default() }],
            reason,
        );
    }

    /// Returns tasks that have not started to their queues. They use up neither an attempt nor
    /// their rate limit.
    pub(crate) fn decline(&mut self, claims: Vec<Claim>) {
        let release =
            |Claim { task, token }| Release { task, token, unstarted: true, ..Release::default() };
        self.release(claims.into_iter().map(release).collect(), String::new());
    }

    fn release(&mut self, releases: Vec<Release>, reason: String) {
        if releases.is_empty() {
            return;
        }
        let reports = self.reports.clone();
        self.returning += 1;
        self.pending.spawn(async move {
            reports.give_back(&releases, &reason).await;
            ServerEvent::Returned(
                releases.iter().map(|it| Claim { task: it.task, token: it.token }).collect(),
            )
        });
    }

    pub(crate) fn report(
        &mut self,
        claim: Claim,
        report: AttemptReport,
        memory_peak_bytes: Option<u64>,
    ) {
        let (reports, Claim { task, token }) = (self.reports.clone(), claim);
        match report {
            AttemptReport::Complete(result) => {
                let completion = Completion { task, token, result, memory_peak_bytes };
                self.backlog_bytes += bytes_of(&completion);
                self.completions.push_back(completion);
            }
            AttemptReport::Fail(failure) => drop(self.pending.spawn(async move {
                reports.fail(claim, failure, memory_peak_bytes).await;
                ServerEvent::Reported(claim)
            })),
            AttemptReport::Release(WaitRequest { steps, delay_ms, children, is_unstarted }) => {
                drop(self.pending.spawn(async move {
                    reports
                        .release(Release {
                            task,
                            token,
                            steps,
                            unstarted: is_unstarted,
                            delay_ms,
                            children,
                            memory_peak_bytes,
                        })
                        .await;
                    ServerEvent::Reported(claim)
                }))
            }
        }
    }

    pub(crate) fn add_output(&self, claim: Claim, output: &mut TaskOutput, bytes: &[u8]) {
        self.reports.output.add(claim, output, bytes);
    }

    /// Must be called before the report that ends the lease.
    pub(crate) fn finish_output(&self, claim: Claim, output: &mut TaskOutput) {
        self.reports.output.finish(claim, output);
    }

    /// Asks the server soon whether a task may go on.
    pub(crate) fn ask_about(&mut self, claim: Claim) {
        self.overdue.insert((claim.task, claim.token));
    }

    /// Sends the next batch of waiting results to the server, unless a batch is already in flight.
    /// Also sends output and renews the leases, if that is due.
    pub(crate) fn flush(&mut self, now: Instant) {
        if !self.is_completing && !self.completions.is_empty() {
            let reports = self.reports.clone();
            let mut batch = Vec::new();
            let mut bytes = 0;
            while let Some(next) = self
                .completions
                .pop_front_if(|it| bytes == 0 || bytes + bytes_of(it) <= BATCH_BYTES_MAX)
            {
                bytes += bytes_of(&next);
                batch.push(next);
            }
            (self.is_completing, self.backlog_bytes) = (true, self.backlog_bytes - bytes);
            self.pending
                .spawn(async move { ServerEvent::Completed(reports.complete(batch).await) });
        }
        let unsent_bytes = self.reports.output.bytes();
        let is_due = |due: &mut Instant| now >= *due || unsent_bytes >= BATCH_BYTES_MAX;
        if unsent_bytes > 0 && self.output_due.take_if(is_due).is_some() {
            let reports = self.reports.clone();
            self.pending.spawn(async move {
                reports.send_output().await;
                ServerEvent::OutputSent
            });
        }
        if self.heartbeat_due.take_if(|due| now >= *due || !self.overdue.is_empty()).is_some() {
            let overdue = std::mem::take(&mut self.overdue);
            let old = self.held.iter().filter(|(claim, since)| {
                now >= **since + self.heartbeat_every / 4 || overdue.contains(claim)
            });
            let claims = old.map(|(&(task, token), _)| Claim { task, token }).collect();
            let reports = self.reports.clone();
            self.pending.spawn(async move { ServerEvent::Renewed(reports.renew(claims).await) });
        }
    }
}
