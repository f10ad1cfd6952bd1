//! Tasks with real work: ten thousand connections on the loopback interface, each served by a task
//! that echoes its input.
//!
//! In the second variant, tokio's blocking pool processes every tenth message first. The clients
//! run in a separate process, the same for both sides. They write to all connections before they
//! read from any, so that all tasks have work at the same time. They also measure the time.

use std::future::Future;
use std::io;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::task;

use super::alone::{self, Task};
use super::tripod::{Tasks, Tripod};
use super::{Amounts, competitors, done};
use crate::allocator::Malloc;
use crate::error::BenchError;
use crate::series::{Series, rounds_of, until_decided};
use crate::target::Target;
use crate::{cpu, report};

pub(crate) mod client;

pub(crate) const TITLE: &str = "echo";
/// Bytes of a message.
const MESSAGE: usize = 64;
/// One in this many messages goes to the blocking pool, and occupies a thread for this time.
const BLOCKING_EVERY: u64 = 10;
const BLOCKING: Duration = Duration::from_micros(50);
const SPEED_MIN: f64 = 0.99;

/// The processing of a message before it is sent back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Work {
    None,
    Blocking,
}

/// What polls the connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Runner {
    Tripod,
    /// Each task of Tripod awaits one of tokio, so priorities apply only to its start.
    TokioInTripod,
    Tokio,
}

/// Measures both variants, alternating; returns a table and the targets.
///
/// # Errors
/// If a child fails, or a message was lost.
pub(crate) fn measure(amounts: Amounts) -> Result<(String, Vec<Target>), BenchError> {
    let cases = [
        (Work::None, Runner::Tripod),
        (Work::None, Runner::Tokio),
        (Work::Blocking, Runner::Tripod),
        (Work::Blocking, Runner::Tokio),
        (Work::None, Runner::TokioInTripod),
    ];
    let measure = |index: usize| {
        let (work, at) = cases[index];
        let task = Task::Echo { at, work, connections: amounts.connections };
        alone::start(task, Malloc::System)?.figures::<2>()
    };
    let (taken, targets) = until_decided(cases.len(), amounts.rounds, measure, targets)?;
    let header = ["", "wall us", "min", "max", "spread", "CPU us", "min", "max", "spread"];
    let mut rows = vec![header.map(str::to_owned).to_vec()];
    for ((work, at), samples) in cases.into_iter().zip(&taken) {
        let series = |index: usize| Series::new(samples.iter().map(|figures| figures[index]));
        let (wall, cpu) = (series(0), series(1));
        let name = match at {
            Runner::Tripod => "tripod",
            Runner::TokioInTripod => "tripod, polled by tokio",
            Runner::Tokio => "tokio::spawn",
        };
        let mixed = if work == Work::Blocking { ", mixed with blocking work" } else { "" };
        let cells = report::cells(&wall, 2).into_iter().chain(report::cells(&cpu, 2));
        rows.push(std::iter::once(format!("{name}{mixed}")).chain(cells).collect());
    }
    let text = format!(
        "{TITLE}: each message of {} connections, processor time without the clients', median of {}\n{}\n",
        report::thousands(amounts.connections),
        rounds_of(&taken),
        report::table(&rows)
    );
    Ok((text, targets))
}

fn targets(taken: &[Vec<[f64; 2]>]) -> Vec<Target> {
    let wall = |case: usize| Series::new(taken[case].iter().map(|[wall, _]| *wall));
    let target = |what, tripod, tokio| {
        Target::at_least(
            format!("{TITLE}{what}: messages/s, tripod / tokio"),
            wall(tokio).over(&wall(tripod)),
            SPEED_MIN,
        )
    };
    vec![target("", 0, 1), target(", mixed", 2, 3), target(", polled by tokio", 4, 1)]
}

/// Returns the microseconds of wall time and of this process's CPU time per message.
///
/// # Errors
/// If the limit on open files is too low for the connections, or a message was lost.
pub(crate) fn run(at: Runner, work: Work, connections: u64) -> Result<[f64; 2], BenchError> {
    client::allow_files(connections)?;
    match at {
        Runner::Tripod => {
            let tripod = Tripod::start(connections as usize)?;
            tripod.runtime.block_on(serve(&tripod.tasks, work, connections))
        }
        Runner::TokioInTripod => {
            let tripod = Tripod::start(connections as usize)?;
            tripod.runtime.block_on(serve(&TokioIn(&tripod.tasks), work, connections))
        }
        Runner::Tokio => {
            let runtime = competitors::runtime()?;
            runtime.block_on(serve(runtime.handle(), work, connections))
        }
    }
}

/// Runs a task that lives as long as its connection.
trait Serve {
    fn serve(&self, connection: impl Future<Output = ()> + Send + 'static);
}

impl Serve for Tasks {
    fn serve(&self, connection: impl Future<Output = ()> + Send + 'static) {
        self.lasting(connection);
    }
}

struct TokioIn<'a>(&'a Tasks);

impl Serve for TokioIn<'_> {
    fn serve(&self, connection: impl Future<Output = ()> + Send + 'static) {
        // A timeout drops the set, which aborts the connection.
        self.0.lasting(async { drop(task::JoinSet::from_iter([connection]).join_all().await) });
    }
}

impl Serve for Handle {
    fn serve(&self, connection: impl Future<Output = ()> + Send + 'static) {
        self.spawn(connection);
    }
}

async fn serve(
    scheduler: &impl Serve,
    work: Work,
    connections: u64,
) -> Result<[f64; 2], BenchError> {
    let prepare = BenchError::prepare;
    let listener = TcpListener::bind("127.0.0.1:0").await.map_err(prepare("listen"))?;
    let port = listener.local_addr().map_err(prepare("listen"))?.port();
    let clients = alone::start(Task::Clients { port, connections }, Malloc::System)?;
    for number in 0..connections {
        let (stream, _) = listener.accept().await.map_err(prepare("accept a connection"))?;
        scheduler.serve(async move {
            if echo(stream, work, number).await.is_ok() {
                done::count();
            }
        });
    }
    let cpu = cpu::process_time();
    let figures = task::spawn_blocking(|| clients.figures::<1>()).await;
    let [wall_us] = figures.expect("it waits and does not panic")?;
    let cpu = cpu::process_time() - cpu;
    task::spawn_blocking(move || done::wait(0, connections)).await.expect("it does not panic")?;
    let messages = (connections * client::MESSAGES) as f64;
    Ok([wall_us, cpu.as_secs_f64() * 1e6 / messages])
}

/// Echoes the input until the client closes the connection.
async fn echo(mut stream: TcpStream, work: Work, number: u64) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut message = [0; MESSAGE];
    for count in number.. {
        match stream.read_exact(&mut message).await {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => break,
            read => _ = read?,
        }
        if work == Work::Blocking && count % BLOCKING_EVERY == 0 {
            task::spawn_blocking(block).await?;
        }
        stream.write_all(&message).await?;
    }
    Ok(())
}

fn block() {
    let begin = Instant::now();
    while begin.elapsed() < BLOCKING {
        std::hint::spin_loop();
    }
}
