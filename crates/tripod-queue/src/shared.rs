//! The state that callers, the writer and the snapshot thread share: the request queue and the
//! table.
//!
//! Any thread may submit requests and read the table; only the writer changes it, or in a cluster
//! the code that applies committed entries.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::Poll;
use std::thread;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::{Semaphore, broadcast, oneshot};

use crate::command::{Action, Claim};
use crate::effect::Effect;
use crate::error::QueueError;
use crate::inbox::Inbox;
use crate::memory::TableMemory;
use crate::room::DiskLimit;
use crate::step::Step;
use crate::table::Table;
use crate::task::{TaskId, TaskInfo, TaskState};
use crate::time::Timestamp;

/// The number of changes buffered for slow subscribers, before they miss some.
const CHANGES_KEPT: usize = 4096;

pub(crate) const PANICKED: &str = "its writer has panicked, which is a defect of tripod";

/// What the response to a call guarantees.
///
/// All calls go through the same log, so an `Fsync` response also covers all earlier calls. A
/// member of a cluster ignores this setting: it always responds after a majority has the change on
/// disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// The change survives a power failure. The default.
    #[default]
    Fsync,
    /// The change survives the end of the process, even by `kill -9`. A power failure loses changes
    /// of the last 50 ms, plus the time the disk takes to sync.
    Written,
    /// Nothing is guaranteed: the end of the process may lose the most recent changes, usually less
    /// than a millisecond of them.
    None,
}

/// A request to the writer.
#[derive(Debug)]
pub(crate) enum WriterRequest {
    Act(Ask),
    /// Asks for leases. If there is no task and `waits` is set, the request waits for one.
    Lease {
        ask: Ask,
        waits: bool,
    },
    /// Responds when everything before it is durable.
    Sync(oneshot::Sender<()>),
    /// Responds when [`Engine::disk`] is up to date.
    LookAtDisk(oneshot::Sender<()>),
    /// The log entries before this one are no longer needed.
    Release(u64),
}

/// An action with its reply channel.
#[derive(Debug)]
pub(crate) struct Ask {
    pub(crate) action: Action,
    pub(crate) durability: Durability,
    pub(crate) reply: ReplySender,
}

pub(crate) type ReplySender = oneshot::Sender<Result<CommandResult, QueueError>>;

/// The result of a command.
#[derive(Debug)]
pub(crate) struct CommandResult {
    pub(crate) effects: Vec<Effect>,
    pub(crate) grant: Option<LeasesInFlight>,
}

/// A leased task with the proof of its lease.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Lease {
    /// The proof of the lease, needed to renew it and to end the task.
    pub claim: Claim,
    /// The task.
    pub task: TaskInfo,
    /// The steps that earlier attempts have saved, in the order of saving. All their children have
    /// ended.
    pub steps: Vec<Step>,
    /// Identifies the task to other services. It is the same in every attempt, and no task of
    /// another directory has it.
    pub idempotency_key: String,
}

/// Leases on their way to the worker. If the worker is gone, they are released.
#[derive(Debug)]
pub(crate) struct LeasesInFlight {
    pub(crate) leases: Vec<Lease>,
    pub(crate) engine: Arc<Engine>,
}

impl LeasesInFlight {
    pub(crate) fn take(mut self) -> Vec<Lease> {
        std::mem::take(&mut self.leases)
    }
}

impl Drop for LeasesInFlight {
    fn drop(&mut self) {
        let held: Vec<_> = self.leases.iter().map(|lease| lease.claim).collect();
        if !held.is_empty() {
            let (reply, _) = oneshot::channel();
            let action = Action::Decline { held };
            let ask = Ask { action, durability: Durability::None, reply };
            self.engine.inbox.put_back(WriterRequest::Act(ask));
            self.engine.wake_front();
        }
    }
}

/// A state change of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// The log entry that caused it.
    pub index: u64,
    /// The time of the change.
    pub at: Timestamp,
    /// The task.
    pub task: TaskId,
    /// Its queue.
    pub queue: Arc<str>,
    /// The new state. It may equal the old one, for example after a progress report.
    pub state: TaskState,
}

#[derive(Debug)]
pub(crate) struct Engine {
    inbox: Inbox<WriterRequest>,
    state: Mutex<TableState>,
    failure: OnceLock<String>,
    pub(crate) changes: broadcast::Sender<Change>,
    /// The size of the newest snapshot.
    pub(crate) snapshot_bytes: AtomicU64,
    pub(crate) memory: TableMemory,
    pub(crate) disk: DiskLimit,
    /// Only set in a member of a cluster, where an async task takes the requests in place of the
    /// writer thread. Each request or applied entry adds a permit, so that task can sleep until
    /// several have arrived.
    pub(crate) front: OnceLock<Semaphore>,
    /// The name of the member, in a cluster.
    pub(crate) member: OnceLock<Arc<str>>,
}

