//! Subject `scheduler`: compares `tripod-scheduler` with plain tokio, other executors and a naive
//! queue.
//!
//! Each sample is taken in a separate process, and the contenders alternate. Measurements that
//! depend on the allocator use the system's and mimalloc. Tripod is set up as in the README, with
//! `CountingAllocator` and a memory budget, and has its features enabled: five priorities, a limit,
//! a timeout on each task, status and metrics. The competitors have the bare allocator, and the
//! features in their names. All tasks are counted, and a lost one aborts the comparison.

use std::io::Write;
use std::time::Duration;

use clap::Args;

use crate::error::BenchError;
use crate::machine;
use crate::report::note;
use crate::target::Target;
pub(crate) use alone::Task;

mod alone;
mod calls;
mod cancel;
mod competitors;
mod done;
mod echo;
mod gate;
mod idle;
mod noop;
mod pending;
mod probe;
mod sample;
mod tripod;
mod waiting;
mod way;

/// Compare `tripod-scheduler` with tokio and other executors
#[derive(Debug, Args)]
pub(crate) struct SchedulerArgs {
    /// Run fewer and shorter rounds, for a quick check; the results are not reliable
    #[arg(long)]
    pub(crate) quick: bool,

    /// Measure only rows with TEXT in their title
    #[arg(long, value_name = "TEXT")]
    pub(crate) only: Option<String>,
}

impl SchedulerArgs {
    fn wants(&self, title: &str) -> bool {
        self.only.as_deref().is_none_or(|only| title.contains(only))
    }
}

/// The amount of measurements.
#[derive(Debug, Clone, Copy)]
struct Amounts {
    rounds: u32,
    /// The number of no-op tasks per sample.
    tasks: u64,
    /// How often a disturbed sample is repeated.
    again: u32,
    probe_rounds: u32,
    /// The number of probes per round.
    probes: u32,
    /// The number of waiting tasks in a long queue.
    waiting: u64,
    /// How long a scheduler is idle, or nearly idle.
    idle: Duration,
    /// The number of simultaneous connections.
    connections: u64,
}

impl Amounts {
    fn of(args: &SchedulerArgs) -> Self {
        if args.quick {
            Self {
                rounds: 3,
                tasks: 300_000,
                again: 0,
                probe_rounds: 1,
                probes: 50,
                waiting: 300_000,
                idle: Duration::from_secs(2),
                connections: 2_000,
            }
        } else {
            Self {
                rounds: 7,
                tasks: 1_000_000,
                again: 2,
                probe_rounds: 6,
                probes: 60,
                waiting: 1_000_000,
                idle: Duration::from_secs(10),
                connections: 10_000,
            }
        }
    }
}

/// The versions in Cargo.lock.
const VERSIONS: &str = "tokio 1.55, async-executor 1.14, async-runtime 0.3.6, apalis 1.0, rayon 1.12, \
     mimalloc 3.7";

/// Runs one measurement; returns a table and the targets.
type Measure = fn(Amounts) -> Result<(String, Vec<Target>), BenchError>;

const MEASURES: [(&str, Measure); 8] = [
    (calls::REQUESTS, calls::measure_requests),
    (calls::TASKS, calls::measure_tasks),
    (probe::TITLE, probe::measure),
    (pending::TITLE, pending::measure),
    (waiting::TITLE, waiting::measure),
    (cancel::TITLE, cancel::measure),
    (idle::TITLE, idle::measure),
    (echo::TITLE, echo::measure),
];

/// Measures all rows, prints a table for each and returns the targets.
///
/// # Errors
/// If a contender did different work, or the output cannot be written.
pub(crate) fn run(args: &SchedulerArgs, out: &mut impl Write) -> Result<Vec<Target>, BenchError> {
    let is_whole = !args.quick && args.only.is_none();
    let caution = if is_whole { "" } else { "caution   a part of a run, no basis for a claim\n" };
    print(out, &format!("{}tools     {VERSIONS}\n{caution}\n", machine::describe()))?;
    let amounts = Amounts::of(args);
    let mut targets = Vec::new();
    let mut add = |(text, own): (String, Vec<Target>)| {
        targets.extend(own);
        print(out, &text)
    };
    for row in noop::ROWS.iter().filter(|row| args.wants(row.title)) {
        add(row.measure(amounts)?)?;
    }
    for (title, measure) in MEASURES.into_iter().filter(|(title, _)| args.wants(title)) {
        note(title);
        add(measure(amounts)?)?;
    }
    Ok(targets)
}

fn print(out: &mut impl Write, text: &str) -> Result<(), BenchError> {
    out.write_all(text.as_bytes()).and_then(|()| out.flush()).map_err(BenchError::Output)
}
