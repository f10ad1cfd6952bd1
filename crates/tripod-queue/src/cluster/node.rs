//! A running member: its parts, and the tasks that work on them.

use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fmt, io};

use openraft::async_runtime::WatchReceiver;
use openraft::type_config::TypeConfigExt;
use tokio::sync::{mpsc, oneshot};

use super::contacts::{self, Contacts};
use super::host::Host;
use super::image::Image;
use super::machine::Operation;
use super::message::{self, Incoming, Message};
use super::network::Network;
use super::raft::{self, Raft, StoredMembership, Types, parse};
use super::reads::{self, Reads};
use super::replica::Replica;
use super::store::Store;
use super::{Member, Transport, front, leader, locked, roster};
use crate::codec::Decode;
use crate::effect::Effect;
use crate::engine::{PANICKED, Reply};
use crate::telemetry::Telemetry;
use crate::{DurableQueueBuilder, OpenError, QueueError};

/// How long a request waits for a majority. That covers a few elections.
pub(super) const PATIENCE: Duration = Duration::from_secs(5);

/// The pause before the same leader is asked again.
const RETRY: Duration = Duration::from_millis(100);

/// How often to look after snapshots and members.
pub(super) const UPKEEP: Duration = Duration::from_millis(200);

pub(super) struct Node {
    pub(super) own: Member,
    /// The members at the time of its admission.
    peers: Vec<Member>,
    transport: Arc<dyn Transport>,
    pub(super) raft: Raft,
    pub(super) store: Arc<Store>,
    pub(super) replica: Arc<Replica>,
    pub(super) reads: Reads,
    pub(super) contacts: Contacts,
    pub(super) incoming: Mutex<Incoming>,
    pub(super) proposals: mpsc::UnboundedSender<leader::Waiting>,
    operations: mpsc::UnboundedSender<(Operation, Reply)>,
}

impl Node {
    /// Opens the member. It works while the future is polled, which ends when its queue is closed or has failed.
    pub(super) async fn start(
        host: Host,
        settings: &DurableQueueBuilder,
        own: Member,
        peers: Vec<Member>,
        transport: Arc<dyn Transport>,
    ) -> Result<(Arc<Self>, impl Future<Output = ()> + use<>), OpenError> {
        let store = Store::open(&host, &settings.log).map_err(OpenError::Member)?;
        let image = Image::newest(&host, store.first()).map_err(OpenError::Member)?;
        let replica = Arc::new(Replica::new(host, image, settings.memory_bytes_max));
        let network = Network::new(Arc::clone(&transport));
        let raft = Raft::new(
            own.id(),
            Arc::new(raft::config()),
            network,
            Arc::clone(&store),
            Arc::clone(&replica),
        );
        let raft = raft.await.map_err(|error| OpenError::Member(io::Error::other(error)))?;
        // Only now, so that the entries that were read again do not count.
        let telemetry = settings
            .metrics
            .as_ref()
            .map(|metrics| Telemetry::register(metrics, &replica.engine))
            .transpose()?;
        let seconds = telemetry.as_ref().map(Telemetry::sync_seconds);
        locked(&replica.applier).telemetry = telemetry;
        let (proposals, proposed) = mpsc::unbounded_channel();
        let (operations, operated) = mpsc::unbounded_channel();
        let (reads, readers) = Reads::new();
        let (contacts, incoming) = (Contacts::default(), Mutex::default());
        let node = Arc::new(Self {
            own,
            peers,
            transport,
            raft,
            store,
            replica,
            reads,
            contacts,
            incoming,
            proposals,
            operations,
        });
        let (own, snapshot_after_bytes) = (Arc::clone(&node), settings.snapshot_after_bytes);
        let work = async move {
            let mut tasks = [
                Types::spawn(front::run(Arc::clone(&own), operated, seconds)),
                Types::spawn(leader::run(Arc::clone(&own), proposed)),
                Types::spawn(reads::run(Arc::clone(&own), readers)),
                Types::spawn(contacts::run(Arc::clone(&own))),
                Types::spawn(roster::run(Arc::clone(&own))),
                Types::spawn(Arc::clone(&own).compact(snapshot_after_bytes)),
            ];
            if futures_util::future::select_all(&mut tasks).await.0.is_err() {
                own.replica.engine.fail(PANICKED.to_owned());
            }
            roster::hand_over(&own).await;
            tasks.iter().for_each(|task| task.abort());
            own.replica.engine.leave();
            // It does not end while it waits for room on the disk.
            // As a task, since its other calls panic if this one is dropped.
            let shutdown = Types::spawn(async move { own.raft.shutdown().await });
            let _ = tokio::time::timeout(Duration::from_secs(1), shutdown).await;
        };
        Ok((node, work))
    }

