//! Takes the requests of this member's callers, proposes them to the leader, and answers from this
//! member's table.
//!
//! One proposal is under way at a time. The requests that arrive meanwhile form the next proposal,
//! which may [wait](crate::group_commit) briefly for the callers who just got an answer. Workers
//! without a task wait here, and their request is proposed again when this member's table has a
//! task for them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, timeout};
use tripod_metrics::Histogram;

use super::leader::Verdict;
use super::machine::{Operation, Proposal, ProposalId};
use super::message::Message;
use super::node::{Node, PATIENCE};
use super::{contacts, locked};
use crate::codec::Encode;
use crate::command::LeaseFilter;
use crate::error::QueueError;
use crate::group_commit::GroupCommit;
use crate::shared::{Ask, CommandResult, ReplySender, WriterRequest};

/// Once a proposal has this size, further requests wait for the next proposal.
const PROPOSAL_BYTES: usize = 1 << 20;

struct Caller {
    operation: Operation,
    reply: ReplySender,
    /// Whether the caller is a worker that waits if there is no task.
    waits: bool,
    since: Instant,
}

struct Front {
    node: Arc<Node>,
    operations: mpsc::UnboundedReceiver<(Operation, ReplySender)>,
    next: VecDeque<Caller>,
    /// The waiting workers, grouped by the queues and kinds that they ask for, each group in order
    /// of arrival.
    waiting: BTreeMap<LeaseFilter, VecDeque<Caller>>,
    group_commit: GroupCommit,
    last_number: u64,
}

/// Works until the queue is closed and all requests are answered.
pub(super) async fn run(
    node: Arc<Node>,
    operations: mpsc::UnboundedReceiver<(Operation, ReplySender)>,
    seconds: Option<Histogram>,
) {
    let engine = Arc::clone(&node.replica.engine);
    let mut front = Front {
        node,
        operations,
        next: VecDeque::new(),
        waiting: BTreeMap::new(),
        group_commit: GroupCommit::default(),
        last_number: 0,
    };
    while !engine.has_failed() {
        // Drop the answers to a proposal that was given up, so that any tasks leased by it return
        // to their queues.
        let unclaimed = locked(&front.node.replica.answers).take();
        drop(unclaimed);
        let is_closed = engine.is_closed();
        let patience = if is_closed { Duration::ZERO } else { front.wake_workers() };
        front.take_all();
        if !front.next.is_empty() {
            front.gather().await;
            let took = front.round().await;
            seconds.iter().for_each(|seconds| seconds.observe(took.as_secs_f64()));
        } else if is_closed {
            return;
        } else {
            front.sleep(patience, 1).await;
        }
    }
}

impl Front {
    /// A semaphore that gains a permit for each request or applied entry since the last sleep or
    /// round.
    fn news(&self) -> &Semaphore {
        self.node.replica.engine.front.get().expect("the replica has set it")
    }

    /// Waits until `count` requests or other events have arrived, but at most for `patience`.
    async fn sleep(&self, patience: Duration, count: usize) {
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        let _ = timeout(patience, self.news().acquire_many(count)).await;
        self.news().forget_permits(usize::MAX);
    }

    /// Waits for more callers as long as that may pay off.
    async fn gather(&mut self) {
        let mut have_waited = false;
        while let Some(patience) =
            self.group_commit.patience(Instant::now().into_std(), self.next.len())
        {
            have_waited = true;
            self.sleep(patience, self.group_commit.missing(self.next.len())).await;
            self.take_all();
        }
        self.group_commit.begin(self.next.len(), have_waited);
    }

    fn take_all(&mut self) {
        let requests = self.node.replica.engine.take(Duration::ZERO);
        requests.into_iter().for_each(|request| self.take(request));
        while let Ok((operation, reply)) = self.operations.try_recv() {
            self.next.push_back(Caller { operation, reply, waits: false, since: Instant::now() });
        }
    }

    fn take(&mut self, request: WriterRequest) {
        let (Ask { action, reply, .. }, waits) = match request {
            WriterRequest::Act(ask) => (ask, false),
            WriterRequest::Lease { ask, waits } => (ask, waits),
            // Nothing to do: a member checks its disk several times a second anyway.
            WriterRequest::LookAtDisk(_) => return,
            WriterRequest::Sync(_) | WriterRequest::Release(_) => {
                unreachable!("only the snapshots of a single queue ask for that")
            }
        };
        if action.level() > self.node.level() {
            return drop(reply.send(Err(QueueError::NotUpgraded)));
        }
        self.next.push_back(Caller {
            operation: Operation::Act { action },
            reply,
            waits,
            since: Instant::now(),
        });
    }

