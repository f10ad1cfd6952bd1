//! One queue on three or five machines, which agree on its commands by Raft (the crate `openraft`).
//!
//! Each member has the whole table and a [`DurableQueue`]. A change returns when a majority has it
//! on disk and this member has applied it. Methods that only read answer from this member's copy of
//! the table. After [`Cluster::catch_up`], the copy has every change that was acknowledged before.
//!
//! The program provides the network, as a [`Transport`], and the keys by which members authenticate
//! each other. `docs/design/cluster.md` explains the rest.

mod confirmed;
mod contacts;
mod directory;
mod doubt;
mod election;
mod front;
mod host;
mod image;
mod leader;
mod machine;
mod marks;
mod message;
mod network;
mod node;
mod ownership;
mod pace;
mod progress;
mod raft;
mod reads;
mod remnants;
mod replica;
mod rooms;
mod roster;
mod salvage;
mod store;
#[cfg(test)]
mod tests;

use std::fmt::Debug;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::Duration;

use openraft::type_config::TypeConfigExt;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::watch;

use crate::codec::record;
use crate::command::Action;
use crate::disk::RealDisk;
use crate::{DurableQueue, DurableQueueBuilder, OpenError, QueueError, log, queue};
pub use contacts::{MemberStatus, Status};
pub use directory::{Seed, restore_mark};
use host::Host;
use machine::Operation;
use node::Node;
pub(crate) use ownership::keep_out;
pub use ownership::{FOLDER, IDENTITY, Standing, is_in_member, is_member};
pub use remnants::Findings;

/// The default of [`DurableQueueBuilder::election_timeout`].
pub(crate) const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// A server of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// The member's name, which no other member has at the same time.
    pub name: Arc<str>,
    /// The address at which the [`Transport`] reaches the member.
    pub address: Arc<str>,
    /// The member's public key. Its last 8 bytes are the member's ID, so they must be random. A key
    /// that was removed cannot join again.
    pub key: Arc<[u8]>,
}

record!(Member { name, address, key });

impl Member {
    fn id(&self) -> u64 {
        id_of(&self.key)
    }
}

fn id_of(key: &[u8]) -> u64 {
    key.iter().fold(0, |id, byte| id << 8 | u64::from(*byte))
}

/// A future that yields the answer to a message.
pub type Call<'a> = Pin<Box<dyn Future<Output = io::Result<Vec<u8>>> + Send + 'a>>;

/// Carries messages between members. It may lose, delay and repeat them.
pub trait Transport: Debug + Send + Sync + 'static {
    /// Passes `message` to [`Cluster::answer`] on the server that owns the key of `to`, and returns
    /// the result. The future is dropped if the call takes too long.
    fn call<'a>(&'a self, to: &'a Member, message: Vec<u8>) -> Call<'a>;

    /// Returns the time since a part of a long message has last moved to or from a member. Calls
    /// are not dropped while bytes flow. Without this method, timeouts assume that the network
    /// carries 1 MB/s.
    fn since_flow(&self, _member: &Member) -> Option<Duration> {
        None
    }
}

/// The cluster, as one member sees it. Cheap to clone; the member runs until its queue is closed or
/// dropped.
#[derive(Clone, Debug)]
pub struct Cluster {
    node: Arc<Node>,
    runtime: Handle,
}

impl DurableQueueBuilder {
    /// Sets how long a member waits for a silent leader, from 200 ms to a minute; default: 1 s. A
    /// longer setting also makes requests wait longer for a majority. All timeouts grow with the
    /// time that syncs and messages take.
    pub fn election_timeout(mut self, timeout: Duration) -> Self {
        self.election_timeout = timeout.clamp(Duration::from_millis(200), Duration::from_secs(60));
        self
    }

