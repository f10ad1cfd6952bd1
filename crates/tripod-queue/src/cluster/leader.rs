//! The leader's work on top of Raft: it gathers the proposals of all members into *rounds*, each
//! one entry of the log, and gives each round its timestamp.
//!
//! One round is under way at a time. So the leader decides from a table that has every earlier
//! entry, as the writer of a single queue does. A round is only written in the term in which it was
//! planned.

use std::sync::Arc;
use std::time::Duration;

use openraft::impls::ProgressResponder;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};

use super::machine::{Proposal, Round};
use super::node::Node;
use super::raft::{ENTRY_BYTES, Encoded, LogId, bytes_of};
use super::{election, locked, roster};
use crate::clock::JUMP_MIN;
use crate::codec::variants;
use crate::command::{Action, Command};
use crate::timekeeper::{ClockAdvance, READ_EVERY, Timekeeper};

/// How often the time is logged while tasks are leased. The next leader extends leases by all the
/// time since the last logged time. Also the longest time between two checks for actions that are
/// due.
const TIME_LOG_INTERVAL: Duration = READ_EVERY;

/// The timeout for committing a round, which is one log entry with a batch of proposals. A round
/// that takes longer counts as an outage, during which no worker could renew its lease.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);

/// What became of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Committed {},
    /// The proposal was not logged; another leader may take it.
    Declined {},
    /// The proposal was not logged, because the leader's disk is full and no other member can take
    /// over.
    Full {},
    Unknown {},
}

variants!(Verdict { 0 => Committed {}, 1 => Declined {}, 2 => Full {}, 3 => Unknown {} });

pub(super) type Waiting = (Proposal, oneshot::Sender<Verdict>);

/// A period of leadership in which every round of this member was committed.
struct Leadership {
    /// The empty entry that began this period.
    first: LogId,
    timekeeper: Timekeeper,
    /// How long to wait for proposals before the next timed duty is due.
    patience: Duration,
}

pub(super) async fn propose(node: &Node, proposal: Proposal) -> Verdict {
    let (reply, verdict) = oneshot::channel();
    let _ = node.proposals.send((proposal, reply));
    verdict.await.unwrap_or(Verdict::Unknown {})
}

pub(super) async fn run(node: Arc<Node>, mut proposed: mpsc::UnboundedReceiver<Waiting>) {
    let mut office: Option<Leadership> = None;
    loop {
        let mut waiting = Vec::new();
        let patience = office.as_ref().map_or(TIME_LOG_INTERVAL / 4, |office| office.patience);
        let _ = timeout(patience, proposed.recv_many(&mut waiting, 16)).await;
        let (proposals, replies): (Vec<_>, Vec<_>) = waiting.into_iter().unzip();
        let verdict = match lead(&node, office.take(), proposals).await {
            Ok(kept) => {
                office = kept;
                Verdict::Committed {}
            }
            Err(Verdict::Full {}) if roster::hand_over(&node).await => Verdict::Declined {},
            Err(verdict) => verdict,
        };
        replies.into_iter().for_each(|reply| _ = reply.send(verdict));
    }
}

/// Commits a round, if there is anything to do. Returns the leadership, unless the round took as
/// long as an outage.
async fn lead(
    node: &Node,
    office: Option<Leadership>,
    mut proposals: Vec<Proposal>,
) -> Result<Option<Leadership>, Verdict> {
    if !election::has_majority(node) {
        return Err(Verdict::Declined {});
    }
    let mut office = match office {
        Some(office) => office,
        None => Leadership::begin(node).await?,
    };
    // Drop proposals that were sent again while their round was under way. They need not cross the
    // network a second time.
    proposals.retain(|proposal| locked(&node.replica.machine).is_next(proposal));
    let round = office.plan(node, proposals);
    let begin = Instant::now();
    if !round.duties.is_empty() || !round.proposals.is_empty() {
        office.commit(node, &round).await?;
    }
    if begin.elapsed() >= node.pace.stretch(COMMIT_TIMEOUT) {
        return Ok(None);
    }
    let replica = &node.replica;
    let state = replica.engine.state();
    let next = office.timekeeper.next_duty(replica.host.watch.read().steady, &state.table);
    let next = replica.engine.shed_action(&state.table).map_or(next, |_| Some(round.now));
    office.patience = next
        .map_or(TIME_LOG_INTERVAL, |at| at.since(round.now))
        .clamp(Duration::from_millis(1), TIME_LOG_INTERVAL);
    Ok(Some(office))
}

impl Leadership {
    /// Commits an empty entry, after which no earlier round is still under way.
    async fn begin(node: &Node) -> Result<Self, Verdict> {
        node.store.make_room(ENTRY_BYTES).await.map_err(|_| Verdict::Full {})?;
        let Some(Ok(written)) =
            node.with_timeout((COMMIT_TIMEOUT, 0), node.raft.write_blank()).await
        else {
            return Err(Verdict::Declined {});
        };
        let timekeeper = Timekeeper::new(
            &node.replica.engine.state().table,
            node.replica.host.watch.read().steady,
        );
        Ok(Self { first: written.log_id, timekeeper, patience: Duration::ZERO })
    }

    fn plan(&mut self, node: &Node, proposals: Vec<Proposal>) -> Round {
        let replica = &node.replica;
        let checksum = locked(&replica.machine).checksum;
        let reading = replica.host.watch.read();
        let table = &replica.engine.state().table;
        let ClockAdvance { now, adjusted_at, adjustments } =
            self.timekeeper.advance(reading, table);
        let mut actions = self.timekeeper.duties(now, reading.steady, table);
        actions.extend(replica.engine.shed_action(table));
        // The other members learn the time only from rounds, so log one even if nothing else is to
        // be done.
        if (table.has_leases() && now.since(table.now()) >= TIME_LOG_INTERVAL)
            || now.since(replica.now()) >= JUMP_MIN
        {
            actions.push(Action::EndLeases {});
        }
        let adjustments =
            adjustments.into_iter().map(|action| Command { now: adjusted_at, action });
        let actions = actions.into_iter().map(|action| Command { now, action });
        let duties = adjustments.chain(actions).filter(|it| it.action.level() <= node.level());
        let duties = duties.collect();
        Round { level: node.level(), checksum, now, duties, proposals }
    }

    async fn commit(&self, node: &Node, round: &Round) -> Result<(), Verdict> {
        let bytes = bytes_of(round);
        node.store.make_room(ENTRY_BYTES + bytes.len()).await.map_err(|_| Verdict::Full {})?;
        let effort = (COMMIT_TIMEOUT, bytes.len());
        let (responder, result) = ProgressResponder::complete_only();
        let write = node.raft.write(Encoded(bytes.into())).with_leader(self.first.leader_id);
        let write = async {
            write.responder(responder).await.ok()?;
            result.await.ok()?.ok()
        };
        node.with_timeout(effort, write).await.flatten().map(drop).ok_or(Verdict::Unknown {})
    }
}
