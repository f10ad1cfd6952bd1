//! Lets the tasks that are added at the same time share one request.
//!
//! A caller sends its task itself unless another caller is doing so. The tasks that arrive
//! meanwhile are gathered and sent from the lease thread. A caller must not send them, since it
//! could be dropped, or its runtime could stop, in the middle of the shared request.
//!
//! A server takes all tasks of a request or none. So after any error, each caller sends its own
//! task again, and only the one at fault is refused. Each task has a unique key, so none is added
//! twice.

use std::sync::{Arc, Weak};

use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;
use tripod_api as api;

use super::requests::{Requests, body, unexpected};
use super::server::Server;
use crate::error::QueueError;

const TASKS_MAX: usize = 200;
/// How many shared requests may be in flight. Each waits for the server's disk, and the next tasks
/// should not wait for that too.
const REQUESTS_MAX: usize = 8;

/// A larger task is sent alone. It gains nothing from sharing a request, and would hold up the
/// other tasks.
const TASK_BYTES_MAX: usize = 64 << 10;

/// A task as JSON, and the channel for its answer.
type Call = (Arc<[u8]>, oneshot::Sender<api::Added>);

#[derive(Debug)]
pub(super) struct Gatherer {
    /// Held by the caller that sends its own task.
    turn: Semaphore,
    calls: mpsc::UnboundedSender<Call>,
}

impl Gatherer {
    /// Creates a gatherer, and the receiver of its calls for [`send_gathered`].
    pub(super) fn new() -> (Self, mpsc::UnboundedReceiver<Call>) {
        let (calls, waiting) = mpsc::unbounded_channel();
        (Self { turn: Semaphore::new(1), calls }, waiting)
    }

    /// Adds a task that has a unique key.
    pub(super) async fn add(
        &self,
        requests: &Requests,
        task: &api::NewTask,
    ) -> Result<api::Added, QueueError> {
        let json = body(task)?;
        // A task that names its dependencies by their index in the request must be sent alone, too.
        if json.len() > TASK_BYTES_MAX || !task.after_earlier.is_empty() {
            return add_alone(requests, &json).await;
        }
        if let Ok(_turn) = self.turn.try_acquire() {
            return add_alone(requests, &json).await;
        }
        let json = Arc::from(json);
        let (reply, answer) = oneshot::channel();
        // After a shutdown the send fails and drops the reply, so the caller sends its task itself.
        let _ = self.calls.send((Arc::clone(&json), reply));
        match answer.await {
            Ok(added) => Ok(added),
            Err(_) => add_alone(requests, &json).await,
        }
    }
}

async fn add_alone(requests: &Requests, task: &[u8]) -> Result<api::Added, QueueError> {
    let added: api::AddedTasks = requests.send("POST", "/v1/tasks", task).await?;
    added.tasks.first().copied().ok_or_else(|| unexpected("it names no task"))
}

pub(super) async fn send_gathered(
    server: Weak<Server>,
    mut waiting: mpsc::UnboundedReceiver<Call>,
) {
    let mut requests = JoinSet::new();
    loop {
        let mut calls = Vec::new();
        while requests.try_join_next().is_some() {}
        if requests.len() >= REQUESTS_MAX && !matches!(requests.join_next().await, Some(Ok(true))) {
            // Drop the calls that have arrived meanwhile too, so that their callers need not wait
            // for a second failed request.
            while waiting.try_recv().is_ok() {}
        }
        waiting.recv_many(&mut calls, TASKS_MAX).await;
        let Some(server) = server.upgrade().filter(|_| !calls.is_empty()) else { return };
        requests.spawn(send(server, calls));
    }
}

/// Returns whether the server has taken the tasks.
async fn send(server: Arc<Server>, mut calls: Vec<Call>) -> bool {
    calls.retain(|(_, reply)| !reply.is_closed());
    if calls.is_empty() {
        return true;
    }
    let tasks = Vec::from_iter(calls.iter().map(|(json, _)| &**json));
    let Ok(added) = server.try_add_all(&tasks).await else { return false };
    for ((_, reply), added) in calls.into_iter().zip(added) {
        let _ = reply.send(added);
    }
    true
}
