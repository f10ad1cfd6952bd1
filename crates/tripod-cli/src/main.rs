//! The binary `tripod`: runs commands in parallel within a memory budget, and serves durable tasks.
//!
//! This file only parses the command line and calls the verb. Each verb has a module, such as
//! [`map`] and [`serve`]; [`client`] has the verbs that need a server.

#![cfg_attr(
    not(all(feature = "seal", feature = "serve")),
    allow(dead_code, reason = "some of what runs commands is there for the server")
)]
#![warn(clippy::print_stderr, reason = "it panics when standard error cannot be written")]

use std::env;
use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::process::ExitCode;

use clap::{Args, Command, CommandFactory, FromArgMatches, Parser, Subcommand};
use tracing::level_filters::LevelFilter;
use tripod_text::console::{EXIT_USAGE, LogFormat, say, start_log};

use crate::settings::SettingsError;

mod allocator;
#[cfg(feature = "serve")]
mod client;
#[cfg(feature = "serve")]
mod cluster;
mod config;
#[cfg(feature = "serve")]
mod data;
mod front_end;
mod help;
#[cfg(feature = "seal")]
mod key;
mod manual;
mod map;
mod metrics_server;
mod parallel;
#[cfg(feature = "serve")]
mod pem;
mod replay;
mod report;
mod run;
mod run_log;
#[cfg(feature = "seal")]
mod seal;
#[cfg(feature = "serve")]
mod serve;
mod settings;
#[cfg(feature = "serve")]
mod socket;
#[cfg(feature = "serve")]
mod time;
#[cfg(feature = "serve")]
mod token;
mod why;
mod xargs;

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
        let all = Self::command().subcommands([parallel::definition(), xargs::definition()]);
        let verbs = [MAP, RUN].into_iter();
        verbs.fold(help::with_groups(all), |all, verb| {
            all.mut_subcommand(verb, settings::can_be_overridden)
        })
    }

    /// Reads the command line, preceded by the settings for verbs that run commands.
    ///
    /// Ends the process after `--help` and after usage errors, even if the settings are invalid.
    fn read() -> Result<Self, SettingsError> {
        let mut words: Vec<OsString> = env::args_os().collect();
        if words.get(1).is_some_and(|verb| verb == SHARE) {
            // It stands before other commands, so it spares them the time to define all verbs.
            let verb =
                tripod_share::ShareArgs::augment_args(Command::new(SHARE).bin_name("tripod share"));
            let matches = verb.max_term_width(100).try_get_matches_from(&words[1..]);
            let args =
                matches.and_then(|matches| tripod_share::ShareArgs::from_arg_matches(&matches));
            return Ok(Self {
                command: Verb::Share(args.unwrap_or_else(|error| refuse(error, &words))),
            });
        }
        let mut definition = Self::definition();
        if words.iter().any(|word| word == "-h") {
            definition = definition.mut_subcommand(MAP, help::on_a_screen);
        }
        let mut matches =
            definition.try_get_matches_from(&words).unwrap_or_else(|error| refuse(error, &words));
        if matches.subcommand_name().is_some_and(|verb| [MAP, RUN].contains(&verb)) {
            let options = options();
            let flags = settings::flags(&options, &settings::load(&options)?)?;
            settings::misspelt(&options).iter().for_each(say);
            // After the names of the program and the verb, so that the options of the user override
            // them.
            words.splice(2..2, flags);
            matches = Self::definition().get_matches_from(words);
        }
        Ok(Self::from_arg_matches(&matches).unwrap_or_else(|error| error.exit()))
    }
}

/// Says what is wrong with the command line, and ends the process.
fn refuse(error: clap::Error, words: &[OsString]) -> ! {
    if words.get(1).is_some_and(|verb| verb == MAP)
        && let Some(advice) = map::args::foreign::advice(&error)
    {
        say(advice);
        std::process::exit(i32::from(EXIT_USAGE));
    }
    tripod_text::printable::usage_error(error).exit()
}

