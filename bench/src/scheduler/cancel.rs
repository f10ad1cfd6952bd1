//! Tasks that are cancelled while they wait.
//!
//! There are two results: the time of the call itself, and the time until the scheduler has
//! forgotten the tasks, which includes deferred work. Both are compared with tokio's `abort`.

use std::time::{Duration, Instant};

use tokio::task::JoinHandle;

use super::alone::{self, Task};
use super::gate::Gate;
use super::tripod::Tripod;
use super::waiting::Where;
use super::way::LIMIT;
use super::{Amounts, competitors, done};
use crate::error::BenchError;
use crate::report::{self, thousands};
use crate::series::{Series, until_decided};
use crate::target::Target;

pub(crate) const TITLE: &str = "cancelling";
const TASKS: u64 = 100_000;

/// Runs each sample in a separate process; returns a table and the targets.
///
/// # Errors
/// If a child fails.
pub(crate) fn measure(amounts: Amounts) -> Result<(String, Vec<Target>), BenchError> {
    let measure = |index: usize| {
        let at = [Where::Tripod, Where::Tokio][index];
        alone::start(Task::Cancel { at, tasks: TASKS }, at.allocator())?.figures::<2>()
    };
    let judge = |taken: &[Vec<[f64; 2]>]| {
        let ([call, all], [abort, aborted]) = (Series::each(&taken[0]), Series::each(&taken[1]));
        vec![
            Target::at_most(format!("{TITLE}: a call, tripod / tokio"), call.over(&abort), 1.0),
            Target::at_most(
                format!("{TITLE}: until all are gone, tripod / tokio"),
                all.over(&aborted),
                1.0,
            ),
        ]
    };
    let (taken, targets) = until_decided(2, amounts.rounds, measure, judge)?;
    let ([call, all], [abort, aborted]) = (Series::each(&taken[0]), Series::each(&taken[1]));
    let row = |name: &str, series| {
        std::iter::once(name.to_owned()).chain(report::cells(series, 3)).collect()
    };
    let rows: [Vec<String>; 5] = [
        ["", "us", "min", "max", "spread"].map(str::to_owned).to_vec(),
        row("the call", &call),
        row("until the scheduler has shut down", &all),
        row("the call of tokio", &abort),
        row("until tokio has dropped them", &aborted),
    ];
    let text = format!(
        "{TITLE}: each of {} queued tasks, median of {}\n{}\n",
        thousands(TASKS),
        taken[0].len(),
        report::table(&rows)
    );
    Ok((text, targets))
}

/// Returns the microseconds per task: for the call, and until the scheduler has forgotten the
/// tasks.
///
/// # Errors
/// If a task could not be cancelled, or ran.
pub(crate) fn run(at: Where, tasks: u64) -> Result<[f64; 2], BenchError> {
    let times = match at {
        Where::Tripod => cancel(tasks)?,
        Where::Tokio => abort(tasks)?,
    };
    Ok(times.map(|time| time.as_secs_f64() * 1e6 / tasks as f64))
}

fn cancel(tasks: u64) -> Result<[Duration; 2], BenchError> {
    let tripod = Tripod::start(LIMIT)?;
    let gate = Gate::close(tripod.runtime.handle());
    let submit = |number| tripod.tasks.mixed(number, async { done::count() });
    let handles: Vec<_> = (0..tasks).map(submit).collect();
    let begin = Instant::now();
    let cancelled = handles.iter().filter(|handle| handle.cancel()).count();
    let call = begin.elapsed();
    drop(handles);
    gate.open();
    tripod.runtime.block_on(tripod.tasks.finish());
    let all = begin.elapsed();
    if cancelled as u64 != tasks || done::total() != 0 {
        let how = format!("of {tasks} tasks it cancelled {cancelled} and ran {}", done::total());
        return Err(BenchError::Differs { command: "tripod".to_owned(), how });
    }
    Ok([call, all])
}

fn abort(tasks: u64) -> Result<[Duration; 2], BenchError> {
    let runtime = competitors::runtime()?;
    let gate = Gate::close(runtime.handle());
    let handles = Vec::from_iter((0..tasks).map(|_| runtime.spawn(async { done::count() })));
    let begin = Instant::now();
    handles.iter().for_each(JoinHandle::abort);
    let calls = begin.elapsed();
    drop(handles);
    gate.open();
    while runtime.metrics().num_alive_tasks() > 0 {
        std::thread::sleep(Duration::from_micros(100));
    }
    Ok([calls, begin.elapsed()])
}
