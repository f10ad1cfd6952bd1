//! The competitors: how their users run many small tasks with a concurrency limit.
//!
//! Each function creates its runtime with two worker threads, and returns a function that submits
//! tasks. Tasks are submitted from a task on the runtime, unless a name says otherwise.

use std::future::Future;
use std::sync::Arc;

use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Semaphore, oneshot};
use tokio::task::JoinSet;

use super::done;
use super::way::{Batch, LIMIT, Submit, WORKERS};
use crate::error::BenchError;

pub(crate) mod apalis;
pub(crate) mod heap;
pub(crate) mod rayon;
pub(crate) mod smol;

/// A tokio runtime with two workers.
///
/// # Errors
/// If its threads cannot be started.
pub(crate) fn runtime() -> Result<Runtime, BenchError> {
    runtime_with(WORKERS)
}

/// Like [`runtime`], with this many workers.
pub(crate) fn runtime_with(workers: usize) -> Result<Runtime, BenchError> {
    let runtime = Builder::new_multi_thread().worker_threads(workers).enable_all().build();
    runtime.map_err(BenchError::prepare("start a runtime"))
}

/// Runs `submit` as a task on a separate runtime.
///
/// # Errors
/// If the runtime cannot be created.
pub(crate) fn inside<Done: Future<Output = ()> + Send + 'static>(
    submit: impl Fn(u64) -> Done + 'static,
) -> Result<Submit, BenchError> {
    let runtime = runtime()?;
    Ok(Box::new(move |tasks| {
        runtime.block_on(runtime.spawn(submit(tasks))).expect("what submits does not panic");
    }))
}

/// `JoinSet`, which is awaited when it is full.
pub(crate) async fn join_set(tasks: u64) {
    let mut set = JoinSet::new();
    for _ in 0..tasks {
        if set.len() >= LIMIT {
            set.join_next().await;
        }
        set.spawn(async { done::count() });
    }
    while set.join_next().await.is_some() {}
}

/// `tokio::spawn` after acquiring a permit.
pub(crate) async fn permit_first(tasks: u64) {
    let permits = Arc::new(Semaphore::new(LIMIT));
    for _ in 0..tasks {
        let permit = Arc::clone(&permits).acquire_owned().await;
        tokio::spawn(async move {
            done::count();
            drop(permit);
        });
    }
}

/// `tokio::spawn` immediately; each task waits for its permit.
pub(crate) async fn permit_within(tasks: u64) {
    let permits = Arc::new(Semaphore::new(LIMIT));
    for _ in 0..tasks {
        let permits = Arc::clone(&permits);
        tokio::spawn(async move {
            let _permit = permits.acquire().await;
            done::count();
        });
    }
}

/// Like [`permit_first`], with the result of each task awaited.
pub(crate) async fn results(tasks: u64) {
    let permits = Arc::new(Semaphore::new(LIMIT));
    let mut batch = Batch::new();
    for number in 0..tasks {
        let permit = Arc::clone(&permits).acquire_owned().await;
        let (sender, result) = oneshot::channel();
        tokio::spawn(async move {
            done::count();
            drop(permit);
            sender.send(number)
        });
        batch.add(result).await;
    }
    batch.finish(tasks).await;
}

/// `Handle::spawn` from a thread outside of the runtime, without a limit.
///
/// # Errors
/// If the runtime cannot be created.
pub(crate) fn outside() -> Result<Submit, BenchError> {
    let runtime = runtime()?;
    Ok(Box::new(move |tasks| {
        for _ in 0..tasks {
            runtime.spawn(async { done::count() });
        }
    }))
}

/// Like [`outside`], with the limit that Tripod has.
///
/// # Errors
/// If the runtime cannot be created.
pub(crate) fn outside_permit() -> Result<Submit, BenchError> {
    let runtime = runtime()?;
    // The thread that calls `block_on` is no worker.
    Ok(Box::new(move |tasks| runtime.block_on(permit_within(tasks))))
}
