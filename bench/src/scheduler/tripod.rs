//! All uses of Tripod's scheduler in the benchmarks.
//!
//! Unless a function says otherwise, each task has one of five priorities and a timeout of a
//! second. The number of running tasks is limited, and status and metrics are enabled.
//!
//! In a process with `CountingAllocator`, the scheduler is set up as in the README, with a memory
//! budget. Only the rows "without counting" run in other processes, and have no budget.

use std::future::Future;
use std::time::Duration;

use tokio::runtime::Runtime;
use tripod_metrics::MetricsCollector;
use tripod_scheduler::{
    Drain, Priority, SubmitError, Task, TaskHandle, TaskScheduler, TaskSchedulerBuilder,
};

use super::competitors;
use super::done;
use super::way::{Batch, LIMIT, Submit};
use crate::allocator;
use crate::error::BenchError;

/// More than any row submits at once.
const QUEUE_LIMIT: usize = 4_000_000;
/// Far more than any row needs.
const BUDGET_BYTES: u64 = 8 << 30;
/// For every task except connections.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(1);

/// A scheduler with its own runtime.
pub(crate) struct Tripod {
    pub(crate) runtime: Runtime,
    pub(crate) tasks: Tasks,
}

/// Submits tasks; cheap to clone.
#[derive(Clone)]
pub(crate) struct Tasks(TaskScheduler);

impl Tripod {
    /// Starts a scheduler that runs up to `limit` tasks concurrently.
    ///
    /// # Errors
    /// If the runtime or the scheduler cannot be created.
    pub(crate) fn start(limit: usize) -> Result<Self, BenchError> {
        Self::start_with_queue(limit, QUEUE_LIMIT)
    }

    fn start_with_queue(limit: usize, queue_limit: usize) -> Result<Self, BenchError> {
        let runtime = competitors::runtime()?;
        let builder = TaskScheduler::builder().concurrency(limit).queue_limit(queue_limit);
        let scheduler = build(builder, &runtime)?;
        Ok(Self { runtime, tasks: Tasks(scheduler) })
    }
}

/// Builds a scheduler on `runtime`, with metrics, and with a budget if this process counts its
/// heap.
///
/// # Errors
/// If the scheduler or its memory manager cannot be created.
pub(crate) fn build(
    builder: TaskSchedulerBuilder,
    runtime: &Runtime,
) -> Result<TaskScheduler, BenchError> {
    let _within = runtime.enter();
    let built = if allocator::is_counted() {
        let tripod =
            ::tripod::Tripod::builder().scheduler(builder).memory_budget_bytes(BUDGET_BYTES);
        tripod.build().map(|tripod| tripod.scheduler().clone()).map_err(std::io::Error::other)
    } else {
        builder.metrics(&MetricsCollector::new()).build().map_err(std::io::Error::other)
    };
    built.map_err(BenchError::prepare("start tripod"))
}

impl Tasks {
    /// Submits a task with this number; the five priorities alternate.
    pub(crate) fn mixed<T: Send + 'static>(
        &self,
        number: u64,
        future: impl Future<Output = T> + Send + 'static,
    ) -> TaskHandle<T> {
        let priority = Priority::ALL[number as usize % Priority::ALL.len()];
        self.submit(priority, future).expect("the queue has room for all")
    }

    /// The same, but waits while the queue is full, and drops the handle.
    async fn mixed_when_free(
        &self,
        number: u64,
        future: impl Future<Output = ()> + Send + 'static,
    ) {
        let priority = Priority::ALL[number as usize % Priority::ALL.len()];
        let task = Task::new(future).priority(priority).timeout(TIMEOUT);
        drop(self.0.submit_when_free(task).await.expect("the scheduler runs"));
    }

    /// Waits for all tasks, and ends the scheduler.
    pub(crate) async fn finish(&self) {
        self.0.shutdown(Drain::Finish).await;
    }

    /// Submits a detached task of low priority. After the end of the measurement it is refused,
    /// which has no effect.
    pub(crate) fn low(&self, future: impl Future<Output = ()> + Send + 'static) {
        drop(self.submit(Priority::Low, future));
    }

    /// The same with the highest priority.
    pub(crate) fn emergency(&self, future: impl Future<Output = ()> + Send + 'static) {
        drop(self.submit(Priority::Emergency, future));
    }

    /// The same with a timeout that no measurement reaches.
    pub(crate) fn lasting(&self, future: impl Future<Output = ()> + Send + 'static) {
        let task = Task::new(future).timeout(100 * TIMEOUT);
        drop(self.0.submit(task).expect("the queue has room for all"));
    }

    fn submit<T: Send + 'static>(
        &self,
        priority: Priority,
        future: impl Future<Output = T> + Send + 'static,
    ) -> Result<TaskHandle<T>, SubmitError> {
        self.0.submit(Task::new(future).priority(priority).timeout(TIMEOUT))
    }
}