/// The table and related state.
#[derive(Debug)]
pub(crate) struct TableState {
    pub(crate) table: Table,
    /// The last log entry applied to the table.
    pub(crate) applied: u64,
    /// The callers waiting for the end of a task.
    pub(crate) ends: BTreeMap<TaskId, Vec<oneshot::Sender<()>>>,
    /// The writer has ended, so no more tasks will end.
    pub(crate) is_over: bool,
}

/// When dropped, makes the writer take the gathered requests. Doing this on drop also covers a
/// runtime that shuts down.
struct Announcement(Arc<Engine>);

impl Announcement {
    /// Lets the async tasks that are ready now run first, and then drops the announcement. Tokio
    /// may start a new task before them, and `yield_now` would also wait for up to 61 polls of
    /// tasks that become ready later.
    async fn after_ready_tasks(self) {
        let mut has_queued = false;
        poll_fn(|context| {
            if std::mem::replace(&mut has_queued, true) {
                return Poll::Ready(());
            }
            context.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }
}

impl Drop for Announcement {
    fn drop(&mut self) {
        self.0.inbox.announce();
    }
}

impl Engine {
    pub(crate) fn new(table: Table, applied: u64, memory_bytes_max: u64) -> Self {
        Self {
            memory: TableMemory::new(memory_bytes_max, &table),
            disk: DiskLimit::default(),
            inbox: Inbox::new(),
            state: Mutex::new(TableState { table, applied, ends: BTreeMap::new(), is_over: false }),
            failure: OnceLock::new(),
            front: OnceLock::new(),
            member: OnceLock::new(),
            changes: broadcast::Sender::new(CHANGES_KEPT),
            snapshot_bytes: AtomicU64::new(0),
        }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, TableState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The action that forgets ended tasks early, if memory or disk are short.
    pub(crate) fn shed_action(&self, table: &Table) -> Option<Action> {
        self.memory.shed_action(table).or_else(|| self.disk.shed_action(table))
    }

    /// Queues a request. If the queue is closed, the reply channel is dropped.
    pub(crate) fn post(&self, request: WriterRequest) {
        self.inbox.post(request);
        self.wake_front();
    }

    /// Queues a request for the writer, which takes it together with those of the other tasks that
    /// are ready on this thread. A separate task wakes the writer, so the request does not depend
    /// on another poll of its caller.
    pub(crate) fn post_with_others(self: &Arc<Self>, request: WriterRequest) {
        if self.inbox.post_quietly(request, thread::current().id()) {
            let announcement = Announcement(Arc::clone(self));
            if let Ok(runtime) = Handle::try_current() {
                runtime.spawn(announcement.after_ready_tasks());
            }
        }
    }

    pub(crate) fn wake_front(&self) {
        if let Some(front) = self.front.get() {
            front.add_permits(1);
        }
    }

    /// Takes all queued requests. Waits for one up to `patience`, or until the queue is closed.
    pub(crate) fn take(&self, patience: Duration) -> Vec<WriterRequest> {
        self.inbox.take(patience)
    }

    /// Takes the requests left when the queue was closed; `None` once there are none.
    pub(crate) fn take_last(&self) -> Option<Vec<WriterRequest>> {
        self.inbox.receive(Duration::ZERO)
    }

    /// Refuses new requests; queued ones are still processed.
    pub(crate) fn close(&self) {
        self.inbox.close();
        self.wake_front();
    }

    /// Whether new requests are refused.
    pub(crate) fn is_closed(&self) -> bool {
        self.inbox.is_closed()
    }

    /// Marks the queue as permanently failed for the reason `why`, and drops all queued and future
    /// requests.
    pub(crate) fn fail(&self, why: String) {
        let _ = self.failure.set(why);
        self.inbox.leave();
        self.wake_front();
    }

    /// Wakes the callers waiting for the end of a task, because the writer has ended.
    pub(crate) fn leave(&self) {
        let mut state = self.state();
        state.is_over = true;
        let ends = std::mem::take(&mut state.ends);
        drop(state);
        drop(ends);
    }

    /// Whether the table may differ from the data on disk.
    pub(crate) fn has_failed(&self) -> bool {
        self.failure.get().is_some()
    }

    /// Why a request got no response.
    pub(crate) fn stopped(&self) -> QueueError {
        match self.failure.get() {
            Some(why) => QueueError::Broken(why.clone()),
            // If the writer panics, requests are dropped before the cause is recorded.
            None if !self.is_closed() => QueueError::Broken(PANICKED.to_owned()),
            None => QueueError::Closed,
        }
    }
}
