//! Keeps a member with a damaged disk from corrupting the cluster. Raft itself assumes that no
//! member ever loses data.
//!
//! A member that has lost entries which it had confirmed is "in doubt". It votes as if it still had
//! them, and does not stand for election until a leader has sent them again. A member that does not
//! even know what it has confirmed first asks all others. Any entry that was committed with its
//! help is also on one of them.

use std::cmp::Ordering;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;

use super::confirmed::VoteRestriction;
use super::election::vote_without_lease;
use super::locked;
use super::message::Message;
use super::node::{Node, UPKEEP};
use super::raft::{LogId, NOBODY, StoredMembership, Vote, VoteRequest};
use crate::codec::record;

const ASK_EVERY: Duration = Duration::from_millis(500);

/// The error with which a member stops when the leader's log contradicts its own. The leader gets
/// this text as the answer.
pub(super) const CONTRADICTED: &str = "the leader lacks changes that this member has applied, so the other members \
    have lost data or were restored from a copy. This directory is unchanged, and may be the only one with those \
    changes: keep it. Stop all members, and run `tripod cluster recover` on the one whose tasks should stay";

/// A member's report of the last entry that it has, and the last entry that it should have.
#[derive(Debug)]
pub(super) struct LogReport {
    term: u64,
    has: Option<LogId>,
    /// The last entry that the member has confirmed. Only set while the member is in doubt.
    owes: Option<LogId>,
    is_sure: bool,
    members: StoredMembership,
}

record!(LogReport { term, has, owes, is_sure, members });

pub(super) async fn account(node: &Node) -> io::Result<LogReport> {
    let (term, has) = node.position().await?;
    let is_sure = node.store.doubt().is_none();
    let owes = node.store.confirmed.promises().last.filter(|_| !is_sure);
    Ok(LogReport { term, has, owes, is_sure, members: StoredMembership::clone(&node.members()) })
}

/// Why this member does not count for the majority, as a phrase.
pub(super) fn trouble(node: &Node) -> Option<&'static str> {
    Some(match node.store.doubt()? {
        VoteRestriction::Lacks(_) => "it has lost changes, and waits for a leader that has them",
        VoteRestriction::Forgotten => {
            "its directory is damaged or a copy, so it waits until all members answer"
        }
    })
}

/// Whether this member may vote for a log that ends with `last`.
pub(super) fn may_support(node: &Node, last: Option<LogId>) -> bool {
    match node.store.doubt() {
        None => true,
        Some(VoteRestriction::Lacks(owed)) => last >= Some(owed),
        Some(VoteRestriction::Forgotten) => false,
    }
}

/// Resolves the doubt with which a member may have started, and syncs the files `marks` and
/// `confirmed` regularly. Returns only after an error, which stops the member.
pub(super) async fn run(node: Arc<Node>) {
    let Err(error) = tokio::try_join!(settle(&node), keep(&node));
    node.replica.engine.fail(error.to_string());
}

async fn settle(node: &Node) -> io::Result<()> {
    let mut said = None;
    while let Some(trouble) = trouble(node) {
        if said.replace(trouble) != Some(trouble) {
            tracing::warn!("this member does not count for the majority yet: {trouble}");
        }
        inquire(node).await?;
        sleep(ASK_EVERY).await;
    }
    said.inspect(|_| tracing::info!("this member has all that it has confirmed"));
    Ok(())
}

async fn keep(node: &Node) -> io::Result<Infallible> {
    let mut noted = None;
    loop {
        let members = node.members();
        if noted.replace(*members.log_id()) != Some(*members.log_id()) {
            node.store.note_members(&members)?;
        }
        // The pause grows with the time of the sync, since a slow disk should spend its time on the
        // log.
        let took = node.store.sync_notes().await?;
        sleep(UPKEEP + 2 * took).await;
    }
}

/// Asks all other voters what this member may have confirmed; does nothing unless all answer.
async fn inquire(node: &Node) -> io::Result<()> {
    let members = node.members();
    let others = members.nodes().filter(|(id, _)| **id != node.own.id());
    let others = others.filter(|(id, _)| members.voter_ids().any(|voter| voter == **id));
    let asks = others.map(|(_, member)| node.ask::<LogReport>(member, Message::LogReport {}));
    let answers = join_all(Vec::from_iter(asks)).await;
    let newest =
        answers.iter().flatten().map(|other| &other.members).max_by_key(|all| all.log_id());
    if let Some(newest) = newest.filter(|newest| newest.log_id() > members.log_id()) {
        node.learn(newest.clone());
        return Ok(());
    }
    let Ok(others) = answers.into_iter().collect::<io::Result<Vec<_>>>() else { return Ok(()) };
    let own = account(node).await?;
    if own.is_sure {
        return Ok(());
    }
    let mut last = owed(&own, &others);
    if node.store.doubt() != Some(VoteRestriction::Forgotten) {
        last = last.min(own.owes);
    } else {
        // This member may have voted in any of these terms. A vote for nobody in the highest term
        // keeps it from voting there twice.
        let term = others.iter().map(|other| other.term).fold(own.term, u64::max);
        let vote = Vote::new(term, NOBODY);
        vote_without_lease(node, VoteRequest::new(vote, own.has)).await?;
    }
    node.store.confirmed.change(|promises| {
        promises.last = if promises.last == own.owes { last } else { promises.last.max(last) };
        promises.has_forgotten = false;
    })
}

/// The last entry that may have been committed with the help of `own`, by the answers of all other
/// voters.
fn owed(own: &LogReport, others: &[LogReport]) -> Option<LogId> {
    let newest = others.iter().map(|other| other.has).fold(own.has, Option::max);
    let voters = others.len() + 1;
    let sure = others.iter().filter(|other| other.is_sure).count();
    let could_be_a_majority = voters - sure > voters / 2;
    if could_be_a_majority {
        others.iter().map(|other| other.owes).fold(own.owes.max(newest), Option::max)
    } else {
        newest
    }
}

/// Stops this member if a leader with `vote` and the entries `theirs` would overwrite entries that
/// the member has applied.
pub(super) fn check_leader(
    node: &Node,
    vote: &Vote,
    mut theirs: impl Iterator<Item = LogId>,
) -> io::Result<()> {
    let engine = &node.replica.engine;
    if node.store.doubt() == Some(VoteRestriction::Forgotten) || engine.has_failed() {
        return Err(io::Error::other("it takes no entries now"));
    }
    let applied = locked(&node.replica.machine).meta.last_log_id;
    let Some((applied, own)) = applied.zip(node.store.vote()) else { return Ok(()) };
    let is_rival = own.committed && own.partial_cmp(vote).is_none();
    if is_rival || (*vote >= own && theirs.any(|id| contradicts(id, applied))) {
        engine.fail(CONTRADICTED.to_owned());
        return Err(io::Error::other(CONTRADICTED));
    }
    Ok(())
}

/// Whether two entries cannot belong to the same log, given that the terms in a log never decrease.
fn contradicts(one: LogId, other: LogId) -> bool {
    let by_term = one.leader_id.term.cmp(&other.leader_id.term);
    by_term != Ordering::Equal && by_term != one.index.cmp(&other.index)
}
