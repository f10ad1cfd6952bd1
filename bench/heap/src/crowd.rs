//! The clients of the [shop](crate::shop). Each repeats one kind of request until the time is up.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use axum::body::{Body, Bytes, to_bytes};
use axum::http::Request;
use futures_util::{SinkExt, StreamExt, TryStreamExt};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_tungstenite::tungstenite::Error as ChatError;

use crate::{Result, orders};

/// How long a client stalls, listens or chats before it leaves and comes again.
const STAY: Duration = Duration::from_secs(20);
/// A request that takes longer counts as unanswered.
const PATIENCE: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(20);
const RETRY_AFTER: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Manner {
    Http1,
    /// All of these share one connection.
    Http2,
    /// It reads the head of the answer, and nothing more.
    Stalls,
    SendsOneByte,
    Chats,
}

const CLIENTS: [(&str, Manner, usize); 14] = [
    ("/health", Manner::Http1, 1),
    ("/health", Manner::Http2, 1),
    ("/export", Manner::Http1, 1),
    ("/query", Manner::Http1, 8),
    ("/streamed", Manner::Http2, 8),
    ("/spawned", Manner::Http1, 8),
    ("/blocking", Manner::Http1, 8),
    ("/upload", Manner::Http1, 16),
    ("/upload", Manner::Http2, 16),
    ("/upload", Manner::SendsOneByte, 50),
    ("/pictures/", Manner::Http1, 2),
    ("/download", Manner::Stalls, 16),
    ("/events", Manner::Stalls, 1000),
    ("/chat", Manner::Chats, 50),
];

/// What the clients of one kind have seen.
#[derive(Debug, Default)]
pub struct Seen {
    pub good_ms: Vec<f64>,
    pub refused: usize,
    pub wrong: Vec<String>,
}

impl Seen {
    /// The 99th percentile of the good answers.
    pub fn p99_ms(&mut self) -> f64 {
        self.good_ms.sort_by(f64::total_cmp);
        self.good_ms.get(self.good_ms.len() * 99 / 100).copied().unwrap_or(f64::NAN)
    }
}

pub type Tally = BTreeMap<(&'static str, Manner), Seen>;

#[derive(Clone)]
struct Client {
    address: SocketAddr,
    shared: http2::SendRequest<Body>,
    upload: Bytes,
}

/// Loads the service for this long, and then waits for all answers.
pub async fn run(address: SocketAddr, time: Duration) -> Result<Tally> {
    let (shared, connection) =
        http2::handshake(TokioExecutor::new(), TokioIo::new(connect(address).await?)).await?;
    tokio::spawn(connection);
    let client = Client { address, shared, upload: orders(256 << 10).into() };
    let tally = Arc::new(Mutex::new(Tally::new()));
    let end = Instant::now() + time;
    let mut clients = JoinSet::new();
    for (path, manner, count) in CLIENTS {
        for _ in 0..count {
            clients.spawn(client.clone().repeat(path, manner, end, Arc::clone(&tally)));
            // The kernel's queue of new connections is short.
            sleep(Duration::from_millis(2)).await;
        }
    }
    clients.join_all().await;
    Ok(std::mem::take(&mut tally.lock().unwrap_or_else(PoisonError::into_inner)))
}

/// The highest heap that the service has measured.
pub async fn peak_heap_bytes(address: SocketAddr) -> Result<u64> {
    let (_, body) = ask(address, Request::get("/peak").body(Body::empty())?).await?;
    Ok(str::from_utf8(&to_bytes(body, 100).await?)?.parse()?)
}

async fn connect(address: SocketAddr) -> Result<TcpStream> {
    let socket = TcpStream::connect(address).await?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

async fn ask(address: SocketAddr, request: Request<Body>) -> Result<(u16, Body)> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(connect(address).await?)).await?;
    tokio::spawn(connection);
    let response = sender.send_request(request).await?;
    Ok((response.status().as_u16(), Body::new(response.into_body())))
}

impl Client {
    async fn repeat(
        mut self,
        path: &'static str,
        manner: Manner,
        end: Instant,
        tally: Arc<Mutex<Tally>>,
    ) {
        while let Some(left) = end.checked_duration_since(Instant::now()) {
            let id = if path.ends_with('/') { left.as_micros().to_string() } else { String::new() };
            let began = Instant::now();
            let url = format!("http://{}{path}{id}", self.address);
            let status = timeout(PATIENCE, self.once(&url, manner, STAY.min(left))).await;
            let pause = if matches!(status, Ok(Ok(200))) { PAUSE } else { RETRY_AFTER };
            {
                let mut tally = tally.lock().unwrap_or_else(PoisonError::into_inner);
                let seen = tally.entry((path, manner)).or_default();
                match status {
                    Ok(Ok(200)) => seen.good_ms.push(began.elapsed().as_secs_f64() * 1e3),
                    Ok(Ok(503)) => seen.refused += 1,
                    other => seen.wrong.push(format!("{other:?}")),
                }
            }
            sleep(pause).await;
        }
    }

    async fn once(&mut self, url: &str, manner: Manner, stay: Duration) -> Result<u16> {
        let request = match url.ends_with("/upload") {
            true => Request::post(url).body(self.upload.clone().into())?,
            false => Request::get(url).body(Body::empty())?,
        };
        let (status, body) = match manner {
            Manner::SendsOneByte => return self.send_slowly(stay).await,
            Manner::Chats => return self.chat(stay).await,
            Manner::Http1 | Manner::Stalls => ask(self.address, request).await?,
            Manner::Http2 => {
                let response = self.shared.send_request(request).await?;
                (response.status().as_u16(), Body::new(response.into_body()))
            }
        };
        if manner == Manner::Stalls && status == 200 {
            sleep(stay).await;
        } else {
            body.into_data_stream().try_for_each(async |_| Ok(())).await?;
        }
        Ok(status)
    }

    /// Sends one byte, and the rest after a while.
    async fn send_slowly(&self, stay: Duration) -> Result<u16> {
        let first = self.upload.slice(..1);
        let rest = self.upload.slice(1..);
        let parts = futures_util::stream::iter([(Duration::ZERO, first), (stay, rest)]).then(
            async |(time, part)| {
                sleep(time).await;
                Ok::<_, std::io::Error>(part)
            },
        );
        let request = Request::post("/upload")
            .header("content-length", self.upload.len())
            .body(Body::from_stream(parts))?;
        Ok(ask(self.address, request).await?.0)
    }

    async fn chat(&self, stay: Duration) -> Result<u16> {
        let (mut socket, _) =
            match tokio_tungstenite::client_async("ws://shop/chat", connect(self.address).await?)
                .await
            {
                Err(ChatError::Http(response)) => return Ok(response.status().as_u16()),
                opened => opened?,
            };
        for _ in 0..4 {
            socket.send("hello".into()).await?;
            socket.next().await.ok_or("the chat has ended")??;
            sleep(stay / 4).await;
        }
        Ok(200)
    }
}
