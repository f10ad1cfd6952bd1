//! The tasks of `tripod serve`, run in this process.
//!
//! This crate builds the HTTP requests, but opens no connection: a [`Transport`] carries them.

mod convert;
mod gathering;
mod numbering;
mod requests;
mod server;

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tripod_scheduler::{Drain, TaskScheduler};

use gathering::Gatherer;
pub use requests::Requests;
pub(super) use server::Server;

use super::source::TaskSource;
use super::{Attempt, Failure, LeaseThreadOwner, Registration, Shutdown};
use crate::error::{OpenError, QueueError};
use crate::queue::Enqueued;
use crate::task::{NewTask, TaskId, TaskInfo};

/// Carries HTTP requests to a server, with its address and token. `tripod_client::Client` is one.
pub trait Transport: Send + Sync + 'static {
    /// Sends a request, and returns the body of the response. `path` begins with `/v1/` and
    /// includes the query; `body` is JSON, or empty.
    ///
    /// The caller limits the time and repeats requests. It calls this method from several tokio
    /// runtimes.
    ///
    /// # Errors
    /// [`QueueError::Server`] for a status from 400 on, and [`QueueError::Unreachable`] if there is
    /// no response.
    fn send<'a>(
        &'a self,
        method: &'static str,
        path: &'a str,
        body: &'a [u8],
    ) -> Pin<Box<dyn Future<Output = Result<Vec<u8>, QueueError>> + Send + 'a>>;
}

/// The tasks of a server, run in this process by the same handlers as those of a
/// [`TaskQueue`](crate::TaskQueue).
///
/// - While the server is unreachable, a call is sent again for a minute. Handlers wait until it is
///   back, and that time does not count towards their timeouts.
/// - Leases are renewed at least once a second. A handler is cancelled when the server answers that
///   its task is cancelled or its lease has ended.
/// - After a crash of this process, its tasks run again once their [leases](Registration::lease)
///   have expired.
///
/// Cheap to clone. When the last clone is dropped without a [`shutdown`](Self::shutdown), running
/// tasks are cancelled and returned. That blocks the thread for up to a second, or five if the
/// server does not answer.
#[derive(Clone)]
pub struct RemoteQueue {
    owner: Arc<LeaseThreadOwner>,
    server: Arc<Server>,
}

impl RemoteQueue {
    /// Runs tasks of a server in `scheduler`, once they have handlers. Sends no request yet.
    ///
    /// # Errors
    /// [`OpenError::Thread`] if a thread cannot be created.
    pub fn new(transport: impl Transport, scheduler: &TaskScheduler) -> Result<Self, OpenError> {
        let (gatherer, gathered) = Gatherer::new();
        let server = Arc::new(Server::new(transport, gatherer));
        let owner = LeaseThreadOwner::start(TaskSource::Remote(Arc::clone(&server)), scheduler)?;
        owner.runtime.spawn(gathering::send_gathered(Arc::downgrade(&server), gathered));
        Ok(Self { owner, server })
    }

    /// Registers a handler, as [`TaskQueue::register`](crate::TaskQueue::register) does. A token
    /// needs the role `work`, and `admin` if the queue does not exist yet.
    ///
    /// # Errors
    /// [`QueueError::BadName`], [`QueueError::MixedHandlers`], [`QueueError::Server`] and
    /// [`QueueError::Unreachable`].
    pub fn register<A, R, W>(
        &self,
        name: impl Into<Arc<str>>,
        handler: impl Fn(Attempt, A) -> W + Send + Sync + 'static,
    ) -> Registration<'_>
    where
        A: DeserializeOwned,
        R: Serialize,
        W: Future<Output = Result<R, Failure>> + Send + 'static,
    {
        Registration::new(&self.owner, name.into(), handler)
    }

    /// Adds a task, whose payload must be [JSON](NewTask::json). A token needs the role `submit`.
    ///
    /// The task's [unique key](NewTask::unique) is the idempotency key, so a request that is sent
    /// again within its window adds no second task. Without a unique key, the number of the call
    /// has that effect.
    ///
    /// Tasks that several callers add at the same time share a request. A refusal still concerns
    /// only its own task.
    ///
    /// # Errors
    /// [`QueueError::Json`], [`QueueError::TooLarge`], [`QueueError::Server`] and
    /// [`QueueError::Unreachable`]. After `Unreachable`, or a status of 500 or above, the task may
    /// have been added.
    pub async fn enqueue(&self, task: NewTask) -> Result<Enqueued, QueueError> {
        self.server.enqueue(task).await
    }

    /// Waits until a task has ended, and returns it. The server sends neither the task's parent nor
    /// the token of its last lease, so these are `None` and 0.
    ///
    /// # Errors
    /// [`QueueError::Server`], with the status 404 if the task is not kept, and
    /// [`QueueError::Unreachable`].
    pub async fn wait(&self, id: TaskId) -> Result<TaskInfo, QueueError> {
        self.server.wait(id).await
    }

    /// Ends the tasks and closes the scheduler, as
    /// [`TaskQueue::shutdown`](crate::TaskQueue::shutdown) does. It then waits up to 5 s for the
    /// server to take the last results.
    pub fn shutdown(&self, drain: Drain) -> Shutdown {
        Shutdown::new(Arc::clone(&self.owner), drain)
    }
}

impl fmt::Debug for RemoteQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RemoteQueue").field(&self.server).finish()
    }
}
