//! A web service that survives overload; `docs/tutorial/library.md` walks through it.
//!
//! Run it with `cargo run -p tripod --features dashboard,tower --example overload`.

use std::error::Error;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::{Router, routing::get};
use tokio::net::TcpListener;
use tripod::{Tripod, memory::CountingAllocator, metrics::Counter};

const MIB: usize = 1 << 20;

// 1. Count every allocation of the process.
#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator::new();

/// Stands for real work: holds 30 MiB for some seconds.
async fn report(State(reports): State<Counter>, Path(seconds): Path<u64>) -> String {
    let rows = vec![1_u8; 30 * MIB];
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    reports.inc();
    format!("a report of {} MiB\n", std::hint::black_box(rows).len() / MIB)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    // 2. Set the budget. `Tripod::new()` would take it from the container.
    let tripod = Tripod::builder().memory_budget_bytes(100 * MIB as u64).build()?;
    let reports = tripod.metrics().register_counter("reports", "Reports made.")?;

    let service = Router::new()
        .route("/report/{seconds}", get(report))
        .route("/health", get(|| async { "ok\n" }))
        .with_state(reports)
        // 3. Run each request for the routes above as a task of the scheduler.
        .layer(tripod.http_layer())
        // 4. Add the dashboard after the layer, so that its requests never wait.
        .nest("/status/", tripod::dashboard::router(tripod.metrics())?);

    let address = std::env::args().nth(1).unwrap_or_else(|| "127.0.0.1:8080".to_owned());
    let listener = TcpListener::bind(address).await?;
    eprintln!("listening on http://{} with a budget of 100 MiB", listener.local_addr()?);
    Ok(axum::serve(listener, service).await?)
}
