//! Tripod's queue over HTTP: `tripod serve`, with one connection per caller.

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::rc::Rc;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::runtime::Runtime;
use tokio::sync::Mutex;

use super::load::{Load, Queue};
use super::row::{Contender, Row, Sample, Whose};
use super::{PAYLOAD, server};
use crate::error::BenchError;
use server::Server;

/// Adds jobs to a separate server, through one connection per caller.
pub(super) fn contender(runtime: &Rc<Runtime>, tripod: PathBuf) -> Contender {
    let runtime = Rc::clone(runtime);
    let name = "tripod over HTTP, 64 connections";
    Contender::new(name, Row::Enqueue, Whose::TripodHttp, move |time| {
        enqueue(&runtime, &start(&tripod)?.0, time)
    })
}

/// Adds jobs to an empty server.
pub(crate) fn enqueue(
    runtime: &Runtime,
    server: &Server,
    time: Duration,
) -> Result<Sample, BenchError> {
    let callers = runtime.block_on(Callers::connect(&server.folder().join("socket"), 64))?;
    Load::ENQUEUE.measure(runtime, Some(server), callers, time)
}

/// Starts `tripod serve`, and returns it with its address.
pub(crate) fn start(tripod: &Path) -> Result<(Server, SocketAddr), BenchError> {
    let folder = server::folder()?;
    let socket = folder.path().join("socket");
    // The callers use the socket, but the server also needs a port.
    let port = TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr());
    let port = port.map_err(BenchError::prepare("find a free port"))?;
    let mut command = Command::new(tripod);
    command.arg("serve").arg(folder.path().join("tasks")).arg("--socket").arg(&socket);
    command.arg("--listen").arg(port.to_string());
    let is_ready = move || std::os::unix::net::UnixStream::connect(&socket).is_ok();
    Ok((Server::start(command, folder, libc::SIGTERM, is_ready)?, port))
}

type Connection = BufReader<UnixStream>;

struct Callers {
    connections: Vec<Mutex<Connection>>,
    /// The request that adds a job.
    request: Vec<u8>,
}

impl Callers {
    async fn connect(socket: &Path, count: usize) -> Result<Self, BenchError> {
        let mut connections = Vec::new();
        for _ in 0..count {
            let stream = UnixStream::connect(socket).await;
            let stream = stream.map_err(BenchError::prepare("connect to tripod"))?;
            connections.push(Mutex::new(BufReader::new(stream)));
        }
        let body = format!("{{\"payload\":\"{}\"}}", String::from_utf8_lossy(&PAYLOAD));
        let request = format!(
            "POST /v1/tasks HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n\
             Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        Ok(Self { connections, request: request.into_bytes() })
    }

    /// Sends a request and returns the body of the response, which must have `status`.
    async fn ask(&self, caller: usize, request: &[u8], status: &str) -> Result<String, BenchError> {
        let mut connection = self.connections[caller].lock().await;
        let answer = async {
            connection.get_mut().write_all(request).await?;
            read(&mut connection).await
        };
        let (head, body) = answer.await.map_err(BenchError::prepare("communicate with tripod"))?;
        if head.split(' ').nth(1) == Some(status) {
            return Ok(body);
        }
        Err(BenchError::Differs { command: "tripod serve".to_owned(), how: head + &body })
    }
}

/// Reads a response: its headers, and the body with the length given there.
async fn read(connection: &mut Connection) -> std::io::Result<(String, String)> {
    let mut head = String::new();
    let mut length = 0;
    loop {
        let start = head.len();
        connection.read_line(&mut head).await?;
        let line = head[start..].trim_end();
        if line.is_empty() {
            break;
        }
        if let Some((name, value)) = line.split_once(':')
            && name.eq_ignore_ascii_case("content-length")
        {
            length = value.trim().parse().unwrap_or(0);
        }
    }
    let mut body = vec![0; length];
    connection.read_exact(&mut body).await?;
    Ok((head, String::from_utf8_lossy(&body).into_owned()))
}

impl Queue for Callers {
    async fn enqueue(&self, caller: usize) -> Result<(), BenchError> {
        self.ask(caller, &self.request, "201").await.map(drop)
    }

    /// These connections only add jobs.
    async fn work(&self, _: usize) -> Result<u64, BenchError> {
        Ok(0)
    }

    async fn left(&self) -> Result<u64, BenchError> {
        let request = b"GET /v1/queues/default HTTP/1.1\r\nHost: localhost\r\n\r\n";
        let queue = self.ask(0, request, "200").await?;
        let queued = queue.split_once("\"queued\":").map(|(_, rest)| rest);
        let digits = queued.and_then(|rest| rest.split(|byte: char| !byte.is_ascii_digit()).next());
        let count = digits.and_then(|digits| digits.parse().ok());
        count.ok_or(BenchError::Differs { command: "tripod serve".to_owned(), how: queue })
    }
}