const SHARE: &str = "share";
/// The verbs whose options can be set.
const MAP: &str = "map";
const RUN: &str = "run";

/// The options that both have.
fn options() -> Command {
    map::args::Options::augment_args(Command::new(MAP))
}

#[derive(Debug, Subcommand)]
enum Verb {
    Map(Box<map::args::MapArgs>),
    Run(Box<run::RunArgs>),
    Share(tripod_share::ShareArgs),
    Report(report::ReportArgs),
    Replay(replay::ReplayArgs),
    Why(why::WhyArgs),
    #[cfg(feature = "serve")]
    Serve(serve::ServeArgs),
    #[cfg(feature = "serve")]
    Token(token::TokenArgs),
    #[cfg(feature = "serve")]
    Cluster(cluster::ClusterArgs),
    #[cfg(feature = "serve")]
    #[command(alias = "queue")]
    Data(data::DataArgs),
    #[cfg(feature = "seal")]
    Seal(seal::SealArgs),
    #[cfg(feature = "seal")]
    Open(seal::open::OpenArgs),
    #[cfg(feature = "seal")]
    Key(key::KeyArgs),
    #[cfg(feature = "serve")]
    #[command(flatten)]
    Client(client::Verb),
    Config(config::ConfigArgs),
    Completions(manual::CompletionsArgs),
    Man(manual::ManArgs),
}

/// Runs `tripod parallel` or `tripod xargs`, also if the program is called by such a name. They read their options
/// themselves.
fn run_front_end() -> Option<ExitCode> {
    let mut words = env::args_os();
    let of_name = |name: &OsStr| match name.to_str()? {
        parallel::NAME => Some(parallel::main as fn(Vec<OsString>) -> ExitCode),
        xargs::NAME => Some(xargs::main as _),
        _ => None,
    };
    let of_link = Path::new(&words.next()?).file_name().and_then(of_name);
    let main = of_link.or_else(|| of_name(&words.next()?))?;
    start_log(LogFormat::Text, LevelFilter::ERROR);
    Some(main(words.collect()))
}

fn main() -> ExitCode {
    if let Some(code) = run_front_end() {
        return code;
    }
    let cli = match Cli::read() {
        Ok(cli) => cli,
        Err(error) => {
            say(error);
            return ExitCode::from(EXIT_USAGE);
        }
    };
    match &cli.command {
        #[cfg(feature = "serve")]
        Verb::Serve(args) => start_log(args.log_format, LevelFilter::INFO),
        _ => start_log(LogFormat::Text, LevelFilter::ERROR),
    }
    match cli.command {
        Verb::Map(args) => map::main(*args),
        Verb::Run(args) => run::main(*args),
        Verb::Share(args) => tripod_share::main(args),
        Verb::Report(args) => report::main(&args),
        Verb::Replay(args) => replay::main(&args),
        Verb::Why(args) => why::main(&args),
        #[cfg(feature = "serve")]
        Verb::Serve(args) => serve::main(&args),
        #[cfg(feature = "serve")]
        Verb::Token(args) => token::main(&args),
        #[cfg(feature = "serve")]
        Verb::Cluster(args) => cluster::main(&args),
        #[cfg(feature = "serve")]
        Verb::Data(args) => data::main(&args),
        #[cfg(feature = "seal")]
        Verb::Seal(args) => seal::main(&args),
        #[cfg(feature = "seal")]
        Verb::Open(args) => seal::open::main(&args),
        #[cfg(feature = "seal")]
        Verb::Key(args) => key::main(&args),
        #[cfg(feature = "serve")]
        Verb::Client(verb) => client::main(&verb),
        Verb::Config(args) => config::main(&args, options()),
        Verb::Completions(args) => manual::print_completions(&args, Cli::definition()),
        Verb::Man(args) => manual::write_pages(&args, Cli::definition()),
    }
}
