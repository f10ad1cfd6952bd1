//! Checks whether the queue can still write to its disk.

use std::time::Duration;

use tripod::queue::{DurableQueue, LeaseRequest, QueueError};

/// How often to check whether the disk has failed. Requests that write notice it immediately. Each
/// check also makes an idle queue measure its free disk space.
const CHECK_EVERY: Duration = Duration::from_secs(1);

pub(crate) async fn check_writer(queue: &DurableQueue) -> Result<(), QueueError> {
    // No queue has this name. The refusal shows that the writer is running, and adds no entry to
    // the log.
    let nothing = LeaseRequest::new([""], "", Duration::ZERO);
    match queue.try_lease(&nothing).await {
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
