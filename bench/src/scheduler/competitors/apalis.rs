//! `apalis` with its in-memory storage: all tasks are pushed, then a worker takes them.

use apalis::prelude::{MemoryStorage, TaskSink, WorkerBuilder, WorkerBuilderExt, WorkerContext};
use tokio::task::JoinSet;

use super::super::done;
use super::super::way::{LIMIT, Submit, WORKERS, shares};
use crate::error::BenchError;

/// A worker of apalis polls all its tasks on one thread. So each thread gets a worker, with its
/// share of the tasks and of the limit.
///
/// # Errors
/// If the runtime cannot be created.
pub(crate) fn workers() -> Result<Submit, BenchError> {
    super::inside(|tasks| async move {
        JoinSet::from_iter(shares(tasks, WORKERS as u64).map(work)).join_all().await;
    })
}

async fn work(tasks: u64) {
    let mut storage = MemoryStorage::new();
    for number in 0..tasks {
        storage.push(number).await.expect("the storage has no limit");
    }
    let is_last = move |number: u64| number + 1 == tasks;
    let task = move |number: u64, worker: WorkerContext| async move {
        done::count();
        if is_last(number) {
            worker.stop().expect("it runs");
        }
    };
    let worker =
        WorkerBuilder::new("bench").backend(storage).concurrency(LIMIT / WORKERS).build(task);
    worker.run().await.expect("the worker ends by being stopped");
}
