//! The axum services. Each has the one route `/{name}`, where the name is that of an input. Only
//! the handlers of [`mails`] know of Tripod.

pub mod mails;
pub mod search;

use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get, post};
use axum::serve::ListenerExt;
use moka::sync::Cache;
use serde_json::Value;
use tokio::net::TcpListener;
use tower_http::compression::CompressionLayer;
use tripod::Tripod;

use crate::work::{digest, digest_of_rows, query_database, sorted_rows};
use crate::{Mode, Result};

const ROUTE: &str = "/{name}";
const UPLOAD_BYTES_MAX: usize = 64 << 20;
const CACHE_BYTES: u64 = 16 << 20;
/// The prices take 24 MiB.
const PRICES: u64 = 3 << 20;

type Answer<T> = std::result::Result<T, (StatusCode, String)>;

/// Prints its address, and serves until it is killed.
pub async fn serve(
    mode: Mode,
    routes: impl FnOnce(Option<Tripod>) -> Result<Router>,
) -> Result<()> {
    let tripod = (mode == Mode::Tripod).then(Tripod::new).transpose()?;
    let routes = routes(tripod.clone())?.layer(DefaultBodyLimit::max(UPLOAD_BYTES_MAX));
    let service = match &tripod {
        Some(tripod) => routes.layer(tripod.http_layer()),
        None => routes,
    };
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("{}", listener.local_addr()?);
    Ok(axum::serve(listener.tap_io(|socket| _ = socket.set_nodelay(true)), service).await?)
}

/// Parses uploaded JSON, and keeps it while a database stores it.
pub fn uploads() -> Router {
    async fn upload(body: Bytes) -> Answer<String> {
        let document: Value = serde_json::from_slice(&body).map_err(failure)?;
        query_database().await;
        Ok(digest(&serde_json::to_vec(&document).map_err(failure)?))
    }
    Router::new().route(ROUTE, post(upload))
}

/// Sorts uploaded tables in `spawn_blocking`. Its clients share one connection of HTTP/2.
pub fn tables() -> Router {
    async fn upload(body: Bytes) -> Answer<String> {
        let sorting = tokio::task::spawn_blocking(move || sorted_rows(&body));
        let rows = sorting.await.map_err(failure)?.map_err(failure)?;
        query_database().await;
        digest_of_rows(&rows).map_err(failure)
    }
    Router::new().route(ROUTE, post(upload))
}

/// Keeps rendered pages in a cache that has a limit of its own, and is too small for all pages.
pub fn cache() -> Router {
    type Pages = Cache<String, Bytes>;
    async fn page(State(pages): State<Pages>, Path(name): Path<String>) -> Answer<Bytes> {
        if let Some(page) = pages.get(&name) {
            return Ok(page);
        }
        let page = Bytes::from(render(&name).await?.into_boxed_slice());
        pages.insert(name, page.clone());
        Ok(page)
    }
    let pages = Pages::builder()
        .weigher(|_, page| page.len().try_into().unwrap_or(u32::MAX))
        .max_capacity(CACHE_BYTES)
        .build();
    Router::new().route(ROUTE, get(page)).with_state(pages)
}

/// Compresses large responses with zstd, whose encoder lives in C's memory until the client has
/// read all.
pub fn compression() -> Router {
    let page = async |Path(name): Path<String>| render(&name).await;
    Router::new().route(ROUTE, get(page)).layer(CompressionLayer::new())
}

async fn render(name: &str) -> Answer<Vec<u8>> {
    if name.contains('/') {
        return Err((StatusCode::NOT_FOUND, format!("{name} is not an input")));
    }
    let stored = tokio::fs::read(name).await.map_err(failure)?;
    let document: Value = serde_json::from_slice(&stored).map_err(failure)?;
    query_database().await;
    serde_json::to_vec_pretty(&document).map_err(failure)
}

/// Answers questions about a table of prices. A socket is mostly idle, but keeps its buffers after
/// its request has ended.
pub fn websockets() -> Router {
    async fn connect(State(prices): State<Arc<[u64]>>, upgrade: WebSocketUpgrade) -> Response {
        query_database().await;
        upgrade.on_upgrade(|socket| quote(socket, prices))
    }
    let prices: Arc<[u64]> = (0..PRICES).map(|article| article * 7919 % 10_007).collect();
    Router::new().route(ROUTE, get(connect)).with_state(prices)
}

async fn quote(mut socket: WebSocket, prices: Arc<[u64]>) {
    while let Some(Ok(Message::Binary(articles))) = socket.recv().await {
        let price = |article| prices[crc32fast::hash(article) as usize % prices.len()];
        let total: u64 = articles.split(u8::is_ascii_whitespace).map(price).sum();
        if socket.send(Message::text(total.to_string())).await.is_err() {
            break;
        }
    }
}

fn failure(error: impl ToString) -> (StatusCode, String) {
    (StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
}
