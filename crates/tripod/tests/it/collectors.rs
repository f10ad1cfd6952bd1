//! A collector that is given to one part shows all parts.

use std::path::Path;
use std::sync::Arc;

use tripod::queue::{DurableQueue, TaskQueue};
use tripod::{MemoryManager, MetricsCollector, Task, TaskScheduler, Tripod};

type Given<'a> = Option<&'a MetricsCollector>;

/// Whether the page shows the memory manager, the scheduler and the queue.
fn shown(metrics: &MetricsCollector) -> [bool; 3] {
    let page = metrics.encode_text();
    ["tripod_memory_peak_bytes", "tripod_scheduler_running", "tripod_queue_memory_bytes"]
        .map(|name| page.contains(&format!("\n{name} ")))
}

fn memory(metrics: Given<'_>) -> MemoryManager {
    metrics.into_iter().fold(MemoryManager::builder(), |it, all| it.metrics(all)).build().unwrap()
}

fn tripod(directory: &Path, [of_memory, of_scheduler, of_tripod]: [Given<'_>; 3]) -> Tripod {
    let scheduler =
        of_scheduler.into_iter().fold(TaskScheduler::builder(), |it, all| it.metrics(all));
    let builder =
        Tripod::builder().memory(memory(of_memory)).scheduler(scheduler).durable(directory);
    of_tripod.into_iter().fold(builder, |it, all| it.metrics(all.clone())).build().unwrap()
}

/// Gives `metrics` to the part at `index` only.
fn only(index: usize, metrics: &MetricsCollector) -> [Given<'_>; 3] {
    [0, 1, 2].map(|part| (part == index).then_some(metrics))
}

#[tokio::test]
async fn the_collector_of_any_builder_is_the_collector_of_a_tripod() {
    for index in 0..3 {
        let (directory, metrics) = (tempfile::tempdir().unwrap(), MetricsCollector::new());
        let tripod = tripod(directory.path(), only(index, &metrics));
        tripod.metrics().counter("jobs_total", "Jobs.").register().unwrap().plain().inc();
        drop(tripod.memory().acquire(4096).unwrap());
        assert_eq!(shown(&metrics), [true; 3], "{index}");
        let page = metrics.encode_text();
        assert!(
            page.contains("jobs_total 1\n") && page.contains("memory_peak_bytes 4096\n"),
            "{page}"
        );
    }
}

#[tokio::test]
async fn parts_that_are_joined_by_hand_appear_in_the_collector_of_any_of_them() {
    for index in 0..3 {
        let (directory, metrics) = (tempfile::tempdir().unwrap(), MetricsCollector::new());
        let [of_memory, of_scheduler, of_queue] = only(index, &metrics);
        let scheduler = TaskScheduler::builder().memory(memory(of_memory));
        let scheduler = of_scheduler.into_iter().fold(scheduler, |it, all| it.metrics(all));
        let queue = DurableQueue::builder(directory.path());
        let queue = of_queue.into_iter().fold(queue, |it, all| it.metrics(all));
        let queue = TaskQueue::new(queue.open().unwrap(), &scheduler.build().unwrap()).unwrap();
        queue.register("mail", async |_, ()| Ok(())).await.unwrap();
        queue.durable().wait(queue.enqueue("mail", &()).await.unwrap().id).await.unwrap();
        assert_eq!(shown(&metrics), [true; 3], "{index}");
        let page = metrics.encode_text();
        assert!(page.contains("tripod_queue_tasks_added_total{queue=\"mail\"} 1\n"), "{page}");
    }
}

#[tokio::test]
async fn a_manager_with_a_different_collector_stays_there() {
    for index in 1..3 {
        let directory = tempfile::tempdir().unwrap();
        let [of_memory, other] = [(); 2].map(|()| MetricsCollector::new());
        let mut given = only(index, &other);
        given[0] = Some(&of_memory);
        let _tripod = tripod(directory.path(), given);
        assert_eq!([shown(&of_memory), shown(&other)], [[true, false, false], [false, true, true]]);
    }
}

#[tokio::test]
async fn a_manager_whose_collector_was_dropped_is_on_the_page_of_the_tripod() {
    let memory = memory(Some(&MetricsCollector::new()));
    let tripod = Tripod::builder().memory(memory).build().unwrap();
    assert_eq!(shown(tripod.metrics()), [true, true, false]);
}

#[tokio::test]
async fn schedulers_that_share_a_manager_keep_their_own_counts() {
    let metrics = MetricsCollector::new();
    let memory = memory(Some(&metrics));
    let alone = TaskScheduler::builder().memory(&memory).build().unwrap();
    let tripods = [(); 2].map(|()| Tripod::builder().memory(memory.clone()).build().unwrap());
    let schedulers = [&alone, tripods[0].scheduler(), tripods[1].scheduler()];
    for scheduler in schedulers {
        scheduler.submit(Task::new(async {})).unwrap().await.unwrap();
    }
    assert_eq!(schedulers.map(|scheduler| scheduler.stats().succeeded), [1; 3]);
}

#[test]
fn a_manager_does_not_keep_alive_the_collector_whose_observer_holds_it() {
    let (metrics, witness) = (MetricsCollector::new(), Arc::new(()));
    let held = (memory(Some(&metrics)), Arc::clone(&witness));
    let gauge = metrics.gauge("idle_bytes", "Idle.").register().unwrap();
    let idle_bytes = |held: &(MemoryManager, Arc<()>)| held.0.stats().idle_bytes as f64;
    gauge.set_observer(&[], move || Some(idle_bytes(&held))).unwrap();
    drop((gauge, metrics));
    assert_eq!(Arc::strong_count(&witness), 1);
}
