//! Measurements in separate processes, since earlier work affects the memory of a process. The
//! benchmark starts itself with a subcommand that `--help` does not show.
//!
//! A child process prints its results in one line and nothing else. Its arguments belong to the
//! subject.

use std::env;
use std::io::Write;
use std::process::{Child, Command, Stdio};

use crate::allocator::Allocator;
use crate::error::BenchError;

/// A running child process.
#[derive(Debug)]
pub(crate) struct Alone {
    command: String,
    child: Child,
}

/// Starts a child process that uses `allocator`.
///
/// # Errors
/// If it cannot be started.
pub(crate) fn start(
    words: &[String],
    allocator: impl Into<Allocator>,
) -> Result<Alone, BenchError> {
    start_with(words, allocator, Stdio::null())
}

/// Like [`start`], with a standard input.
pub(crate) fn start_with(
    words: &[String],
    allocator: impl Into<Allocator>,
    input: Stdio,
) -> Result<Alone, BenchError> {
    let command = format!("tripod-bench alone {}", words.join(" "));
    let spawn = || {
        let mut child = Command::new(env::current_exe()?);
        child.arg("alone").args(words).stdin(input);
        allocator.into().choose_for(&mut child);
        child.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()
    };
    match spawn() {
        Ok(child) => Ok(Alone { command, child }),
        Err(source) => Err(BenchError::Start { command, source }),
    }
}

/// Prints the results of a child process.
///
/// # Errors
/// If they cannot be written.
pub(crate) fn answer(figures: &[f64], out: &mut impl Write) -> Result<(), BenchError> {
    let figures: Vec<String> = figures.iter().map(f64::to_string).collect();
    writeln!(out, "{}", figures.join(" ")).map_err(BenchError::Output)
}

impl Alone {
    /// Waits for the results.
    ///
    /// # Errors
    /// If the child fails, or does not return `N` results.
    pub(crate) fn figures<const N: usize>(self) -> Result<[f64; N], BenchError> {
        let command = self.command.clone();
        self.all_figures()?.try_into().map_err(|figures| {
            let how = format!("it says {figures:?} instead of {N} figures");
            BenchError::Differs { command, how }
        })
    }

    /// Waits for any number of results.
    ///
    /// # Errors
    /// If the child fails, or prints anything else.
    pub(crate) fn all_figures(self) -> Result<Vec<f64>, BenchError> {
        let Self { command, child } = self;
        let output = match child.wait_with_output() {
            Ok(output) => output,
            Err(source) => return Err(BenchError::Start { command, source }),
        };
        if !output.status.success() {
            let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
            return Err(BenchError::Failed { command, status: output.status, stderr });
        }
        let text = String::from_utf8_lossy(&output.stdout);
        let figures: Result<Vec<f64>, _> = text.split_whitespace().map(str::parse).collect();
        figures.map_err(|_| BenchError::Differs {
            command,
            how: format!("it says {text:?} instead of figures"),
        })
    }
}
