//! A running member: its parts, and the tasks that work on them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fmt, io};

use openraft::async_runtime::WatchReceiver;
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::JoinHandleOf;
use tokio::sync::{mpsc, oneshot};

use super::contacts::{self, Contacts};
use super::election::{self, Elections};
use super::host::Host;
use super::machine::{LEVEL_MIN, Operation};
use super::message::{self, Incoming, Message};
use super::network::Network;
use super::pace::ElectionTiming;
use super::raft::{self, LogId, Membership, Raft, StoredMembership, Types, parse};
use super::reads::{self, Reads};
use super::replica::Replica;
use super::rooms::{self, Rooms};
use super::store::Store;
use super::{Member, Transport, doubt, front, leader, locked, roster, salvage};
use crate::codec::Decode;
use crate::effect::Effect;
use crate::shared::{PANICKED, ReplySender};
use crate::telemetry::Telemetry;
use crate::{DurableQueueBuilder, OpenError, QueueError};

/// How long a request waits for a majority before it fails. The time is long enough for a few
/// elections.
pub(super) const PATIENCE: Duration = Duration::from_secs(5);

/// A member that has not been up to date for this long reports itself as stale. The leader likewise
/// counts a member as stalled if it lacks entries and saves none for this long. Also how long a
/// leader may leave this member's reads unanswered before it counts as gone, and the timeout for
/// taking over the leadership.
pub(super) const STALE: Duration = Duration::from_secs(3);

/// The pause before the same leader is asked again.
const RETRY: Duration = Duration::from_millis(100);

/// The interval between checks of whether a snapshot or a change of members is due. Also the
/// shortest pause between background syncs of the files `marks` and `confirmed`.
pub(super) const UPKEEP: Duration = Duration::from_millis(200);

/// The error of a member that cannot start, because it has lost entries and knows no other member.
pub(super) const LOST: &str = "this member has lost changes, and knows no other member that could have them. \
    If there are others, remove it and add a new one; if not, `tripod cluster recover` goes on with the rest";

pub(super) struct Node {
    pub(super) own: Member,
    /// The list of members to use while this member's log has no reliable one. It comes from the
    /// admission, from the last run, or from another member.
    remembered: Mutex<Arc<StoredMembership>>,
    pub(super) pace: Arc<ElectionTiming>,
    pub(super) elections: Elections,
    pub(super) raft: Raft,
    pub(super) store: Arc<Store>,
    pub(super) replica: Arc<Replica>,
    pub(super) reads: Reads,
    pub(super) contacts: Contacts,
    pub(super) rooms: Rooms,
    pub(super) incoming: Mutex<Incoming>,
    pub(super) proposals: mpsc::UnboundedSender<leader::Waiting>,
    operations: mpsc::UnboundedSender<(Operation, ReplySender)>,
}

impl Node {
    /// Opens the member. It works while the future is polled, which ends when its queue is closed
    /// or has failed.
    pub(super) async fn start(
        host: Host,
        settings: &DurableQueueBuilder,
        own: Member,
        peers: Vec<Member>,
        transport: Arc<dyn Transport>,
    ) -> Result<(Arc<Self>, impl Future<Output = ()> + use<>), OpenError> {
        let salvage::OpenedMember { store, image, members } =
            salvage::open(&host, &settings.log, own.id()).map_err(OpenError::Member)?;
        let election_timeout = settings.election_timeout;
        let delays = Arc::clone(&store.delays);
        let pace = Arc::new(ElectionTiming { transport, election_timeout, delays });
        let replica = Arc::new(Replica::new(host, image, settings.memory_bytes_max));
        replica.engine.member.get_or_init(|| Arc::clone(&own.name));
        let network = Network { pace: Arc::clone(&pace), replica: Arc::clone(&replica) };
        let raft = Raft::new(
            own.id(),
            Arc::new(raft::config()),
            network,
            Arc::clone(&store),
            Arc::clone(&replica),
        );
        let raft = raft.await.map_err(|error| OpenError::Member(io::Error::other(error)))?;
        // Metrics are registered only now, so that the entries replayed at the start are not
        // counted.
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
        let contacts = Contacts::default();
        let incoming = Mutex::default();
        let node = Arc::new(Self {
            own,
            remembered: Mutex::new(Arc::new(members.unwrap_or_else(|| list_of(peers)))),
            pace,
            elections: Elections::default(),
            raft,
            store,
            replica,
            reads,
            contacts,
            rooms: Rooms::default(),
            incoming,
            proposals,
            operations,
        });
        if node.store.confirmed.is_incomplete() && node.knows_no_other() {
            let _ = node.raft.shutdown().await;
            return Err(OpenError::Member(io::Error::other(LOST)));
        }
        let own = || Arc::clone(&node);
        let tasks = vec![
            Types::spawn(front::run(own(), operated, seconds)),
            Types::spawn(leader::run(own(), proposed)),
            Types::spawn(reads::run(own(), readers)),
            Types::spawn(election::run(own())),
            Types::spawn(election::beat(own())),
            Types::spawn(doubt::run(own())),
            Types::spawn(contacts::run(own())),
            Types::spawn(contacts::measure_silent_members(own())),
            Types::spawn(rooms::run(own())),
            Types::spawn(roster::run(own())),
            Types::spawn(own().compact(settings.snapshot_after_bytes)),
        ];
        Ok((own(), own().work(tasks)))
    }

