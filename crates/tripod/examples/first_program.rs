//! A pool with a time to live, five priorities, cancelling, a timeout, a callback, five types of
//! metrics and a shutdown.
//!
//! Run it with `cargo run -p tripod --example first_program`.

#![expect(clippy::print_stdout, reason = "an example shows what it does")]

use std::error::Error;
use std::future::pending;
use std::time::Duration;

use tripod::{Drain, MemoryManager, Priority, Task, TaskError, Tripod};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let memory = MemoryManager::builder().ttl(Duration::from_secs(2)).build()?;
    let tripod = Tripod::builder().memory(memory).build()?;

    let metrics = tripod.metrics();
    let pages = metrics.register_counter("pages", "Pages rendered.")?;
    let unfinished = metrics.register_gauge("unfinished", "Pages that are not done.")?;
    let sizes = metrics.register_histogram("page_bytes", "Sizes of pages.")?;
    let runs = metrics.register_summary("run_seconds", "Times that tasks have run.")?;
    let fill = metrics.register_timer("fill", "Time to fill a page.")?;

    // The pages are submitted from `Low` to `Emergency`, and rendered in the opposite order.
    let mut handles = Vec::new();
    for priority in Priority::ALL {
        let (memory, fill) = (tripod.memory().clone(), fill.clone());
        let render = Task::new(async move {
            let mut page = memory.acquire_when_free(4096).await?;
            fill.time(|| page.fill(b'.'));
            println!("rendered a page of priority {priority}");
            Ok::<_, tripod::Error>(page.len())
        });
        unfinished.inc();
        let (unfinished, runs) = (unfinished.clone(), runs.clone());
        handles.push(tripod.submit(render.priority(priority).on_complete(move |end| {
            unfinished.dec();
            runs.observe(end.duration.as_secs_f64());
        }))?);
    }
    for handle in handles {
        sizes.observe(handle.await?? as f64);
        pages.inc();
    }

    let unwanted = tripod.submit(pending::<()>())?;
    unwanted.cancel();
    assert_eq!(unwanted.await, Err(TaskError::Cancelled));

    let slow = Task::new(pending::<()>()).timeout(Duration::from_millis(20));
    let slow = slow.on_failure(|end| println!("task {}: {}", end.id, end.status));
    assert!(matches!(tripod.submit(slow)?.await, Err(TaskError::TimedOut { .. })));

    println!("{}", tripod.shutdown(Drain::Finish).await);
    let page = metrics.encode_text();
    let is_own = |line: &&str| !line.starts_with('#') && !line.starts_with("tripod_");
    for line in page.lines().filter(is_own).filter(|line| !line.contains("_bucket{")) {
        println!("{line}");
    }
    Ok(())
}
