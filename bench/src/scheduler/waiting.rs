//! The cost of a dispatch with a thousand or a million waiting tasks.
//!
//! Each task submits its successor, so the length of the queue stays constant, and a task is
//! dispatched long after its submission: with a million, its memory has left all caches. Plain
//! tokio is shown for comparison, since it is affected too.

use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use clap::ValueEnum;
use tokio::runtime::Handle;

use super::alone::{self, Task};
use super::gate::Gate;
use super::tripod::{Tasks, Tripod};
use super::way::LIMIT;
use super::{Amounts, competitors, done};
use crate::allocator::{Allocator, Malloc};
use crate::error::BenchError;
use crate::report::{self, thousands};
use crate::series::{Series, rounds_of, until_decided};
use crate::target::Target;

pub(crate) const TITLE: &str = "waiting";
const FEW: u64 = 1_000;
const MANY_PER_FEW_MAX: f64 = 1.5;

/// The queue in which the tasks wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Where {
    Tripod,
    Tokio,
}

impl Where {
    pub(crate) fn allocator(self) -> Allocator {
        Malloc::System.counted_if(self == Self::Tripod)
    }
}

/// Measures all contenders, alternating; returns a table and the target.
///
/// # Errors
/// If a child fails.
pub(crate) fn measure(amounts: Amounts) -> Result<(String, Vec<Target>), BenchError> {
    let many = amounts.waiting;
    let cases =
        [(Where::Tripod, FEW), (Where::Tripod, many), (Where::Tokio, FEW), (Where::Tokio, many)];
    let measure = |index: usize| {
        let (at, waiting) = cases[index];
        let task = Task::Waiting { at, waiting, tasks: amounts.tasks };
        alone::start(task, at.allocator())?.figures::<1>()
    };
    let what =
        format!("{TITLE}: time per dispatch, {} waiting / {}", thousands(many), thousands(FEW));
    let judge = |taken: &[Vec<[f64; 1]>]| {
        let ratio = Series::new(taken[1].concat()).over(&Series::new(taken[0].concat()));
        vec![Target::at_most(&what, ratio, MANY_PER_FEW_MAX)]
    };
    let (taken, targets) = until_decided(cases.len(), amounts.rounds, measure, judge)?;
    let rounds = rounds_of(&taken);
    let mut rows = vec![["", "waiting", "ns", "min", "max", "spread"].map(str::to_owned).to_vec()];
    for ((at, waiting), samples) in cases.into_iter().zip(taken) {
        let series = Series::new(samples.into_iter().flatten());
        let name = if at == Where::Tripod { "tripod" } else { "tokio::spawn" };
        let cells = [name.to_owned(), thousands(waiting)];
        rows.push(cells.into_iter().chain(report::cells(&series, 0)).collect());
    }
    let text = format!(
        "{TITLE}: wall time from one dispatch to the next while so many tasks wait, median of {}\n{}\n",
        rounds,
        report::table(&rows)
    );
    Ok((text, targets))
}

/// Returns the wall time per task in nanoseconds, over at least this many tasks.
///
/// # Errors
/// If the tasks stop running.
pub(crate) fn run(at: Where, waiting: u64, tasks: u64) -> Result<[f64; 1], BenchError> {
    match at {
        Where::Tripod => {
            let tripod = Tripod::start(LIMIT)?;
            turn_over(&tripod.tasks, tripod.runtime.handle(), waiting, tasks)
        }
        Where::Tokio => {
            let runtime = competitors::runtime()?;
            turn_over(runtime.handle(), runtime.handle(), waiting, tasks)
        }
    }
}

/// Accepts tasks of one priority.
trait Submit: Clone + Send + Sync + 'static {
    fn submit(&self, task: impl Future<Output = ()> + Send + 'static);
}

impl Submit for Tasks {
    fn submit(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.low(task);
    }
}

impl Submit for Handle {
    fn submit(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn(task);
    }
}

/// Set at the end, so that the queue drains.
static IS_OVER: AtomicBool = AtomicBool::new(false);

fn turn_over(
    scheduler: &impl Submit,
    runtime: &Handle,
    waiting: u64,
    tasks: u64,
) -> Result<[f64; 1], BenchError> {
    let gate = Gate::close(runtime);
    (0..waiting).for_each(|_| scheduler.submit(task(scheduler.clone())));
    let before = done::total();
    gate.open();
    // The first tasks are excluded, because the queue has only just been filled.
    let warm = done::wait_for(before, tasks / 10)?;
    let begin = Instant::now();
    let ran = done::wait_for(before, warm + tasks)? - warm;
    let elapsed = begin.elapsed();
    IS_OVER.store(true, Ordering::Relaxed);
    Ok([elapsed.as_secs_f64() * 1e9 / ran as f64])
}

/// Boxed, because its type would otherwise contain itself.
fn task(scheduler: impl Submit) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(async move {
        done::count();
        if !IS_OVER.load(Ordering::Relaxed) {
            scheduler.submit(task(scheduler.clone()));
        }
    })
}