    /// Waits until one of the member's background `tasks` ends. Then hands over the leadership if
    /// this member has it, aborts the other tasks, and shuts Raft down.
    async fn work(self: Arc<Self>, mut tasks: Vec<JoinHandleOf<Types, ()>>) {
        if futures_util::future::select_all(&mut tasks).await.0.is_err() {
            self.replica.engine.fail(PANICKED.to_owned());
        }
        roster::hand_over(&self).await;
        tasks.iter().for_each(|task| task.abort());
        self.replica.engine.leave();
        // The shutdown has a timeout, since it never ends while Raft waits for room on the disk. It
        // runs as a task, since other calls of Raft panic if its future is dropped.
        let shutdown = Types::spawn(async move {
            let _ = self.raft.shutdown().await;
            self.store.sync_notes().await
        });
        let _ = tokio::time::timeout(Duration::from_secs(1), shutdown).await;
    }

    /// Keeps the log short by snapshots and purges. Stops the member if Raft fails.
    async fn compact(self: Arc<Self>, snapshot_after_bytes: u64) {
        let failure = loop {
            tokio::time::sleep(UPKEEP).await;
            if let Err(failure) = self.raft.with_raft_state(|_| ()).await {
                break failure;
            }
            let can_purge = self.replica.purgeable_index() > self.store.first();
            let needs_room = rooms::review(&self).await && !can_purge;
            // Errors can be ignored here: the next pass of the loop reports a failure of Raft.
            if needs_room || self.replica.needs_snapshot(snapshot_after_bytes) {
                let _ = self.raft.trigger().snapshot().await;
            }
            if can_purge {
                let _ = self.raft.trigger().purge_log(self.replica.purgeable_index()).await;
            }
        };
        self.replica.engine.fail(failure.to_string());
    }

    /// Raft's latest list of members, which may not be committed yet.
    pub(super) fn membership(&self) -> Arc<StoredMembership> {
        Arc::clone(&self.raft.server_metrics().borrow_watched().membership_config)
    }

    /// Whether the log has no reliable list of members, because it does not reach this member's
    /// admission yet or has lost its end.
    fn log_lacks_members(&self) -> bool {
        let committed = self.raft.server_metrics();
        let committed = &committed.borrow_watched().committed_membership_config;
        committed.get_node(&self.own.id()).is_none() || self.store.doubt().is_some()
    }

    /// The newest list of members that this one has heard of.
    pub(super) fn members(&self) -> Arc<StoredMembership> {
        let logged = self.membership();
        let remembered = Arc::clone(&locked(&self.remembered));
        let is_newer =
            logged.get_node(&self.own.id()).is_none() || remembered.log_id() > logged.log_id();
        if self.log_lacks_members() && is_newer { remembered } else { logged }
    }

    /// Remembers a list of members that another member has reported.
    pub(super) fn learn(&self, members: StoredMembership) {
        *locked(&self.remembered) = Arc::new(members);
    }

    /// Whether this member's list of members can be trusted to be complete: it comes from the log,
    /// and the member has been up to date at least once.
    pub(super) fn has_all_members(&self) -> bool {
        !self.log_lacks_members() && self.reads.staleness().is_some()
    }

    fn knows_no_other(&self) -> bool {
        self.members().nodes().all(|(id, _)| *id == self.own.id())
    }

    /// Whether this member is the only voter.
    pub(super) fn is_alone(&self) -> bool {
        self.membership().voter_ids().eq([self.own.id()])
    }

    /// This member's term, and the last entry in its log.
    pub(super) async fn position(&self) -> io::Result<(u64, Option<LogId>)> {
        let position = self.raft.with_raft_state(|state| {
            (state.vote_ref().leader_id.term, state.log_ids.last().copied())
        });
        position.await.map_err(io::Error::other)
    }

    /// The time since a long message has last moved between this member and a member that its
    /// requests depend on: the leader, or any voter if this member leads.
    pub(super) fn since_flow(&self) -> Option<Duration> {
        let members = self.membership();
        let leader = self.leader()?;
        let needed = members.voter_ids().filter(|id| leader == self.own.id() || leader == *id);
        self.pace.since_flow(needed.filter_map(|id| members.get_node(&id)))
    }

    /// Awaits `work` with a timeout, and returns `None` if it expires. The timeout is `time`,
    /// extended for the `bytes` to transfer and for slow or busy members.
    pub(super) async fn with_timeout<T>(
        &self,
        (time, bytes): (Duration, usize),
        work: impl Future<Output = T>,
    ) -> Option<T> {
        self.pace.wait((time, bytes), || self.since_flow(), work).await.ok()
    }

    /// The level of the rules that all members know.
    pub(super) fn level(&self) -> u8 {
        self.store.confirmed.promises().level.max(LEVEL_MIN)
    }

    /// Finds a member. A member that is being removed counts until its removal is committed, since
    /// it may be the leader.
    fn find(&self, is_it: impl Fn(&Member) -> bool) -> Option<Member> {
        if self.log_lacks_members()
            && let Some((_, peer)) = locked(&self.remembered).nodes().find(|(_, peer)| is_it(peer))
        {
            return Some(peer.clone());
        }
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        // A new member replays lists from before its admission, whose members may be gone. Ignore
        // those lists.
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
        if to.id() == self.own.id() {
            parse("the answer", &Box::pin(message::handle(self, to.id(), message)).await?)
        } else {
            message.send(&self.pace, to).await
        }
    }

    /// Sends a message to the leader, and gives up when the leader changes. Returns `None` if no
    /// leader is known, so that nothing was sent.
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

fn list_of(peers: Vec<Member>) -> StoredMembership {
    let peers = BTreeMap::from_iter(peers.into_iter().map(|peer| (peer.id(), peer)));
    StoredMembership::new(None, Membership::from(peers))
}

impl fmt::Debug for Node {
    /// Omits the tasks, which are many and may be confidential.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("own", &self.own).finish_non_exhaustive()
    }
}
