//! Tripod's queue over HTTP: `tripod serve`, with one connection per caller.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::rc::Rc;
use std::time::Duration;

use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::runtime::Runtime;
use tokio::sync::Mutex;

use super::load::{Load, Queue};
use super::row::{Contender, Row, Sample, Whose};
use super::{PAYLOAD, server};
use crate::error::BenchError;
use server::Server;

pub(super) mod floor;
mod shared;

/// A separate server for each turn.
pub(super) fn contenders(runtime: &Rc<Runtime>, tripod: &Path) -> [Contender; 4] {
    let ways = [
        (Row::Enqueue, Load::ENQUEUE, Whose::TripodHttp),
        (Row::Enqueue, Load::ENQUEUE, Whose::TripodShared),
        (Row::Enqueue, Load::ENQUEUE, Whose::BareHttp),
        (Row::WholeLife, Load::WHOLE_LIFE, Whose::TripodHttp),
    ];
    ways.map(|(row, load, whose)| {
        let runtime = Rc::clone(runtime);
        let tripod = tripod.to_owned();
        Contender::new(whose.to_string(), row, whose, move |time| {
            let server = if whose == Whose::BareHttp { floor::start()? } else { start(&tripod)?.0 };
            let callers = runtime.block_on(Callers::connect(&server))?;
            if whose != Whose::TripodShared {
                return load.measure(&runtime, Some(&server), callers, time);
            }
            let shared = runtime.block_on(async { shared::Shared::new(&server, callers) })?;
            load.measure(&runtime, Some(&server), shared, time)
        })
    })
}

/// Adds jobs to an empty server.
pub(crate) fn enqueue(
    runtime: &Runtime,
    server: &Server,
    time: Duration,
) -> Result<Sample, BenchError> {
    let callers = runtime.block_on(Callers::connect(server))?;
    Load::ENQUEUE.measure(runtime, Some(server), callers, time)
}

/// Starts `tripod serve`, and returns it with its address.
pub(crate) fn start(tripod: &Path) -> Result<(Server, SocketAddr), BenchError> {
    start_in(tripod, server::folder()?, &[])
}

/// The same, with the directory `tasks` of a folder.
pub(crate) fn start_in(
    tripod: &Path,
    folder: TempDir,
    options: &[&str],
) -> Result<(Server, SocketAddr), BenchError> {
    let socket = folder.path().join("socket");
    // The callers use the socket, but the server also needs a port.
    let port = server::free_port()?;
    let mut command = Command::new(tripod);
    command.arg("serve").arg(folder.path().join("tasks")).arg("--socket").arg(&socket);
    command.arg("--listen").arg(port.to_string()).args(options);
    let is_ready = move || std::os::unix::net::UnixStream::connect(&socket).is_ok();
    Ok((Server::start(command, folder, libc::SIGTERM, is_ready)?, port))
}

type Connection = BufReader<UnixStream>;

/// Each producer and each worker has a connection.
const PRODUCERS_MAX: usize = 64;

pub(crate) struct Callers {
    connections: Vec<Mutex<Connection>>,
    /// The request that adds a job.
    request: Vec<u8>,
    /// The claim of each worker as JSON; empty if it has no job.
    held: [Mutex<String>; PRODUCERS_MAX],
}

impl Callers {
    pub(crate) async fn connect(server: &Server) -> Result<Self, BenchError> {
        let mut connections = Vec::new();
        for _ in 0..2 * PRODUCERS_MAX {
            let stream = UnixStream::connect(server.folder().join("socket")).await;
            let stream = stream.map_err(BenchError::prepare("connect to tripod"))?;
            connections.push(Mutex::new(BufReader::new(stream)));
        }
        let held = std::array::from_fn(|_| Mutex::default());
        Ok(Self { connections, request: post("/v1/tasks", &job()), held })
    }

    /// Lets the first job of an empty server fail for good.
    pub(crate) async fn add_dead_job(&self) -> Result<(), BenchError> {
        self.ask(0, &post("/v1/tasks", r#"{"attempts":1}"#), "201").await?;
        let lease = self.ask(0, &post("/v1/leases", "{}"), "200").await?;
        let token = number(&lease, "\"token\":").expect("the job was due");
        let claims = format!(r#"{{"claims":[{{"task":1,"token":{token},"error":"broken"}}]}}"#);
        self.ask(0, &post("/v1/leases/fail", &claims), "200").await.map(drop)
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

fn job() -> String {
    format!("{{\"payload\":\"{}\"}}", String::from_utf8_lossy(&PAYLOAD))
}

/// The number after the first `name`, which includes its quotes and colon.
fn number(json: &str, name: &str) -> Option<u64> {
    json.split_once(name)?.1.split(|byte: char| !byte.is_ascii_digit()).next()?.parse().ok()
}

fn post(path: &str, body: &str) -> Vec<u8> {
    let head = "Host: localhost\r\nContent-Type: application/json";
    format!("POST {path} HTTP/1.1\r\n{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len())
        .into_bytes()
}

/// Reads a request or a response: its headers, and the body with the length given there.
async fn read(connection: &mut Connection) -> std::io::Result<(String, String)> {
    let mut head = String::with_capacity(256);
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
    Ok((head, String::from_utf8_lossy_owned(body)))
}

impl Queue for Callers {
    async fn enqueue(&self, caller: usize) -> Result<(), BenchError> {
        self.ask(caller, &self.request, "201").await.map(drop)
    }

    async fn work(&self, worker: usize) -> Result<u64, BenchError> {
        let mut held = self.held[worker].lock().await;
        let request = post("/v1/leases/next", &format!("{{\"complete\":[{held}]}}"));
        let answer = self.ask(PRODUCERS_MAX + worker, &request, "200").await?;
        let (_, leases) = answer.split_once("\"leases\":").unwrap_or_default();
        let claim = number(leases, "\"task\":").zip(number(leases, "\"token\":"));
        let json = |(task, token)| format!("{{\"task\":{task},\"token\":{token}}}");
        *held = claim.map(json).unwrap_or_default();
        Ok(claim.is_some().into())
    }

    async fn finish(&self, worker: usize) -> Result<(), BenchError> {
        let body = format!("{{\"claims\":[{}]}}", self.held[worker].lock().await);
        self.ask(PRODUCERS_MAX + worker, &post("/v1/leases/complete", &body), "200").await.map(drop)
    }

    async fn left(&self) -> Result<u64, BenchError> {
        let request = b"GET /v1/queues/default HTTP/1.1\r\nHost: localhost\r\n\r\n";
        let queue = self.ask(0, request, "200").await?;
        let count = ["\"queued\":", "\"running\":"]
            .iter()
            .map(|name| number(&queue, name))
            .sum::<Option<u64>>();
        count.ok_or(BenchError::Differs { command: "tripod serve".to_owned(), how: queue })
    }
}
