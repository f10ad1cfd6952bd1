//! The measurements of this subject in separate processes.

use std::time::Duration;

use clap::Subcommand;

use super::idle::{self, Of};
use super::{collect, replay};
use crate::allocator::Malloc;
use crate::alone::{self, Alone};
use crate::error::BenchError;

/// A measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Subcommand)]
pub(crate) enum Task {
    /// Measure the memory that remains after all buffers were freed
    Idle { of: Of, len: usize, ttl_ms: u64, wait_ms: u64 },
    /// Measure a collection concurrent with a thread that acquires buffers
    Collect { alone_ms: u64 },
    /// Measure the memory while a trace is replayed
    Replay { trace: replay::Which, of: Of, ttl_ms: u64 },
}

impl Task {
    fn words(self) -> Vec<String> {
        let words = |words: &[&dyn ToString]| words.iter().map(|word| word.to_string()).collect();
        match self {
            Self::Idle { of, len, ttl_ms, wait_ms } => {
                words(&[&"idle", &of.word(), &len, &ttl_ms, &wait_ms])
            }
            Self::Collect { alone_ms } => words(&[&"collect", &alone_ms]),
            Self::Replay { trace, of, ttl_ms } => {
                words(&[&"replay", &trace.word(), &of.word(), &ttl_ms])
            }
        }
    }

    /// Runs the measurement in this new process.
    ///
    /// # Errors
    /// If it cannot be measured.
    pub(crate) fn measure(self) -> Result<Vec<f64>, BenchError> {
        match self {
            Self::Idle { of, len, ttl_ms, wait_ms } => {
                let ttl = Duration::from_millis(ttl_ms);
                Ok(idle::hold(of, len, ttl, Duration::from_millis(wait_ms)).to_vec())
            }
            Self::Collect { alone_ms } => {
                collect::run(Duration::from_millis(alone_ms)).map(|figures| figures.to_vec())
            }
            Self::Replay { trace, of, ttl_ms } => {
                replay::run(trace, of, Duration::from_millis(ttl_ms))
                    .map(|figures| figures.to_vec())
            }
        }
    }
}

/// Starts a child process.
///
/// # Errors
/// If it cannot be started.
pub(crate) fn start(task: Task) -> Result<Alone, BenchError> {
    let words = std::iter::once("memory".to_owned()).chain(task.words());
    alone::start(&words.collect::<Vec<_>>(), Malloc::System)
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
            Task::Idle { of: Of::Jemalloc, len: 65_536, ttl_ms: 2_000, wait_ms: 3_000 },
            Task::Collect { alone_ms: 300 },
            Task::Replay { trace: replay::Which::Recorded, of: Of::Tripod, ttl_ms: 7 },
        ] {
            let words = std::iter::once("memory".to_owned()).chain(task.words());
            assert_eq!(Cli::try_parse_from(words).expect("a good line").task, task);
        }
    }
}
