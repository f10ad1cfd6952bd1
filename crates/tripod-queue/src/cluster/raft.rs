//! The types of `openraft`, and their encoding. Disk and network carry only our own encoding, so an
//! upgrade of `openraft` cannot change the formats.
//!
//! An entry is a term, an index, and a tag: 0 for an empty entry, 1 before a round, or 2 before the
//! members.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use openraft::impls::leader_id_std::LeaderId;
use openraft::type_config::alias;
use openraft::{Config, EntryPayload, SnapshotPolicy};

use super::Member;
use crate::codec::{Decode, DecodeError, Encode, record};

#[cfg(not(test))]
type Runtime = openraft::impls::TokioRuntime;
#[cfg(test)]
pub(super) type Runtime =
    openraft_rt::deterministic_rng::DeterministicRng<openraft::impls::TokioRuntime>;

openraft::declare_raft_types!(
    pub(crate) Types: D = Encoded, R = (), Node = Member, LeaderId = LeaderId<u64, u64>, AsyncRuntime = Runtime
);

pub(super) type Raft = openraft::Raft<Types, Arc<super::replica::Replica>>;
pub(super) type LogId = alias::LogIdOf<Types>;
pub(super) type Vote = alias::VoteOf<Types>;
pub(super) type Entry = alias::EntryOf<Types>;
pub(super) type Membership = openraft::Membership<u64, Member>;
pub(super) type StoredMembership = alias::StoredMembershipOf<Types>;
pub(super) type SnapshotMeta = alias::SnapshotMetaOf<Types>;
pub(super) type Snapshot = alias::SnapshotOf<Types, super::image::SnapshotSource>;
pub(super) type AppendRequest = openraft::raft::AppendEntriesRequest<Types>;
pub(super) type VoteRequest = openraft::raft::VoteRequest<Types>;
pub(super) type VoteResponse = openraft::raft::VoteResponse<Types>;

/// An ID that no member has.
pub(super) const NOBODY: u64 = u64::MAX;

pub(super) fn config() -> Config {
    Config {
        // The module `election` has the timers. These times only limit calls, and the timeouts of
        // `pace` end calls sooner.
        enable_elect: false,
        enable_heartbeat: false,
        heartbeat_interval: 60_000,
        election_timeout_min: 600_000,
        election_timeout_max: 600_001,
        // A member that has lost entries gets them again; `doubt` keeps that safe.
        allow_log_reversion: Some(true),
        max_payload_entries: 4_096,
        backoff: Some("50ms 100ms ...400ms".to_owned()),
        // A restarted leader must be elected again, since a power failure may have lost entries
        // that it had already sent.
        enable_leader_restore: Some(false),
        // The module `node` triggers snapshots by the size of the log, and purges the log after
        // them.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        ..Config::default()
    }
}

/// The bytes of a [`Round`](super::machine::Round).
#[derive(Clone)]
pub(crate) struct Encoded(pub(super) Arc<[u8]>);

/// Omits the payloads, which may be confidential.
impl fmt::Display for Encoded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a round of {} bytes", self.0.len())
    }
}

impl fmt::Debug for Encoded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

pub(super) fn bytes_of(value: &impl Encode) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.encode(&mut bytes);
    bytes
}

/// Decodes what was stored or sent.
pub(super) fn parse<T: Decode>(what: &str, bytes: &[u8]) -> std::io::Result<T> {
    T::decode_all(bytes).map_err(|error| foreign(what, error))
}

pub(super) fn foreign(what: &str, error: DecodeError) -> std::io::Error {
    std::io::Error::other(format!("{what} {error}; it may be of a newer version of tripod"))
}

/// An upper bound for the bytes that an entry takes in the log, not counting its round.
pub(super) const ENTRY_BYTES: usize = 128;

/// The approximate size of an entry.
pub(super) fn weight(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(round) => ENTRY_BYTES + round.0.len(),
        _ => ENTRY_BYTES,
    }
}

record!(Entry { log_id, payload });
record!(AppendRequest { vote, prev_log_id, leader_commit, entries });
record!(VoteResponse { vote, vote_granted, last_log_id });
record!(SnapshotMeta { last_log_id, last_membership });

/// Encodes a type as another one, with a conversion in each direction.
macro_rules! converted {
    ($type:ty, |$value:ident| $to:expr, |$parts:pat_param| $from:expr) => {
        impl Encode for $type {
            fn encode(&self, out: &mut Vec<u8>) {
                let $value = self;
                $to.encode(out);
            }
        }
        impl Decode for $type {
            fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
                let $parts = Decode::decode(input)?;
                Ok($from)
            }
        }
    };
}

converted!(LogId, |id| (id.leader_id.term, id.index), |(term, index)| LogId::new_term_index(
    term, index
));
converted!(Vote, |vote| ((vote.leader_id.term, vote.leader_id.voted_for), vote.committed), |(
    (term, member),
    committed,
)| {
    Vote { committed, ..Vote::new(term, member) }
});
// The encoding says only whether a leader has handed over, not which leader. The voter fills in its
// own current vote: see `election`.
converted!(
    VoteRequest,
    |request| ((request.vote, request.last_log_id), request.leadership_transfer_from.is_some()),
    |((vote, last_log_id), is_transfer)| VoteRequest {
        vote,
        last_log_id,
        leadership_transfer_from: bool::then_some(is_transfer, vote)
    }
);
converted!(StoredMembership, |stored| (*stored.log_id(), stored.membership().clone()), |(
    id,
    members,
)| {
    StoredMembership::new(id, members)
});
converted!(
    Membership,
    |all| (
        all.get_joint_config().clone(),
        Vec::from_iter(all.nodes().map(|(id, member)| (*id, member.clone())))
    ),
    |(voters, members)| Membership::new(voters, BTreeMap::from_iter::<Vec<(u64, Member)>>(members))
        .map_err(|_| DecodeError::Invalid("list of members"))?
);

impl Encode for EntryPayload<Encoded, Membership> {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Blank => out.push(0),
            Self::Normal(round) => (1_u8, Arc::clone(&round.0)).encode(out),
            Self::Membership(members) => (2_u8, members.clone()).encode(out),
        }
    }
}

impl Decode for EntryPayload<Encoded, Membership> {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        match u8::decode(input)? {
            0 => Ok(Self::Blank),
            1 => Decode::decode(input).map(Encoded).map(Self::Normal),
            2 => Decode::decode(input).map(Self::Membership),
            _ => Err(DecodeError::Invalid("type of entry")),
        }
    }
}
