//! Changes of members. A request only changes the roster, the list of members that the cluster
//! should have. The current leader then changes Raft's list to match, so a change survives the
//! leader that began it.
//!
//! A member's ID comes from its key. A removed member is refused for ever, because a reused ID
//! could split the cluster. Each removal states how many removals came before it, so it is checked
//! against the members that the earlier removals leave.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::{ChangeMembers, RaftMetrics};
use tokio::time::sleep;

use super::contacts::{self, MemberStatus, Status};
use super::machine::{ClusterState, OVERTAKEN, Operation, refusal};
use super::message::Message;
use super::node::{Node, PATIENCE, UPKEEP};
use super::raft::Types;
use super::{Member, locked};
use crate::effect::Refusal;
use crate::error::QueueError;

/// A member that lacks no more entries than this has caught up.
const LAG_MAX: u64 = 16;

pub(super) async fn run(node: Arc<Node>) {
    loop {
        sleep(UPKEEP).await;
        let change =
            next_change(&node.raft.metrics().borrow_watched(), &locked(&node.replica.machine));
        if let Some(change) = change {
            // If the change fails, the next pass of the loop tries it again.
            let _ =
                node.with_timeout((PATIENCE, 0), node.raft.change_membership(change, false)).await;
        }
    }
}

/// The next change that brings Raft's list of members closer to the roster; `None` unless this
/// member leads.
fn next_change(
    metrics: &RaftMetrics<Types>,
    machine: &ClusterState,
) -> Option<ChangeMembers<u64, Member>> {
    let matched = metrics.replication.as_ref()?;
    // Wait until Raft's latest list of members has been applied. Before that, the roster may be
    // older than that list.
    let stored =
        Some(&machine.meta.last_membership).filter(|own| **own == *metrics.membership_config)?;
    let members = stored.membership();
    if let [_, goal] = &members.get_joint_config()[..] {
        return Some(ChangeMembers::ReplaceAllVoters(goal.clone()));
    }
    let is_removed = |id: &u64| machine.removed.contains(id);
    if let Some(voter) = members.voter_ids().find(is_removed) {
        return Some(ChangeMembers::RemoveVoters([voter].into()));
    }
    if let Some(learner) = members.non_write_voter_ids().find(is_removed) {
        return Some(ChangeMembers::RemoveNodes([learner].into()));
    }
    if let Some(new) = machine.roster.iter().find(|member| members.get_node(&member.id()).is_none())
    {
        return Some(ChangeMembers::AddNodes([(new.id(), new.clone())].into()));
    }
    // A member that does not know the key of a voter could not follow it as a leader.
    let is_known_to_all =
        members.nodes().all(|(id, _)| matched.get(id).is_some_and(|last| last >= stored.log_id()));
    let level: BTreeSet<_> =
        members.non_write_voter_ids().filter(|id| has_caught_up(metrics, *id)).collect();
    (is_known_to_all && !level.is_empty()).then_some(ChangeMembers::AddVoterIds(level))
}

fn has_caught_up(metrics: &RaftMetrics<Types>, id: u64) -> bool {
    let last = metrics.replication.as_ref().and_then(|matched| *matched.get(&id)?);
    last.map(|last| last.index + LAG_MAX) >= metrics.last_log_index
}

pub(super) async fn admit(
    node: &Node,
    secret: &[u8],
    member: Member,
) -> Result<Vec<Member>, QueueError> {
    // Try the admission on a copy of the `ClusterState` first, so that a caller without an
    // invitation can neither fill the log nor learn who the members are.
    let caught_up = node.reads.catch_up(node).await;
    locked(&node.replica.machine).clone().admit(node.replica.now(), secret, member.clone())?;
    caught_up?;
    node.operate(Operation::Admit { secret: secret.into(), member }).await?;
    Ok(locked(&node.replica.machine).roster.clone())
}

