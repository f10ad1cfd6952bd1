//! The measurements in separate processes. Every sample is one, so that no contender is affected by
//! the heap of another.

use std::process::Stdio;
use std::time::Duration;

use clap::{Subcommand, ValueEnum};

use super::calls::{self, Through};
use super::echo::{self, Work, client};
use super::pending::{self, Whose};
use super::probe::{self, Before};
use super::waiting::{self, Where};
use super::way::Way;
use super::{cancel, idle, noop};
use crate::allocator::Allocator;
use crate::alone::{self, Alone};
use crate::error::BenchError;

/// A measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Subcommand)]
pub(crate) enum Task {
    /// Run no-op tasks
    Noop { way: Way, tasks: u64 },
    /// Run small requests or tasks for clients that await each
    Calls { through: Through, workers: usize, clients: u64, calls: u64 },
    /// Measure the latency of an urgent task while many others run
    Probe { of: Before, probes: u32 },
    /// Measure the memory of waiting tasks
    Pending { whose: Whose, tasks: u64 },
    /// Measure the dispatch time while many tasks wait
    Waiting { at: Where, waiting: u64, tasks: u64 },
    /// Cancel tasks before they run
    Cancel { at: Where, tasks: u64 },
    /// Count wake-ups without tasks
    Idle { wait_ms: u64 },
    /// Measure the CPU time with few tasks
    Trickle { at: Where, wait_ms: u64 },
    /// Serve connections
    Echo { at: echo::Runner, work: Work, connections: u64 },
    /// Run the clients of these connections
    Clients { port: u16, connections: u64 },
}

impl Task {
    fn words(self) -> Vec<String> {
        let words = |words: &[&dyn ToString]| words.iter().map(|word| word.to_string()).collect();
        match self {
            Self::Noop { way, tasks } => words(&[&"noop", &word(way), &tasks]),
            Self::Calls { through, workers, clients, calls } => {
                words(&[&"calls", &word(through), &workers, &clients, &calls])
            }
            Self::Probe { of, probes } => words(&[&"probe", &word(of), &probes]),
            Self::Pending { whose, tasks } => words(&[&"pending", &word(whose), &tasks]),
            Self::Waiting { at, waiting, tasks } => {
                words(&[&"waiting", &word(at), &waiting, &tasks])
            }
            Self::Cancel { at, tasks } => words(&[&"cancel", &word(at), &tasks]),
            Self::Idle { wait_ms } => words(&[&"idle", &wait_ms]),
            Self::Trickle { at, wait_ms } => words(&[&"trickle", &word(at), &wait_ms]),
            Self::Echo { at, work, connections } => {
                words(&[&"echo", &word(at), &word(work), &connections])
            }
            Self::Clients { port, connections } => words(&[&"clients", &port, &connections]),
        }
    }

    /// Runs the measurement in this new process.
    ///
    /// # Errors
    /// If the measurement fails, or not all tasks ran.
    pub(crate) fn measure(self) -> Result<Vec<f64>, BenchError> {
        match self {
            Self::Noop { way, tasks } => noop::run(way, tasks).map(Vec::from),
            Self::Calls { through, workers, clients, calls } => {
                calls::run(through, workers, clients, calls).map(Vec::from)
            }
            Self::Probe { of, probes } => probe::run(of, probes),
            Self::Pending { whose, tasks } => pending::run(whose, tasks).map(Vec::from),
            Self::Waiting { at, waiting, tasks } => waiting::run(at, waiting, tasks).map(Vec::from),
            Self::Cancel { at, tasks } => cancel::run(at, tasks).map(Vec::from),
            Self::Idle { wait_ms } => idle::rest(Duration::from_millis(wait_ms)).map(Vec::from),
            Self::Trickle { at, wait_ms } => {
                idle::trickle(at, Duration::from_millis(wait_ms)).map(Vec::from)
            }
            Self::Echo { at, work, connections } => echo::run(at, work, connections).map(Vec::from),
            Self::Clients { port, connections } => client::run(port, connections).map(Vec::from),
        }
    }
}

fn word(value: impl ValueEnum) -> String {
    let value = value.to_possible_value().expect("no value is skipped");
    value.get_name().to_owned()
}

/// Starts a child process that uses `allocator`.
///
/// # Errors
/// If it cannot be started.
pub(crate) fn start(task: Task, allocator: impl Into<Allocator>) -> Result<Alone, BenchError> {
    start_with(task, allocator, Stdio::null())
}

/// Like [`start`], with a standard input.
pub(crate) fn start_with(
    task: Task,
    allocator: impl Into<Allocator>,
    input: Stdio,
) -> Result<Alone, BenchError> {
    let words = std::iter::once("scheduler".to_owned()).chain(task.words());
    alone::start_with(&words.collect::<Vec<_>>(), allocator, input)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Cli {
        #[command(subcommand)]
        task: Task,
    }

    #[test]
    fn a_child_reads_what_its_parent_writes() {
        for task in [
            Task::Noop { way: Way::PermitWithin, tasks: 1_000 },
            Task::Calls { through: Through::DefaultLayer, workers: 1, clients: 64, calls: 640 },
            Task::Probe { of: Before::AsyncRuntime, probes: 60 },
            Task::Pending { whose: Whose::TripodHandle, tasks: 1_000 },
            Task::Waiting { at: Where::Tokio, waiting: 1_000, tasks: 20 },
            Task::Cancel { at: Where::Tokio, tasks: 20 },
            Task::Idle { wait_ms: 100 },
            Task::Trickle { at: Where::Tripod, wait_ms: 100 },
            Task::Echo { at: echo::Runner::TokioInTripod, work: Work::Blocking, connections: 10 },
            Task::Clients { port: 80, connections: 10 },
        ] {
            let words = std::iter::once("scheduler".to_owned()).chain(task.words());
            assert_eq!(Cli::try_parse_from(words).expect("a good line").task, task);
        }
    }
}
