//! What members ask each other, and how a member answers. Each message may arrive late, or twice.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::raft::{AppendEntriesResponse, TransferLeaderRequest};

use super::image::{Image, Source};
use super::machine::Proposal;
use super::node::Node;
use super::raft::{AppendRequest, LogId, Snapshot, Vote, VoteRequest, bytes_of, parse, weight};
use super::{Member, Transport, contacts, leader, locked, reads};
use crate::codec::{Decode, Encode, variants};

/// The first byte of a message.
const VERSION: u8 = 1;

/// The slowest line that is waited for.
const BYTES_PER_MS: usize = 1_000;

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
    /// The rest is not part of Raft.
    Propose {
        proposal: Proposal,
    },
    ReadIndex {},
    Report {},
    HandOver {
        to: u64,
    },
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
});

/// The answer to [`Message::Append`].
#[derive(Debug)]
pub(super) enum Appended {
    All {},
    Conflict {},
    HigherVote { vote: Vote },
}

variants!(Appended { 0 => All {}, 1 => Conflict {}, 2 => HigherVote { vote } });

/// A snapshot that is being received, with its sender and its entry.
pub(super) type Incoming = Option<((u64, u64), Image)>;

impl Message {
    /// How long its answer may take, besides the time to send it.
    fn patience(&self) -> Duration {
        Duration::from_millis(match self {
            Self::Install { blocks, .. } => 5_000 + 100 * blocks,
            Self::Propose { .. } | Self::Block { .. } => 2_000,
            Self::Append { request } if !request.entries.is_empty() => 2_000,
            _ => 1_000,
        })
    }

    /// The member in whose name it speaks.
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
        transport: &dyn Transport,
        to: &Member,
    ) -> io::Result<T> {
        let mut bytes = vec![VERSION];
        self.encode(&mut bytes);
        let patience = self.patience() + time_to_send(bytes.len());
        parse("the answer", &tokio::time::timeout(patience, transport.call(to, bytes)).await??)
    }
}

pub(super) fn time_to_send(bytes: usize) -> Duration {
    Duration::from_millis((bytes / BYTES_PER_MS) as u64)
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
        Message::Vote { request } => bytes_of(&raft.vote(request).await.map_err(io::Error::other)?),
        Message::PreVote { request } => {
            bytes_of(&raft.pre_vote(request).await.map_err(io::Error::other)?)
        }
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
            let image = incoming(node, (sender, index), blocks)?;
            let snapshot = Snapshot {
                meta: image.machine.meta.clone(),
                snapshot: Source::Received(Box::new(image)),
            };
            bytes_of(
                &raft.install_full_snapshot(vote, snapshot).await.map_err(io::Error::other)?.vote,
            )
        }
        Message::Transfer { vote, to, last } => {
            let done =
                raft.handle_transfer_leader(TransferLeaderRequest::new(vote, to, last)).await;
            done.map_err(io::Error::other)?.map_err(io::Error::other)?;
            bytes_of(&true)
        }
        Message::Propose { proposal } => bytes_of(&leader::propose(node, proposal).await),
        Message::ReadIndex {} => bytes_of(&reads::read_index(node).await?),
        Message::Report {} => bytes_of(&contacts::report(node)),
        Message::HandOver { to } => bytes_of(&raft.trigger().transfer_leader(to).await.is_ok()),
    })
}

/// Takes the snapshot that is being received, if it is this one and has so many blocks.
fn incoming(node: &Node, whose: (u64, u64), blocks: u64) -> io::Result<Image> {
    let taken =
        locked(&node.incoming).take_if(|(own, image)| *own == whose && image.blocks == blocks);
    taken
        .map(|(_, image)| image)
        .ok_or_else(|| io::Error::other("it expects another part of a snapshot"))
}

async fn append(node: &Node, request: AppendRequest) -> io::Result<Appended> {
    // With a full disk, this member refuses entries, but still votes and hears the leader.
    if !request.entries.is_empty() {
        node.store.make_room(request.entries.iter().map(weight).sum()).await?;
    }
    Ok(match node.raft.append_entries(request).await.map_err(io::Error::other)? {
        AppendEntriesResponse::Success => Appended::All {},
        AppendEntriesResponse::PartialSuccess(_) => unreachable!("only a network splits requests"),
        AppendEntriesResponse::Conflict => Appended::Conflict {},
        AppendEntriesResponse::HigherVote(vote) => Appended::HigherVote { vote },
    })
}
