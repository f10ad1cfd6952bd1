//! The settings of the ledger: the table `[share]` of the user's and the machine's file, and
//! variables.
//!
//! Environment variables take precedence. The machine's file comes next, since all users of the
//! machine have to agree. A project's file cannot change these settings.

use std::env;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use clap::builder::{PossibleValuesParser, TypedValueParser};
use toml::de::{DeTable, DeValue};
use tripod_os::user_dirs;
use tripod_text::text_file::{self, Lines, TextFileError, lookalike};
use tripod_text::units::{JobsError, SizeError, parse_jobs, parse_size};

use super::nesting;
use crate::allocation;
use crate::resources::{
    CUDA, Name, ResourceError, ResourceRequest, Resources, UNITS_MAX, Use, Uses,
};

/// The name of the table.
pub const TABLE: &str = "share";
const MACHINE_FILE: &str = "/etc/tripod/config.toml";
const MIRROR_PARENT: &str = "/dev/shm";
const FILE_BYTES_MAX: u64 = 1 << 20;
const BUDGET_BYTES_MIN: u64 = 1 << 20;
/// The keys with a single value. Each has a variable, such as `TRIPOD_SHARE_DIR`.
const KEYS: [&str; 6] = ["cgroups", "dir", "enabled", "jobs", "mem", "threads"];

/// Why the settings cannot be used, and where.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    #[error("cannot read {}: {}", path.display(), error.with_remedy("make the file readable, or remove it"))]
    Unreadable { path: PathBuf, error: TextFileError },
    #[error("{}:{line}: {error}", path.display())]
    InFile { path: PathBuf, line: usize, error: InvalidSetting },
    #[error("${name}: {error}")]
    InVariable { name: String, error: InvalidSetting },
}

