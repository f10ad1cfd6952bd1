//! The calls of `openraft` to other members, as messages.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, Once};

use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
};
use openraft::{RaftNetworkFactory, RaftNetworkV2};

use super::image::{self, Source};
use super::message::{Appended, Message};
use super::raft::{AppendRequest, LogId, Snapshot, Types, Vote, VoteRequest, VoteResponse};
use super::{Member, Transport, locked};
use crate::codec::Decode;

#[derive(Clone, Debug)]
pub(super) struct Network {
    transport: Arc<dyn Transport>,
    /// For each member, the last term in which it has confirmed entries to this one, and the last of them.
    confirmed: Arc<Mutex<BTreeMap<u64, (u64, u64)>>>,
}

#[derive(Debug)]
pub(super) struct Peer {
    network: Network,
    member: Member,
    warning: Once,
}

impl Network {
    pub(super) fn new(transport: Arc<dyn Transport>) -> Self {
        Self { transport, confirmed: Arc::default() }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Peer;

    async fn new_client(&mut self, _: u64, member: &Member) -> Peer {
        Peer { network: self.clone(), member: member.clone(), warning: Once::new() }
    }
}

impl Peer {
    async fn ask<T: Decode>(&self, message: Message) -> Result<T, Unreachable<Types>> {
        message.send(&*self.network.transport, &self.member).await.map_err(failed)
    }

    fn confirm(&self, term: u64, last: Option<LogId>) {
        let mut confirmed = locked(&self.network.confirmed);
        let own = confirmed.entry(self.member.id()).or_default();
        *own = (*own).max((term, last.map_or(0, |id| id.index)));
    }

    async fn send_snapshot(&self, vote: Vote, source: Source) -> Result<Vote, Unreachable<Types>> {
        let Source::Stored(host, index) = source else {
            unreachable!("the current snapshot is a file")
        };
        self.ask::<bool>(Message::Offer { index }).await?;
        let (mut reader, mut number) = (image::open(&host, index).await.map_err(failed)?, 0);
        while let Some(block) = reader.next_block().map_err(image::plain).map_err(failed)? {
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
    type SnapshotData = Source;

    async fn append_entries(
        &mut self,
        request: AppendRequest,
        _: RPCOption,
    ) -> Answer<AppendEntriesResponse<Types>> {
        let (term, before) = (request.vote.leader_id.term, request.prev_log_id);
        let last = request.entries.last().map(|entry| entry.log_id).or(before);
        let confirmed = locked(&self.network.confirmed).get(&self.member.id()).copied();
        Ok(match self.ask(Message::Append { request }).await? {
            Appended::All {} => {
                self.confirm(term, last);
                AppendEntriesResponse::Success
            }
            // Its directory was restored from a copy. `openraft` would end the leader for that.
            Appended::Conflict {}
                if confirmed.is_some_and(|(own, last)| {
                    own == term && before.is_some_and(|id| id.index <= last)
                }) =>
            {
                let text = format!(
                    "{} has lost entries that it had confirmed; remove it, and add a new member",
                    self.member.name
                );
                self.warning.call_once(|| tracing::error!("{text}"));
                return Err(failed(io::Error::other(text)).into());
            }
            Appended::Conflict {} => AppendEntriesResponse::Conflict,
            Appended::HigherVote { vote } => AppendEntriesResponse::HigherVote(vote),
        })
    }

    async fn vote(&mut self, request: VoteRequest, _: RPCOption) -> Answer<VoteResponse> {
        Ok(self.ask(Message::Vote { request }).await?)
    }

    async fn pre_vote(&mut self, request: VoteRequest, _: RPCOption) -> Answer<VoteResponse> {
        Ok(self.ask(Message::PreVote { request }).await?)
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
        let (vote, to, last) =
            (*request.from_leader(), *request.to_node_id(), request.last_log_id().copied());
        self.ask::<bool>(Message::Transfer { vote, to, last }).await?;
        Ok(Ok(()))
    }
}
