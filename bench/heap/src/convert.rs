//! The batch job: it reads JSON files, adds a price in another currency to each order, and writes
//! the files again.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use serde_json::Value;
use tripod_memory::MemoryManager;
use tripod_scheduler::{BatchExt, Task, TaskScheduler};

use crate::Result;

/// How long it takes to ask a service for the exchange rate of a file. `TRIPOD_BENCH_LOOKUP_MS`
/// overrides it.
const LOOKUP_MS: u64 = 100;
/// With a lookup of this length, all files are in memory at once.
const ALL_AT_ONCE: Duration = Duration::from_secs(5);
/// What the guide advises for items that mostly wait.
const ITEMS_MAX: usize = 100;

static PEAK_BYTES: AtomicU64 = AtomicU64::new(0);

async fn convert(path: PathBuf, lookup: Duration) -> Result<()> {
    let orders = serde_json::from_slice(&tokio::fs::read(&path).await?)?;
    tokio::time::sleep(lookup).await;
    Ok(tokio::fs::write(path.with_extension("out"), with_euros(orders)?).await?)
}

fn convert_on_thread(path: &Path, lookup: Duration) -> Result<()> {
    let orders = serde_json::from_slice(&std::fs::read(path)?)?;
    std::thread::sleep(lookup);
    Ok(std::fs::write(path.with_extension("out"), with_euros(orders)?)?)
}

fn with_euros(mut orders: Vec<Value>) -> Result<Vec<u8>> {
    for order in &mut orders {
        order["euros"] = (order["price"].as_f64().ok_or("an order has no price")? * 0.9).into();
    }
    Ok(serde_json::to_vec(&orders)?)
}

/// The input files by name, each with its length.
pub fn inputs(directory: &Path) -> Result<Vec<(PathBuf, u64)>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|it| it == "json") {
            files.push((path.clone(), path.metadata()?.len()));
        }
    }
    files.sort();
    Ok(files)
}

fn watch_heap(scheduler: TaskScheduler) {
    std::thread::spawn(move || {
        while let Some(heap) = scheduler.stats().heap {
            PEAK_BYTES.fetch_max(heap.bytes + heap.outside_bytes, Relaxed);
            std::thread::sleep(Duration::from_millis(5));
        }
    });
}

/// Prints the highest resident memory and the highest counted heap, in MiB. `number` is Tripod's
/// budget in MiB, or else the `n` of `buffer_unordered`.
pub fn run(directory: &Path, limit: &str, number: u32) -> Result<()> {
    // The caller first moves this process into its control group.
    std::io::stdin().read_line(&mut String::new())?;
    let lookup_ms =
        std::env::var("TRIPOD_BENCH_LOOKUP_MS").map_or(Ok(LOOKUP_MS), |it| it.parse())?;
    let lookup = if limit == "all" { ALL_AT_ONCE } else { Duration::from_millis(lookup_ms) };
    let files = stream::iter(inputs(directory)?);
    tokio::runtime::Runtime::new()?.block_on(async {
        if !limit.starts_with("tripod") {
            // Without `spawn`, all files would share one processor.
            let tasks = files.map(|(path, _)| tokio::spawn(convert(path, lookup)));
            return tasks
                .buffer_unordered(number as usize)
                .map(|end| end?)
                .try_collect::<()>()
                .await;
        }
        let memory = MemoryManager::builder().budget_bytes(u64::from(number) << 20).build()?;
        let scheduler = TaskScheduler::builder().memory(&memory).build()?;
        watch_heap(scheduler.clone());
        let tasks = files.map(|(path, bytes)| match limit {
            "tripod-threads" => {
                Task::blocking(move |_| convert_on_thread(&path, lookup)).input_bytes(bytes)
            }
            _ => Task::new(convert(path, lookup)).input_bytes(bytes),
        });
        tasks.buffer_within(&scheduler).concurrency(ITEMS_MAX).map(|end| end?).try_collect().await
    })?;
    println!("{} {}", crate::peak_mib(std::process::id())?, PEAK_BYTES.load(Relaxed) >> 20);
    Ok(())
}
