//! What happens just before the command of a task starts.

use std::ffi::OsString;
use std::io;
use std::path::{self, Path, PathBuf};
use std::sync::Arc;

use tripod_runner::command::Preparation;

use super::freshness::{Claim, TrackedTask};

#[derive(Debug)]
pub(crate) struct TaskPreparation {
    pub(crate) claim: Option<Arc<Claim>>,
    /// The tasks whose outputs the command gets.
    pub(crate) sources: Vec<TrackedTask>,
    /// Whether the command runs in another directory than the run.
    pub(crate) has_directory: bool,
}

impl Preparation for TaskPreparation {
    fn prepare(&self) -> Result<Vec<OsString>, String> {
        self.claim
            .iter()
            .try_for_each(|claim| claim.begin())
            .map_err(|breach| breach.to_string())?;
        self.arguments()
            .map_err(|error| format!("cannot find the outputs of its dependencies: {error}"))
    }
}

impl TaskPreparation {
    fn arguments(&self) -> io::Result<Vec<OsString>> {
        let paths = self.sources.iter().map(TrackedTask::output_paths);
        let paths = paths.collect::<io::Result<Vec<_>>>()?;
        paths.into_iter().flatten().map(|path| Ok(self.argument(path)?.into())).collect()
    }

    fn argument(&self, path: PathBuf) -> io::Result<PathBuf> {
        match path.as_os_str().as_encoded_bytes() {
            // The first would be no path, and the second an option.
            [] | [b'-', ..] if !self.has_directory => Ok(Path::new(".").join(path)),
            _ if self.has_directory => path::absolute(Path::new(".").join(path)),
            _ => Ok(path),
        }
    }
}
