//! Records results and waits. One that the queue refuses becomes a failure of its attempt.

use tokio::task::JoinSet;

use super::failure::Failure;
use super::leased::{Ended, Wait};
use super::source::Source;
use crate::error::QueueError;

pub(super) async fn complete(
    source: Source,
    results: Vec<(Ended, Vec<u8>)>,
) -> Result<(), QueueError> {
    match source.complete(&results).await {
        Err(error) if is_about_content(&error) => {}
        written => return written,
    }
    // One result must not take the others with it.
    let each = results.into_iter().map(|result| complete_alone(source.clone(), result));
    JoinSet::from_iter(each).join_all().await.into_iter().collect()
}

async fn complete_alone(
    source: Source,
    (ended, result): (Ended, Vec<u8>),
) -> Result<(), QueueError> {
    match source.complete(&[(ended, result)]).await {
        Err(error) if is_about_content(&error) => {
            source.fail(ended, &Failure::unsaved("the result", &error)).await
        }
        written => written,
    }
}

fn is_about_content(error: &QueueError) -> bool {
    matches!(
        error,
        QueueError::TooLarge { .. }
            | QueueError::MemoryFull { .. }
            | QueueError::Server { status: 413 | 422 | 429, .. }
    )
}

pub(super) async fn suspend(source: Source, ended: Ended, wait: Wait) -> Result<(), QueueError> {
    let names = wait.children.iter().map(|(name, _)| name).chain(&wait.sleeps);
    let steps = Vec::from_iter(names.map(|name| format!("step {name:?}"))).join(" and ");
    match source.suspend(ended, wait).await {
        Ok(()) => Ok(()),
        // If only the answer was lost, the lease has ended, and this has no effect.
        Err(error) => source.fail(ended, &Failure::unsaved(&steps, &error)).await,
    }
}
