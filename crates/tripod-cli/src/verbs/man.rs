//! `tripod man`: generates the man pages from the definition of the command line.

use std::path::PathBuf;
use std::process::ExitCode;
use std::{fs, io};

use clap::{Args, Command};
use tripod_text::failure::VerbResult;

/// Write the man pages to a directory, for packages and `cargo xtask man`.
#[derive(Debug, Args)]
#[command(hide = true)]
pub(crate) struct ManArgs {
    directory: PathBuf,
}

#[derive(Debug, thiserror::Error)]
#[error("cannot write man pages to {0}: {1}")]
struct WriteError(PathBuf, io::Error);

pub(super) fn run(ManArgs { directory }: &ManArgs, definition: Command) -> VerbResult {
    fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(definition, directory))
        .map_err(|error| WriteError(directory.clone(), error))?;
    Ok(ExitCode::SUCCESS)
}
