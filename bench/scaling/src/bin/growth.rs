//! `growth NAME COUNT` keeps so many items of a library at once and uses each, for `growth.py`.

use std::env;
use std::error::Error;
use std::time::Duration;

use tripod_history::{ColumnKind, Labels, Source, Store, StoreConfig, Tier};
use tripod_memory::MemoryManager;
use tripod_metrics::MetricsCollector;
use tripod_queue::{DurableQueue, LeaseRequest, NewTask};
use tripod_scheduler::{Priority, Task, TaskScheduler};

type Outcome = Result<(), Box<dyn Error>>;

fn main() -> Outcome {
    let [_, name, count] = &Vec::from_iter(env::args())[..] else {
        return Err("usage: growth NAME COUNT".into());
    };
    let count = count.parse()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    match name.as_str() {
        "series" => series(count),
        "buffers" => buffers(count),
        "tasks" => runtime.block_on(tasks(count)),
        "queue" => runtime.block_on(queue(count)),
        "history" => history(count),
        _ => Err(format!("no part {name}").into()),
    }
}

/// Creates, updates and scrapes counters.
fn series(count: usize) -> Outcome {
    let metrics = MetricsCollector::new();
    let family =
        metrics.counter("a_total", "A.").labels(["user"]).max_series(count + 1).register()?;
    for number in (0..count).chain(0..count) {
        family.inc(&[&number.to_string()])?;
    }
    assert_eq!(metrics.encode_text().matches("\na_total{").count(), count);
    Ok(())
}

/// Acquires and fills buffers of 1 KiB, and returns them to the system.
fn buffers(count: usize) -> Outcome {
    let memory = MemoryManager::builder().budget_bytes(4 << 30).build()?;
    let mut held = (0..count).map(|_| memory.acquire(1024)).collect::<Result<Vec<_>, _>>()?;
    held.iter_mut().for_each(|buffer| buffer.fill(1));
    drop(held);
    memory.trim();
    Ok(())
}

/// Queues tasks of all priorities, and awaits them.
async fn tasks(count: usize) -> Outcome {
    let scheduler = TaskScheduler::builder().queue_limit(count).build()?;
    let submit = |priority| {
        scheduler.submit(Task::new(async {}).priority(priority).timeout(Duration::from_secs(60)))
    };
    for handle in Vec::from_iter(Priority::ALL.into_iter().cycle().take(count).map(submit)) {
        handle?.await?;
    }
    Ok(())
}

/// Adds durable tasks of 200 bytes, opens the queue again, and completes them.
async fn queue(count: usize) -> Outcome {
    const BATCH: usize = 500;
    let queue = DurableQueue::open("queue")?;
    for added in (0..count).step_by(BATCH) {
        let batch = (added..count).take(BATCH).map(|_| NewTask::new("default", [0; 200]));
        queue.enqueue_all(batch.collect()).await?;
    }
    queue.close().await;
    drop(queue);
    let queue = DurableQueue::open("queue")?;
    let wanted =
        LeaseRequest::new(["default"], "a", Duration::from_secs(60)).tasks_max(BATCH as u32);
    let mut done = 0;
    for _ in (0..count).step_by(BATCH) {
        let leases = queue.try_lease(&wanted).await?;
        done += queue
            .complete_all(leases.iter().map(|lease| (lease.claim, Vec::new())).collect())
            .await?
            .len();
    }
    assert_eq!(done, count);
    Ok(())
}

/// Stores 100 series for so many seconds, and reads the last ten minutes.
fn history(seconds: usize) -> Outcome {
    const START_MS: i64 = 1_800_000_000_000;
    let mut config = StoreConfig::default();
    config.tiers =
        vec![Tier { step: Duration::from_secs(1), keep: Duration::from_secs(7 * 86_400) }];
    let (store, _) = Store::open(std::path::Path::new("history"), config, START_MS)?;
    let labels = |number| Labels::new([("__name__", format!("a{number}"))]);
    let column = |number| (store.column(&labels(number), ColumnKind::Cumulative), 0.0);
    let mut points = Vec::from_iter((0..100).map(column));
    let end_ms = START_MS + 1_000 * seconds as i64;
    for time_ms in (START_MS..end_ms).step_by(1_000) {
        points.iter_mut().for_each(|(_, value)| *value += (time_ms % 7) as f64);
        store.append(time_ms, &points)?;
        store.maintain(time_ms)?;
    }
    assert_eq!(store.select(&[], end_ms - 600_000, end_ms, 0)?.len(), points.len());
    Ok(())
}
