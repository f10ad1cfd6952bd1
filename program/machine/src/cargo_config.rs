//! Reads cargo's limit of jobs from its variable and its configuration files. Cargo ignores that
//! limit when it has a jobserver.

use std::env;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};

use toml::de::{DeTable, DeValue};
use tripod_os::capacity;
use tripod_text::text_file;

use crate::ledger::settings::text_of;

pub const JOBS_VARIABLE: &str = "CARGO_BUILD_JOBS";
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The texts of the configuration files that cargo would read in a directory, in order of
/// precedence.
#[derive(Debug)]
pub struct Configuration(Vec<String>);

impl Configuration {
    pub fn read() -> Self {
        Self::read_in(Path::new("."))
    }

    pub fn read_in(directory: &Path) -> Self {
        let home = env::var_os("CARGO_HOME").map(PathBuf::from);
        let home = home.or_else(|| Some(env::home_dir()?.join(".cargo")));
        let directory = directory.canonicalize().unwrap_or_default();
        let folders = directory.ancestors().map(|folder| folder.join(".cargo")).chain(home);
        let read = |folder: &Path, name| text_file::read(&folder.join(name), FILE_BYTES_MAX).ok();
        let texts = folders
            .filter_map(|folder| read(&folder, "config").or_else(|| read(&folder, "config.toml")));
        Self(texts.collect())
    }

    /// The limit that the user has set. A value that cannot be parsed counts as one job.
    pub fn jobs(&self) -> Option<NonZeroUsize> {
        let text = env::var(JOBS_VARIABLE).ok().or_else(|| self.get(&["build", "jobs"]))?;
        let processors = capacity::processors();
        let jobs = match text.parse::<isize>() {
            Ok(jobs @ 0..) => NonZeroUsize::new(jobs.unsigned_abs()),
            Ok(fewer) => NonZeroUsize::new(processors.get().saturating_add_signed(fewer)),
            Err(_) => (text == "default").then_some(processors),
        };
        Some(jobs.unwrap_or(NonZeroUsize::MIN))
    }

    /// The value with this path of keys; empty if it is a list or a table.
    pub fn get(&self, path: &[&str]) -> Option<String> {
        self.0.iter().find_map(|text| {
            let file = DeValue::Table(DeTable::parse(text).ok()?.into_inner());
            let value =
                path.iter().try_fold(&file, |value, key| Some(value.get(*key)?.get_ref()))?;
            Some(text_of(value).unwrap_or_default())
        })
    }
}
