//! Tasks that are cancelled while they wait.
//!
//! There are two results: the time of the call itself, and the time until the scheduler has
//! forgotten the tasks, which includes deferred work.

use std::time::Instant;

use super::alone::{self, Task};
use super::gate::Gate;
use super::tripod::Tripod;
use super::way::LIMIT;
use super::{Amounts, done};
use crate::allocator::Malloc;
use crate::error::BenchError;
use crate::report::{self, thousands};
use crate::series::{Series, until_decided};
use crate::target::Target;

pub(crate) const TITLE: &str = "cancelling";
const TASKS: u64 = 100_000;
const CALL_US_MAX: f64 = 1.0;

/// Runs each round in a separate process; returns a table and the target.
///
/// # Errors
/// If a child fails.
pub(crate) fn measure(amounts: Amounts) -> Result<(String, Vec<Target>), BenchError> {
    let measure = |_| alone::start(Task::Cancel { tasks: TASKS }, Malloc::System)?.figures::<2>();
    let judge = |taken: &[Vec<[f64; 2]>]| {
        let [call, _] = Series::each(&taken[0]);
        vec![Target::at_most(format!("{TITLE}: us for each call"), call, CALL_US_MAX)]
    };
    let (taken, targets) = until_decided(1, amounts.rounds, measure, judge)?;
    let [call, all] = Series::each(&taken[0]);
    let row = |name: &str, series| {
        std::iter::once(name.to_owned()).chain(report::cells(series, 3)).collect()
    };
    let rows: [Vec<String>; 3] = [
        ["", "us", "min", "max", "spread"].map(str::to_owned).to_vec(),
        row("the call", &call),
        row("until the scheduler has shut down", &all),
    ];
    let text = format!(
        "{TITLE}: each of {} queued tasks, median of {}\n{}\n",
        thousands(TASKS),
        taken[0].len(),
        report::table(&rows)
    );
    Ok((text, targets))
}

/// Returns the microseconds per task: for the call, and until the end of the scheduler.
///
/// # Errors
/// If a task could not be cancelled, or ran.
pub(crate) fn run(tasks: u64) -> Result<[f64; 2], BenchError> {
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
    Ok([call, all].map(|time| time.as_secs_f64() * 1e6 / tasks as f64))
}
