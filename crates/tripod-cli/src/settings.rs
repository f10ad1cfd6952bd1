//! The user's own defaults: from the environment, from `tripod.toml`, and from the user's settings
//! file.
//!
//! Each setting is converted to its flag and inserted before the flags of the command line. If a
//! flag occurs twice, the last one counts. So names, values and defaults are defined once, in
//! `map`. Options under [`HEADING`] can be set.

use std::env;
use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, Command};
use serde::Serialize;
use tripod_machine::ledger::settings::TABLE;
use tripod_os::{private, user_dirs};
use tripod_text::printable;
use tripod_text::text_file::TextFileError;

mod file;

/// The heading in the help for the options that can be settings.
pub(crate) const HEADING: &str = "Configurable options (see `tripod config --help`)";

const PROJECT_FILE: &str = "tripod.toml";

/// The prefix of the environment variables for settings.
const PREFIX: &str = "TRIPOD_";
/// Variables with the same prefix that are not settings.
const OTHER_VARIABLES: [&str; 8] = [
    "TRIPOD_BROWSER",
    "TRIPOD_KEYS",
    "TRIPOD_LOG",
    "TRIPOD_TASK",
    "TRIPOD_THREADS",
    "TRIPOD_TOKEN",
    "TRIPOD_URL",
    "TRIPOD_WITHIN",
];
const LEDGER_PREFIXES: [&str; 2] = ["TRIPOD_SHARE", "TRIPOD_USING_"];

/// A value for an option from a file or the environment.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Setting {
    /// The name of the flag, without dashes.
    pub(crate) name: String,
    pub(crate) value: OsString,
    pub(crate) origin: SettingOrigin,
}

/// Where a setting was made.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub(crate) enum SettingOrigin {
    Variable { variable: String },
    File { file: PathBuf, line: usize },
}

impl fmt::Display for SettingOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Variable { variable } => write!(f, "${variable}"),
            Self::File { file, line } => write!(f, "{}:{line}", file.display()),
        }
    }
}

/// Why the settings cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SettingsError {
    #[error("cannot read {path}: {}", error.with_remedy("make the file readable, or remove it"))]
    Read { path: PathBuf, error: TextFileError },
    #[error("{origin}: {problem}")]
    Bad { origin: SettingOrigin, problem: SettingProblem },
}

/// The problem with one setting, or with one line of a settings file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SettingProblem {
    #[error("this is not valid TOML: {0}")]
    Toml(String),
    #[error(
        "[{TABLE}] is about the machine, not a project; move it to ~/.config/tripod/config.toml"
    )]
    MachineTable,
    #[error("`{0}` is not a single value; write for example mem = \"2G\" or quiet = true")]
    NotSingle(String),
    #[error("`{name}` is {value:?}; write true or false")]
    NotSwitch { name: String, value: OsString },
    #[error("unknown setting `{name}`; did you mean `{nearest}`?")]
    Misspelt { name: String, nearest: String },
    #[error("unknown setting `{name}`; choose one of {}", known.join(", "))]
    Unknown { name: String, known: Vec<String> },
    /// clap has refused the value, with this message.
    #[error("{0}")]
    Value(String),
}

/// Adds a `--no-...` flag to each switch that can be a setting, and lets a later flag override an
/// earlier one.
pub(crate) fn can_be_overridden(options: Command) -> Command {
    let opposite = |switch: &Arg| {
        let name = format!("no-{}", name_of(switch));
        let opposite = Arg::new(name.clone()).long(name).action(ArgAction::SetTrue);
        opposite.overrides_with(switch.get_id()).hide(true)
    };
    let is_new = |new: &Arg| options.get_arguments().all(|arg| arg.get_long() != new.get_long());
    let opposites: Vec<Arg> =
        settable(&options).filter(|arg| is_switch(arg)).map(opposite).filter(is_new).collect();
    options.args(opposites).args_override_self(true)
}

/// The options among `options` that can be settings.
pub(crate) fn settable(options: &Command) -> impl Iterator<Item = &Arg> {
    options.get_arguments().filter(|arg| arg.get_help_heading() == Some(HEADING))
}

pub(crate) fn name_of(arg: &Arg) -> &str {
    arg.get_long().expect("each settable option has a long name")
}

fn is_switch(arg: &Arg) -> bool {
    matches!(arg.get_action(), ArgAction::SetTrue)
}

/// Reads all settings, in ascending precedence. [`flags`] checks them.
pub(crate) fn load(options: &Command) -> Result<Vec<Setting>, SettingsError> {
    let mut settings = Vec::new();
    for (path, is_user_file) in [(user_file(), true), (project_file(), false)] {
        if let Some(path) = path {
            settings.extend(file::read(&path, is_user_file)?);
        }
    }
    settings.extend(settable(options).filter_map(from_environment));
    Ok(settings)
}

