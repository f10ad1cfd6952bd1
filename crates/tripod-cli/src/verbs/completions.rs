//! `tripod completions`: generates a script for a shell from the definition of the command line.

use std::process::ExitCode;

use clap::{Args, Command};
use clap_complete::Shell;
use tripod_text::failure::VerbResult;

use super::output::print_or;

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

pub(super) fn run(args: &CompletionsArgs, mut definition: Command) -> VerbResult {
    // The generator panics if it cannot write, so let it write to a buffer instead of standard
    // output.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut definition, "tripod", &mut script);
    print_or("cannot write the script", |out| out.write_all(&script))?;
    Ok(ExitCode::SUCCESS)
}
