//! `tripod config`: prints the effective settings, in the form of a settings file.

use std::borrow::Cow;
use std::io::{self, Write};
use std::process::ExitCode;

use clap::{Arg, Args, Command};
use serde::Serialize;
use serde_json::{Value, json};
use tripod_text::failure::{Failure, VerbResult};
use tripod_text::printable::one_line;

use super::output::{RECORD_VERSION, print_or, write_json};
use crate::settings::{self, Setting, SettingOrigin};
use tripod_batch::overwrite::ProtectedFiles;

/// The column in which the origins begin.
const ORIGIN_COLUMN: usize = 46;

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

/// Prints the effective settings. `options` are the options that `tripod map` and `tripod run`
/// share.
pub(super) fn run(args: &ConfigArgs, mut options: Command) -> VerbResult {
    // clap sets the default values of switches only when the command is built.
    options.build();
    let settings = settings::load(&options).map_err(Failure::usage)?;
    settings::flags(&options, &settings).map_err(Failure::usage)?;
    // Protect only the files that contain settings. An empty file may be the output, as in
    // `tripod config > tripod.toml`.
    let files = settings.iter().filter_map(|setting| match &setting.origin {
        SettingOrigin::File { file, .. } => Some(file),
        SettingOrigin::Variable { .. } => None,
    });
    ProtectedFiles::default().add_all("the settings file", files).check_stdout()?;
    let options: Vec<_> =
        settings::settable(&options).map(|arg| EffectiveSetting::of(arg, &settings)).collect();
    print_or("cannot write the settings", |out| {
        if args.json {
            return write_json(out, &record(&options));
        }
        options.iter().try_for_each(|option| option.write(args.show_origin, out))
    })?;
    Ok(ExitCode::SUCCESS)
}

/// An option that can be set, and its effective value.
#[derive(Serialize)]
struct EffectiveSetting<'a> {
    #[serde(skip)]
    name: &'a str,
    /// The effective value; `None` if the option is not set and has no fixed default.
    value: Option<Cow<'a, str>>,
    /// Where the value was set; `None` for the default value.
    #[serde(flatten)]
    origin: Option<&'a SettingOrigin>,
    #[serde(skip)]
    help: String,
}

impl<'a> EffectiveSetting<'a> {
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

    /// Writes the setting as a line of a settings file, so that the whole output can be saved as
    /// such a file.
    fn write(&self, show_origin: bool, out: &mut dyn Write) -> io::Result<()> {
        let line = match &self.value {
            Some(value) => format!("{} = {}", self.name, toml_value(value)),
            None => format!("# {}: {}", self.name, self.default_in_words()),
        };
        match self.origin {
            _ if !show_origin => writeln!(out, "{line}"),
            Some(origin) => {
                writeln!(out, "{line:<ORIGIN_COLUMN$}  # {}", one_line(origin.to_string()))
            }
            None => writeln!(out, "{line:<ORIGIN_COLUMN$}  # default"),
        }
    }

    /// The description of the default from the help text, for an option that has no fixed default
    /// value.
    fn default_in_words(&self) -> &str {
        let default = self.help.split_once("[default: ").and_then(|(_, rest)| rest.split_once(']'));
        default.map_or("none", |(default, _)| default)
    }
}

/// Writes `value` as TOML, with quotes if necessary. TOML has the same escapes as JSON.
fn toml_value(value: &str) -> String {
    let is_bare = value.parse::<i64>().is_ok() || value.parse::<bool>().is_ok();
    if is_bare { value.to_owned() } else { Value::from(value).to_string() }
}

fn record(options: &[EffectiveSetting<'_>]) -> Value {
    let settings = Value::from_iter(options.iter().map(|option| (option.name, json!(option))));
    json!({ "v": RECORD_VERSION, "type": "config", "settings": settings })
}
