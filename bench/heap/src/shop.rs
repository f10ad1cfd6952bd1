//! A service with the routes that real ones have. No handler says how much memory it needs.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{Path, State, WebSocketUpgrade};
use axum::response::Response;
use axum::routing::{get, post};
use futures_util::stream;
use moka::sync::Cache;
use tokio::time::sleep;
use tripod_memory::{MemoryManager, Spill};
use tripod_scheduler::{SchedulerLayer, TaskScheduler};

use crate::Result;

const CHUNK_BYTES: usize = 256 << 10;
const WORK_MIB: usize = 32;
const WORK: Duration = Duration::from_millis(700);
/// The heap is measured from this time on.
const WARM_UP: Duration = Duration::from_secs(10);

static PEAK_BYTES: AtomicU64 = AtomicU64::new(0);

/// A cache that shrinks when memory is wanted.
#[derive(Clone)]
struct Pictures(Cache<u64, Bytes>);

impl Spill for Pictures {
    fn spillable_bytes(&self) -> u64 {
        self.0.weighted_size()
    }

    fn spill(&self, wanted_bytes: u64) -> u64 {
        let mut entries = self.0.iter();
        let mut freed_bytes = 0;
        while freed_bytes < wanted_bytes
            && let Some((key, picture)) = entries.next()
        {
            self.0.invalidate(&*key);
            freed_bytes += picture.len() as u64;
        }
        self.0.run_pending_tasks();
        freed_bytes
    }
}

fn chunk() -> Vec<u8> {
    std::hint::black_box(vec![1; CHUNK_BYTES])
}

/// Rows arrive in chunks, as from a database.
async fn rows(mib: usize) -> Vec<Vec<u8>> {
    let mut rows = Vec::new();
    for _ in 0..(mib << 20) / CHUNK_BYTES {
        rows.push(chunk());
        tokio::task::yield_now().await;
    }
    rows
}

async fn page(query_ms: u64) -> std::result::Result<&'static str, Infallible> {
    sleep(Duration::from_millis(query_ms)).await;
    let _rows = rows(WORK_MIB).await;
    sleep(WORK).await;
    Ok("page")
}

fn resize() {
    let _image = Vec::from_iter((0..(WORK_MIB << 20) / CHUNK_BYTES).map(|_| chunk()));
    std::thread::sleep(WORK);
}

async fn picture(State(pictures): State<Pictures>, Path(id): Path<u64>) -> String {
    pictures.0.get_with(id, || chunk().into()).len().to_string()
}

async fn download() -> Body {
    Body::from_stream(stream::iter(rows(20).await.into_iter().map(Ok::<_, Infallible>)))
}

async fn events() -> Body {
    Body::from_stream(stream::unfold((), async |()| {
        Some((Ok::<_, Infallible>("data: tick\n\n"), sleep(Duration::from_secs(15)).await))
    }))
}

async fn chat(upgrade: WebSocketUpgrade) -> Response {
    upgrade.on_upgrade(async |mut socket| {
        while let Some(Ok(message)) = socket.recv().await
            && socket.send(message).await.is_ok()
        {}
    })
}

/// Without a budget, it runs on tokio alone.
pub fn service(budget_mib: u32) -> Result<Router> {
    let pictures = Pictures(
        Cache::builder().max_capacity(256 << 20).weigher(|_, it: &Bytes| it.len() as u32).build(),
    );
    let routes = Router::new()
        .route("/health", get("ok"))
        .route("/export", get(async || drop((rows(150).await, sleep(3 * WORK).await))))
        .route("/query", get(async || page(1200).await))
        .route("/streamed", get(async || Body::from_stream(stream::once(page(100)))))
        .route("/spawned", get(async || tokio::spawn(page(100)).await.is_ok().to_string()))
        .route(
            "/blocking",
            get(async || tokio::task::spawn_blocking(resize).await.is_ok().to_string()),
        )
        .route("/upload", post(crate::server::upload))
        .route("/pictures/{id}", get(picture))
        .route("/download", get(download))
        .route("/events", get(events))
        .route("/chat", get(chat))
        .with_state(pictures.clone());
    if budget_mib == 0 {
        return Ok(routes);
    }
    let memory = MemoryManager::builder().budget_bytes(u64::from(budget_mib) << 20).build()?;
    let scheduler = TaskScheduler::builder().memory(&memory).build()?;
    let layer = SchedulerLayer::new(&scheduler).http();
    std::thread::spawn(move || {
        let pictures = Arc::new(pictures);
        let _shrinks = memory.register_spiller(&pictures);
        std::thread::sleep(WARM_UP);
        while let Some(heap) = scheduler.stats().heap {
            PEAK_BYTES.fetch_max(heap.bytes + heap.outside_bytes, Relaxed);
            std::thread::sleep(Duration::from_millis(10));
        }
    });
    Ok(routes.layer(layer).route("/peak", get(async || PEAK_BYTES.load(Relaxed).to_string())))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_guide_shows_this_cache() {
        let guide = include_str!("../../../docs/guide/pools.md");
        let example =
            guide.split("```").find_map(|block| block.strip_prefix("rust,ignore\n")).unwrap();
        assert!(include_str!("shop.rs").contains(example));
    }
}