    /// Keeps the log short, and ends if Raft does.
    async fn compact(self: Arc<Self>, snapshot_after_bytes: u64) {
        let failure = loop {
            tokio::time::sleep(UPKEEP).await;
            if let Err(failure) = self.raft.with_raft_state(|_| ()).await {
                break failure;
            }
            // The next turn reports errors.
            if self.replica.needs_snapshot(snapshot_after_bytes) {
                let _ = self.raft.trigger().snapshot().await;
            }
            if self.replica.needless() > self.store.first() {
                let _ = self.raft.trigger().purge_log(self.replica.needless()).await;
            }
        };
        self.replica.engine.fail(failure.to_string());
    }

    /// The members by the last entry of the log, which may not be committed yet.
    pub(super) fn membership(&self) -> Arc<StoredMembership> {
        Arc::clone(&self.raft.server_metrics().borrow_watched().membership_config)
    }

    /// Finds a member. One that is being removed counts until that is committed, since it may be the leader.
    fn find(&self, is_it: impl Fn(&Member) -> bool) -> Option<Member> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        if metrics.committed_membership_config.get_node(&self.own.id()).is_none()
            && let Some(peer) = self.peers.iter().find(|peer| is_it(peer))
        {
            return Some(peer.clone());
        }
        // A new member passes through lists from before its time, whose members may be gone.
        let lists = [&metrics.membership_config, &metrics.committed_membership_config].into_iter();
        let lists = lists.filter(|list| list.get_node(&self.own.id()).is_some());
        lists
            .flat_map(|list| list.nodes())
            .map(|(_, member)| member)
            .find(|member| is_it(member))
            .cloned()
    }

    pub(super) fn member_with(&self, key: &[u8]) -> Option<u64> {
        self.find(|member| *member.key == *key).as_ref().map(Member::id)
    }

    pub(super) fn leader(&self) -> Option<u64> {
        self.raft.server_metrics().borrow_watched().current_leader
    }

    /// Waits until the leader is not `known`.
    pub(super) async fn other_leader(&self, known: Option<u64>) {
        let mut metrics = self.raft.server_metrics();
        while self.leader() == known {
            if metrics.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    pub(super) async fn ask<T: Decode>(&self, to: &Member, message: Message) -> io::Result<T> {
        match to.id() == self.own.id() {
            true => parse("the answer", &message::handle(self, to.id(), message).await?),
            false => message.send(&*self.transport, to).await,
        }
    }

    /// Asks the leader, and gives up when there is another. `None` if nothing was sent, since none is known.
    pub(super) async fn ask_leader<T: Decode>(&self, message: Message) -> Option<io::Result<T>> {
        let id = self.leader();
        let leader = self.find(|member| Some(member.id()) == id)?;
        tokio::select! {
            biased;
            answer = self.ask(&leader, message) => Some(answer),
            () = self.other_leader(id) => Some(Err(io::Error::other("the leader has changed"))),
        }
    }

    /// Waits before another attempt, unless `asked` is not the leader any more.
    pub(super) async fn pause(&self, asked: Option<u64>) {
        let _ = tokio::time::timeout(RETRY, self.other_leader(asked)).await;
    }

    pub(super) async fn operate(&self, operation: Operation) -> Result<(), QueueError> {
        let (engine, (reply, answer)) = (&self.replica.engine, oneshot::channel());
        let _ = self.operations.send((operation, reply));
        engine.wake_front();
        match answer.await.map_err(|_| engine.stopped())??.effects.pop() {
            Some(Effect::Refused(refusal)) => Err(refusal.into()),
            _ => Ok(()),
        }
    }
}

impl fmt::Debug for Node {
    /// Omits the tasks, which are many and may be confidential.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("own", &self.own).finish_non_exhaustive()
    }
}
