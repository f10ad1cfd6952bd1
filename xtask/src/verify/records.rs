//! The folder `target/verify`: the output of each check, and the state of the tree on which the
//! check has passed.
//!
//! A record includes the check's command, so fuzzing for 10 seconds does not count as having fuzzed
//! for a minute.

use std::path::PathBuf;
use std::{fs, io};

use super::checks::Check;
use crate::error::TaskError;

/// The folder that has three files for each check: its log, its skipped tests, and a mark that says
/// on which state of the tree it has passed.
#[derive(Debug)]
pub(super) struct Records(PathBuf);

impl Records {
    /// # Errors
    /// If the folder cannot be made.
    pub(super) fn open(folder: PathBuf) -> Result<Self, TaskError> {
        fs::create_dir_all(&folder)
            .map_err(|source| TaskError::Write { path: folder.clone(), source })?;
        Ok(Self(folder))
    }

    /// Where the output of a check goes.
    pub(super) fn log(&self, check: &Check) -> PathBuf {
        self.0.join(format!("{}.log", check.name))
    }

    /// Where the tests of a check say what they lack.
    pub(super) fn skips(&self, check: &Check) -> PathBuf {
        self.0.join(format!("{}.skips", check.name))
    }

    /// Whether the check has already passed on this `state` of the tree.
    pub(super) fn has_held(&self, check: &Check, state: Option<&str>) -> bool {
        let held = fs::read_to_string(self.mark(check));
        state.is_some_and(|state| held.is_ok_and(|held| held == text(check, state)))
    }

    /// Records that the check has passed on this `state` of the tree. `None` erases the record.
    ///
    /// # Errors
    /// If the record cannot be written.
    pub(super) fn note(&self, check: &Check, state: Option<&str>) -> io::Result<()> {
        fs::write(self.mark(check), state.map(|state| text(check, state)).unwrap_or_default())
    }

    fn mark(&self, check: &Check) -> PathBuf {
        self.0.join(format!("{}.held", check.name))
    }
}

fn text(check: &Check, state: &str) -> String {
    format!("{state}\n{check}\n")
}
