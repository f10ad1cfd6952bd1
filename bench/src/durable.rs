//! Subject `durable`: compares `tripod-queue` with PostgreSQL, Redis and a plain file.
//!
//! A job has 200 bytes, and its producer is notified when it is on disk. The servers are started
//! for the run, with their data in the temporary directory, which must be on a disk. They share the
//! processors with their clients, which connect through Unix sockets, the fastest way for both. The
//! contenders of a row alternate. After each turn, the number of unfinished jobs is checked, and a
//! lost job aborts the comparison.
//!
//! All clients in this process use mimalloc: a task is allocated on one thread and freed on
//! another, for which the system's allocator would need a quarter of the time.
//!
//! A contender with several configurations has a line for each; the targets refer to the best.

use std::env;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::rc::Rc;
use std::time::Duration;

use clap::{Args, Subcommand};
use tokio::runtime::{Builder, Runtime};

use crate::allocator::{self, Allocator, Malloc};
use crate::error::BenchError;
use crate::target::Target;
use crate::{machine, map};
use row::{Contender, Row};

pub(crate) mod http;
pub(crate) mod load;
mod postgres;
mod queued;
mod redis;
mod row;
pub(crate) mod server;
mod tripod;

/// The content of a job.
pub(crate) const PAYLOAD: [u8; 200] = [b'j'; 200];
/// The number of client threads; the servers have their own threads or processes.
const WORKERS: usize = 2;

/// Compare durable tasks with queues in PostgreSQL and Redis
#[derive(Debug, Args)]
pub(crate) struct DurableArgs {
    /// Turns per contender; 6 or more are doubled while a target is undecided
    #[arg(long, value_name = "N", default_value = "6", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) rounds: u32,

    /// Run shorter turns, for a quick check; the results are not reliable
    #[arg(long)]
    pub(crate) quick: bool,

    /// Measure only rows with TEXT in their title
    #[arg(long, value_name = "TEXT")]
    pub(crate) only: Option<String>,

    /// The program to measure [default: a release build of this checkout]
    #[arg(long, value_name = "PATH")]
    tripod: Option<PathBuf>,
}

impl DurableArgs {
    fn wants(&self, title: &str) -> bool {
        self.only.as_deref().is_none_or(|only| title.contains(only))
    }

    /// The number of tasks in a long queue.
    fn queued(&self) -> u32 {
        if self.quick { 100_000 } else { 1_000_000 }
    }

    /// The duration of a turn.
    fn turn(&self) -> Duration {
        if self.quick { Duration::from_millis(300) } else { Duration::from_secs(3) }
    }
}

/// What runs in a process of its own.
#[derive(Debug, Subcommand)]
pub(crate) enum Task {
    /// Measure the time to open a queue, and its memory
    Open { folder: PathBuf },
    /// Be a bare HTTP server
    Floor { folder: PathBuf },
}

impl Task {
    /// # Errors
    /// If the queue cannot be opened, or the server fails.
    pub(crate) fn measure(&self) -> Result<Vec<f64>, BenchError> {
        match self {
            Self::Open { folder } => queued::measure_opening(folder),
            Self::Floor { folder } => http::floor::serve(folder)
                .map(|()| Vec::new())
                .map_err(BenchError::prepare("serve")),
        }
    }
}

/// Measures all rows, prints a table for each and returns the targets.
///
/// # Errors
/// If a server is missing or does not start, a contender lost a job, or the output cannot be
/// written.
pub(crate) fn run(args: &DurableArgs, out: &mut impl Write) -> Result<Vec<Target>, BenchError> {
    if !Row::ALL.iter().any(|row| args.wants(row.title())) && !args.wants(queued::TITLE) {
        return Err(BenchError::NoRow);
    }
    take_mimalloc()?;
    let runtime = Rc::new(runtime()?);
    let postgres = postgres::Postgres::start(&runtime)?;
    let redis = redis::Redis::start(&runtime)?;
    let tools = format!("{}, {}", postgres.version(), redis.version());
    let is_whole = !args.quick && args.only.is_none();
    let caution = if is_whole { "" } else { "caution   a part of a run, no basis for a claim\n" };
    print(out, &format!("{}tools     {tools}\n{caution}\n", machine::describe()))?;

    let mut contenders = tripod::contenders(&runtime);
    if args.wants(Row::Enqueue.title()) || args.wants(Row::WholeLife.title()) {
        let tripod = map::find_tripod(args.tripod.as_deref())?;
        contenders.extend(http::contenders(&runtime, &tripod));
    }
    contenders.extend(postgres::contenders(&postgres));
    contenders.extend(redis::contenders(&redis));
    let mut targets = Vec::new();
    for row in Row::ALL.into_iter().filter(|row| args.wants(row.title())) {
        let own: Vec<&Contender> = contenders.iter().filter(|one| one.row == row).collect();
        let (text, own) = row.measure(&own, args.rounds, args.turn())?;
        targets.extend(own);
        print(out, &text)?;
    }
    if args.wants(queued::TITLE) {
        let (text, own) = queued::measure(&runtime, args.queued(), args.rounds)?;
        targets.extend(own);
        print(out, &text)?;
    }
    Ok(targets)
}

/// Restarts this program with mimalloc, unless it already uses it.
fn take_mimalloc() -> Result<(), BenchError> {
    if allocator::is_mimalloc() {
        return Ok(());
    }
    let own = env::current_exe().map_err(BenchError::prepare("find this program"))?;
    let mut command = Command::new(own);
    command.args(env::args_os().skip(1));
    Allocator::from(Malloc::Mimalloc).choose_for(&mut command);
    Err(BenchError::prepare("begin anew with mimalloc")(command.exec()))
}

fn runtime() -> Result<Runtime, BenchError> {
    let runtime = Builder::new_multi_thread().worker_threads(WORKERS).enable_all().build();
    runtime.map_err(BenchError::prepare("start a runtime"))
}

fn print(out: &mut impl Write, text: &str) -> Result<(), BenchError> {
    out.write_all(text.as_bytes()).and_then(|()| out.flush()).map_err(BenchError::Output)
}
