//! The calls of `openraft` to other members, as messages.

use std::io;
use std::sync::Arc;

use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
};
use openraft::{RaftNetworkFactory, RaftNetworkV2};

use super::Member;
use super::doubt::CONTRADICTED;
use super::image::{self, SnapshotSource};
use super::message::{Appended, Message};
use super::pace::ElectionTiming;
use super::raft::{AppendRequest, Snapshot, Types, Vote, VoteRequest, VoteResponse};
use super::replica::Replica;
use crate::codec::Decode;

#[derive(Clone, Debug)]
pub(super) struct Network {
    pub(super) pace: Arc<ElectionTiming>,
    pub(super) replica: Arc<Replica>,
}

#[derive(Debug)]
pub(super) struct Peer {
    network: Network,
    member: Member,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, _: u64, member: &Member) -> Peer {
        Peer { network: self.clone(), member: member.clone() }
    }
}

impl Peer {
    async fn ask<T: Decode>(&self, message: Message) -> Result<T, Unreachable<Types>> {
        let answer = message.send(&self.network.pace, &self.member).await;
        if answer.as_ref().is_err_and(|error| error.to_string() == CONTRADICTED) {
            tracing::error!("{} has stopped, and says: {CONTRADICTED}", self.member.name);
        }
        answer.map_err(failed)
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        source: SnapshotSource,
    ) -> Result<Vote, Unreachable<Types>> {
        let SnapshotSource::Stored(host, index) = source else {
            unreachable!("the current snapshot is a file")
        };
        self.ask::<bool>(Message::Offer { index }).await?;
        let unreadable = |error| {
            self.network.replica.replace_unreadable_snapshot(index, &error);
            failed(error)
        };
        let mut reader = image::open(&host, index).await.map_err(unreadable)?;
        let mut number = 0;
        while let Some(block) = reader.next_block().map_err(image::plain).map_err(unreadable)? {
            self.ask::<bool>(Message::Block { index, number, bytes: block.into() }).await?;
            number += 1;
        }
        self.ask(Message::Install { index, blocks: number, vote }).await
    }
}

fn failed(error: io::Error) -> Unreachable<Types> {
    Unreachable::new(&error)
}

type Answer<T> = Result<T, RPCError<Types>>;

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = SnapshotSource;

    async fn append_entries(
        &mut self,
        request: AppendRequest,
        _: RPCOption,
    ) -> Answer<AppendResult<Types>> {
        let before = request.prev_log_id;
        let last = request.entries.last().map(|entry| entry.log_id).or(before);
        Ok(match self.ask(Message::Append { request }).await? {
            Appended::All {} => Ok(last),
            Appended::Conflict {} => {
                let log_id =
                    before.ok_or_else(|| failed(io::Error::other("a conflict with no entry")))?;
                Err(AppendError::Conflict { log_id, hint: None })
            }
            Appended::HigherVote { vote } => Err(AppendError::HigherVote(vote)),
        })
    }

    async fn vote(&mut self, request: VoteRequest, _: RPCOption) -> Answer<VoteResponse> {
        Ok(self.ask(Message::Vote { request }).await?)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            vote = self.send_snapshot(vote, snapshot.snapshot) => Ok(SnapshotResponse::new(vote?)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> Answer<TransferLeaderResponse<Types>> {
        let vote = *request.from_leader();
        let to = *request.to_node_id();
        let last = request.last_log_id().copied();
        self.ask::<bool>(Message::Transfer { vote, to, last }).await?;
        Ok(Ok(()))
    }
}
