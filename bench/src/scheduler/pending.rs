//! The memory of waiting tasks: a million no-ops are submitted while nothing runs.
//!
//! The allocator of this process counts the heap usage of the submitting thread. Memory that a
//! scheduler maps itself is not included, so there is also a target for resident memory, with a
//! margin for the allocator's overhead. The future of a no-op has zero bytes, and tasks are
//! detached unless a name says otherwise.

use std::sync::Arc;

use apalis::prelude::{MemoryStorage, TaskSink};
use async_executor::Executor;
use async_runtime::Priority;
use clap::ValueEnum;
use rayon::ThreadPoolBuilder;
use tokio::sync::{Semaphore, oneshot};
use tokio::task::JoinSet;
use tokio::time;

use super::alone::{self, Task};
use super::competitors::{self, heap, smol};
use super::gate::Gate;
use super::tripod::{TIMEOUT, Tripod};
use super::way::{LIMIT, UNCOUNTED, WORKERS};
use super::{Amounts, done};
use crate::allocator::{self, Malloc};
use crate::error::BenchError;
use crate::machine::resident_bytes;
use crate::report::{self, thousands};
use crate::target::Target;

pub(crate) const TITLE: &str = "pending";
const HEAP_BYTES_MAX: f64 = 200.0;
const RESIDENT_BYTES_MAX: f64 = 250.0;

/// The type of waiting task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Whose {
    Tripod,
    TripodHandle,
    JoinSet,
    Permit,
    Timeout,
    AsyncExecutor,
    AsyncRuntime,
    Apalis,
    Heap,
    Rayon,
    TripodUncounted,
}

impl Whose {
    fn name(self) -> &'static str {
        match self {
            Self::Tripod => "tripod, with a timeout",
            Self::TripodHandle => "the same, its handle kept",
            Self::JoinSet => "tokio JoinSet",
            Self::Permit => "tokio::spawn, permit within",
            Self::Timeout => "the same, timeout, oneshot",
            Self::AsyncExecutor => "async-executor",
            Self::AsyncRuntime => "async-runtime",
            Self::Apalis => "apalis in memory",
            Self::Heap => "(a heap before tokio::spawn)",
            Self::Rayon => "(rayon)",
            Self::TripodUncounted => UNCOUNTED,
        }
    }
}

/// Measures each in a separate process, once, since the counts do not vary.
///
/// # Errors
/// If a child fails.
pub(crate) fn measure(amounts: Amounts) -> Result<(String, Vec<Target>), BenchError> {
    let header = ["", "heap bytes", "allocations", "resident bytes"].map(str::to_owned);
    let mut rows = vec![header.to_vec()];
    let mut targets = Vec::new();
    for whose in Whose::value_variants() {
        let task = Task::Pending { whose: *whose, tasks: amounts.waiting };
        let allocator =
            Malloc::System.counted_if(matches!(whose, Whose::Tripod | Whose::TripodHandle));
        let [heap, allocations, resident] = alone::start(task, allocator)?.figures()?;
        let figures = [format!("{heap:.1}"), format!("{allocations:.2}"), format!("{resident:.1}")];
        rows.push(std::iter::once(whose.name().to_owned()).chain(figures).collect());
        if *whose == Whose::Tripod {
            let target =
                |what, figure, limit| Target::at_most(format!("{TITLE}: {what}"), figure, limit);
            targets.push(target("heap bytes of a queued no-op", heap, HEAP_BYTES_MAX));
            targets.push(target("its resident bytes", resident, RESIDENT_BYTES_MAX));
        }
    }
    let text = format!(
        "{TITLE}: what each of {} no-op tasks takes that wait\n{}\n",
        thousands(amounts.waiting),
        report::table(&rows)
    );
    Ok((text, targets))
}

/// Returns the heap bytes, allocations and resident bytes per waiting task.
///
/// # Errors
/// If the threads cannot be started.
pub(crate) fn run(whose: Whose, tasks: u64) -> Result<[f64; 3], BenchError> {
    match whose {
        Whose::Tripod | Whose::TripodHandle | Whose::TripodUncounted => tripod(whose, tasks),
        Whose::JoinSet | Whose::Permit | Whose::Timeout => tokio(whose, tasks),
        Whose::AsyncExecutor => {
            let executor = Executor::new();
            Ok(count(tasks, |_| executor.spawn(async { done::count() }).detach()))
        }
        Whose::AsyncRuntime => {
            let runtime = smol::prioritised()?;
            let up = "the runtime is up";
            let gate = Gate::close_with(|block| {
                runtime.spawn(Priority::Normal, async move { block() }).expect(up).detach();
            });
            let figures = count(tasks, |_| {
                runtime.spawn(Priority::Normal, async { done::count() }).expect(up).detach();
            });
            gate.open();
            Ok(figures)
        }
        Whose::Apalis => {
            let mut storage = MemoryStorage::new();
            Ok(count(tasks, |number| {
                let pushed = futures_lite::future::block_on(storage.push(number));
                pushed.expect("the storage has no limit");
            }))
        }
        Whose::Heap => {
            let queue = heap::Queue::default();
            Ok(count(tasks, |number| queue.submit((number % 5) as u8, async { done::count() })))
        }
        Whose::Rayon => {
            let pool = ThreadPoolBuilder::new().num_threads(WORKERS).build();
            let pool =
                pool.map_err(std::io::Error::other).map_err(BenchError::prepare("start a pool"))?;
            let gate = Gate::close_with(|block| pool.spawn(block));
            let figures = count(tasks, |_| pool.spawn(done::count));
            gate.open();
            Ok(figures)
        }
    }
}

fn tripod(whose: Whose, tasks: u64) -> Result<[f64; 3], BenchError> {
    let Tripod { runtime, tasks: scheduler } = Tripod::start(LIMIT)?;
    let gate = Gate::close(runtime.handle());
    let mut handles = Vec::with_capacity(tasks as usize);
    let figures = count(tasks, |number| {
        let handle = scheduler.mixed(number, async { done::count() });
        if whose == Whose::TripodHandle {
            handles.push(handle);
        }
    });
    gate.open();
    Ok(figures)
}

fn tokio(whose: Whose, tasks: u64) -> Result<[f64; 3], BenchError> {
    let runtime = competitors::runtime()?;
    let gate = Gate::close(runtime.handle());
    let _within = runtime.enter();
    let permits = Arc::new(Semaphore::new(LIMIT));
    let mut set = JoinSet::new();
    let mut results = Vec::with_capacity(tasks as usize);
    let figures = count(tasks, |number| {
        let permits = Arc::clone(&permits);
        let work = async move {
            let _permit = permits.acquire().await;
            done::count();
        };
        match whose {
            Whose::Timeout => {
                let (sender, result) = oneshot::channel();
                results.push(result);
                runtime.spawn(async move {
                    let is_done = time::timeout(TIMEOUT, work).await.is_ok();
                    sender.send((number, is_done))
                });
            }
            Whose::Permit => drop(runtime.spawn(work)),
            _ => drop(set.spawn(async { done::count() })),
        }
    });
    gate.open();
    Ok(figures)
}

/// Submits tasks, and returns the memory for each.
fn count(tasks: u64, submit: impl FnMut(u64)) -> [f64; 3] {
    let before = resident_bytes();
    let ((), allocated) = allocator::counted(|| (0..tasks).for_each(submit));
    let resident = resident_bytes().saturating_sub(before);
    [allocated.net_bytes as f64, allocated.count as f64, resident as f64]
        .map(|figure| figure / tasks as f64)
}
