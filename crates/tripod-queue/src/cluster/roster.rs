//! Changes of members. A request only changes the list of those that are wanted, and whoever leads makes Raft follow,
//! so a change survives the leader that began it.
//!
//! A member's number comes from its key, and a removed member is refused for ever, because a number that comes again
//! could split the cluster. A removal names the number of removals before it, so each is checked against the members
//! that the earlier ones leave.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::{ChangeMembers, RaftMetrics};
use tokio::time::sleep;

use super::contacts::{self, MemberStatus, Status};
use super::machine::{Machine, OVERTAKEN, Operation, refusal};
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
            // What fails is due again at the next turn.
            let _ = node.patiently((PATIENCE, 0), node.raft.change_membership(change, false)).await;
        }
    }
}

/// The next step from the members of Raft to the wanted ones; `None` for all but the leader.
fn next_change(
    metrics: &RaftMetrics<Types>,
    machine: &Machine,
) -> Option<ChangeMembers<u64, Member>> {
    let matched = metrics.replication.as_ref()?;
    // Otherwise the list of wanted members may be older than those of Raft.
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
    // Tried on a copy first, so that a stranger can neither fill the log nor learn of the members.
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

/// How a member is now, and all the others.
async fn single_out(node: &Node, member: &Member) -> Result<(MemberStatus, Status), QueueError> {
    node.reads.catch_up(node).await?;
    contacts::probe(node).await;
    let mut status = contacts::status(node);
    let place = status.members.iter().position(|own| own.member == *member);
    Ok((status.members.remove(place.ok_or_else(|| unknown(&member.name))?), status))
}

/// Takes a member off the list of the wanted ones, if a majority of the rest works.
async fn strike(node: &Node, leaving: &Member) -> Result<(), QueueError> {
    let (_, mut rest) = single_out(node, leaving).await?;
    // Raft may not have followed an earlier removal yet.
    let removed = locked(&node.replica.machine).removed.clone();
    rest.members.retain(|own| !removed.contains(&own.member.id()));
    if rest.spare().is_none() {
        return Err(refusal(format!("no majority would be left without {}", leaving.name)).into());
    }
    let member = leaving.id();
    let removals = removed.len() as u64;
    let operation = match node.level() {
        1 => Operation::Remove { member },
        _ => Operation::RemoveAfter { member, removals },
    };
    node.operate(operation).await
}

pub(super) async fn remove(node: &Node, leaving: &Member) -> Result<(), QueueError> {
    let member = leaving.id();
    loop {
        match strike(node, leaving).await {
            Err(QueueError::Refused(why)) if why == refusal(OVERTAKEN) => {}
            struck => break struck?,
        }
    }
    // The one that leaves may not hear of the last step.
    let is_done = |_: &u64| {
        member == node.own.id()
            || locked(&node.replica.machine).meta.last_membership.get_node(&member).is_none()
    };
    let mut applied = node.replica.applied.subscribe();
    node.patiently((PATIENCE, 0), applied.wait_for(is_done))
        .await
        .map(drop)
        .ok_or(QueueError::Unconfirmed)
}

pub(super) async fn lead(node: &Node, name: &str) -> Result<(), QueueError> {
    let (MemberStatus { member, votes, trouble, .. }, _) =
        single_out(node, &named(node, name).await?).await?;
    if let Some(trouble) = trouble.or_else(|| (!votes).then(|| "it does not vote yet".to_owned())) {
        return Err(refusal(format!("{name} cannot lead: {trouble}")).into());
    }
    if transfer(node, member.id(), PATIENCE).await {
        Ok(())
    } else {
        Err(refusal(format!("{name} has not become the leader; try again")).into())
    }
}

/// Lets another member lead, if this one does; returns whether there was one to ask.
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
    node.patiently((patience, 0), transfer).await.is_some()
}
