//! The service: it parses uploaded JSON, and keeps it while a database would store it. Its handler
//! names no memory.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Request};
use axum::middleware::{Next, from_fn};
use axum::serve::ListenerExt;
use axum::{Router, routing::post};
use serde_json::Value;
use tokio::sync::Semaphore;
use tripod_memory::MemoryManager;
use tripod_scheduler::{SchedulerLayer, TaskScheduler};

use crate::Result;

const DATABASE: Duration = Duration::from_millis(200);

pub async fn upload(body: Bytes) -> String {
    let orders: Value = serde_json::from_slice(&body).unwrap_or_default();
    tokio::time::sleep(DATABASE).await;
    orders.as_array().map_or(0, Vec::len).to_string()
}

/// Prints its port when it listens. `number` is the size of the limit.
pub fn serve(limit: &str, number: u32) -> Result<()> {
    // The caller first moves this process into its control group.
    std::io::stdin().read_line(&mut String::new())?;
    // Allocators keep memory for each thread.
    let workers = if limit.ends_with("-32-workers") { 32 } else { 2 };
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(workers)
        .enable_all()
        .build()?
        .block_on(async {
            let routes = Router::new().route("/", post(upload)).layer(DefaultBodyLimit::disable());
            let permits = Arc::new(Semaphore::new(number as usize));
            let service = match limit {
                "none" => routes,
                "shop" | "tripod-shop" => crate::shop::service(number)?,
                "tripod" | "tripod-32-workers" => {
                    let memory =
                        MemoryManager::builder().budget_bytes(u64::from(number) << 20).build()?;
                    let scheduler = TaskScheduler::builder().memory(&memory).build()?;
                    routes.layer(SchedulerLayer::new(&scheduler).http())
                }
                // A permit for each KiB of the body.
                _ => routes.layer(from_fn(move |request: Request, next: Next| {
                    let kib = axum::body::HttpBody::size_hint(request.body()).lower() >> 10;
                    let permit = Arc::clone(&permits).acquire_many_owned(number.min(kib as u32));
                    async move { (permit.await, next.run(request).await).1 }
                })),
            };
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
            println!("{}", listener.local_addr()?.port());
            Ok(axum::serve(listener.tap_io(|socket| _ = socket.set_nodelay(true)), service).await?)
        })
}
