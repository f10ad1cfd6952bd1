//! Decides when to start an election, and which candidate to support. `openraft` counts the votes.
//! Its own timers cannot be changed after the start, so they are switched off.
//!
//! A member stands for election only if a majority says that it would vote for it (a pre-vote;
//! Ongaro, "Consensus: Bridging Theory and Practice", 9.6). Members refuse while their leader
//! works, which means that its messages arrive and that it answers their requests. A follower
//! checks the latter with regular reads, since the network may work in only one direction.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver;
use tokio::time::{Instant, sleep};

use super::message::Message;
use super::node::{Node, STALE};
use super::raft::{Vote, VoteRequest, VoteResponse, bytes_of};
use super::{ELECTION_TIMEOUT, doubt, locked};

const HEARTBEAT_MAX: Duration = Duration::from_millis(100);

/// Each failed election doubles the time allowed for the next one, at most this many times.
const DOUBLINGS_MAX: u32 = 4;

pub(super) type Elections = Mutex<Signs>;

#[derive(Debug, Default)]
pub(super) struct Signs {
    /// The vote of the leader, and when it was last heard.
    heard: Option<(Vote, Instant)>,
    /// When the leader last answered a request, or else when its first message arrived.
    served: Option<Instant>,
    /// When this member has last voted, for itself or another.
    voted: Option<Instant>,
    /// When this member first granted a pre-vote to another, since its own last attempt to stand
    /// for election.
    yielded: Option<Instant>,
    /// Whether this member waits for the answers to its own pre-vote.
    is_asking: bool,
    /// How many times this member has voted since it last had a leader.
    attempts: u32,
    /// How many messages of a leader this member has received and not yet answered.
    unanswered: usize,
}

impl Signs {
    fn note_vote(&mut self) {
        (self.voted, self.attempts) = (Some(Instant::now()), self.attempts + 1);
    }

    fn forget_elections(&mut self) {
        self.voted = None;
        self.yielded = None;
        self.attempts = 0;
    }
}

/// An answer that this member owes to the leader. The leader sends nothing more until it has the
/// answer, so its silence counts only from the moment at which this value is dropped.
pub(super) struct OwedAnswer<'a> {
    node: &'a Node,
    vote: Vote,
}

impl<'a> OwedAnswer<'a> {
    pub(super) fn to_leader(node: &'a Node, vote: Vote) -> Self {
        heard(node, vote);
        locked(&node.elections).unanswered += 1;
        Self { node, vote }
    }
}

impl Drop for OwedAnswer<'_> {
    fn drop(&mut self) {
        heard(self.node, self.vote);
        locked(&self.node.elections).unanswered -= 1;
    }
}

/// Notes a message from the leader with `vote`, and resets this member's election attempts. The
/// message is ignored if this member has a later vote.
fn heard(node: &Node, vote: Vote) {
    if node.store.vote().is_some_and(|own| own > vote) {
        return;
    }
    let mut signs = locked(&node.elections);
    let now = Instant::now();
    let served = signs.served.filter(|_| signs.heard.is_some_and(|(own, _)| own == vote));
    signs.heard = Some((vote, now));
    signs.served = served.or(Some(now));
    signs.forget_elections();
}

/// Notes that the leader has answered a question that needs a majority, and resets this member's
/// election attempts.
pub(super) fn served(node: &Node) {
    let mut signs = locked(&node.elections);
    signs.served = Some(Instant::now());
    signs.forget_elections();
}

/// Whether this member leads, and a majority has answered recently.
pub(super) fn has_majority(node: &Node) -> bool {
    let acked = node.raft.data_metrics().borrow_watched().last_quorum_acked;
    let signs =
        acked.map(|time| openraft::Instant::elapsed(&*time)).into_iter().chain(node.since_flow());
    node.raft.is_leader()
        && (node.is_alone() || signs.min().is_some_and(|age| age < node.pace.silence()))
}

fn has_leader(node: &Node) -> bool {
    if node.raft.is_leader() {
        return has_majority(node);
    }
    let Signs { heard: Some((_, heard)), served: Some(served), unanswered, .. } =
        *locked(&node.elections)
    else {
        return false;
    };
    // The leader is not to blame while it waits for this member's disk.
    let unserved = served.elapsed().saturating_sub(node.pace.delays.current());
    let silence = node.pace.silence();
    let patience = node.pace.stretch(node.pace.with_election(STALE));
    if node.since_flow().is_some_and(|age| age < silence) {
        // A long message is in transit, and delays the short ones. So allow more time.
        unserved < 5 * patience
    } else {
        (unanswered > 0 || heard.elapsed() < silence) && unserved < patience
    }
}

/// Whether an election that began at `since` may still succeed.
fn is_under_way(node: &Node, since: impl Fn(&Signs) -> Option<Instant>) -> bool {
    let signs = locked(&node.elections);
    let doublings = signs.attempts.saturating_sub(1).min(DOUBLINGS_MAX);
    let time =
        node.pace.stretch(node.pace.election_timeout.max(ELECTION_TIMEOUT)) * (1 << doublings);
    since(&signs).is_some_and(|begin| begin.elapsed() < time)
}

