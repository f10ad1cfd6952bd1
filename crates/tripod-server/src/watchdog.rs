//! Checks whether the queue can still write to its disk.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tripod::queue::{Claim, DurableQueue, LeaseRequest, QueueError, TaskId};

use crate::server::Server;

/// How often to check whether the disk has failed. Requests that write notice it immediately.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The size of the test write: larger than most tasks in the log.
const SMALL_TASK_BYTES: usize = 1024;

/// Checks whether the disk of a single server is still full. Members report theirs with their status.
pub(crate) async fn check_disk(server: &Server) -> Result<(), QueueError> {
    // A test write adds an entry to the log, so only do it after the disk was full.
    if server.cluster().is_none() && server.is_disk_full.load(Ordering::Relaxed) {
        // No client can have leased this task, so the request is written to the log and then refused.
        let nothing = Claim { task: TaskId::new(0), token: 0 };
        unless_refused(
            server.queue.progress(nothing, [0; SMALL_TASK_BYTES], Duration::ZERO).await,
        )?;
        server.is_disk_full.store(false, Ordering::Relaxed);
    }
    Ok(())
}

pub(crate) async fn check_writer(queue: &DurableQueue) -> Result<(), QueueError> {
    // No queue has this name. The refusal shows that the writer is running, and adds no entry to the log.
    let nothing = LeaseRequest::new([""], "", Duration::ZERO);
    unless_refused(queue.try_lease(&nothing).await)
}

fn unless_refused<T>(answer: Result<T, QueueError>) -> Result<(), QueueError> {
    match answer {
        Ok(_) | Err(QueueError::Refused(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Waits until the queue has failed permanently, and returns the error.
pub(crate) async fn until_broken(queue: &DurableQueue) -> QueueError {
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        if let Err(error @ QueueError::Broken(_)) = check_writer(queue).await {
            return error;
        }
    }
}
