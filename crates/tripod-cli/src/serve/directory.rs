//! Checks that the directory of a server is the one that is meant, and makes it private: it contains payloads, values and hashes of tokens.
//!
//! New files are created private. This file handles directories that other users can still access,
//! such as copies, or those of older versions.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use clap::ValueEnum;
use rustix::fs::{Mode, OFlags, openat};
use tripod::queue::cluster::{FOLDER, Standing, is_member, restore_mark};
use tripod_os::private;

use super::commands::output_log;
use super::{OUTPUT, tokens};
use crate::cluster::MemberError;
use crate::cluster::identity::Identity;

/// What a directory must have before its server starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Requirement {
    /// The tasks of a single server or of a member
    Data,
    /// A member of a cluster
    Member,
}

/// Refuses a directory that lacks what is required, or a member that would otherwise start as something else.
pub(super) fn check(
    directory: &Path,
    required: Option<Requirement>,
    joins: bool,
) -> Result<(), MemberError> {
    let refuse = |what| Err(MemberError::of(directory, what));
    match (Standing::of(directory), required) {
        (Standing::Member, _) | (Standing::Single, Some(Requirement::Data)) => Ok(()),
        (Standing::Unmarked, _) => {
            Identity::read(directory)?;
            if joins || required == Some(Requirement::Member) {
                return Ok(restore_mark(directory)?);
            }
            refuse(
                "belongs to a member of a cluster, but the file that marks it as one is damaged or gone; start it \
                 with `--require member`, which restores that file",
            )
        }
        (_, Some(Requirement::Member)) => {
            refuse("is not a member of a cluster, which --require asks for; is its volume mounted?")
        }
        (_, Some(Requirement::Data)) => {
            refuse("has no data of a server, which --require asks for; is its volume mounted?")
        }
        (_, None) => Ok(()),
    }
}

/// The previous access of other users to the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Closed {
    /// They had none, or the directory does not exist yet.
    Already,
    /// They had access, which was removed.
    Now,
    /// They can still list it, because it contains other files or belongs to another user.
    FilesOnly,
}

/// Removes the access of other users to a directory and to the server's files in it.
///
/// # Errors
/// If the directory cannot be read.
pub(crate) fn close(directory: &Path) -> io::Result<Closed> {
    let folder = match File::open(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Closed::Already),
        folder => folder?,
    };
    if !private::is_open_to_others(&folder.metadata()?) {
        return Ok(Closed::Already);
    }
    let mut has_other_things = false;
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name();
        match name.to_str() {
            Some(OUTPUT) => close_outputs(&folder)?,
            Some(FOLDER) if is_member(directory) => {
                private::close_to_others(&open_within(&folder, FOLDER, OFlags::DIRECTORY)?)?;
            }
            Some(name) if is_server_file(name) => close_file(&folder, name)?,
            _ => has_other_things = true,
        }
    }
    if !has_other_things {
        private::close_to_others(&folder)?;
    }
    match private::is_open_to_others(&folder.metadata()?) {
        true => Ok(Closed::FilesOnly),
        false => Ok(Closed::Now),
    }
}

/// Whether this is the name of a server's file.
fn is_server_file(name: &str) -> bool {
    let begins = ["log-", "spare-", "snapshot-", "log.lock", tokens::FILE, ".tmp"];
    begins.iter().any(|begin| name.starts_with(begin))
}

fn close_outputs(folder: &File) -> io::Result<()> {
    // Skip a link, for example to a larger disk; its owner is responsible for the target.
    let Ok(outputs) = open_within(folder, OUTPUT, OFlags::DIRECTORY) else { return Ok(()) };
    for entry in fs::read_dir(private::path_of(&outputs))? {
        let name = entry?.file_name();
        if let Some(name) = name.to_str().filter(|name| output_log::task_of(name).is_some()) {
            close_file(&outputs, name)?;
        }
    }
    private::close_to_others(&outputs).map(drop)
}

fn close_file(folder: &File, name: &str) -> io::Result<()> {
    match open_within(folder, name, OFlags::empty()) {
        Ok(file) if file.metadata()?.is_file() => private::close_to_others(&file).map(drop),
        // Skip links and pipes, which the server has not created, and files that were removed.
        _ => Ok(()),
    }
}

fn open_within(folder: &File, name: &str, kind: OFlags) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC | kind;
    Ok(openat(folder, name, flags, Mode::empty())?.into())
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

    use super::*;

    /// A directory that was created with a umask of 022, with the additional file `more`.
    fn open_directory(more: &str) -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        fs::create_dir(at(OUTPUT)).unwrap();
        for name in ["log-1.tql", "tokens.json", "output/1.1.log", more] {
            fs::write(at(name), "").unwrap();
            fs::set_permissions(at(name), Permissions::from_mode(0o644)).unwrap();
        }
        for folder in [at(OUTPUT), at("")] {
            fs::set_permissions(folder, Permissions::from_mode(0o755)).unwrap();
        }
        directory
    }

    fn mode(directory: &tempfile::TempDir, name: &str) -> u32 {
        directory.path().join(name).metadata().unwrap().mode() & 0o777
    }

    #[test]
    fn a_server_directory_becomes_private() {
        let directory = open_directory("log.lock");
        assert_eq!(close(directory.path()).unwrap(), Closed::Now);
        for name in ["log-1.tql", "tokens.json", "output/1.1.log", "log.lock"] {
            assert_eq!(mode(&directory, name), 0o600, "{name}");
        }
        assert_eq!((mode(&directory, ""), mode(&directory, OUTPUT)), (0o700, 0o700));
        assert_eq!(close(directory.path()).unwrap(), Closed::Already);
        assert_eq!(close(&directory.path().join("none")).unwrap(), Closed::Already);
    }

    #[test]
    fn a_directory_with_other_files_stays_open() {
        let directory = open_directory("notes.txt");
        let elsewhere = open_directory("log.lock");
        symlink(elsewhere.path().join("log.lock"), directory.path().join("log-2.tql")).unwrap();
        assert_eq!(close(directory.path()).unwrap(), Closed::FilesOnly);
        assert_eq!((mode(&directory, ""), mode(&directory, "notes.txt")), (0o755, 0o644));
        assert_eq!((mode(&directory, "log-1.tql"), mode(&directory, OUTPUT)), (0o600, 0o700));
        assert_eq!(mode(&elsewhere, "log.lock"), 0o644);
    }
}
