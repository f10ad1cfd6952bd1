//! The command line of `tripod map`.

use std::ffi::OsString;

use clap::Args;

use crate::verbs::launch::fleet::FleetArgs;
use crate::verbs::launch::{BatchArgs, RUN_HEADING};
pub(crate) use lists::{ListArgs, split_lists};
pub(crate) use pipe::PipeArgs;
use tripod_batch::template::PLACEHOLDERS;

pub(crate) mod foreign;
mod lists;
pub(crate) mod misplaced;
mod pipe;

const AFTER_SHORT_HELP: &str = "\
`tripod map --help` shows everything, also the placeholders. Examples:
  find . -name '*.log' | tripod map --mem 1G 'xz -9 -f {}'
  tripod map -k 'wc -l {} | sort' ::: *.txt";

const AFTER_HELP: &str = "\
A COMMAND of one word is a program for the shell; several words are a program and its arguments, \
started without a shell. Arguments are passed as data, never as shell code, so no file name can \
inject commands. Without COMMAND, each argument is a command line of its own.

Exit codes: 0 all commands succeeded, 1 some failed, 2 bad usage, 130 interrupted (Ctrl-C), \
129 SIGHUP, 141 standard output closed, 143 SIGTERM.

Examples:
  find . -name '*.log' | tripod map --mem 1G 'xz -9 -f {}'
  tripod map -k 'wc -l {} | sort' ::: *.txt
  find . -name '*.svg' -print0 | tripod map -0 --timeout 90s convert {} {.}.png
  tripod map 'convert {1} -resize {2} {1.}-{2}.png' ::: *.svg ::: 100 400";

/// The end of `--help`: the placeholders, exit codes and examples.
fn after_long_help() -> String {
    let line = |(text, meaning)| format!("  {text:<5} {meaning}\n");
    let placeholders: String = PLACEHOLDERS.into_iter().map(line).collect();
    format!(
        "Placeholders in COMMAND (without one, the argument is appended):\n{placeholders}\n{AFTER_HELP}"
    )
}

/// Run COMMAND once per argument, in parallel, within memory limits.
#[derive(Debug, Args)]
#[command(after_help = AFTER_SHORT_HELP, after_long_help = after_long_help())]
pub(crate) struct MapArgs {
    /// The command, then `:::` and its arguments [default: one argument per line of standard input]
    ///
    /// More lists give all combinations. `:::+` goes on together with the list before it, and
    /// `::::` names files with lists.
    #[arg(value_name = "COMMAND [::: ARG]", num_args = 0.., trailing_var_arg = true)]
    pub(super) words: Vec<OsString>,

    #[command(flatten)]
    pub(super) lists: ListArgs,

    #[command(flatten)]
    pub(super) pipe: PipeArgs,

    /// Run the commands in DIR, in which placeholders are replaced
    #[arg(long, value_name = "DIR", help_heading = RUN_HEADING, hide_short_help = true)]
    pub(super) wd: Option<String>,

    #[command(flatten)]
    pub(super) batch: BatchArgs,

    #[command(flatten)]
    pub(super) fleet: FleetArgs,
}
