//! Subject `memory`: compares `tripod-memory` with allocators and buffer pools.
//!
//! All contenders of a row perform the same operation with buffers of the same length, and
//! alternate. First, each is checked to return buffers that are long enough, writable and separate.
//! CPU time per acquire and release is measured, including the drop of the handle, unless a row
//! says otherwise. Tripod has a hard budget and its statistics enabled, and each of its rows
//! reports how many buffers did not come from the pool.
//!
//! The allocator of this process counts its calls, which costs `malloc, Vec` and `BytesMut` about a
//! nanosecond; `malloc, as called` bypasses it.
#![expect(
    clippy::inline_always,
    reason = "a call of the harness would be part of the figure of some contenders and not of others"
)]

use std::io::Write;
use std::time::Duration;

use clap::Args;
use tripod_memory::MemoryManager;

use crate::error::BenchError;
use crate::row::{Amount, Row};
use crate::target::Target;
use crate::{cpu, machine};
pub(crate) use alone::Task;
use tripod::HandedOut;

mod across;
mod alone;
mod budget;
mod collect;
mod competitors;
mod floors;
mod idle;
mod replay;
mod ring;
mod rows;
mod source;
mod trace;
mod tripod;

/// Compare `tripod-memory` with allocators and the pools of other crates
#[derive(Debug, Args)]
pub(crate) struct MemoryArgs {
    /// Run fewer and shorter rounds, for a quick check; the results are not reliable
    #[arg(long)]
    pub(crate) quick: bool,

    /// Measure only rows with TEXT in their title
    #[arg(long, value_name = "TEXT")]
    pub(crate) only: Option<String>,
}

impl MemoryArgs {
    fn wants(&self, title: &str) -> bool {
        self.only.as_deref().is_none_or(|only| title.contains(only))
    }
}

/// The amount of measurements.
#[derive(Debug, Clone, Copy)]
struct Amounts {
    of_row: Amount,
    /// For idle memory: its time to live, and when it is measured.
    idle_ttl: Duration,
    idle_wait: Duration,
    collect_rounds: u32,
    /// How long a thread acquires buffers before the collection begins.
    collect_alone: Duration,
}

impl Amounts {
    fn of(args: &MemoryArgs) -> Self {
        if args.quick {
            Self {
                of_row: Amount { rounds: 3, burst: Duration::from_millis(3) },
                idle_ttl: Duration::from_secs(2),
                idle_wait: Duration::from_secs(3),
                collect_rounds: 1,
                collect_alone: Duration::from_millis(100),
            }
        } else {
            Self {
                of_row: Amount { rounds: 11, burst: Duration::from_millis(30) },
                idle_ttl: Duration::from_secs(10),
                idle_wait: Duration::from_secs(14),
                collect_rounds: 7,
                collect_alone: Duration::from_millis(300),
            }
        }
    }
}

/// The versions in Cargo.lock.
const VERSIONS: &str = "mimalloc 3.7, jemalloc 5 (tikv-jemallocator 0.8), opool 0.2, \
     commonware-runtime 2026.7.0,\n          lockfree-object-pool 0.1, object-pool 0.6, \
     sharded-slab 0.1, crossbeam-queue 0.3, bytes 1.12";

/// Measures all rows, prints a table for each and returns the targets.
///
/// # Errors
/// If a contender did different work, or the output cannot be written.
pub(crate) fn run(args: &MemoryArgs, out: &mut impl Write) -> Result<Vec<Target>, BenchError> {
    let is_whole = !args.quick && args.only.is_none();
    let caution = if is_whole { "" } else { "caution   a part of a run, no basis for a claim\n" };
    let machine = machine::describe();
    let precedence = cpu::precedence();
    print(out, &format!("{machine}tools     {VERSIONS}\nthreads   {precedence}\n{caution}\n"))?;
    let amounts = Amounts::of(args);
    let mut targets = Vec::new();
    let mut add = |(text, own): (String, Vec<Target>)| {
        targets.extend(own);
        print(out, &text)
    };
    let is_alone = machine::processors().get() < 2;
    for row in rows::OWN.iter().chain(&rows::ACROSS) {
        let memory = tripod::manager();
        let mut row = row(&memory);
        if is_alone {
            row.threads_max(1);
        }
        if args.wants(row.title) {
            add(measure(&row, &memory, amounts.of_row)?)?;
        }
    }
    if args.wants("idle") {
        add(idle::measure(amounts.idle_ttl, amounts.idle_wait)?)?;
    }
    if args.wants("collection") {
        add(collect::measure(amounts.collect_rounds, amounts.collect_alone)?)?;
    }
    if args.wants("trace") {
        add(replay::measure()?)?;
    }
    Ok(targets)
}

/// Measures a row with `memory` as Tripod's manager. There are also targets for buffers that did
/// not come from its pool, and for memory that remains there.
fn measure(
    row: &Row,
    memory: &MemoryManager,
    amount: Amount,
) -> Result<(String, Vec<Target>), BenchError> {
    if row.threads.is_empty() {
        return Ok((format!("{}: needs two processors, and there is one\n\n", row.title), vec![]));
    }
    let before = HandedOut::until_now(memory);
    let (text, mut targets) = row.measure(amount)?;
    targets.extend(before.targets(row.title, memory));
    Ok((text, targets))
}

fn print(out: &mut impl Write, text: &str) -> Result<(), BenchError> {
    out.write_all(text.as_bytes()).and_then(|()| out.flush()).map_err(BenchError::Output)
}
