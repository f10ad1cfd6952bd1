//! Reads the directory of a stopped server for a backup, and makes a new directory from a backup.
//!
//! The format is in `tripod::queue::backup`. The notes of a backup are the tokens, as in
//! `tokens.json`.

use std::path::{Path, PathBuf};
use std::{fs, io};

use tripod::queue::OpenError;
use tripod::queue::backup::Contents;
use tripod::queue::cluster::{Seed, Standing, is_in_member, is_member};
use tripod_os::private;

use crate::access::tokens::{self, TokenError};
use crate::directory::{DirectoryError, check_own, is_in_use};

/// Why a directory cannot be saved or restored.
#[derive(Debug, thiserror::Error)]
pub enum BackupDirectoryError {
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Tokens(#[from] TokenError),
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    #[error("cannot use {path}: {error}")]
    File { path: PathBuf, error: io::Error },
    #[error("{0} has no data of a server")]
    NoData(PathBuf),
    #[error("{0} is in use")]
    InUse(PathBuf),
    #[error("{0} is not empty; move it away, or name a new directory")]
    NotEmpty(PathBuf),
}

/// Reads the tasks and the tokens of a stopped server or member.
pub fn read(directory: &Path) -> Result<(Seed, Vec<u8>), BackupDirectoryError> {
    if matches!(Standing::of(directory), Standing::Empty | Standing::Remains) {
        return Err(BackupDirectoryError::NoData(directory.into()));
    }
    if is_in_use(directory) {
        return Err(BackupDirectoryError::InUse(directory.into()));
    }
    check_own(directory)?;
    let seed = Seed::read(directory)?;
    let tokens = match seed.settings() {
        _ if !is_member(directory) => tokens::export(directory, &[])?,
        [] => tokens::NONE.into(),
        settings => settings.to_vec(),
    };
    Ok((seed, tokens))
}

/// Refuses a directory to which a backup must not be restored.
pub fn check_empty(directory: &Path) -> Result<(), BackupDirectoryError> {
    check_own(directory)?;
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => {
            entries.map_err(|error| BackupDirectoryError::File { path: directory.into(), error })?
        }
    };
    // A new file system has `lost+found`, and a failed restore leaves `log.lock`.
    let mut names = entries.flatten().map(|entry| entry.file_name());
    let is_empty = names.all(|name| name == "lost+found" || name == "log.lock");
    if is_empty && !is_in_member(directory) {
        Ok(())
    } else {
        Err(BackupDirectoryError::NotEmpty(directory.into()))
    }
}

/// Writes a backup to a directory that has passed [`check_empty`].
pub fn restore(contents: Contents, directory: &Path) -> Result<(), BackupDirectoryError> {
    let failed = |error| BackupDirectoryError::File { path: directory.into(), error };
    private::create_folders(directory).map_err(failed)?;
    // The tokens come first, so that the tasks are never unprotected.
    let imported = tokens::import(directory, contents.notes()).map_err(BackupDirectoryError::from);
    let restored = imported.and_then(|()| contents.restore(directory).map_err(failed));
    if restored.is_err() && Standing::of(directory) == Standing::Empty {
        let _ = fs::remove_file(directory.join(tokens::FILE));
    }
    restored
}