fn has_leader_or_election(node: &Node) -> bool {
    has_leader(node) || is_under_way(node, |signs| signs.voted)
}

/// Sends heartbeats while this member leads, so that the others start no election.
pub(super) async fn beat(node: Arc<Node>) {
    loop {
        sleep(HEARTBEAT_MAX.min(node.pace.election_timeout / 10)).await;
        if node.raft.is_leader() {
            let _ = node.raft.trigger().heartbeat().await;
        }
    }
}

/// Stands for election whenever a leader is missing.
pub(super) async fn run(node: Arc<Node>) {
    let is_due = || {
        !node.raft.is_leader()
            && !has_leader_or_election(&node)
            && !is_under_way(&node, |signs| signs.yielded)
            && node.store.doubt().is_none()
    };
    for turn in 0..=u64::MAX {
        if !is_due() {
            sleep(HEARTBEAT_MAX / 2).await;
            continue;
        }
        // Wait for a random time, so that members that lose their leader together do not split the
        // vote.
        let dice = crc32c::crc32c(&bytes_of(&(node.replica.host.session, turn))) % 256;
        let spread = if node.is_alone() { HEARTBEAT_MAX / 10 } else { node.pace.silence() / 2 };
        sleep(spread * (dice + 16) / 272).await;
        if !is_due() {
            continue;
        }
        {
            let mut signs = locked(&node.elections);
            (signs.yielded, signs.is_asking) = (None, true);
        }
        let has_support = would_win(&node).await;
        locked(&node.elections).is_asking = false;
        if has_support && is_due() {
            locked(&node.elections).note_vote();
            let _ = node.raft.trigger().elect(false).await;
        }
    }
}

async fn would_win(node: &Node) -> bool {
    let members = node.membership();
    let own = node.own.id();
    let Ok((_, last_log_id)) = node.position().await else { return false };
    // No member stores this vote. It has the highest term, because a member that runs the first
    // release could refuse any lower one.
    let vote = Vote::new(u64::MAX, own);
    let ask = async |id: u64| {
        let request = VoteRequest::new(vote, last_log_id);
        let answer = node.ask(members.get_node(&id)?, Message::PreVote { request }).await;
        answer.is_ok_and(|answer: VoteResponse| answer.vote_granted).then_some(id)
    };
    // A member that is being removed may still stand until the removal is committed, since it may
    // have the only copy of that entry.
    let committed =
        Arc::clone(&node.raft.server_metrics().borrow_watched().committed_membership_config);
    if !members.voter_ids().chain(committed.voter_ids()).any(|id| id == own) {
        return false;
    }
    let others = Vec::from_iter(members.voter_ids().filter(|id| *id != own));
    let mut answers: FuturesUnordered<_> = others.into_iter().map(ask).collect();
    let mut support = BTreeSet::from([own]);
    let is_won = |support: &BTreeSet<u64>| {
        let mut lists = members.membership().get_joint_config().iter();
        lists.all(|voters| 2 * voters.intersection(support).count() > voters.len())
    };
    while !is_won(&support) {
        let Some(answer) = answers.next().await else { return false };
        support.extend(answer);
    }
    true
}

pub(super) async fn pre_vote(node: &Node, request: VoteRequest) -> io::Result<VoteResponse> {
    let (_, last) = node.position().await?;
    let is_granted = !has_leader_or_election(node)
        && request.last_log_id >= last
        && doubt::may_support(node, request.last_log_id);
    let mut signs = locked(&node.elections);
    // If the pre-votes of two members cross, only one may hold back. On a slow network, they cross
    // nearly every time.
    let goes_first = signs.is_asking
        && (last, node.own.id()) > (request.last_log_id, request.vote.leader_id.voted_for);
    if is_granted && !goes_first {
        // Hold back for another candidate only once, since that candidate may never win.
        signs.yielded.get_or_insert_with(Instant::now);
    }
    drop(signs);
    Ok(VoteResponse::new(node.store.vote().unwrap_or(Vote::new(0, 0)), last, is_granted))
}

pub(super) async fn vote(node: &Node, request: VoteRequest) -> io::Result<VoteResponse> {
    if (has_leader(node) && request.leadership_transfer_from.is_none())
        || !doubt::may_support(node, request.last_log_id)
    {
        return Err(io::Error::other("it does not vote now"));
    }
    let answer = vote_without_lease(node, request).await?;
    if answer.vote_granted {
        locked(&node.elections).note_vote();
    }
    Ok(answer)
}

/// Lets `openraft` answer a vote request as if the leader had handed over. This bypasses the leader
/// lease of `openraft`, which [`has_leader`] replaces.
pub(super) async fn vote_without_lease(
    node: &Node,
    request: VoteRequest,
) -> io::Result<VoteResponse> {
    let own =
        node.raft.with_raft_state(|state| *state.vote_ref()).await.map_err(io::Error::other)?;
    let request = VoteRequest { leadership_transfer_from: Some(own), ..request };
    node.raft.vote(request).await.map_err(io::Error::other)
}
