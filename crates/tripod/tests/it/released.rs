//! What release 0.1.0 has made public is still there, and does what it did.
//!
//! For each crate there is a program as its users wrote it then, with the functions that a list
//! cannot name, and a [list](lists) of all others. An item that got a better name since keeps the
//! old one, deprecated, and is used here under `#[expect(deprecated)]`. `tripod-history` and
//! `tripod-api` have files of their own.
//!
//! `cargo xtask verify released-library` also compares with each release, but sees neither the
//! types of arguments and fields, nor re-exports from another crate.

#[macro_use]
pub(crate) mod lists;
mod memory;
mod metrics;
mod queue;
mod scheduler;

use std::num::NonZeroUsize;
use std::path::Path;
use std::time::Duration;

use tripod::{
    Drain, Error, MemoryManager, MetricsCollector, NotDurable, Shutdown, Task, TaskScheduler,
    TaskSchedulerBuilder, Tripod, TripodBuilder,
};

#[tokio::test]
async fn the_three_legs_work_together() {
    let tripod = Tripod::builder().memory_budget_bytes(1 << 20).build().unwrap();
    let buffer = tripod.memory().acquire(4096).unwrap();
    let handle = tripod.submit(Task::new(async move { buffer.len() })).unwrap();
    assert_eq!(handle.await, Ok(4096));
    assert!(tripod.queue().is_err());
    let report = tripod.shutdown(Drain::Finish).within(Duration::from_secs(60)).await;
    assert_eq!(report.finished, 1);
    assert!(tripod.metrics().encode_text().contains("tripod_memory_peak_bytes 4096"));
}

functions! {
    TripodBuilder {
        memory_budget_bytes(Self, u64) -> Self;
        concurrency(Self, NonZeroUsize) -> Self;
        queue_limit(Self, usize) -> Self;
        scheduler(Self, TaskSchedulerBuilder) -> Self;
        metrics(Self, MetricsCollector) -> Self;
        durable(Self, &'static Path) -> Self;
        build(Self) -> Result<Tripod, Error>;
    }
    Tripod {
        builder() -> TripodBuilder;
        memory(&Self) -> &MemoryManager;
        scheduler(&Self) -> &TaskScheduler;
        metrics(&Self) -> &MetricsCollector;
        queue(&Self) -> Result<&tripod::queue::TaskQueue, NotDurable>;
        shutdown(&Self, Drain) -> Shutdown;
    }
    Shutdown {
        within(Self, Duration) -> Self;
    }
}

enums! {
    Error {
        BuildMemory(tripod::memory::BuildError),
        Budget(tripod::memory::BudgetError),
        Acquire(tripod::memory::AcquireError),
        Reserve(tripod::memory::ReserveError),
        SizeClass(tripod::memory::SizeClassError),
        Resize(tripod::memory::ResizeError),
        Lease(tripod::memory::LeaseError),
        Map(tripod::memory::MapError),
        ObjectPool(tripod::memory::ObjectPoolError),
        Pressure(tripod::memory::PressureError),
        Register(tripod::metrics::RegisterError),
        Label(tripod::metrics::LabelError),
        BuildScheduler(tripod::scheduler::BuildError),
        Submit(tripod::SubmitError),
        Task(tripod::TaskError),
        Recurrence(tripod::scheduler::RecurrenceError),
        Events(tripod::scheduler::EventsError),
        ParsePriority(tripod::scheduler::ParsePriorityError),
        OpenQueue(tripod::queue::OpenError),
        NotDurable(NotDurable),
        Queue(tripod::queue::QueueError),
        Result(tripod::queue::ResultError),
        ..
    }
}

/// The names that need no `memory::`, `metrics::` or `scheduler::`.
#[expect(unused_imports, reason = "they are there to be found")]
mod short_names {
    use tripod::{
        Budget, Buffer, Counter, Drain, Family, Gauge, Histogram, KindLimits, MemoryManager,
        MemoryStats, MetricsCollector, Priority, Recurrence, Reservation, Retry, SchedulerStats,
        ShutdownReport, StopReason, SubmitError, TEXT_CONTENT_TYPE, Task, TaskContext, TaskError,
        TaskHandle, TaskId, TaskScheduler, TaskSchedulerBuilder, TaskStatus,
    };
}
