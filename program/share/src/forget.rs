//! `tripod share forget`: removes the learned estimates.

use std::ffi::OsString;
use std::io;
use std::process::ExitCode;

use clap::Args;
use tripod_text::console::say;
use tripod_text::failure::VerbResult;
use tripod_text::units::plural;

use super::{ended, estimate};

/// Forget what commands have needed in this repository or directory.
#[derive(Debug, Args)]
pub(super) struct ForgetArgs {
    /// Forget only the runs with this program and verb, such as `cargo test`
    #[arg(value_name = "COMMAND", trailing_var_arg = true)]
    words: Vec<OsString>,

    /// Forget the runs of all directories, and the list of ended commands
    #[arg(long, conflicts_with = "words")]
    all: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("cannot remove what was learned: {0}")]
struct ForgetError(io::Error);

pub(super) fn main(args: &ForgetArgs) -> VerbResult {
    if args.all {
        estimate::forget_all().and_then(|()| ended::clear()).map_err(ForgetError)?;
        say("forgot all runs");
    } else {
        let count = estimate::forget(&args.words).map_err(ForgetError)?;
        say(format_args!("forgot {}", plural(count, "run")));
    }
    Ok(ExitCode::SUCCESS)
}
