//! `cargo xtask man`: writes the man pages, which the binary generates from the definition of its
//! command line.

use std::path::Path;
use std::process::{Command, ExitCode};

use crate::ci::cargo_program;
use crate::error::TaskError;

const FOLDER: &str = "target/man";

/// Builds the binary and has it write its pages.
///
/// # Errors
/// If cargo could not be started.
pub(crate) fn run(root: &Path) -> Result<ExitCode, TaskError> {
    let arguments = ["run", "--quiet", "--locked", "--package=tripod-cli", "--", "man", FOLDER];
    let command = format!("cargo {}", arguments.join(" "));
    let status = Command::new(cargo_program()).args(arguments).current_dir(root).status();
    if !status.map_err(|source| TaskError::Start { command, source })?.success() {
        return Ok(ExitCode::FAILURE);
    }
    println!("man: wrote {FOLDER}; read it with `man -l {FOLDER}/tripod-map.1`");
    Ok(ExitCode::SUCCESS)
}