    /// Opens a directory that a [`Seed`] has prepared, as the member `own`.
    ///
    /// A new member accepts messages from `peers`, which [`Cluster::admit`] has returned, until it
    /// has caught up.
    ///
    /// # Errors
    /// [`OpenError`], for example if another process uses the directory.
    pub fn open_member(
        self,
        own: Member,
        peers: Vec<Member>,
        transport: Arc<dyn Transport>,
    ) -> Result<(DurableQueue, Cluster), OpenError> {
        let lock = log::lock(&RealDisk, &self.directory)?;
        let metrics = self.metrics.clone().unwrap_or_default();
        let (settings, (started, has_started)) = (self.clone().metrics(&metrics), mpsc::channel());
        // The member gets a runtime of its own, so that no client request can delay a heartbeat.
        let thread = queue::spawn("queue-cluster", move || {
            let _lock = lock;
            let runtime = match start_runtime() {
                Ok(runtime) => runtime,
                Err(error) => return drop(started.send(Err(OpenError::Thread(error)))),
            };
            runtime.block_on(async {
                let host = Host::real(&settings.directory);
                match Node::start(host, &settings, own, peers, transport).await {
                    Ok((node, work)) => {
                        drop(started.send(Ok(Cluster { node, runtime: Handle::current() })));
                        work.await;
                    }
                    Err(error) => drop(started.send(Err(error))),
                }
            });
        })?;
        let cluster =
            has_started.recv().map_err(|error| OpenError::Thread(io::Error::other(error)))??;
        let engine = Arc::clone(&cluster.node.replica.engine);
        Ok((self.into_queue(engine, &metrics, vec![thread]), cluster))
    }
}

/// Tokio panics if the system refuses its first thread for blocking work, but can do without
/// further ones. So a member gets that thread at its start, and keeps it.
fn start_runtime() -> io::Result<Runtime> {
    let runtime =
        Builder::new_current_thread().enable_all().thread_keep_alive(Duration::MAX).build()?;
    catch_unwind(AssertUnwindSafe(|| drop(runtime.spawn_blocking(|| ()))))
        .map_err(|_| io::Error::other("the system has none left"))?;
    Ok(runtime)
}

impl Cluster {
    /// Returns this member.
    #[must_use]
    pub fn own(&self) -> &Member {
        &self.node.own
    }

    /// Returns the runtime of the member's thread, for the tasks of its transport.
    #[must_use]
    pub fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Returns whether a key belongs to a member.
    #[must_use]
    pub fn knows(&self, key: &[u8]) -> bool {
        self.node.member_with(key).is_some()
    }

    /// Answers a message. The transport must have verified that its sender owns `key`.
    ///
    /// # Errors
    /// If the sender is not a member, or this member cannot carry out the request. The transport
    /// should pass the error's text to the sender.
    pub async fn answer(&self, key: &[u8], message: &[u8]) -> io::Result<Vec<u8>> {
        message::answer(&self.node, key, message).await
    }

    /// Waits until this member has every change that was acknowledged before the call, by any
    /// member.
    ///
    /// # Errors
    /// [`QueueError::NoMajority`] after 5 s, or sooner if the majority has been gone for that long.
    pub async fn catch_up(&self) -> Result<(), QueueError> {
        self.node.reads.catch_up(&self.node).await
    }

    /// Returns the time since this member was last known to be up to date, which it checks every
    /// second. Returns `None` if no check has succeeded since its start.
    #[must_use]
    pub fn staleness(&self) -> Option<Duration> {
        self.node.reads.staleness()
    }

    /// Waits until this member has been out of touch with the majority for 5 s, and returns why.
    /// The member then receives no changes, so a caller that waits for a change should ask another
    /// member.
    pub async fn cut_off(&self) -> QueueError {
        self.node.reads.cut_off().await;
        contacts::outage(&self.node)
    }

    /// Checks that this member is up to date and healthy, and that changes reach a majority.
    ///
    /// # Errors
    /// [`QueueError::NoMajority`], which says what is wrong.
    pub fn check(&self) -> Result<(), QueueError> {
        contacts::check(&self.node)
    }

