//! The binary `tripod`: runs commands in parallel within a memory budget, and serves durable tasks.
//!
//! This file parses the command line, calls the verb and reports its failure. Each verb has a
//! module in [`verbs`].

#![cfg_attr(
    not(all(feature = "seal", feature = "serve")),
    allow(dead_code, reason = "some helpers are used only by optional verbs")
)]
#![warn(clippy::print_stderr, reason = "it panics when standard error cannot be written")]

use std::env;
use std::ffi::OsString;
use std::process::ExitCode;

use clap::{ArgMatches, Args, Command, CommandFactory, FromArgMatches, Parser};
use tripod_text::console::{self, EXIT_USAGE, say};
use tripod_text::failure::Failure;

use crate::settings::SettingsError;
use crate::verbs::{Verb, map, option_rules, parallel, run, xargs};

mod allocator;
mod help;
mod lacking_verb;
mod settings;
mod unknown_verb;
mod verbs;

#[global_allocator]
static ALLOCATOR: allocator::Allocator = allocator::Allocator;

/// Run commands in parallel, within a memory budget
#[derive(Debug, Parser)]
#[command(
    name = "tripod",
    version,
    max_term_width = 100,
    after_help = "`tripod help COMMAND` lists the options of a command, with examples."
)]
struct Cli {
    #[command(subcommand)]
    command: Verb,
}

impl Cli {
    /// The definition of the command line, in which options can override settings.
    fn definition() -> Command {
        let all = Self::command();
        // These two are not in `Verb`, because they parse their own options. The help lists them
        // after `share`.
        let position = all.find_subcommand("share").map_or(0, Command::get_display_order);
        let front_ends = [parallel::definition(), xargs::definition()];
        help::with_groups(all.subcommands(front_ends.map(|verb| verb.display_order(position))))
            .mut_subcommand(MAP, settings::can_be_overridden)
            .mut_subcommand(RUN, settings::can_be_overridden)
    }

    /// Parses `words`. For a valid call of `map` or `run`, the definitions of the other verbs are
    /// not built, which saves time.
    fn matches(words: &[OsString]) -> ArgMatches {
        let verb = match words.get(1).and_then(|verb| verb.to_str()) {
            Some(MAP) => Some(map::args::MapArgs::augment_args(Command::new(MAP))),
            Some(RUN) => Some(run::RunArgs::augment_args(Command::new(RUN))),
            _ => None,
        };
        let alone =
            verb.map(|verb| Command::new("tripod").subcommand(settings::can_be_overridden(verb)));
        if let Some(Ok(matches)) = alone.map(|definition| definition.try_get_matches_from(words)) {
            return matches;
        }
        let mut definition = Self::definition();
        if words.iter().any(|word| word == "-h") {
            definition = definition.mut_subcommand(MAP, help::compact);
        }
        definition
            .try_get_matches_from(words)
            .unwrap_or_else(|error| exit_with_usage_error(error, words))
    }

    /// Reads the command line. For `map` and `run`, the user's settings are inserted before its
    /// options.
    ///
    /// Ends the process after `--help` and after usage errors, even if the settings are invalid.
    fn read() -> Result<Self, SettingsError> {
        let mut words: Vec<OsString> = env::args_os().collect();
        let mut matches = Self::matches(&words);
        if matches.subcommand_name().is_some_and(|verb| [MAP, RUN].contains(&verb)) {
            let options = verbs::settable_options();
            let flags = settings::flags(&options, &settings::load(&options)?)?;
            for warning in settings::misspelt(&options) {
                say(warning);
            }
            let typed = matches.clone();
            if !flags.is_empty() {
                // Insert the settings right after the names of the program and the verb, so that
                // the options that the user has typed override them.
                words.splice(2..2, flags);
                matches = Self::matches(&words);
            }
            option_rules::check_batch(&typed, &matches);
        }
        Ok(Self::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()))
    }
}

/// Says what is wrong with the command line, and ends the process.
fn exit_with_usage_error(mut error: clap::Error, words: &[OsString]) -> ! {
    if words.get(1).is_some_and(|verb| verb == MAP)
        && let Some(advice) = map::args::foreign::advice(&error)
    {
        say(advice);
        std::process::exit(i32::from(EXIT_USAGE));
    }
    let definition = Cli::definition();
    if let Some(failure) = lacking_verb::failure(&error, &definition) {
        let _ = failure.report();
        std::process::exit(i32::from(EXIT_USAGE));
    }
    unknown_verb::suggest(&mut error, &definition, words);
    tripod_text::printable::usage_error(error).exit()
}

/// The verbs that take defaults from the [`settings`].
const MAP: &str = "map";
const RUN: &str = "run";

fn main() -> ExitCode {
    let run = || Cli::read().map_err(Failure::usage)?.command.run(Cli::definition);
    let code = verbs::run_with_own_parser().unwrap_or_else(run).unwrap_or_else(Failure::report);
    console::flush();
    code
}
