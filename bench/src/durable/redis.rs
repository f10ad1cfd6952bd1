//! A queue in a Redis list, with an append-only file that is synced before each response.

use std::collections::HashMap;
use std::path::Path;
use std::process::Command;
use std::rc::Rc;
use std::sync::Mutex;
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, ConnectionAddr, IntoConnectionInfo, RedisError};
use tokio::runtime::Runtime;

use super::PAYLOAD;
use super::load::{Load, Queue};
use super::row::{Contender, Row, Sample, Whose};
use super::server::{self, Server};
use crate::error::BenchError;

const PROGRAM: &str = "redis-server";
const PACKAGE: &str = "redis-server";
const SETTINGS: [&str; 8] =
    ["--port", "0", "--appendonly", "yes", "--appendfsync", "always", "--save", ""];

/// A separate server, and its callers.
#[derive(Debug)]
pub(crate) struct Redis {
    server: Server,
    client: Client,
    runtime: Rc<Runtime>,
    version: String,
}

impl Redis {
    /// # Errors
    /// If the package is not installed, or the server does not start.
    pub(crate) fn start(runtime: &Rc<Runtime>) -> Result<Rc<Self>, BenchError> {
        let said = server::version(Path::new(PROGRAM), PACKAGE)?;
        let number = said.split_whitespace().find_map(|word| word.strip_prefix("v="));
        let version = format!("Redis {}", number.unwrap_or("of an unknown version"));
        let folder = server::folder()?;
        let socket = folder.path().join("socket");
        let mut command = Command::new(PROGRAM);
        command.args(SETTINGS).arg("--unixsocket").arg(&socket).arg("--dir").arg(folder.path());
        let client = ConnectionAddr::Unix(socket).into_connection_info().and_then(Client::open);
        let client = client.map_err(|error| failed(&error))?;
        let server = Server::start(command, folder, libc::SIGTERM, || {
            runtime.block_on(connect(&client)).is_ok()
        })?;
        Ok(Rc::new(Self { server, client, runtime: Rc::clone(runtime), version }))
    }

    pub(crate) fn version(&self) -> &str {
        &self.version
    }

    /// Runs a turn with this many connections, which are opened before the measurement.
    fn measure(
        &self,
        load: Load,
        connections: usize,
        time: Duration,
    ) -> Result<Sample, BenchError> {
        let list = async {
            let mut sessions = Vec::new();
            for _ in 0..connections {
                sessions.push(connect(&self.client).await?);
            }
            redis::cmd("FLUSHALL").exec_async(&mut sessions[0].clone()).await?;
            Ok(List { sessions, held: Mutex::default() })
        };
        let list = self.runtime.block_on(list).map_err(|error| failed(&error))?;
        load.measure(&self.runtime, Some(&self.server), list, time)
    }
}

async fn connect(client: &Client) -> Result<MultiplexedConnection, RedisError> {
    let config = AsyncConnectionConfig::new().set_response_timeout(None);
    client.get_multiplexed_async_connection_with_config(&config).await
}

fn failed(error: &RedisError) -> BenchError {
    BenchError::Differs { command: "Redis".to_owned(), how: error.to_string() }
}

struct List {
    sessions: Vec<MultiplexedConnection>,
    /// The running job of each worker.
    held: Mutex<HashMap<usize, Vec<u8>>>,
}

impl List {
    fn session(&self, caller: usize) -> MultiplexedConnection {
        self.sessions[caller % self.sessions.len()].clone()
    }

    /// The command that removes the job of a worker from the list of running ones, if it has one.
    fn removal(&self, worker: usize) -> redis::Pipeline {
        let mut commands = redis::pipe();
        if let Some(job) = self.held.lock().expect("nobody panics").remove(&worker) {
            commands.cmd("LREM").arg("running").arg(1).arg(job).ignore();
        }
        commands
    }

    /// Finishes the last job, and moves the oldest one to the list of running ones, in one round
    /// trip.
    async fn take(&self, worker: usize) -> Result<u64, RedisError> {
        let mut commands = self.removal(worker);
        commands.cmd("LMOVE").arg("waiting").arg("running").arg("RIGHT").arg("LEFT");
        let (Some(job),) = commands.query_async(&mut self.session(worker)).await? else {
            return Ok(0);
        };
        self.held.lock().expect("nobody panics").insert(worker, job);
        Ok(1)
    }

    async fn count(&self) -> Result<u64, RedisError> {
        let mut session = self.session(0);
        let waiting: u64 = redis::cmd("LLEN").arg("waiting").query_async(&mut session).await?;
        let running: u64 = redis::cmd("LLEN").arg("running").query_async(&mut session).await?;
        Ok(waiting + running)
    }
}

impl Queue for List {
    async fn enqueue(&self, caller: usize) -> Result<(), BenchError> {
        let mut push = redis::cmd("LPUSH");
        push.arg("waiting").arg(&PAYLOAD[..]);
        let pushed = push.exec_async(&mut self.session(caller)).await;
        pushed.map_err(|error| failed(&error))
    }

    async fn work(&self, caller: usize) -> Result<u64, BenchError> {
        self.take(caller).await.map_err(|error| failed(&error))
    }

    async fn finish(&self, worker: usize) -> Result<(), BenchError> {
        let removal = self.removal(worker);
        if removal.is_empty() {
            return Ok(());
        }
        removal.exec_async(&mut self.session(worker)).await.map_err(|error| failed(&error))
    }

    async fn left(&self) -> Result<u64, BenchError> {
        self.count().await.map_err(|error| failed(&error))
    }
}

/// The rows with one connection per caller, and with a single one that pipelines all commands.
pub(crate) fn contenders(redis: &Rc<Redis>) -> Vec<Contender> {
    let rows = [(Row::Enqueue, Load::ENQUEUE), (Row::WholeLife, Load::WHOLE_LIFE)];
    let ways = rows.into_iter().flat_map(|row| [(row, 64), (row, 1)]);
    let contender = |((row, load), connections)| {
        let redis = Rc::clone(redis);
        let name = format!("Redis, {}", crate::report::counted(connections, "connection"));
        let whose = if connections == 1 { Whose::RedisShared } else { Whose::Redis };
        Contender::new(name, row, whose, move |time| redis.measure(load, connections, time))
    };
    ways.map(contender).collect()
}