/// What is wrong with one setting.
#[derive(Debug, thiserror::Error)]
pub enum InvalidSetting {
    #[error("this is not valid TOML: {0}")]
    Toml(String),
    #[error("it is not UTF-8")]
    NotUtf8,
    #[error("unknown setting `{0}` in [{TABLE}]; choose one of {keys}, or the table resources", keys = KEYS.join(", "))]
    UnknownKey(String),
    #[error("`dir` is {0:?}; write a path that begins with /")]
    RelativeDirectory(String),
    #[error("`{0}` is {1:?}; write true or false")]
    NoBoolean(String, String),
    #[error(
        "write `{0}` as a number up to {UNITS_MAX}, or as a list of different names without commas"
    )]
    Units(String),
    #[error(transparent)]
    Jobs(#[from] JobsError),
    #[error(transparent)]
    Size(#[from] SizeError),
    #[error(transparent)]
    Resource(#[from] ResourceError),
}

/// The directory of the ledger.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Directory {
    /// The user's own directory, which exists only while it is used.
    Own(PathBuf),
    /// A directory from the settings. Any user who may write in it can be a member.
    Given(PathBuf),
    /// The directory for the runs within one command. It is private, and is inside the directory of
    /// that command's ledger.
    Nested(PathBuf),
}

impl Directory {
    pub fn path(&self) -> &Path {
        let (Self::Own(path) | Self::Given(path) | Self::Nested(path)) = self;
        path
    }

    /// The directory of the [mirror](super::mirror), which only the user's own directory has.
    pub(super) fn mirror(&self) -> Option<Self> {
        if tripod_os::portable::is_selected() {
            return None;
        }
        let Self::Own(path) = self else { return None };
        Some(Self::Own(Path::new(MIRROR_PARENT).join(path.file_name()?).with_extension("mirror")))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Whether the memory and the jobs of this process's commands count in the ledger. They do not
    /// count if sharing is switched off, if this process is a part of another command, or if
    /// `tripod share` runs a mere query such as `cargo --version`. Resources are shared in any
    /// case.
    pub accounts: bool,
    /// Whether memory and jobs are shared at all.
    pub is_enabled: bool,
    is_nested: bool,
    /// The resources that the enclosing commands hold. Filled only if no environment variable says
    /// that this process is nested.
    enclosing: Vec<Use>,
    pub directory: Directory,
    pub budget_bytes: Option<u64>,
    pub jobs: Option<NonZeroUsize>,
    /// Whether `share` tells programs such as OpenMP their share of the processors.
    pub limits_threads: bool,
    pub resources: Resources,
    /// Whether commands get control groups where the system allows them.
    pub uses_cgroups: bool,
}

impl Default for Settings {
    fn default() -> Self {
        // The path does not use TMPDIR or XDG_RUNTIME_DIR, which differ between the terminals,
        // services and cron jobs of a user.
        let own = format!("/tmp/tripod-share-{}", tripod_os::process::own_user());
        let directory = Directory::Own(own.into());
        let resources = Resources::default();
        Self {
            accounts: true,
            is_enabled: true,
            is_nested: false,
            enclosing: Vec::new(),
            directory,
            budget_bytes: None,
            jobs: None,
            limits_threads: false,
            uses_cgroups: true,
            resources,
        }
    }
}

impl Settings {
    pub fn load() -> Result<Self, SettingsError> {
        let mut settings = Self::default();
        let user_file = user_dirs::config().map(|folder| folder.join("config.toml"));
        for path in user_file.into_iter().chain([MACHINE_FILE.into()]).filter(|path| path.exists())
        {
            let text = match text_file::read(&path, FILE_BYTES_MAX) {
                Ok(text) => text,
                Err(error) => return Err(SettingsError::Unreadable { path, error }),
            };
            settings.read(&text).map_err(|(offset, error)| SettingsError::InFile {
                path,
                line: Lines::of(&text).at(offset),
                error,
            })?;
        }
        for key in KEYS {
            let name = format!("TRIPOD_SHARE_{}", key.to_uppercase());
            if let Some(value) = env::var_os(&name).filter(|value| !value.is_empty()) {
                let set = value
                    .to_str()
                    .ok_or(InvalidSetting::NotUtf8)
                    .and_then(|value| settings.set(key, value));
                set.map_err(|error| SettingsError::InVariable { name, error })?;
            }
        }
        if let Some((numbers, names)) = allocation::gpus().zip(env::var(CUDA).ok()) {
            settings.resources.adopt_gpus(numbers, &names);
        }
        settings.is_nested = nesting::is_nested_by_variable();
        if !settings.is_nested {
            let enclosing = nesting::enclosing(&settings.directory);
            settings.is_nested = !enclosing.is_empty();
            settings.enclosing = enclosing.iter().flat_map(|it| it.uses.iter()).copied().collect();
        }
        settings.accounts = settings.is_enabled && !settings.is_nested;
        Ok(settings)
    }

    /// The settings with which the runs within the enclosing command share its budget; `None` if
    /// there is no enclosing command.
    pub fn of_nested_runs(&self) -> Option<Self> {
        let directory = (self.is_enabled && self.is_nested)
            .then(|| nesting::directory_of_runs(&self.directory))??;
        Some(Self { accounts: true, directory, ..self.clone() })
    }

    /// The settings of a process that has outlived the command around it, as a daemon does; `None`
    /// if the process is not nested, or is still enclosed.
    pub fn after_enclosing_command(&self) -> Option<Self> {
        let has_left = self.is_enabled
            && self.is_nested
            && !nesting::is_nested_by_variable()
            && nesting::enclosing(&self.directory).is_empty();
        has_left.then(|| Self { accounts: true, is_nested: false, ..self.clone() })
    }

    /// Checks requests against the available resources. A nested command chooses among the units
    /// that its parent holds.
    pub fn uses(&self, requests: &[ResourceRequest]) -> Result<Uses, ResourceError> {
        let chooses_gpu =
            requests.iter().any(|it| it.gpus().is_some()) && env::var_os(CUDA).is_none();
        if chooses_gpu && allocation::lacks_gpus_of_node() {
            return Err(ResourceError::NoGpuInJob);
        }
        let mut uses = self.resources.uses(requests, self.is_nested)?;
        for used in uses.0.iter_mut().filter(|used| used.depth == 0) {
            let outer = || self.enclosing.iter().filter(|outer| outer.name == used.name);
            let Some(depth) = outer().map(|outer| outer.depth).max() else { continue };
            let nearest = outer().filter(|outer| outer.depth == depth);
            let pool = nearest.fold(0, |pool, outer| pool | outer.units) & used.pool;
            let name = used.name;
            let count = used.count;
            let units = pool.count_ones();
            if u32::from(count) > units {
                let limited_by = "the command around this one has";
                return Err(ResourceError::TooFew { name, count, limited_by, units });
            }
            (used.depth, used.pool) = (depth.saturating_add(1), pool);
        }
        Ok(uses)
    }

    /// Applies the text of a file. An error comes with its offset.
    fn read(&mut self, text: &str) -> Result<(), (usize, InvalidSetting)> {
        let file = DeTable::parse(text).map_err(|error| {
            let offset = error.span().map_or(0, |span| span.start);
            let lookalike = lookalike(text, Lines::of(text).at(offset));
            (offset, InvalidSetting::Toml(format!("{}{lookalike}", error.message())))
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

    fn set(&mut self, key: &str, value: &str) -> Result<(), InvalidSetting> {
        let boolean = || match value {
            "true" | "1" => Ok(true),
            "false" | "0" => Ok(false),
            _ => Err(InvalidSetting::NoBoolean(key.to_owned(), value.to_owned())),
        };
        match key {
            "dir" if Path::new(value).is_absolute() => {
                self.directory = Directory::Given(value.into())
            }
            "dir" => return Err(InvalidSetting::RelativeDirectory(value.to_owned())),
            "cgroups" => self.uses_cgroups = boolean()?,
            "enabled" => self.is_enabled = boolean()?,
            "threads" => self.limits_threads = boolean()?,
            "jobs" => self.jobs = Some(parse_jobs(value)?),
            "mem" => self.budget_bytes = Some(parse_memory(value)?),
            _ => return Err(InvalidSetting::UnknownKey(key.to_owned())),
        }
        Ok(())
    }

    fn add_resource(&mut self, name: &str, units: &DeValue<'_>) -> Result<(), InvalidSetting> {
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
        let units = units.filter(is_valid).ok_or_else(|| InvalidSetting::Units(name.to_owned()))?;
        self.resources.0.insert(Name::parse(name)?, units);
        Ok(())
    }
}

/// Parses an amount of memory, and rejects an amount that is too small for any command.
pub fn parse_memory(text: &str) -> Result<u64, SizeError> {
    let bytes = parse_size(text)?;
    if bytes < BUDGET_BYTES_MIN { Err(SizeError::TooSmall(bytes)) } else { Ok(bytes) }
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

/// Parses a priority, and lists the priorities in the help and in its errors.
pub fn priority_parser() -> impl TypedValueParser<Value = tripod_model::Priority> {
    PossibleValuesParser::new(tripod_model::Priority::ALL.map(tripod_model::Priority::as_str))
        .try_map(|name| name.parse::<tripod_model::Priority>())
}
