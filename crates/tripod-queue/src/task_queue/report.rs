//! Reports the results and the waits of attempts to the queue. If the queue refuses a wait, or has
//! no memory for a result, the attempt fails. A result that can never be stored is replaced by a
//! note, since the work is done.

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;

use super::failure::Failure;
use super::leased::{ReportedAttempt, ResumeCondition};
use super::source::TaskSource;
use crate::error::QueueError;
use crate::typed::unkept_result;

/// How long a request for new tasks waits for the reports of ended attempts to reach the queue.
/// Then it is sent anyway.
const ARRIVAL_MAX: Duration = Duration::from_secs(1);

/// The reports that are on their way. Until they arrive, a fair queue counts their tasks as
/// running, and lets other keys go first.
#[derive(Default)]
pub(super) struct Reports(Vec<watch::Receiver<()>>);

impl Reports {
    /// Registers a report that is on its way. It counts as arrived when the returned guard is
    /// dropped.
    pub(super) fn add(&mut self) -> impl Send + use<> {
        if self.0.len() == self.0.capacity() {
            self.forget_arrived();
        }
        let (sender, receiver) = watch::channel(());
        self.0.push(receiver);
        sender
    }

    /// Waits until the reports that were added so far have arrived, but at most for `ARRIVAL_MAX`.
    pub(super) fn arrival(&mut self) -> impl Future<Output = ()> + use<> {
        self.forget_arrived();
        let pending = self.0.clone();
        let all = async {
            for mut report in pending {
                let _ = report.changed().await;
            }
        };
        async { _ = tokio::time::timeout(ARRIVAL_MAX, all).await }
    }

    fn forget_arrived(&mut self) {
        self.0.retain(|report| report.has_changed().is_ok());
    }
}

pub(super) async fn complete(
    source: TaskSource,
    results: Vec<(ReportedAttempt, Vec<u8>)>,
) -> Result<(), QueueError> {
    match source.complete(&results).await {
        Err(error) if is_about_content(&error) => {}
        // A nearly full disk still takes small results.
        Err(QueueError::DiskFull(_)) => {}
        written => return written,
    }
    // Send each result alone, so that one refused result does not make the others fail.
    let each = results.into_iter().map(|result| complete_alone(source.clone(), result));
    JoinSet::from_iter(each).join_all().await.into_iter().collect()
}

async fn complete_alone(
    source: TaskSource,
    (ended, result): (ReportedAttempt, Vec<u8>),
) -> Result<(), QueueError> {
    let mut written = source.complete(&[(ended, result)]).await;
    if let Err(error @ (QueueError::TooLarge { .. } | QueueError::Server { status: 413 | 422, .. })) =
        &written
        && source.complete(&[(ended, unkept_result(&error.to_string()).into_bytes())]).await.is_ok()
    {
        tracing::warn!(task = %ended.claim.task, %error, "the task succeeds without its result");
        written = Ok(());
    }
    match written {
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

pub(super) async fn suspend(
    source: TaskSource,
    ended: ReportedAttempt,
    wait: ResumeCondition,
) -> Result<(), QueueError> {
    let names = wait.children.iter().map(|(name, _)| name).chain(&wait.sleeps);
    let steps = Vec::from_iter(names.map(|name| format!("step {name:?}"))).join(" and ");
    match source.suspend(ended, wait).await {
        Ok(()) => Ok(()),
        // If the wait was saved and only the answer was lost, the lease has ended, so this failure
        // has no effect.
        Err(error) => source.fail(ended, &Failure::unsaved(&steps, &error)).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_only_for_earlier_reports_and_not_for_ever() {
        let mut reports = Reports::default();
        let begun = tokio::time::Instant::now();
        let earlier = reports.add();
        let arrival = reports.arrival();
        let _later = reports.add();
        tokio::join!(arrival, async { drop(earlier) });
        assert_eq!(begun.elapsed(), Duration::ZERO);
        reports.arrival().await;
        assert_eq!(begun.elapsed(), ARRIVAL_MAX);
    }
}
