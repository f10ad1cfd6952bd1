//! What members ask each other, and how a member answers. Each message may arrive late, or twice.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::raft::{AppendError, TransferLeaderRequest};

use super::image::{Image, SnapshotSource};
use super::machine::Proposal;
use super::node::{Node, STALE};
use super::pace::ElectionTiming;
use super::raft::{AppendRequest, LogId, Snapshot, Vote, VoteRequest, bytes_of, parse, weight};
use super::{Member, contacts, doubt, election, leader, locked, reads};
use crate::codec::{Decode, Encode, variants};

/// The first byte of a message.
const VERSION: u8 = 1;

#[derive(Debug)]
pub(super) enum Message {
    Append {
        request: AppendRequest,
    },
    Vote {
        request: VoteRequest,
    },
    PreVote {
        request: VoteRequest,
    },
    /// The sender's snapshot after entry `index` follows.
    Offer {
        index: u64,
    },
    Block {
        index: u64,
        number: u64,
        bytes: Arc<[u8]>,
    },
    Install {
        index: u64,
        blocks: u64,
        vote: Vote,
    },
    Transfer {
        vote: Vote,
        to: u64,
        last: Option<LogId>,
    },
    /// Asks the leader to log a proposal. This message and the following ones are not part of Raft.
    Propose {
        proposal: Proposal,
    },
    ReadIndex {},
    Report {},
    HandOver {
        to: u64,
    },
    Health {},
    LogReport {},
    /// Asks for the room on a member's disk.
    Room {},
}

variants!(Message {
    0 => Append { request },
    1 => Vote { request },
    2 => PreVote { request },
    3 => Offer { index },
    4 => Block { index, number, bytes },
    5 => Install { index, blocks, vote },
    6 => Transfer { vote, to, last },
    7 => Propose { proposal },
    8 => ReadIndex {},
    9 => Report {},
    10 => HandOver { to },
    11 => Health {},
    12 => LogReport {},
    13 => Room {},
});

/// The answer to [`Message::Append`].
#[derive(Debug)]
pub(super) enum Appended {
    All {},
    Conflict {},
    HigherVote { vote: Vote },
}

variants!(Appended { 0 => All {}, 1 => Conflict {}, 2 => HigherVote { vote } });

/// A snapshot that is being received, with its sender and the index of its last entry.
pub(super) type Incoming = Option<((u64, u64), Image)>;

impl Message {
    /// How long the answer to this message may take, if disks and network are fast.
    fn patience(&self) -> Duration {
        Duration::from_millis(match self {
            Self::Install { blocks, .. } => 5_000 + 100 * blocks,
            Self::Propose { .. } | Self::Block { .. } => 2_000,
            Self::Append { request } if !request.entries.is_empty() => 2_000,
            Self::Append { .. } => 500,
            // A vote takes two syncs on the voter's disk, whose speed this member does not know.
            Self::Vote { .. } => 30_000,
            _ => 1_000,
        })
    }

    /// The member that the message claims to come from, if it names one.
    fn speaker(&self) -> Option<u64> {
        match self {
            Self::Append { request: AppendRequest { vote, .. } }
            | Self::Vote { request: VoteRequest { vote, .. } }
            | Self::PreVote { request: VoteRequest { vote, .. } }
            | Self::Install { vote, .. }
            | Self::Transfer { vote, .. } => Some(vote.leader_id.voted_for),
            Self::Propose { proposal } => Some(proposal.member),
            _ => None,
        }
    }

    pub(super) async fn send<T: Decode>(
        &self,
        pace: &ElectionTiming,
        to: &Member,
    ) -> io::Result<T> {
        self.send_within(self.patience(), pace, to).await
    }

    pub(super) async fn send_within<T: Decode>(
        &self,
        time: Duration,
        pace: &ElectionTiming,
        to: &Member,
    ) -> io::Result<T> {
        let mut bytes = vec![VERSION];
        self.encode(&mut bytes);
        let effort = (time, bytes.len());
        let call = pace.transport.call(to, bytes);
        parse("the answer", &pace.wait(effort, || pace.since_flow([to]), call).await??)
    }
}

