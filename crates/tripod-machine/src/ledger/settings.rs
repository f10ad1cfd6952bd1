//! The settings of the ledger: the table `[share]` of the user's and the machine's file, and variables.
//!
//! The variables count most, then the machine's file, since all its users have to agree. The file of a project has no
//! say about the machine.

use std::env;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use clap::builder::{PossibleValuesParser, TypedValueParser};
use toml::de::{DeTable, DeValue};
use tripod_os::user_dirs;
use tripod_text::text_file::{self, Lines, lookalike};
use tripod_text::units::{Size, parse_jobs, parse_size};

use super::nesting;
use crate::resources::{Name, Request, Resources, UNITS_MAX, Uses};

/// The name of the table.
pub const TABLE: &str = "share";
const MACHINE_FILE: &str = "/etc/tripod/config.toml";
const FILE_BYTES_MAX: u64 = 1 << 20;
const BUDGET_BYTES_MIN: u64 = 1 << 20;
/// The keys with a single value. Each has a variable, such as `TRIPOD_SHARE_DIR`.
const KEYS: [&str; 4] = ["dir", "enabled", "jobs", "mem"];

/// The directory of the ledger.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Place {
    /// That of the user, which exists only while it is used.
    Own(PathBuf),
    /// One from the settings. Whoever may write in it can be a member.
    Given(PathBuf),
}

impl Place {
    pub fn path(&self) -> &Path {
        let (Self::Own(path) | Self::Given(path)) = self;
        path
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Whether the memory and the jobs of this process's commands count. They do not if sharing is switched off, or if
    /// it is a part of another command. Resources are shared in any case.
    pub accounts: bool,
    is_nested: bool,
    pub place: Place,
    pub budget_bytes: Option<u64>,
    pub jobs: Option<NonZeroUsize>,
    pub resources: Resources,
}

impl Default for Settings {
    fn default() -> Self {
        // Not by TMPDIR or XDG_RUNTIME_DIR, which differ between the terminals, services and cron jobs of a user.
        let own = format!("/tmp/tripod-share-{}", tripod_os::process::own_user());
        let (place, resources) = (Place::Own(own.into()), Resources::default());
        Self { accounts: true, is_nested: false, place, budget_bytes: None, jobs: None, resources }
    }
}

impl Settings {
    /// # Errors
    /// The problem, after the file and line or the variable that has it.
    pub fn load() -> Result<Self, String> {
        let mut settings = Self::default();
        let user_file = user_dirs::config().map(|folder| folder.join("config.toml"));
        for path in user_file.into_iter().chain([MACHINE_FILE.into()]).filter(|path| path.exists())
        {
            let text = text_file::read(&path, FILE_BYTES_MAX).map_err(|error| {
                format!(
                    "cannot read {}: {}",
                    path.display(),
                    error.or("make the file readable, or remove it")
                )
            })?;
            settings.read(&text).map_err(|(offset, problem)| {
                format!("{}:{}: {problem}", path.display(), Lines::of(&text).at(offset))
            })?;
        }
        for key in KEYS {
            let variable = format!("TRIPOD_SHARE_{}", key.to_uppercase());
            if let Some(value) = env::var_os(&variable).filter(|value| !value.is_empty()) {
                let value = value.to_str().ok_or_else(|| "it is not UTF-8".to_owned());
                let set = value.and_then(|value| settings.set(key, value));
                set.map_err(|problem| format!("${variable}: {problem}"))?;
            }
        }
        settings.is_nested = nesting::is_nested();
        settings.accounts &= !settings.is_nested;
        Ok(settings)
    }

    /// Checks requests against the resources that there are. A part of a command gets its units from those of the command.
    ///
    /// # Errors
    /// A description of the problem.
    pub fn uses(&self, requests: &[Request]) -> Result<Uses, String> {
        self.resources.uses(requests, self.is_nested)
    }

    /// Applies the text of a file. An error comes with its offset.
    fn read(&mut self, text: &str) -> Result<(), (usize, String)> {
        let file = DeTable::parse(text).map_err(|error| {
            let offset = error.span().map_or(0, |span| span.start);
            let lookalike = lookalike(text, Lines::of(text).at(offset));
            (offset, format!("this is not valid TOML: {}{lookalike}", error.message()))
        })?;
        let Some(DeValue::Table(table)) = file.get_ref().get(TABLE).map(|value| value.get_ref())
        else {
            return Ok(());
        };
        for (key, value) in table {
            if let ("resources", DeValue::Table(resources)) =
                (key.get_ref().as_ref(), value.get_ref())
            {
                for (name, units) in resources {
                    let added = self.add_resource(name.get_ref(), units.get_ref());
                    added.map_err(|problem| (name.span().start, problem))?;
                }
            } else {
                let set = self.set(key.get_ref(), &text_of(value.get_ref()).unwrap_or_default());
                set.map_err(|problem| (key.span().start, problem))?;
            }
        }
        Ok(())
    }

    fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        match key {
            "dir" if Path::new(value).is_absolute() => self.place = Place::Given(value.into()),
            "dir" => return Err(format!("`dir` is {value:?}; write a path that begins with /")),
            "enabled" if ["true", "1"].contains(&value) => self.accounts = true,
            "enabled" if ["false", "0"].contains(&value) => self.accounts = false,
            "enabled" => return Err(format!("`enabled` is {value:?}; write true or false")),
            "jobs" => self.jobs = Some(parse_jobs(value)?),
            "mem" => self.budget_bytes = Some(parse_memory(value)?),
            _ => {
                let keys = KEYS.join(", ");
                return Err(format!(
                    "unknown setting `{key}` in [{TABLE}]; choose one of {keys}, or the table resources"
                ));
            }
        }
        Ok(())
    }

    fn add_resource(&mut self, name: &str, units: &DeValue<'_>) -> Result<(), String> {
        let units: Option<Vec<String>> = match units {
            DeValue::Array(names) => names.iter().map(|name| text_of(name.get_ref())).collect(),
            count => text_of(count)
                .and_then(|count| count.parse::<u8>().ok())
                .map(|count| (0..count).map(|unit| unit.to_string()).collect()),
        };
        let is_valid = |units: &Vec<String>| {
            let is_new = |(at, unit): (usize, &String)| {
                !unit.contains([',', '\0']) && !units[..at].contains(unit)
            };
            units.len() <= UNITS_MAX && units.iter().enumerate().all(is_new)
        };
        let units = units.filter(is_valid).ok_or_else(|| {
            format!("write `{name}` as a number up to {UNITS_MAX}, or as a list of different names without commas")
        })?;
        self.resources.0.insert(Name::parse(name)?, units);
        Ok(())
    }
}

/// Parses a size that is not too small for any command.
///
/// # Errors
/// A description of the problem.
pub fn parse_memory(text: &str) -> Result<u64, String> {
    match parse_size(text)? {
        bytes if bytes < BUDGET_BYTES_MIN => Err(format!(
            "{} is too little; a bare number counts bytes, write for example 512M or 6G",
            Size(bytes)
        )),
        bytes => Ok(bytes),
    }
}

/// A single value as text, as on the command line.
pub fn text_of(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Integer(number) => Some(number.to_string()),
        DeValue::Float(number) => Some(number.to_string()),
        DeValue::Boolean(is_on) => Some(is_on.to_string()),
        _ => None,
    }
}

/// It lists the priorities in the help and in its errors.
pub fn priority_parser() -> impl TypedValueParser<Value = tripod_model::Priority> {
    PossibleValuesParser::new(tripod_model::Priority::ALL.map(tripod_model::Priority::as_str))
        .try_map(|name| name.parse::<tripod_model::Priority>())
}
