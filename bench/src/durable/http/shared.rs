//! Callers that share Tripod's own client, which gathers the jobs that come during a request, as
//! Redis' client does.

use tripod_client::{Address, Client};
use tripod_queue::{NewTask, RemoteQueue};
use tripod_scheduler::TaskScheduler;

use super::Callers;
use crate::durable::PAYLOAD;
use crate::durable::load::Queue;
use crate::durable::server::Server;
use crate::error::BenchError;

pub(super) struct Shared {
    /// For all but adding.
    callers: Callers,
    queue: RemoteQueue,
    job: NewTask,
}

impl Shared {
    /// Needs a runtime.
    pub(super) fn new(server: &Server, callers: Callers) -> Result<Self, BenchError> {
        let url = format!("unix:{}", server.folder().join("socket").display());
        let addresses = Address::parse_list(&url).map_err(failed)?;
        let client = Client::new(addresses, None, false).map_err(failed)?;
        let scheduler = TaskScheduler::builder().build().map_err(failed)?;
        let queue = RemoteQueue::new(client, &scheduler).map_err(failed)?;
        let job = NewTask::json("default", &String::from_utf8_lossy(&PAYLOAD)).map_err(failed)?;
        Ok(Self { callers, queue, job })
    }
}

fn failed(error: impl ToString) -> BenchError {
    BenchError::Differs { command: "tripod's client".to_owned(), how: error.to_string() }
}

impl Queue for Shared {
    async fn enqueue(&self, _: usize) -> Result<(), BenchError> {
        self.queue.enqueue(self.job.clone()).await.map(drop).map_err(failed)
    }

    async fn work(&self, worker: usize) -> Result<u64, BenchError> {
        self.callers.work(worker).await
    }

    async fn left(&self) -> Result<u64, BenchError> {
        self.callers.left().await
    }
}