pub(super) async fn answer(node: &Node, key: &[u8], bytes: &[u8]) -> io::Result<Vec<u8>> {
    let sender = node
        .member_with(key)
        .ok_or_else(|| io::Error::other("it does not know this server as a member"))?;
    let Some((&VERSION, bytes)) = bytes.split_first() else {
        return Err(io::Error::other("its version of tripod is too old"));
    };
    let message: Message = parse("the message", bytes)?;
    if message.speaker().is_some_and(|speaker| speaker != sender) {
        return Err(io::Error::other("a member may only speak for itself"));
    }
    handle(node, sender, message).await
}

pub(super) async fn handle(node: &Node, sender: u64, message: Message) -> io::Result<Vec<u8>> {
    let raft = &node.raft;
    Ok(match message {
        Message::Append { request } => bytes_of(&append(node, request).await?),
        Message::Vote { request } => bytes_of(&election::vote(node, request).await?),
        Message::PreVote { request } => bytes_of(&election::pre_vote(node, request).await?),
        Message::Offer { index } => {
            *locked(&node.incoming) = Some(((sender, index), Image::default()));
            bytes_of(&true)
        }
        Message::Block { index, number, bytes } => {
            let mut image = incoming(node, (sender, index), number)?;
            image.load(&bytes)?;
            *locked(&node.incoming) = Some(((sender, index), image));
            bytes_of(&true)
        }
        Message::Install { index, blocks, vote } => {
            bytes_of(&install(node, vote, incoming(node, (sender, index), blocks)?).await?)
        }
        Message::Transfer { vote, to, last } => {
            if let Some(trouble) = doubt::trouble(node) {
                return Err(io::Error::other(trouble));
            }
            let transfer = raft.handle_transfer_leader(TransferLeaderRequest::new(vote, to, last));
            let done =
                node.with_timeout((STALE, 0), transfer).await.ok_or(io::ErrorKind::TimedOut)?;
            done.map_err(io::Error::other)?.map_err(io::Error::other)?;
            bytes_of(&true)
        }
        Message::Propose { proposal } => bytes_of(&leader::propose(node, proposal).await),
        Message::ReadIndex {} => bytes_of(&reads::read_index(node).await?),
        Message::Report {} => bytes_of(&contacts::report(node)),
        Message::Health {} => bytes_of(&contacts::health(node)),
        Message::LogReport {} => bytes_of(&doubt::account(node).await?),
        Message::Room {} => bytes_of(&node.rooms.own()),
        Message::HandOver { to } => bytes_of(&raft.trigger().transfer_leader(to).await.is_ok()),
    })
}

/// Takes the snapshot that is being received, if its sender and index match `whose` and it has
/// exactly `blocks` blocks.
fn incoming(node: &Node, whose: (u64, u64), blocks: u64) -> io::Result<Image> {
    let taken =
        locked(&node.incoming).take_if(|(own, image)| *own == whose && image.blocks == blocks);
    taken
        .map(|(_, image)| image)
        .ok_or_else(|| io::Error::other("it expects another part of a snapshot"))
}

async fn install(node: &Node, vote: Vote, image: Image) -> io::Result<Vote> {
    let meta = image.machine.meta.clone();
    doubt::check_leader(node, &vote, meta.last_log_id.into_iter())?;
    let snapshot = Snapshot { meta, snapshot: SnapshotSource::Received(Box::new(image)) };
    let answer = node.raft.install_full_snapshot(vote, snapshot).await.map_err(io::Error::other)?;
    node.store.confirmed.reach(node.replica.snapshot_last())?;
    Ok(answer.vote)
}

async fn append(node: &Node, request: AppendRequest) -> io::Result<Appended> {
    let vote = request.vote;
    let ids = request.entries.iter().map(|entry| entry.log_id);
    doubt::check_leader(node, &vote, request.prev_log_id.into_iter().chain(ids))?;
    let _owed = election::OwedAnswer::to_leader(node, vote);
    // With a full disk, this member refuses entries, but still votes and hears the leader.
    if !request.entries.is_empty() {
        node.store.make_room(request.entries.iter().map(weight).sum()).await?;
    }
    let answer = node.raft.append_entries(request).await.map_err(io::Error::other)?;
    Ok(match answer {
        Ok(_) => Appended::All {},
        Err(AppendError::Conflict { .. }) => Appended::Conflict {},
        Err(AppendError::HigherVote(vote)) => Appended::HigherVote { vote },
    })
}
