//! `tripod completions`: generates a script for a shell from the definition of the command line.

use std::io::{self, Write};
use std::process::ExitCode;

use clap::{Args, Command};
use clap_complete::Shell;
use tripod_text::console::{ignore_broken_pipe, say};

const AFTER_HELP: &str = "\
Examples:
  tripod completions bash > ~/.local/share/bash-completion/completions/tripod
  tripod completions zsh > \"${fpath[1]}/_tripod\"
  tripod completions fish > ~/.config/fish/completions/tripod.fish";

/// Print a completion script for your shell.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct CompletionsArgs {
    shell: Shell,
}

pub(crate) fn main(args: &CompletionsArgs, mut definition: Command) -> ExitCode {
    // The generator panics if it cannot write, so do not pass it standard output.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut definition, "tripod", &mut script);
    if let Err(error) = ignore_broken_pipe(io::stdout().write_all(&script)) {
        say(format_args!("cannot write the script: {error}"));
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}
