//! The common part of the front ends `tripod parallel` and `tripod xargs`: their settings, and the
//! call of the engine.
//!
//! A front end behaves like the GNU program of the same name. Of the user's Tripod settings, it
//! therefore uses only those that cannot change a result.

use std::ffi::{OsStr, OsString};
use std::num::NonZeroUsize;
use std::os::unix::ffi::OsStrExt;
use std::process::ExitCode;

use clap::{Args, Command, FromArgMatches};
use tripod_batch::input::ArgumentSource;
use tripod_batch::tasks::BatchWork;
use tripod_batch::template::{Shell, Template};
use tripod_gnu::Batch;
use tripod_gnu::getopt::{GivenOptions, OptionError};
use tripod_machine::estimates::CommandKind;
use tripod_os::process;
use tripod_text::failure::Failure;

use crate::settings;
use crate::verbs::launch::{BatchArgs, Launch, PerMachine};

/// The settings that apply to a front end.
const SETTINGS: [&str; 4] = ["mem", "task-mem", "priority", "no-learn"];

/// Runs the `batch`, whose commands are composed on a thread of their own, and returns the exit
/// code.
pub(super) fn run(mut launch: Launch, batch: Batch) -> Result<ExitCode, Failure> {
    let Batch { front_end, template, commands } = batch;
    let options = Box::new(launch.command_options()?);
    let kind = (!template.is_empty()).then(|| CommandKind::of(&template));
    let work = BatchWork::Map { template: Template::of_lines(Shell::default()), kind, options };
    launch.front_end = Some(front_end);
    launch.limits = launch.limits.softened();
    process::follow_gnu();
    launch.run(&work, ArgumentSource::Stream(commands), &template)
}

/// The options of a run: the settings, and Tripod's own options among `given`.
pub(super) fn arguments(given: &GivenOptions, jobs: NonZeroUsize) -> Result<BatchArgs, Failure> {
    let definition = BatchArgs::augment_args(Command::new("tripod").no_binary_name(true));
    let mut loaded = settings::load(&definition).map_err(Failure::usage)?;
    loaded.retain(|setting| SETTINGS.contains(&setting.name.as_str()));
    let mut flags = settings::flags(&definition, &loaded).map_err(Failure::usage)?;
    flags.push("--progress=none".into());
    flags.extend((!given.has("summary")).then(|| "--quiet".into()));
    flags.extend((!given.has("log") && !given.has("logs")).then(|| "--no-log".into()));
    for (name, value) in given.own().filter(|(name, _)| *name != "summary") {
        let mut flag = OsString::from(format!("--{name}"));
        if let Some(value) = value {
            flag.extend([OsStr::new("="), OsStr::from_bytes(value)]);
        }
        flags.push(flag);
    }
    let matches = settings::can_be_overridden(definition).try_get_matches_from(flags);
    let mut args = matches
        .and_then(|matches| BatchArgs::from_arg_matches(&matches))
        .map_err(OptionError::Own)?;
    args.jobs = Some(PerMachine { here: jobs, text: jobs.to_string() });
    Ok(args)
}
