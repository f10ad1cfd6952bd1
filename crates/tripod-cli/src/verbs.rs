//! The verbs of the program, each in a module with its options and its output.
//!
//! To add a verb, copy a small module such as `completions.rs`: a type that derives [`clap::Args`],
//! and a function `run` that prints with [`output`] and returns a [`VerbResult`]. Name both in
//! [`Verb`], at the place where the help should list the verb. A verb for the tasks of a server,
//! such as `wait.rs`, is `async` and goes in `TaskVerb` instead.
//!
//! The snapshot `it__usage__help.snap` then changes: run the tests of `usage` with
//! `INSTA_UPDATE=always`.

use std::env;
use std::path::Path;

use clap::{Args, Command, Subcommand};
use tracing::level_filters::LevelFilter;
use tripod_text::console::{LogFormat, start_log};
use tripod_text::failure::{Failure, VerbResult};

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
mod doctor;
mod front_end;
#[cfg(feature = "seal")]
mod key;
mod launch;
mod limits;
#[cfg(feature = "serve")]
mod log;
#[cfg(feature = "serve")]
mod ls;
mod man;
pub(crate) mod map;
#[cfg(feature = "seal")]
mod open;
pub(crate) mod option_rules;
mod output;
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
pub(crate) mod run;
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
mod unread_input;
#[cfg(feature = "serve")]
mod wait;
mod why;
#[cfg(feature = "serve")]
mod work;
pub(crate) mod xargs;

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    Map(Box<map::args::MapArgs>),
    Run(Box<run::RunArgs>),
    Share(tripod_share::ShareArgs),
    Why(why::WhyArgs),
    Report(report::ReportArgs),
    Replay(replay::ReplayArgs),
    #[cfg(feature = "serve")]
    Serve(serve::ServeArgs),
    #[cfg(feature = "serve")]
    Work(work::WorkArgs),
    #[cfg(feature = "serve")]
    Token(token::TokenArgs),
    #[cfg(feature = "serve")]
    Cluster(cluster::ClusterArgs),
    #[cfg(feature = "serve")]
    Data(data::DataArgs),
    #[cfg(feature = "serve")]
    #[command(flatten)]
    Tasks(TaskVerb),
    #[cfg(feature = "seal")]
    Seal(seal::SealArgs),
    #[cfg(feature = "seal")]
    Open(open::OpenArgs),
    #[cfg(feature = "seal")]
    Key(key::KeyArgs),
    Config(config::ConfigArgs),
    Doctor(doctor::DoctorArgs),
    Completions(completions::CompletionsArgs),
    Man(man::ManArgs),
}

impl Verb {
    /// Runs the verb. `definition` returns the definition of the whole command line.
    pub(crate) fn run(self, definition: fn() -> Command) -> VerbResult {
        match &self {
            #[cfg(feature = "serve")]
            Self::Serve(args) => start_log(args.log_format, LevelFilter::INFO),
            #[cfg(feature = "serve")]
            Self::Work(args) => start_log(args.log_format, LevelFilter::INFO),
            _ => start_log(LogFormat::Text, LevelFilter::ERROR),
        }
        match self {
            Self::Map(args) => map::run(*args).map_err(Failure::multiline),
            Self::Run(args) => run::run(*args).map_err(Failure::multiline),
            Self::Share(args) => Ok(tripod_share::run(args)),
            Self::Report(args) => report::run(&args),
            Self::Replay(args) => replay::run(&args),
            Self::Why(args) => why::run(&args),
            #[cfg(feature = "serve")]
            Self::Serve(args) => serve::run(args),
            #[cfg(feature = "serve")]
            Self::Work(args) => work::run(args),
            #[cfg(feature = "serve")]
            Self::Token(args) => remote::block_on(token::run(&args)),
            #[cfg(feature = "serve")]
            Self::Cluster(args) => remote::block_on(cluster::run(&args)),
            #[cfg(feature = "serve")]
            Self::Data(args) => data::run(&args),
            #[cfg(feature = "seal")]
            Self::Seal(args) => seal::run(&args),
            #[cfg(feature = "seal")]
            Self::Open(args) => open::run(&args),
            #[cfg(feature = "seal")]
            Self::Key(args) => key::run(&args),
            #[cfg(feature = "serve")]
            Self::Tasks(verb) => remote::block_on(verb.run()),
            Self::Config(args) => config::run(&args, settable_options()),
            Self::Doctor(_) => doctor::run(),
            Self::Completions(args) => completions::run(&args, definition()),
            Self::Man(args) => man::run(&args, definition()),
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
    Reschedule(reschedule::RescheduleArgs),
    Prune(prune::PruneArgs),
    Queues(queues::QueuesArgs),
    Pause(pause::PauseArgs),
    Resume(resume::ResumeArgs),
    Schedules(schedules::SchedulesArgs),
    Top(top::TopArgs),
    Dashboard(dashboard::DashboardArgs),
}

#[cfg(feature = "serve")]
impl TaskVerb {
    async fn run(&self) -> VerbResult {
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

/// Runs the verb if it parses its options itself: `share`, the hidden `worker`, `parallel` or
/// `xargs`. A link to the program with one of the last two names also selects that verb. Returns
/// `None` for all other verbs.
pub(crate) fn run_with_own_parser() -> Option<VerbResult> {
    let mut words = env::args_os();
    let program = words.next()?;
    let verb = match Path::new(&program).file_name() {
        Some(link) if link == parallel::NAME || link == xargs::NAME => link.to_owned(),
        _ => words.next()?,
    };
    let run: fn(_) -> VerbResult = match verb.to_str()? {
        // `share` wraps other commands, so it must start fast: skip building clap's definition of
        // all verbs.
        "share" => |words| Ok(tripod_share::main(Command::new("tripod share"), words)),
        tripod_fleet::worker::VERB => tripod_fleet::worker::main,
        parallel::NAME => parallel::main,
        xargs::NAME => xargs::main,
        _ => return None,
    };
    start_log(LogFormat::Text, LevelFilter::ERROR);
    Some(run(words.collect()))
}
