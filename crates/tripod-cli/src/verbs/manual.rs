//! `tripod completions` and `tripod man`, generated from the definition of the command line.

use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Command};
use clap_complete::Shell;
use tripod_text::console::say;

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

/// Write the man pages to a directory, for packages and `cargo xtask man`.
#[derive(Debug, Args)]
#[command(hide = true)]
pub(crate) struct ManArgs {
    directory: PathBuf,
}

/// Runs `tripod completions` and returns its exit code.
pub(crate) fn print_completions(args: &CompletionsArgs, mut definition: Command) -> ExitCode {
    // The generator panics if it cannot write, so do not pass it standard output.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut definition, "tripod", &mut script);
    match io::stdout().write_all(&script) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            say(format_args!("cannot write the script: {error}"));
            ExitCode::FAILURE
        }
        _ => ExitCode::SUCCESS,
    }
}

/// Runs `tripod man` and returns its exit code.
pub(crate) fn write_pages(args: &ManArgs, definition: Command) -> ExitCode {
    let directory = &args.directory;
    let written = fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(definition, directory));
    match written {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            say(format_args!("cannot write man pages to {}: {error}", directory.display()));
            ExitCode::FAILURE
        }
    }
}
