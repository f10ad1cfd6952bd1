//! What members agree on besides the table, and how an entry of the log changes both. Like the
//! table, it has no clock, no files and no random numbers.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use openraft::EntryPayload;

use super::Member;
use super::raft::{Entry, SnapshotMeta, StoredMembership, foreign, parse};
use crate::applier::Applier;
use crate::codec::{Decode, record, variants};
use crate::command::{Action, Command};
use crate::effect::{Effect, Refusal};
use crate::shared::CommandResult;
use crate::syncer::PendingResponses;
use crate::time::Timestamp;

/// The highest level of the rules (see `Action::level`) that this version knows. A request that an
/// earlier version does not know, or applies differently, needs a new level. Such a request is only
/// proposed once all members have reported that they support its level.
pub(super) const LEVEL: u8 = 8;
/// The level of the release before this one. A member that knows less cannot take part.
pub(super) const LEVEL_MIN: u8 = 7;

/// The refusal of a removal that must be checked again, because another removal came first.
pub(super) const OVERTAKEN: &str = "another member was removed meanwhile";

const INVITATION_MS: u64 = 3_600_000;
const MEMBERS_MAX: usize = 9;

/// An entry of the log: all proposals that the leader gathered while the previous entry was being
/// committed.
#[derive(Debug)]
pub(super) struct Round {
    pub(super) level: u8,
    /// The leader's [`ClusterState::checksum`] before this round.
    pub(super) checksum: u32,
    pub(super) now: Timestamp,
    /// Commands that time has made due, such as ending expired leases. They are applied before the
    /// proposals.
    pub(super) duties: Vec<Command>,
    pub(super) proposals: Vec<Proposal>,
}

record!(Round { level, checksum, now, duties, proposals });

/// The requests that one member has gathered.
///
/// A proposal takes effect only if `after` names the last proposal of its member that took effect.
/// So it can be sent any number of times, and a proposal that was given up cannot take effect after
/// a later one.
#[derive(Clone, Debug)]
pub(super) struct Proposal {
    pub(super) member: u64,
    /// The member's last proposal that has taken effect.
    pub(super) after: ProposalId,
    pub(super) ticket: ProposalId,
    /// Encoded [`Operation`]s, one after the other.
    pub(super) operations: Arc<[u8]>,
}

record!(Proposal { member, after, ticket, operations });

/// Identifies a proposal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ProposalId {
    pub(super) session: u64,
    pub(super) number: u64,
}

record!(ProposalId { session, number });

#[derive(Debug)]
pub(super) enum Operation {
    Act {
        action: Action,
    },
    Settle {
        old: Arc<[u8]>,
        new: Arc<[u8]>,
    },
    Invite {
        secret: Arc<[u8]>,
    },
    Admit {
        secret: Arc<[u8]>,
        member: Member,
    },
    /// Only in stored logs.
    Remove {
        member: u64,
    },
    /// Removes a member, unless the number of removals so far has changed.
    RemoveAfter {
        member: u64,
        removals: u64,
    },
}

variants!(Operation {
    0 => Act { action },
    1 => Settle { old, new },
    2 => Invite { secret },
    3 => Admit { secret, member },
    4 => Remove { member },
    5 => RemoveAfter { member, removals },
});

#[derive(Clone, Debug, Default)]
pub(super) struct ClusterState {
    /// The last entry that was applied, and Raft's list of members.
    pub(super) meta: SnapshotMeta,
    /// A checksum of the effects of all commands so far.
    pub(super) checksum: u32,
    /// The members that the cluster should have. The leader changes Raft's list of members to
    /// match.
    pub(super) roster: Vec<Member>,
    pub(super) removed: BTreeSet<u64>,
    /// The last proposal of each member.
    pub(super) tickets: Vec<(u64, ProposalId)>,
    /// The secrets of open invitations, each with its expiry time.
    pub(super) invitations: Vec<(Arc<[u8]>, Timestamp)>,
    pub(super) settings: Arc<[u8]>,
}

record!(ClusterState { meta, checksum, roster, removed, tickets, invitations, settings });

/// The results of applying an entry, for the callers and subscribers in this process.
#[derive(Debug, Default)]
pub(super) struct ApplyOutcome {
    pub(super) news: PendingResponses,
    /// The time of the leader, if the entry has it.
    pub(super) now: Option<Timestamp>,
    pub(super) answers: Option<(ProposalId, Vec<CommandResult>)>,
}