    /// Returns the number of the last command that this member has applied.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.node.replica.engine.state().applied
    }

    /// Returns the status of all members, as of the last probe. A probe runs every second.
    #[must_use]
    pub fn status(&self) -> Status {
        contacts::status(&self.node)
    }

    /// Probes all members now, so that [`status`](Self::status) is fresh.
    pub async fn probe(&self) {
        let node = Arc::clone(&self.node);
        let _ = self.on_own_runtime(async move { contacts::probe(&node).await }).await;
    }

    /// Returns whether this member has applied the log entry that admitted it to the cluster.
    #[must_use]
    pub fn has_joined(&self) -> bool {
        locked(&self.node.replica.machine).roster.contains(self.own())
    }

    /// Returns whether the cluster has only grown so far: no member was removed, and it was not
    /// just recovered.
    #[must_use]
    pub fn has_only_grown(&self) -> bool {
        let machine = locked(&self.node.replica.machine);
        let is_first_list = machine
            .meta
            .last_membership
            .log_id()
            .is_some_and(|id| id.index == directory::FIRST_INDEX);
        machine.removed.is_empty() && (is_first_list || machine.roster.len() > 1)
    }

    /// Returns whether a key belongs to a member that was removed.
    #[must_use]
    pub fn has_removed(&self, key: &[u8]) -> bool {
        locked(&self.node.replica.machine).removed.contains(&id_of(key))
    }

    /// Returns why this member has stopped for good, if it has.
    #[must_use]
    pub fn failure(&self) -> Option<QueueError> {
        let engine = &self.node.replica.engine;
        engine.has_failed().then(|| engine.stopped())
    }

    /// Returns a channel that signals whenever this member was so far behind that a snapshot
    /// replaced its table. [`DurableQueue::changes`] does not report the changes that were skipped
    /// in this way.
    #[must_use]
    pub fn gaps(&self) -> watch::Receiver<()> {
        self.node.replica.gaps.subscribe()
    }

    /// Returns the settings: bytes of the program's choice that all members share.
    #[must_use]
    pub fn settings(&self) -> Arc<[u8]> {
        Arc::clone(&locked(&self.node.replica.settings))
    }

    /// Replaces the settings, if they are still `old`.
    ///
    /// # Errors
    /// [`QueueError::Refused`] if the settings are no longer `old`. Like every change, the call can
    /// also fail with [`QueueError::NoMajority`] or [`QueueError::Unconfirmed`].
    pub async fn change_settings(&self, old: &[u8], new: &[u8]) -> Result<(), QueueError> {
        self.node.operate(Operation::Settle { old: old.into(), new: new.into() }).await
    }

    /// Creates a queue unless it exists. Its name may have characters that
    /// [`DurableQueue::configure`] refuses.
    ///
    /// # Errors
    /// If no majority is reached, or the change is not confirmed in time.
    pub async fn reserve_queue(&self, name: &str) -> Result<(), QueueError> {
        self.catch_up().await?;
        if self.node.replica.engine.state().table.queue(name).is_some() {
            return Ok(());
        }
        let action = Action::Configure { queue: name.into(), settings: Box::default() };
        self.node.operate(Operation::Act { action }).await
    }

    /// Lets one server join with `secret` within an hour.
    ///
    /// # Errors
    /// If no majority is reached, or the change is not confirmed in time.
    pub async fn invite(&self, secret: &[u8]) -> Result<(), QueueError> {
        self.node.operate(Operation::Invite { secret: secret.into() }).await
    }

    /// Adds a member, and returns the list of all members. The new member votes once it has caught
    /// up and all others know it. Repeating the call has no effect.
    ///
    /// # Errors
    /// [`QueueError::Refused`] if the secret is unknown or the name is taken. The call also fails
    /// if no majority is reached, or the change is not confirmed in time.
    pub async fn admit(&self, secret: &[u8], member: Member) -> Result<Vec<Member>, QueueError> {
        roster::admit(&self.node, secret, member).await
    }

    /// Removes a member for good.
    ///
    /// # Errors
    /// [`QueueError::Refused`] if no member has this name, or no majority would be left. The call
    /// also fails if no majority is reached, or the change is not confirmed in time.
    pub async fn remove(&self, name: &str) -> Result<(), QueueError> {
        self.remove_member(roster::named(&self.node, name).await?).await
    }

    /// Removes the member with the key of `member`. This call never removes another member that has
    /// joined later under the same name.
    ///
    /// # Errors
    /// As [`remove`](Self::remove).
    pub async fn remove_member(&self, member: Member) -> Result<(), QueueError> {
        let node = Arc::clone(&self.node);
        self.on_own_runtime(async move { roster::remove(&node, &member).await }).await?
    }

    /// Makes a member the leader.
    ///
    /// # Errors
    /// [`QueueError::Refused`] if the named member cannot lead now, or [`QueueError::NoMajority`].
    pub async fn lead(&self, name: &str) -> Result<(), QueueError> {
        let node = Arc::clone(&self.node);
        let name = name.to_owned();
        self.on_own_runtime(async move { roster::lead(&node, &name).await }).await?
    }

    /// Runs `work` on the member's own runtime. Work that uses the transport needs this, because
    /// connections belong to the runtime that opened them.
    async fn on_own_runtime<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, QueueError> {
        let task = {
            let _runtime = self.runtime.enter();
            raft::Types::spawn(work)
        };
        task.await.map_err(|_| self.node.replica.engine.stopped())
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
