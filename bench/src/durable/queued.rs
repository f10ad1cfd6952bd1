//! The cost of a long queue: the time to reopen its directory, its memory, and how long a worker
//! waits for a task.

use std::path::Path;
use std::time::Instant;

use tempfile::TempDir;
use tokio::runtime::Runtime;
use tripod_queue::{Durability, DurableQueue, QueueError};

use super::{PAYLOAD, server, tripod};
use crate::allocator::Malloc;
use crate::alone;
use crate::error::BenchError;
use crate::machine::resident_bytes;
use crate::report::{self, note, thousands};
use crate::series::{Series, rounds_of, until_decided};
use crate::target::Target;

pub(super) const TITLE: &str = "queued";
/// The size of the short queue for comparison.
const FEW: u32 = 1_000;
/// The number of leases whose 99th percentile is one sample.
const LEASES: u32 = 1_000;
const RECOVERY_S_MAX: f64 = 2.0;
const TASK_BYTES_MAX: f64 = 400.0;
const LEASE_RATIO_MAX: f64 = 2.0;

/// Returns the seconds to open a queue in this new process, its memory, and its number of tasks.
pub(super) fn measure_opening(folder: &Path) -> Result<Vec<f64>, BenchError> {
    let begin = Instant::now();
    let before = resident_bytes();
    let queue = open(folder)?;
    let seconds = begin.elapsed().as_secs_f64();
    let bytes = resident_bytes().saturating_sub(before) as f64;
    Ok(vec![seconds, bytes, tripod::unfinished(&queue) as f64])
}

/// The results for one queue.
#[derive(Debug)]
struct Figures {
    recovery_s: Series,
    /// Per task, without its payload.
    task_bytes: Series,
    /// The 99th percentile.
    lease_us: Series,
}

/// Measures a short queue and one with `many` tasks; returns a table and the targets.
///
/// # Errors
/// If a queue fails, or has lost a task.
pub(super) fn measure(
    runtime: &Runtime,
    many: u32,
    rounds: u32,
) -> Result<(String, Vec<Target>), BenchError> {
    note(TITLE);
    let numbers = [FEW, many];
    let folders = numbers.map(|number| fill(runtime, number));
    let folders = folders.into_iter().collect::<Result<Vec<_>, _>>()?;
    let measure = |index: usize| {
        let [seconds, bytes] = reopen(folders[index].path(), numbers[index])?;
        Ok::<_, BenchError>([seconds, bytes, lease(runtime, folders[index].path())?])
    };
    let figures = |taken: &[[f64; 3]]| {
        let [recovery_s, task_bytes, lease_us] = Series::each(taken);
        Figures { recovery_s, task_bytes, lease_us }
    };
    let judge = |taken: &[Vec<[f64; 3]>]| targets(&figures(&taken[0]), &figures(&taken[1]));
    let (taken, targets) = until_decided(2, rounds, measure, judge)?;
    let text = format!(
        "{TITLE}: a directory is opened again, and one worker leases a task at a time, median of \
         {}\n{}\n",
        rounds_of(&taken),
        table(&numbers, &[figures(&taken[0]), figures(&taken[1])])
    );
    Ok((text, targets))
}

/// Creates a directory with a closed queue of this many tasks.
fn fill(runtime: &Runtime, tasks: u32) -> Result<TempDir, BenchError> {
    let folder = server::folder()?;
    let queue = open(folder.path())?.with(Durability::Written);
    let filled = runtime.block_on(async {
        for _ in 0..tasks / FEW {
            queue.enqueue_all(tripod::jobs(FEW)).await?;
        }
        Ok(())
    });
    filled.map_err(|error: QueueError| tripod::failed(&error))?;
    Ok(folder)
}

fn open(folder: &Path) -> Result<DurableQueue, BenchError> {
    DurableQueue::open(folder).map_err(|error| tripod::failed(&error))
}

/// Returns the seconds, and the bytes per task beyond its payload.
fn reopen(folder: &Path, tasks: u32) -> Result<[f64; 2], BenchError> {
    let words = ["durable".to_owned(), "open".to_owned(), folder.to_string_lossy().into_owned()];
    let [seconds, bytes, found] = alone::start(&words, Malloc::System)?.figures()?;
    if found != f64::from(tasks) {
        let how = format!("{found} tasks are left of {tasks}");
        return Err(BenchError::Differs { command: "tripod".to_owned(), how });
    }
    Ok([seconds, bytes / f64::from(tasks) - PAYLOAD.len() as f64])
}

/// Returns the 99th percentile of the duration of a lease in microseconds. Each task is released
/// again.
fn lease(runtime: &Runtime, folder: &Path) -> Result<f64, BenchError> {
    let queue = open(folder)?;
    let request = tripod::request();
    let leases = async {
        let mut samples = Vec::new();
        for _ in 0..LEASES {
            let begin = Instant::now();
            let leases = queue.lease(&request).await?;
            samples.push(begin.elapsed().as_secs_f64() * 1e6);
            queue.release(&[leases[0].claim]).await?;
        }
        Ok(Series::new(samples).percentile(0.99))
    };
    runtime.block_on(leases).map_err(|error: QueueError| tripod::failed(&error))
}

fn table(numbers: &[u32], figures: &[Figures]) -> String {
    let header = ["", "s to open", "min", "max", "bytes/task", "lease p99 us", "min", "max"];
    let rows = numbers.iter().zip(figures).map(|(number, figures)| {
        let Figures { recovery_s, task_bytes, lease_us } = figures;
        let seconds = [recovery_s.median(), recovery_s.min(), recovery_s.max()];
        let micros = [lease_us.median(), lease_us.min(), lease_us.max()];
        let mut cells = vec![format!("{} tasks", thousands(u64::from(*number)))];
        cells.extend(seconds.map(|figure| format!("{figure:.3}")));
        cells.push(format!("{:.0}", task_bytes.median()));
        cells.extend(micros.map(|figure| format!("{figure:.0}")));
        cells
    });
    let header = header.map(str::to_owned).to_vec();
    report::table(&std::iter::once(header).chain(rows).collect::<Vec<_>>())
}

fn targets(few: &Figures, many: &Figures) -> Vec<Target> {
    let ratio = many.lease_us.over(&few.lease_us);
    let target = |what, figure, limit| Target::at_most(format!("{TITLE}: {what}"), figure, limit);
    vec![
        target("seconds to open many", many.recovery_s.clone(), RECOVERY_S_MAX).guideline(),
        target("bytes of each beyond its payload", many.task_bytes.clone(), TASK_BYTES_MAX),
        target("lease p99, many / few", ratio, LEASE_RATIO_MAX),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_tasks_are_held_to_the_targets_and_few_only_compared() {
        let figures = |recovery_s, task_bytes, lease_us| Figures {
            recovery_s: Series::new([recovery_s]),
            task_bytes: Series::new([task_bytes]),
            lease_us: Series::new([lease_us]),
        };
        let targets = targets(&figures(9.0, 9_000.0, 100.0), &figures(1.5, 300.0, 250.0));
        assert_eq!(targets.iter().map(Target::figure).collect::<Vec<_>>(), [1.5, 300.0, 2.5]);
        assert_eq!(targets.iter().map(Target::is_met).collect::<Vec<_>>(), [true, true, false]);
        assert!(!targets.iter().any(Target::is_decided), "one round decides nothing");
    }
}