fn variable(name: &str) -> String {
    format!("{PREFIX}{}", name.to_uppercase().replace('-', "_"))
}

fn from_environment(arg: &Arg) -> Option<Setting> {
    let name = name_of(arg).to_owned();
    let variable = variable(&name);
    let value = env::var_os(&variable).filter(|value| !value.is_empty())?;
    Some(Setting { name, value, origin: SettingOrigin::Variable { variable } })
}

/// Warnings about variables that look like misspelt settings, such as `TRIPOD_MEMORY`. Other
/// variables may belong to other programs.
pub(crate) fn misspelt(options: &Command) -> Vec<String> {
    const SIMILARITY_MIN: f64 = 0.8;
    let known: Vec<String> = settable(options).map(|arg| variable(name_of(arg))).collect();
    let given = env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    let unknown = given.filter(|name| {
        let is_of_ledger = LEDGER_PREFIXES.iter().any(|prefix| name.starts_with(prefix));
        name.starts_with(PREFIX)
            && !is_of_ledger
            && !known.contains(name)
            && !OTHER_VARIABLES.contains(&name.as_str())
    });
    let similarity = |name: &str, known: &str| {
        strsim::jaro_winkler(&name[PREFIX.len()..], &known[PREFIX.len()..])
    };
    let warnings = unknown.filter_map(|name| {
        let nearest = known.iter().map(|known| (similarity(&name, known), known));
        let (similarity, nearest) = nearest.max_by(|one, other| one.0.total_cmp(&other.0))?;
        (similarity >= SIMILARITY_MIN)
            .then(|| format!("unknown setting {name}; did you mean {nearest}?"))
    });
    warnings.collect()
}

/// The files that [`load`] reads.
pub(crate) fn files() -> impl Iterator<Item = PathBuf> {
    [user_file(), project_file()].into_iter().flatten()
}

/// The settings file in the working directory or its nearest ancestor.
fn project_file() -> Option<PathBuf> {
    let folder = env::current_dir().ok()?;
    let mut paths = folder.ancestors().map(|folder| folder.join(PROJECT_FILE));
    // Below `/tmp`, any user could create settings for others.
    paths.find(|path| path.is_file() && !private::is_planted(path))
}

fn user_file() -> Option<PathBuf> {
    Some(user_dirs::config()?.join("config.toml")).filter(|path| path.exists())
}

/// Converts the settings to flags, in their order.
///
/// # Errors
/// [`SettingsError::Bad`] for the first setting with an unknown name or an invalid value.
pub(crate) fn flags(
    options: &Command,
    settings: &[Setting],
) -> Result<Vec<OsString>, SettingsError> {
    let to_flag = |setting: &Setting| {
        flag(options, setting)
            .map_err(|problem| SettingsError::Bad { origin: setting.origin.clone(), problem })
    };
    settings.iter().map(to_flag).collect()
}

fn flag(
    options: &Command,
    Setting { name, value, .. }: &Setting,
) -> Result<OsString, SettingProblem> {
    let switch = settable(options).find(|arg| name_of(arg) == name && is_switch(arg));
    if switch.is_some() {
        return match value.to_str() {
            Some("true" | "1") => Ok(format!("--{name}").into()),
            Some("false" | "0") => Ok(format!("--no-{name}").into()),
            _ => Err(SettingProblem::NotSwitch { name: name.clone(), value: value.clone() }),
        };
    }
    let mut flag = OsString::from(format!("--{name}="));
    flag.push(value);
    // clap checks the name and the value.
    let parser = Command::new("").no_binary_name(true).disable_help_flag(true);
    let parsed = parser.args(settable(options).cloned()).try_get_matches_from([&flag]);
    parsed.map(|_| flag).map_err(|error| problem(options, name, &printable::usage_error(error)))
}

/// Converts clap's error about a flag to one about a setting.
fn problem(options: &Command, name: &str, error: &clap::Error) -> SettingProblem {
    if error.kind() != ErrorKind::UnknownArgument {
        let text = error.to_string();
        let what = text.split("\n\n").next().unwrap_or_default();
        return SettingProblem::Value(
            what.trim_start_matches("error: ").trim_end().replace("\n ", ""),
        );
    }
    let name = name.to_owned();
    match error.get(ContextKind::SuggestedArg) {
        Some(ContextValue::String(nearest)) => {
            SettingProblem::Misspelt { name, nearest: nearest.trim_matches('-').to_owned() }
        }
        _ => SettingProblem::Unknown {
            name,
            known: settable(options).map(|arg| name_of(arg).to_owned()).collect(),
        },
    }
}
