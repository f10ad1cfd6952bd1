//! Tasks with real work: ten thousand connections on the loopback interface, each served by a task
//! that echoes its input.
//!
//! In the second variant, tokio's blocking pool processes every tenth message first. The clients
//! run in a separate process, the same for both sides. They write to all connections before they
//! read from any, so that all tasks have work at the same time. They also measure the time.

use std::future::Future;
use std::io;
use std::process::Stdio;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::task;

use super::alone::{self, Task};
use super::tripod::{Tasks, Tripod};
use super::way::UNCOUNTED;
use super::{Amounts, competitors, done};
use crate::allocator::Malloc;
use crate::alone::Alone;
use crate::error::BenchError;
use crate::series::{Series, rounds_of, until_decided};
use crate::target::Target;
use crate::{cpu, report};
use turns::Turns;

pub(crate) mod client;
mod turns;

pub(crate) const TITLE: &str = "echo";
/// Bytes of a message.
const MESSAGE: usize = 64;
/// Per connection, without the first message, which only shows that the connection is served.
const MESSAGES: u64 = 20;
/// One in this many messages goes to the blocking pool, and occupies a thread for this time.
const BLOCKING_EVERY: u64 = 10;
const BLOCKING: Duration = Duration::from_micros(50);
const SPEED_MIN: f64 = 0.99;
/// The second runner of each is the one to compare with.
const VARIANTS: [(Work, &[Runner]); 2] = [
    (Work::None, &[Runner::Tripod, Runner::Tokio, Runner::TokioInTripod, Runner::TripodUncounted]),
    (Work::Blocking, &[Runner::Tripod, Runner::Tokio]),
];

/// The result of [`run`] for each runner of a variant.
type Round = Vec<[f64; 2]>;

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
    TripodUncounted,
}

/// Measures both variants, alternating; returns a table and the targets.
///
/// # Errors
/// If a child fails, or a message was lost.
pub(crate) fn measure(amounts: Amounts) -> Result<(String, Vec<Target>), BenchError> {
    let measure = |index: usize| {
        let (work, runners) = VARIANTS[index];
        take_turns(work, runners, amounts.connections)
    };
    let (taken, targets) = until_decided(VARIANTS.len(), amounts.rounds, measure, targets)?;
    let header = ["", "wall us", "min", "max", "spread", "CPU us", "min", "max", "spread"];
    let mut rows = vec![header.map(str::to_owned).to_vec()];
    for ((work, runners), rounds) in VARIANTS.into_iter().zip(&taken) {
        for (place, at) in runners.iter().enumerate() {
            let [wall, cpu] = series(rounds, place);
            let name = match at {
                Runner::Tripod => "tripod",
                Runner::TokioInTripod => "tripod, polled by tokio",
                Runner::Tokio => "tokio::spawn",
                Runner::TripodUncounted => UNCOUNTED,
            };
            let mixed = if work == Work::Blocking { ", mixed with blocking work" } else { "" };
            let cells = report::cells(&wall, 2).into_iter().chain(report::cells(&cpu, 2));
            rows.push(std::iter::once(format!("{name}{mixed}")).chain(cells).collect());
        }
    }
    let text = format!(
        "{TITLE}: each message of {} connections, processor time without the clients', median of {}\n{}\n",
        report::thousands(amounts.connections),
        rounds_of(&taken),
        report::table(&rows)
    );
    Ok((text, targets))
}

/// Starts a server and its clients for each runner, and lets them alternate message by message.
fn take_turns(work: Work, runners: &[Runner], connections: u64) -> Result<Round, BenchError> {
    let mut turns = Turns::default();
    let mut servers = Vec::new();
    for &at in runners {
        let input = turns.add().map_err(BenchError::prepare("create a socket"))?;
        servers.push(alone::start_with(
            Task::Echo { at, work, connections },
            Malloc::System.counted_if(matches!(at, Runner::Tripod | Runner::TokioInTripod)),
            input,
        )?);
    }
    let given = turns.give(MESSAGES);
    // The error of a child says more than its closed socket.
    let round = servers.into_iter().map(Alone::figures).collect::<Result<_, _>>()?;
    given.map_err(BenchError::prepare("give the clients their turns"))?;
    Ok(round)
}

fn series(rounds: &[Round], place: usize) -> [Series; 2] {
    Series::each(&rounds.iter().map(|round| round[place]).collect::<Vec<_>>())
}

fn targets(taken: &[Vec<Round>]) -> Vec<Target> {
    let target = |what, variant: usize, place| {
        let [[tripod, _], [tokio, _]] = [place, 1].map(|place| series(&taken[variant], place));
        Target::at_least(
            format!("{TITLE}{what}: messages/s, tripod / tokio"),
            tokio.over(&tripod),
            SPEED_MIN,
        )
    };
    vec![target("", 0, 0), target(", mixed", 1, 0), target(", polled by tokio", 0, 2)]
}

/// Returns the microseconds of wall time and of this process's CPU time per message.
///
/// # Errors
/// If the limit on open files is too low for the connections, or a message was lost.
pub(crate) fn run(at: Runner, work: Work, connections: u64) -> Result<[f64; 2], BenchError> {
    client::allow_files(connections)?;
    match at {
        Runner::Tripod | Runner::TripodUncounted => {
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
    let clients =
        alone::start_with(Task::Clients { port, connections }, Malloc::System, Stdio::inherit())?;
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
    let messages = (connections * MESSAGES) as f64;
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