/// Detached tasks from a submitter that waits while a thousand are queued, like those of most
/// competitors that wait for a permit.
///
/// # Errors
/// If it cannot be started.
pub(crate) fn detached() -> Result<Submit, BenchError> {
    let Tripod { runtime, tasks: scheduler } = Tripod::start_with_queue(LIMIT, LIMIT)?;
    Ok(Box::new(move |tasks| {
        let scheduler = scheduler.clone();
        let submitting = runtime.spawn(async move { submit_in_turn(&scheduler, tasks).await });
        runtime.block_on(submitting).expect("what submits does not panic");
    }))
}

/// The same from a submitter that never waits.
///
/// # Errors
/// If it cannot be started.
pub(crate) fn at_once() -> Result<Submit, BenchError> {
    let Tripod { runtime, tasks: scheduler } = Tripod::start(LIMIT)?;
    Ok(Box::new(move |tasks| {
        let scheduler = scheduler.clone();
        let submitting = runtime.spawn(async move {
            (0..tasks).for_each(|number| drop(scheduler.mixed(number, async { done::count() })));
        });
        runtime.block_on(submitting).expect("what submits does not panic");
    }))
}

/// Tasks whose handles are awaited.
///
/// # Errors
/// If it cannot be started.
pub(crate) fn results() -> Result<Submit, BenchError> {
    let Tripod { runtime, tasks: scheduler } = Tripod::start(LIMIT)?;
    Ok(Box::new(move |tasks| {
        let scheduler = scheduler.clone();
        let submitting = runtime.spawn(async move {
            let mut batch = Batch::new();
            for number in 0..tasks {
                let task = async move {
                    done::count();
                    number
                };
                batch.add(scheduler.mixed(number, task)).await;
            }
            batch.finish(tasks).await;
        });
        runtime.block_on(submitting).expect("what submits does not panic");
    }))
}

/// As [`outside`], but the thread waits while a thousand tasks are queued.
///
/// # Errors
/// If it cannot be started.
pub(crate) fn outside_waiting() -> Result<Submit, BenchError> {
    let Tripod { runtime, tasks: scheduler } = Tripod::start_with_queue(LIMIT, LIMIT)?;
    Ok(Box::new(move |tasks| runtime.block_on(submit_in_turn(&scheduler, tasks))))
}

async fn submit_in_turn(scheduler: &Tasks, tasks: u64) {
    for number in 0..tasks {
        scheduler.mixed_when_free(number, async { done::count() }).await;
    }
}

/// Tasks from a thread outside of the runtime that never waits, like that of the competitor.
///
/// # Errors
/// If it cannot be started.
pub(crate) fn outside() -> Result<Submit, BenchError> {
    let Tripod { runtime, tasks: scheduler } = Tripod::start(LIMIT)?;
    Ok(Box::new(move |tasks| {
        let _runtime = &runtime;
        (0..tasks).for_each(|number| drop(scheduler.mixed(number, async { done::count() })));
    }))
}

/// As [`outside`], but without priorities and timeouts, to show what they cost.
///
/// # Errors
/// If it cannot be started.
pub(crate) fn outside_plain() -> Result<Submit, BenchError> {
    let Tripod { runtime, tasks: Tasks(scheduler) } = Tripod::start(LIMIT)?;
    Ok(Box::new(move |tasks| {
        let _runtime = &runtime;
        for _ in 0..tasks {
            let task = Task::new(async { done::count() });
            drop(scheduler.submit(task).expect("the queue has room for all"));
        }
    }))
}