impl ClusterState {
    /// Applies a committed entry, in the process with this `session`.
    ///
    /// # Errors
    /// If this member cannot come to the same state as the leader.
    pub(super) fn apply(
        &mut self,
        entry: Entry,
        applier: &mut Applier,
        session: u64,
    ) -> io::Result<ApplyOutcome> {
        let mut outcome = ApplyOutcome::default();
        match entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Membership(members) => {
                self.meta.last_membership = StoredMembership::new(Some(entry.log_id), members)
            }
            EntryPayload::Normal(round) => {
                let round = self.check(parse("an entry of the log", &round.0)?)?;
                outcome.now = Some(round.now);
                for Command { now, action } in round.duties {
                    self.count(&applier.apply(now, vec![action], false, &mut outcome.news));
                }
                for proposal in round.proposals {
                    if self.accept(&proposal) {
                        let is_own = proposal.ticket.session == session;
                        let answers =
                            self.carry_out(round.now, &proposal.operations, |actions| {
                                applier.apply(round.now, actions, is_own, &mut outcome.news)
                            })?;
                        if is_own {
                            outcome.answers = Some((proposal.ticket, answers));
                        }
                    }
                }
            }
        }
        self.meta.last_log_id = Some(entry.log_id);
        Ok(outcome)
    }

    fn check(&self, round: Round) -> io::Result<Round> {
        if round.level > LEVEL {
            return Err(io::Error::other(
                "the cluster uses a newer version of tripod; upgrade this member",
            ));
        }
        if round.checksum != self.checksum {
            return Err(io::Error::other(
                "the tasks of this member differ from the leader's. Keep its directory until you know which is right; \
                 if the others are, remove this member and add a new one",
            ));
        }
        Ok(round)
    }

    pub(super) fn ticket_of(&self, member: u64) -> ProposalId {
        self.tickets
            .iter()
            .find(|(own, _)| *own == member)
            .map(|(_, ticket)| *ticket)
            .unwrap_or_default()
    }

    pub(super) fn is_next(&self, proposal: &Proposal) -> bool {
        self.ticket_of(proposal.member) == proposal.after
    }

    fn accept(&mut self, proposal: &Proposal) -> bool {
        let is_next = self.is_next(proposal);
        if is_next {
            self.tickets.retain(|(member, _)| *member != proposal.member);
            self.tickets.push((proposal.member, proposal.ticket));
        }
        is_next
    }

    /// Carries out the operations of a proposal. Consecutive actions on the table are passed to
    /// `act` as one batch.
    fn carry_out(
        &mut self,
        now: Timestamp,
        mut operations: &[u8],
        mut act: impl FnMut(Vec<Action>) -> Vec<CommandResult>,
    ) -> io::Result<Vec<CommandResult>> {
        let mut answers = Vec::new();
        let mut actions = Vec::new();
        while !operations.is_empty() {
            let done = match Operation::decode(&mut operations)
                .map_err(|error| foreign("a request", error))?
            {
                Operation::Act { action } => {
                    actions.push(action);
                    continue;
                }
                Operation::Settle { old, new } => self.settle(&old, new),
                Operation::Invite { secret } => {
                    self.invitations.retain(|(_, until)| *until > now);
                    self.invitations.push((secret, now.plus_ms(INVITATION_MS)));
                    Ok(())
                }
                Operation::Admit { secret, member } => self.admit(now, &secret, member),
                Operation::RemoveAfter { removals, .. }
                    if removals != self.removed.len() as u64 =>
                {
                    Err(refusal(OVERTAKEN))
                }
                Operation::Remove { member } | Operation::RemoveAfter { member, .. } => {
                    self.remove(member)
                }
            };
            answers.extend(act(std::mem::take(&mut actions)));
            answers.push(CommandResult {
                effects: vec![done.map_or_else(Effect::Refused, |()| Effect::Set)],
                grant: None,
            });
        }
        answers.extend(act(actions));
        self.count(&answers);
        Ok(answers)
    }

    fn settle(&mut self, old: &[u8], new: Arc<[u8]>) -> Result<(), Refusal> {
        if *self.settings != *old {
            return Err(refusal("another request has changed the settings meanwhile; try again"));
        }
        self.settings = new;
        Ok(())
    }

    pub(super) fn admit(
        &mut self,
        now: Timestamp,
        secret: &[u8],
        member: Member,
    ) -> Result<(), Refusal> {
        if self.roster.contains(&member) {
            return Ok(());
        }
        let invitation =
            self.invitations.iter().position(|(own, until)| **own == *secret && *until > now);
        let invitation = invitation
            .ok_or_else(|| refusal("the invitation was used before, or is older than an hour"))?;
        if self.removed.contains(&member.id())
            || self.roster.iter().any(|other| other.id() == member.id())
        {
            return Err(refusal("this directory has joined before; use an empty one"));
        }
        if let Some(other) = self
            .roster
            .iter()
            .find(|other| other.name == member.name || other.address == member.address)
        {
            let Member { name, address, .. } = other;
            return Err(refusal(format!(
                "{name} at {address} is a member; choose another name and address, or remove it if it is lost"
            )));
        }
        if self.roster.len() >= MEMBERS_MAX {
            return Err(refusal(format!("a cluster has at most {MEMBERS_MAX} members")));
        }
        self.invitations.remove(invitation);
        self.roster.push(member);
        Ok(())
    }

    fn remove(&mut self, member: u64) -> Result<(), Refusal> {
        let stays = |voter| voter != member && !self.removed.contains(&voter);
        if !self.meta.last_membership.voter_ids().any(stays) {
            return Err(refusal("the last member that votes cannot be removed"));
        }
        self.roster.retain(|own| own.id() != member);
        self.removed.insert(member);
        Ok(())
    }

    /// Adds effects to the checksum, without their texts, which a new version may word differently.
    fn count(&mut self, answers: &[CommandResult]) {
        for effect in answers.iter().flat_map(|answer| &answer.effects) {
            let what = match effect {
                Effect::Done(_, state) | Effect::Moved(_, state) => *state as u64,
                Effect::Refused(_) => 254,
                _ => 255,
            };
            let word = effect.task().map_or(0, |task| task.get()) << 8 | what;
            self.checksum = crc32c::crc32c_append(self.checksum, &word.to_le_bytes());
        }
    }
}

pub(super) fn refusal(reason: impl Into<Arc<str>>) -> Refusal {
    Refusal::Cluster { reason: reason.into() }
}
