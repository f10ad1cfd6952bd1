//! The cost of a scheduler that is idle, or nearly idle.
//!
//! All threads of the process count except the measuring one. The three child processes run
//! concurrently, since none of them occupies a processor.

use std::time::{Duration, Instant};
use std::{fs, thread};

use super::alone::{self, Task};
use super::tripod::Tripod;
use super::waiting::Where;
use super::way::LIMIT;
use super::{Amounts, competitors, done};
use crate::cpu;
use crate::error::BenchError;
use crate::report;
use crate::target::Target;

pub(crate) const TITLE: &str = "idle";
/// The time between tasks for a nearly idle scheduler.
const PAUSE: Duration = Duration::from_millis(10);
/// The number of tasks before a scheduler is idle, and the time until their timeouts have passed.
const BEFORE: u64 = 10_000;
const SETTLE: Duration = Duration::from_millis(1_500);
const PERCENT_MAX: f64 = 1.0;

/// Runs the child processes; returns a table and the targets.
///
/// # Errors
/// If a child fails.
pub(crate) fn measure(amounts: Amounts) -> Result<(String, Vec<Target>), BenchError> {
    let wait_ms = amounts.idle.as_millis() as u64;
    let trickle = |at: Where| alone::start(Task::Trickle { at, wait_ms }, at.allocator());
    let idle = alone::start(Task::Idle { wait_ms }, Where::Tripod.allocator())?;
    let (tripod, tokio) = (trickle(Where::Tripod)?, trickle(Where::Tokio)?);
    let ([switches], [tripod], [tokio]) = (idle.figures()?, tripod.figures()?, tokio.figures()?);
    let text = format!(
        "{TITLE}: for {} s\n{}\n",
        amounts.idle.as_secs(),
        report::table(&[
            vec!["context switches of tripod without tasks".to_owned(), format!("{switches}")],
            vec!["% of a processor at 100 tasks/s, tripod".to_owned(), format!("{tripod:.2}")],
            vec!["% of a processor at 100 tasks/s, tokio".to_owned(), format!("{tokio:.2}")],
        ])
    );
    let more = "% of a processor at 100 tasks/s, tripod - tokio";
    let targets = vec![
        Target::at_most(format!("{TITLE}: context switches"), switches, 0.0),
        Target::at_most(format!("{TITLE}: {more}"), tripod - tokio, PERCENT_MAX),
    ];
    Ok((text, targets))
}

/// Returns the context switches of an idle scheduler that has run tasks before.
///
/// # Errors
/// If the tasks did not run.
pub(crate) fn rest(wait: Duration) -> Result<[f64; 1], BenchError> {
    let tripod = Tripod::start(LIMIT)?;
    (0..BEFORE).for_each(|number| drop(tripod.tasks.mixed(number, async { done::count() })));
    done::wait(0, BEFORE)?;
    thread::sleep(SETTLE);
    let before = switches();
    thread::sleep(wait);
    Ok([(switches() - before) as f64])
}

/// The context switches so far of all threads except the main thread, which measures.
fn switches() -> u64 {
    let own = std::process::id().to_string();
    let threads = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let others = threads.filter(|thread| thread.file_name() != own.as_str());
    let status = |thread: fs::DirEntry| fs::read_to_string(thread.path().join("status"));
    others.filter_map(|thread| status(thread).ok()).map(|status| switches_of(&status)).sum()
}

fn switches_of(status: &str) -> u64 {
    let lines = status.lines().filter_map(|line| line.split_once("voluntary_ctxt_switches:"));
    lines.filter_map(|(_, count)| count.trim().parse::<u64>().ok()).sum()
}

/// Returns the CPU usage in percent for a hundred tasks per second.
///
/// # Errors
/// If a task did not run.
pub(crate) fn trickle(at: Where, wait: Duration) -> Result<[f64; 1], BenchError> {
    match at {
        Where::Tripod => {
            let tripod = Tripod::start(LIMIT)?;
            share(wait, |number| drop(tripod.tasks.mixed(number, async { done::count() })))
        }
        Where::Tokio => {
            let runtime = competitors::runtime()?;
            share(wait, |_| drop(runtime.spawn(async { done::count() })))
        }
    }
}

fn share(wait: Duration, submit: impl Fn(u64)) -> Result<[f64; 1], BenchError> {
    let others = || cpu::process_time().saturating_sub(cpu::thread_time());
    let begin = Instant::now();
    let before = others();
    let mut tasks = 0;
    while begin.elapsed() < wait {
        submit(tasks);
        tasks += 1;
        thread::sleep(PAUSE);
    }
    let used = others().saturating_sub(before);
    let percent = used.as_secs_f64() * 100.0 / begin.elapsed().as_secs_f64();
    done::wait(0, tasks)?;
    Ok([percent])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn switches_of_both_kinds_count() {
        let status = "Name:\tx\nvoluntary_ctxt_switches:\t40\nnonvoluntary_ctxt_switches:\t2\n";
        assert_eq!(switches_of(status), 42);
        assert_eq!(switches_of(""), 0);
    }
}
