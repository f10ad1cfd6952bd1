//! `tripod man`: generates the man pages from the definition of the command line.

use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Command};
use tripod_text::console::say;

/// Write the man pages to a directory, for packages and `cargo xtask man`.
#[derive(Debug, Args)]
#[command(hide = true)]
pub(crate) struct ManArgs {
    directory: PathBuf,
}

pub(crate) fn main(args: &ManArgs, definition: Command) -> ExitCode {
    let directory = &args.directory;
    match fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(definition, directory))
    {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            say(format_args!("cannot write man pages to {}: {error}", directory.display()));
            ExitCode::FAILURE
        }
    }
}