    /// Moves as many waiting workers into the next proposal as there are ready tasks. Returns the
    /// time until more tasks are due.
    fn wake_workers(&mut self) -> Duration {
        let tasks_max = |caller: &Caller| match &caller.operation {
            Operation::Act { action } => action.tasks_max(),
            _ => 0,
        };
        let now = self.node.replica.now();
        let mut patience = Duration::from_secs(3_600);
        for (wanted, workers) in &mut self.waiting {
            workers.retain(|worker| !worker.reply.is_closed());
            let table = &self.node.replica.engine.state().table;
            let mut ready = match table.ready_for(wanted) {
                Ok(None) => 0,
                Ok(Some(at)) => {
                    patience = patience.min(at.since(now));
                    table.count_ready(wanted, now, workers.iter().map(tasks_max).sum())
                }
                // A queue was removed, so wake all of its workers to let them get the error.
                Err(_) => usize::MAX,
            };
            while ready > 0
                && let Some(worker) = workers.pop_front()
            {
                ready = ready.saturating_sub(tasks_max(&worker));
                self.next.push_back(worker);
            }
        }
        self.waiting.retain(|_, workers| !workers.is_empty());
        patience.max(Duration::from_millis(1))
    }

    /// Proposes the next requests and answers them; returns how long the proposal took.
    async fn round(&mut self) -> Duration {
        let begin = Instant::now();
        let mut operations = Vec::new();
        let mut callers = Vec::new();
        while operations.len() < PROPOSAL_BYTES
            && let Some(caller) = self.next.pop_front()
        {
            caller.operation.encode(&mut operations);
            callers.push(caller);
        }
        let answers = self.propose(operations.into()).await;
        self.news().forget_permits(usize::MAX);
        // Count the callers before answering, so that a caller who returns at once is not counted
        // twice.
        self.take_all();
        let took = begin.elapsed();
        let all = callers.len() + self.next.len();
        match answers {
            Ok(answers) => callers
                .into_iter()
                .zip(answers)
                .for_each(|(caller, answer)| self.answer(caller, answer)),
            Err(error) => {
                callers.into_iter().for_each(|caller| drop(caller.reply.send(Err(error.clone()))))
            }
        }
        self.group_commit.end(Instant::now().into_std(), took, all);
        took
    }

    fn answer(&mut self, caller: Caller, answer: CommandResult) {
        if caller.waits
            && answer.effects.is_empty()
            && let Operation::Act { action } = &caller.operation
            && let Some(wanted) = action.wanted()
        {
            let workers = self.waiting.entry(wanted).or_default();
            workers.insert(workers.partition_point(|other| other.since <= caller.since), caller);
        } else {
            drop(caller.reply.send(Ok(answer)));
        }
    }

    async fn propose(&mut self, operations: Arc<[u8]>) -> Result<Vec<CommandResult>, QueueError> {
        self.last_number += 1;
        let node = &*self.node;
        let member = node.own.id();
        let replica = &node.replica;
        let ticket = ProposalId { session: replica.host.session, number: self.last_number };
        let last = || locked(&replica.machine).ticket_of(member);
        let mut applied = replica.applied.subscribe();
        let mut may_be_logged = false;
        // The bytes travel twice: to the leader, and from there to the other members.
        let effort = (node.pace.with_election(PATIENCE), 2 * operations.len());
        let attempts = async {
            // Another proposal of this member may take effect first: one that was given up, or one
            // from an earlier process. This proposal must then be sent again.
            while last() != ticket {
                let after = last();
                let proposal =
                    Proposal { member, after, ticket, operations: Arc::clone(&operations) };
                tokio::select! {
                    biased;
                    _ = applied.wait_for(|_| last() != after) => {}
                    error = send_until_refused(node, &proposal, &mut may_be_logged) => return Err(error),
                }
            }
            // The answers are missing if the proposal's effects arrived in a snapshot.
            let answers = locked(&replica.answers).take();
            answers
                .filter(|(own, _)| *own == ticket)
                .map(|(_, answers)| answers)
                .ok_or(QueueError::Unconfirmed)
        };
        match node.with_timeout(effort, attempts).await {
            Some(answers) => answers,
            None if may_be_logged => Err(QueueError::Unconfirmed),
            None => Err(contacts::outage(node)),
        }
    }
}

/// Keeps sending a proposal to the current leader. Returns only if the proposal is certain not to
/// take effect.
async fn send_until_refused(
    node: &Node,
    proposal: &Proposal,
    may_be_logged: &mut bool,
) -> QueueError {
    loop {
        let leader = node.leader();
        let before = std::mem::replace(may_be_logged, true);
        match node.ask_leader(Message::Propose { proposal: proposal.clone() }).await {
            Some(Ok(Verdict::Committed {})) => return std::future::pending().await,
            Some(Ok(Verdict::Full {})) if !before => {
                return QueueError::DiskFull("the leader of the cluster has no room".to_owned());
            }
            None | Some(Ok(Verdict::Declined {} | Verdict::Full {})) => *may_be_logged = before,
            Some(Ok(Verdict::Unknown {}) | Err(_)) => {}
        }
        node.pause(leader).await;
    }
}
