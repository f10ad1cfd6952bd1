//! `cargo xtask libraries`: the tests of the libraries, which also run on macOS and Windows.

use std::path::Path;
use std::process::{Command, ExitCode};

use crate::ci::cargo_program;
use crate::error::TaskError;
use crate::{manifest, process};

const PARTS: [&str; 9] =
    ["os", "encoding", "history", "frames", "metrics", "memory", "model", "scheduler", "queue"];

/// Runs the tests of the libraries with all features of the crate `tripod`. `arguments` are passed
/// to `cargo test`.
///
/// # Errors
/// If a test fails.
pub(crate) fn run(root: &Path, arguments: &[&str]) -> Result<ExitCode, TaskError> {
    let manifest = manifest::of_crate(root, "tripod")?;
    let features = manifest.get("features").and_then(toml::Value::as_table).into_iter().flatten();
    let mut command = Command::new(cargo_program());
    command
        .args(["test", "--locked", "--no-fail-fast", "--tests", "--package=tripod"])
        .args(PARTS.map(|part| format!("--package=tripod-{part}")))
        .args(features.map(|(name, _)| format!("--features=tripod/{name}")))
        .args(arguments)
        .current_dir(root);
    process::run(&mut command).map(|()| ExitCode::SUCCESS)
}
