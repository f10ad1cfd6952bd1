//! Buffers and tasks share a budget and a metrics page.

use std::assert_matches;

use tripod::memory::SystemMemory;
use tripod::scheduler::{self, SubmitError};
use tripod::{Drain, Error, MemoryManager, MetricsCollector, Task, TaskStatus, Tripod};

#[tokio::test(flavor = "current_thread")]
async fn a_buffer_that_is_held_makes_a_task_wait() {
    let tripod = Tripod::builder().memory_budget_bytes(1 << 20).build().unwrap();
    let buffer = tripod.memory().acquire(700 << 10).unwrap();
    let task = Task::with_context(|context| async move { context.memory().unwrap().bytes() });
    let handle = tripod.submit(task.memory_bytes(500 << 10)).unwrap();
    while handle.status() != TaskStatus::WaitingFor(tripod::scheduler::WaitReason::Memory) {
        tokio::task::yield_now().await;
    }
    drop(buffer);
    assert_eq!(handle.await, Ok(500 << 10));
    assert_eq!(tripod.scheduler().stats().memory_waits, 1);
    assert!(tripod.memory().root().peak_bytes() <= 1 << 20);
}

#[tokio::test(flavor = "current_thread")]
async fn the_options_reach_the_legs_and_one_page_shows_them() {
    let metrics = MetricsCollector::new();
    let tripod = Tripod::builder()
        .memory_budget_bytes(1000)
        .concurrency(1)
        .queue_limit(1)
        .metrics(metrics.clone())
        .build()
        .unwrap();
    let too_big = tripod.submit(Task::new(async {}).memory_bytes(1001)).unwrap_err();
    assert_eq!(too_big, SubmitError::Unsatisfiable { needed_bytes: 1001, budget_bytes: 1000 });
    let first = tripod.submit(Task::new(async {}).memory_bytes(1000)).unwrap();
    assert_eq!(
        tripod.submit(Task::new(async {})).unwrap_err(),
        SubmitError::QueueFull { limit: 1 }
    );
    first.await.unwrap();
    assert_eq!(tripod.shutdown(Drain::Finish).await.finished, 1);
    let page = metrics.encode_text();
    for line in [
        "tripod_memory_peak_bytes 1000",
        r#"tripod_scheduler_tasks_finished_total{priority="normal",outcome="succeeded"} 1"#,
    ] {
        assert!(page.lines().any(|each| each == line), "{line}\n is missing in\n{page}");
    }
}

#[test]
fn without_a_runtime_the_error_says_so() {
    let error = Tripod::builder().build().unwrap_err();
    assert_matches!(error, Error::BuildScheduler(scheduler::BuildError::NoRuntime));
    assert!(error.to_string().contains("tokio runtime"), "{error}");
}

#[tokio::test(flavor = "current_thread")]
async fn a_configured_manager_serves_the_tasks_and_shares_their_page() {
    for metrics in [None, Some(MetricsCollector::new())] {
        let mut memory = MemoryManager::builder().size_classes([8192]);
        let mut builder = Tripod::builder().memory_budget_bytes(1 << 20);
        if let Some(metrics) = metrics {
            (memory, builder) = (memory.metrics(&metrics), builder.metrics(metrics));
        }
        let memory = memory.build().unwrap();
        let tripod = builder.memory(memory.clone()).build().unwrap();
        assert_eq!(tripod.memory().acquire(1).unwrap().capacity(), 8192);
        let task = Task::new(async move { memory.stats().reserved_bytes });
        assert_eq!(tripod.submit(task.memory_bytes(1000)).unwrap().await, Ok(1000));
        let page = tripod.metrics().encode_text();
        assert!(page.contains("tripod_memory_budget_bytes{budget=\"root\"} 1048576\n"), "{page}");
        assert!(page.contains("tripod_scheduler_"), "{page}");
    }
}

#[tokio::test]
async fn limits_outlast_later_settings_of_the_scheduler_unless_those_have_their_own() {
    for (own, expected) in [(None, 1000), (Some(7), 7)] {
        let scheduler = own
            .into_iter()
            .fold(tripod::TaskScheduler::builder(), |it, tasks| it.concurrency(tasks));
        let tripod = Tripod::builder()
            .concurrency(1000)
            .queue_limit(1)
            .scheduler(scheduler)
            .build()
            .unwrap();
        let first = tripod.submit(Task::new(async {})).unwrap();
        assert_eq!(tripod.scheduler().why(first.id()).unwrap().concurrency, expected);
        assert!(tripod.submit(Task::new(async {})).is_err());
    }
}

#[tokio::test]
async fn the_budget_is_that_of_the_container_unless_one_was_chosen() {
    let budget_of =
        |builder: tripod::TripodBuilder| builder.build().unwrap().memory().limit_bytes();
    let manager = |bytes| MemoryManager::builder().budget_bytes(bytes).build().unwrap();
    let is_limited = SystemMemory::new().budget_bytes().is_some();

    assert_eq!(Tripod::new().unwrap().memory().limit_bytes() < u64::MAX, is_limited);
    assert_eq!(budget_of(Tripod::builder().memory(manager(u64::MAX))) < u64::MAX, is_limited);
    assert_eq!(budget_of(Tripod::builder().memory(manager(1 << 20))), 1 << 20);
    assert_eq!(budget_of(Tripod::builder().memory_budget_bytes(u64::MAX)), u64::MAX);
}
