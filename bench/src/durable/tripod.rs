//! Tripod's queue in the process of its callers.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tempfile::TempDir;
use tokio::runtime::Runtime;
use tripod_queue::{DurableQueue, LeaseRequest, NewTask, OpenError, QueueError};

use super::load::{Load, Queue};
use super::row::{Contender, Row, Whose};
use super::{PAYLOAD, server};
use crate::error::BenchError;

/// Longer than a turn, so that no lease expires.
const LEASE: Duration = Duration::from_secs(600);

pub(super) fn contenders(runtime: &Rc<Runtime>) -> Vec<Contender> {
    let rows = [
        (Row::Enqueue, Load::ENQUEUE),
        (Row::WholeLife, Load::WHOLE_LIFE),
        (Row::Bulk, Load::BULK),
    ];
    let contender = |(row, load): (Row, Load)| {
        let runtime = Rc::clone(runtime);
        Contender::new("tripod, in process", row, Whose::Tripod, move |time| {
            load.measure(&runtime, None, Tasks::open(load)?, time)
        })
    };
    rows.into_iter().map(contender).collect()
}

pub(super) fn failed(error: &dyn std::error::Error) -> BenchError {
    BenchError::Differs { command: "tripod".to_owned(), how: error.to_string() }
}

/// Creates jobs for the default queue.
pub(super) fn jobs(number: u32) -> Vec<NewTask> {
    let queue: Arc<str> = "default".into();
    (0..number).map(|_| NewTask::new(Arc::clone(&queue), PAYLOAD)).collect()
}

pub(super) fn request() -> LeaseRequest {
    LeaseRequest::new(["default"], "bench", LEASE)
}

/// The number of unfinished jobs.
pub(super) fn unfinished(queue: &DurableQueue) -> u64 {
    let counts = queue.queues().into_iter().flat_map(|queue| queue.counts);
    counts.filter(|(state, _)| !state.is_final()).map(|(_, count)| u64::from(count)).sum()
}

/// A queue in its own directory, which is removed afterwards.
struct Tasks {
    queue: DurableQueue,
    request: LeaseRequest,
    load: Load,
    _folder: TempDir,
}

impl Tasks {
    fn open(load: Load) -> Result<Self, BenchError> {
        let folder = server::folder()?;
        let queue = DurableQueue::open(folder.path());
        let queue = queue.map_err(|error: OpenError| failed(&error))?;
        let request = request().tasks_max(load.taken);
        Ok(Self { queue, request, load, _folder: folder })
    }

    /// Leases jobs and completes them, which takes two log entries.
    async fn take(&self) -> Result<u64, QueueError> {
        let leases = self.queue.try_lease(&self.request).await?;
        let results = leases.iter().map(|lease| (lease.claim, Vec::new())).collect();
        let answers = self.queue.complete_all(results).await?;
        Ok(answers.iter().filter(|answer| answer.is_ok()).count() as u64)
    }
}

impl Queue for Tasks {
    async fn enqueue(&self, _: usize) -> Result<(), BenchError> {
        let added = self.queue.enqueue_all(jobs(self.load.enqueued)).await;
        added.map(drop).map_err(|error| failed(&error))
    }

    async fn work(&self, _: usize) -> Result<u64, BenchError> {
        self.take().await.map_err(|error| failed(&error))
    }

    async fn left(&self) -> Result<u64, BenchError> {
        Ok(unfinished(&self.queue))
    }
}
