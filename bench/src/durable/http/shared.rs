//! Callers that share one connection, as those of Redis' client do: the jobs that come during a request are the next.

use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};

use super::{Callers, PRODUCERS_MAX, job, post};
use crate::durable::load::Queue;
use crate::error::BenchError;

type Reply = oneshot::Sender<Result<(), String>>;

pub(super) struct Shared {
    callers: Arc<Callers>,
    jobs: mpsc::UnboundedSender<Reply>,
}

impl Shared {
    /// Needs a runtime.
    pub(super) fn new(callers: Callers) -> Self {
        let (callers, (jobs, waiting)) = (Arc::new(callers), mpsc::unbounded_channel());
        tokio::spawn(send_all(Arc::clone(&callers), waiting));
        Self { callers, jobs }
    }
}

async fn send_all(callers: Arc<Callers>, mut waiting: mpsc::UnboundedReceiver<Reply>) {
    let (job, mut replies) = (job(), Vec::new());
    while waiting.recv_many(&mut replies, PRODUCERS_MAX).await > 0 {
        let body = format!("{{\"tasks\":[{}]}}", vec![&*job; replies.len()].join(","));
        let answer = callers.ask(0, &post("/v1/tasks", &body), "201").await;
        let answer = answer.map(drop).map_err(|error| error.to_string());
        replies.drain(..).for_each(|reply| drop(reply.send(answer.clone())));
        // The callers that were just answered may have more.
        tokio::task::yield_now().await;
    }
}

impl Queue for Shared {
    async fn enqueue(&self, _: usize) -> Result<(), BenchError> {
        let (reply, answer) = oneshot::channel();
        self.jobs.send(reply).expect("the sending task outlives its callers");
        let failed = |how| BenchError::Differs { command: "tripod serve".to_owned(), how };
        answer.await.expect("each job is answered").map_err(failed)
    }

    async fn work(&self, worker: usize) -> Result<u64, BenchError> {
        self.callers.work(worker).await
    }

    async fn finish(&self, worker: usize) -> Result<(), BenchError> {
        self.callers.finish(worker).await
    }

    async fn left(&self) -> Result<u64, BenchError> {
        self.callers.left().await
    }
}