/// The member that has this name now.
pub(super) async fn named(node: &Node, name: &str) -> Result<Member, QueueError> {
    node.reads.catch_up(node).await?;
    let members = node.members();
    let found = members.nodes().map(|(_, own)| own).find(|own| *own.name == *name);
    Ok(found.ok_or_else(|| unknown(name))?.clone())
}

fn unknown(name: &str) -> Refusal {
    refusal(format!("there is no member {name:?}"))
}

/// Probes all members. Returns the status of `member`, and the status of the cluster without it.
async fn status_and_rest(
    node: &Node,
    member: &Member,
) -> Result<(MemberStatus, Status), QueueError> {
    node.reads.catch_up(node).await?;
    contacts::probe(node).await;
    let mut status = contacts::status(node);
    let place = status.members.iter().position(|own| own.member == *member);
    Ok((status.members.remove(place.ok_or_else(|| unknown(&member.name))?), status))
}

/// Takes a member off the roster, if a majority of the remaining members works.
async fn remove_from_roster(node: &Node, leaving: &Member) -> Result<(), QueueError> {
    let (_, mut rest) = status_and_rest(node, leaving).await?;
    // Raft's list may still contain members that were removed earlier.
    let removed = locked(&node.replica.machine).removed.clone();
    rest.members.retain(|own| !removed.contains(&own.member.id()));
    if rest.spare().is_none() {
        return Err(refusal(format!("no majority would be left without {}", leaving.name)).into());
    }
    let removals = removed.len() as u64;
    node.operate(Operation::RemoveAfter { member: leaving.id(), removals }).await
}

pub(super) async fn remove(node: &Node, leaving: &Member) -> Result<(), QueueError> {
    let member = leaving.id();
    loop {
        match remove_from_roster(node, leaving).await {
            Err(QueueError::Refused(why)) if why == refusal(OVERTAKEN) => {}
            struck => break struck?,
        }
    }
    // A member that removes itself does not wait, since it may never receive the entry that
    // completes its removal.
    let is_done = |_: &u64| {
        member == node.own.id()
            || locked(&node.replica.machine).meta.last_membership.get_node(&member).is_none()
    };
    let mut applied = node.replica.applied.subscribe();
    node.with_timeout((PATIENCE, 0), applied.wait_for(is_done))
        .await
        .map(drop)
        .ok_or(QueueError::Unconfirmed)
}

pub(super) async fn lead(node: &Node, name: &str) -> Result<(), QueueError> {
    let (MemberStatus { member, votes, trouble, .. }, _) =
        status_and_rest(node, &named(node, name).await?).await?;
    if let Some(trouble) = trouble.or_else(|| (!votes).then(|| "it does not vote yet".to_owned())) {
        return Err(refusal(format!("{name} cannot lead: {trouble}")).into());
    }
    if transfer(node, member.id(), PATIENCE).await {
        Ok(())
    } else {
        Err(refusal(format!("{name} has not become the leader; try again")).into())
    }
}

/// If this member leads, hands the leadership to another. Returns whether a suitable member was
/// found and asked.
pub(super) async fn hand_over(node: &Node) -> bool {
    let members = contacts::status(node).members;
    let metrics = node.raft.metrics().borrow_watched().clone();
    let others =
        members.iter().filter(|own| own.votes && own.trouble.is_none()).map(|own| own.member.id());
    let able = others.filter(|id| *id != node.own.id() && has_caught_up(&metrics, *id));
    let heard = |id: &u64| metrics.heartbeat.as_ref()?.get(id).copied()?.map(|time| *time);
    let Some(next) = able.max_by_key(heard).filter(|_| node.raft.is_leader()) else { return false };
    transfer(node, next, Duration::from_secs(1)).await;
    true
}

async fn transfer(node: &Node, to: u64, patience: Duration) -> bool {
    let transfer = async {
        if node.leader() != Some(to) {
            node.ask_leader::<bool>(Message::HandOver { to }).await;
        }
        while node.leader() != Some(to) {
            node.pause(node.leader()).await;
        }
    };
    node.with_timeout((patience, 0), transfer).await.is_some()
}
