//! `tripod config`: prints the effective settings, in the form of a settings file.

use std::borrow::Cow;
use std::io::{self, Write};
use std::process::ExitCode;

use clap::{Arg, Args, Command};
use serde::Serialize;
use tripod_text::console::{EXIT_USAGE, say};
use tripod_text::printable::one_line;

use crate::settings::{self, Origin, Setting, SettingsError};

/// The version of the JSON record.
const VERSION: u32 = 1;
/// The column in which the origins begin.
const WIDTH: usize = 46;

const AFTER_HELP: &str = "\
You can set your own defaults for options of `tripod map` and `tripod run`. The first of these that has one counts:
  TRIPOD_TASK_MEM, TRIPOD_JOBS ...   environment variables
  tripod.toml                        in the working directory, or the nearest one above it
  ~/.config/tripod/config.toml       or below $XDG_CONFIG_HOME

In the files, options have the same names as on the command line: task-mem = \"500M\", keep-order = true. \
On the command line, --no-keep-order switches off a setting.

The table [share] in the last file has the budget and the resources of the machine: see `tripod share --help`.";

/// Print the settings in force for `tripod map` and `tripod run`.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct ConfigArgs {
    /// Show the origin of each setting: file and line, environment variable, or default
    #[arg(long)]
    show_origin: bool,

    /// Print a JSON object with the origins instead
    #[arg(long, conflicts_with = "show_origin")]
    json: bool,
}

/// Runs the verb and returns its exit code; `options` are those of `tripod map`.
pub(crate) fn main(args: &ConfigArgs, mut options: Command) -> ExitCode {
    // clap sets the default values of switches only here.
    options.build();
    let settings = match checked_settings(&options) {
        Ok(settings) => settings,
        Err(error) => {
            say(error);
            return ExitCode::from(EXIT_USAGE);
        }
    };
    let options: Vec<_> =
        settings::settable(&options).map(|arg| Effective::of(arg, &settings)).collect();
    let mut out = io::stdout().lock();
    let printed = if args.json {
        print_json(&options, &mut out)
    } else {
        options.iter().try_for_each(|option| option.print(args.show_origin, &mut out))
    };
    match printed {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            say(format_args!("cannot write the settings: {error}"));
            ExitCode::FAILURE
        }
        _ => ExitCode::SUCCESS,
    }
}

fn checked_settings(options: &Command) -> Result<Vec<Setting>, SettingsError> {
    let settings = settings::load(options)?;
    settings::flags(options, &settings)?;
    Ok(settings)
}

/// An option that can be set, and its effective value.
struct Effective<'a> {
    name: &'a str,
    /// `None` if the option has no value by default.
    value: Option<Cow<'a, str>>,
    /// `None` for the default value.
    origin: Option<&'a Origin>,
    help: String,
}

impl<'a> Effective<'a> {
    fn of(arg: &'a Arg, settings: &'a [Setting]) -> Self {
        let name = settings::name_of(arg);
        let set = settings.iter().rfind(|setting| setting.name == name);
        let default = || arg.get_default_values().first().map(|value| value.to_string_lossy());
        Self {
            name,
            value: set.map(|setting| setting.value.to_string_lossy()).or_else(default),
            origin: set.map(|setting| &setting.origin),
            help: arg.get_help().map(ToString::to_string).unwrap_or_default(),
        }
    }

    /// Prints a line of a settings file, so that the output can be used as one.
    fn print(&self, show_origin: bool, out: &mut impl Write) -> io::Result<()> {
        let line = match &self.value {
            Some(value) => format!("{} = {}", self.name, toml_value(value)),
            None => format!("# {}: {}", self.name, self.default_in_words()),
        };
        match self.origin {
            _ if !show_origin => writeln!(out, "{line}"),
            Some(origin) => writeln!(out, "{line:<WIDTH$}  # {}", one_line(origin.to_string())),
            None => writeln!(out, "{line:<WIDTH$}  # default"),
        }
    }

    /// The default in words, from the help text, for an option without a fixed one.
    fn default_in_words(&self) -> &str {
        let default = self.help.split_once("[default: ").and_then(|(_, rest)| rest.split_once(']'));
        default.map_or("none", |(default, _)| default)
    }
}

/// Quoted if necessary; TOML has the same escapes as JSON.
fn toml_value(value: &str) -> String {
    let is_bare = value.parse::<i64>().is_ok() || value.parse::<bool>().is_ok();
    if is_bare { value.to_owned() } else { serde_json::Value::from(value).to_string() }
}

fn print_json(options: &[Effective<'_>], out: &mut impl Write) -> io::Result<()> {
    #[derive(Serialize)]
    struct SettingRecord<'a> {
        value: Option<&'a str>,
        #[serde(flatten)]
        origin: Option<&'a Origin>,
    }
    let entry = |option: &'_ Effective<'_>| {
        let entry = SettingRecord { value: option.value.as_deref(), origin: option.origin };
        (option.name.to_owned(), serde_json::json!(entry))
    };
    let settings: serde_json::Map<_, _> = options.iter().map(entry).collect();
    writeln!(out, "{}", serde_json::json!({ "v": VERSION, "type": "config", "settings": settings }))
}
