//! The verbs of the program, each in a module with its options and what it prints.
//!
//! To add a verb, write a module with a type that derives [`clap::Args`] and a function `main` that returns the exit
//! code, and name both in [`Verb`]. A verb for the tasks of a server has an `async fn run` instead, and goes in
//! `TaskVerb`. Then add the verb to its group in [`crate::help`]. The snapshot `it__usage__help.snap` changes: run the
//! tests of `usage` with `INSTA_UPDATE=always`, and read the difference.

use std::env;
use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::process::ExitCode;

use clap::{Args, Command, Subcommand};
use tracing::level_filters::LevelFilter;
use tripod_text::console::{LogFormat, start_log};

#[cfg(feature = "serve")]
mod add;
#[cfg(feature = "serve")]
mod cancel;
#[cfg(feature = "serve")]
mod cluster;
mod completions;
mod config;
#[cfg(feature = "serve")]
mod dashboard;
#[cfg(feature = "serve")]
mod data;
mod front_end;
#[cfg(feature = "seal")]
mod key;
mod launch;
#[cfg(feature = "serve")]
mod log;
#[cfg(feature = "serve")]
mod ls;
mod man;
pub(crate) mod map;
#[cfg(feature = "seal")]
mod open;
pub(crate) mod parallel;
#[cfg(feature = "serve")]
mod pause;
#[cfg(feature = "serve")]
mod prune;
#[cfg(feature = "serve")]
mod queues;
#[cfg(feature = "serve")]
mod remote;
mod replay;
mod report;
#[cfg(feature = "serve")]
mod reschedule;
#[cfg(feature = "serve")]
mod resume;
#[cfg(feature = "serve")]
mod retry;
mod run;
#[cfg(feature = "serve")]
mod schedules;
#[cfg(feature = "seal")]
mod seal;
#[cfg(feature = "serve")]
mod serve;
#[cfg(feature = "serve")]
mod show;
#[cfg(feature = "serve")]
mod token;
#[cfg(feature = "serve")]
mod top;
#[cfg(feature = "serve")]
mod wait;
mod why;
pub(crate) mod xargs;

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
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
    Open(open::OpenArgs),
    #[cfg(feature = "seal")]
    Key(key::KeyArgs),
    #[cfg(feature = "serve")]
    #[command(flatten)]
    Tasks(TaskVerb),
    Config(config::ConfigArgs),
    Completions(completions::CompletionsArgs),
    Man(man::ManArgs),
}

impl Verb {
    /// Runs the verb and returns its exit code. `definition` returns the definition of the whole command line.
    pub(crate) fn run(self, definition: fn() -> Command) -> ExitCode {
        match &self {
            #[cfg(feature = "serve")]
            Self::Serve(args) => start_log(args.log_format, LevelFilter::INFO),
            _ => start_log(LogFormat::Text, LevelFilter::ERROR),
        }
        match self {
            Self::Map(args) => map::main(*args),
            Self::Run(args) => run::main(*args),
            Self::Share(args) => tripod_share::run(args),
            Self::Report(args) => report::main(&args),
            Self::Replay(args) => replay::main(&args),
            Self::Why(args) => why::main(&args),
            #[cfg(feature = "serve")]
            Self::Serve(args) => serve::main(args),
            #[cfg(feature = "serve")]
            Self::Token(args) => remote::run(token::run(&args)),
            #[cfg(feature = "serve")]
            Self::Cluster(args) => remote::run(cluster::run(&args)),
            #[cfg(feature = "serve")]
            Self::Data(args) => data::main(&args),
            #[cfg(feature = "seal")]
            Self::Seal(args) => seal::main(&args),
            #[cfg(feature = "seal")]
            Self::Open(args) => open::main(&args),
            #[cfg(feature = "seal")]
            Self::Key(args) => key::main(&args),
            #[cfg(feature = "serve")]
            Self::Tasks(verb) => remote::run(verb.run()),
            Self::Config(args) => config::main(&args, settable_options()),
            Self::Completions(args) => completions::main(&args, definition()),
            Self::Man(args) => man::main(&args, definition()),
        }
    }
}

/// The verbs for the tasks of a server. They share the module [`remote`].
#[cfg(feature = "serve")]
#[derive(Debug, Subcommand)]
pub(crate) enum TaskVerb {
    Add(Box<add::AddArgs>),
    Ls(ls::LsArgs),
    Show(show::ShowArgs),
    Log(log::LogArgs),
    Wait(wait::WaitArgs),
    Cancel(cancel::CancelArgs),
    Retry(retry::RetryArgs),
    Prune(prune::PruneArgs),
    Reschedule(reschedule::RescheduleArgs),
    Pause(pause::PauseArgs),
    Resume(resume::ResumeArgs),
    Queues(queues::QueuesArgs),
    Schedules(schedules::SchedulesArgs),
    Top(top::TopArgs),
    Dashboard(dashboard::DashboardArgs),
}

#[cfg(feature = "serve")]
impl TaskVerb {
    async fn run(&self) -> remote::Done {
        match self {
            Self::Add(args) => add::run(args).await,
            Self::Ls(args) => ls::run(args).await,
            Self::Show(args) => show::run(args).await,
            Self::Log(args) => log::run(args).await,
            Self::Wait(args) => wait::run(args).await,
            Self::Cancel(args) => cancel::run(args).await,
            Self::Retry(args) => retry::run(args).await,
            Self::Prune(args) => prune::run(args).await,
            Self::Reschedule(args) => reschedule::run(args).await,
            Self::Pause(args) => pause::run(args).await,
            Self::Resume(args) => resume::run(args).await,
            Self::Queues(args) => queues::run(args).await,
            Self::Schedules(args) => schedules::run(args).await,
            Self::Top(args) => top::run(args).await,
            Self::Dashboard(args) => dashboard::run(args).await,
        }
    }
}

/// The options that `map` and `run` have in common. Settings can change their defaults.
pub(crate) fn settable_options() -> Command {
    launch::BatchArgs::augment_args(Command::new("map"))
}

/// Runs a verb that reads its options itself: `share`, `parallel` or `xargs`. The program can also be called by the
/// names of the last two.
pub(crate) fn run_front_end() -> Option<ExitCode> {
    let mut words = env::args_os();
    let of_name = |name: &OsStr| match name.to_str()? {
        parallel::NAME => Some(parallel::main as fn(Vec<OsString>) -> ExitCode),
        xargs::NAME => Some(xargs::main as _),
        _ => None,
    };
    let of_link = Path::new(&words.next()?).file_name().and_then(of_name);
    // `share` wraps other commands, so it must start fast: skip building clap's definition of all verbs.
    let share = |words| tripod_share::main(Command::new("tripod share"), words);
    let main = of_link.or_else(|| {
        words
            .next()
            .and_then(|verb| if verb == "share" { Some(share as _) } else { of_name(&verb) })
    })?;
    start_log(LogFormat::Text, LevelFilter::ERROR);
    Some(main(words.collect()))
}
