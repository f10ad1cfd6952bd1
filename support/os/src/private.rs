//! Checks which access other users have to files and directories, and creates private directories.
//!
//! A path does not identify an owner: in a shared directory, any user can create a file or link
//! with the name that we expect. So files are checked through open handles, which other users
//! cannot replace.

use std::fs::{DirBuilder, File, Metadata, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::OFlags;
use rustix::io::Errno;

use crate::replace::{Durability, replace_file};

/// The access rights of group and others.
const OTHERS_ALL: u32 = 0o077;
const OTHERS_WRITE: u32 = 0o022;
/// The mode of a shared directory: every user can create files, but remove only their own.
const STICKY_SHARED: u32 = 0o1002;

/// The mode of new private files.
pub const FILE_MODE: u32 = 0o600;
pub const FOLDER_MODE: u32 = 0o700;

/// Whether a file belongs to the user of this process.
pub fn is_own(metadata: &Metadata) -> bool {
    metadata.uid() == rustix::process::geteuid().as_raw()
}

/// Whether users other than the owner and root have any access to a file or directory, according to
/// its mode.
pub fn is_open_to_others(metadata: &Metadata) -> bool {
    metadata.mode() & OTHERS_ALL != 0
}

/// Whether users other than this one and root can change a file.
pub fn others_can_write(metadata: &Metadata) -> bool {
    metadata.mode() & OTHERS_WRITE != 0 || !(is_own(metadata) || metadata.uid() == 0)
}

/// Whether every user can change a file. It is false for all but regular files, since pipes and
/// devices only pass data on.
pub fn everybody_can_write(metadata: &Metadata) -> bool {
    metadata.is_file() && metadata.mode() & 0o002 != 0
}

/// Whether another user may have created `path` or one of its parents in a shared directory such as
/// `/tmp`.
pub fn is_planted(path: &Path) -> bool {
    let is_foreign =
        |place: &Path| place.metadata().is_ok_and(|found| !is_own(&found) && found.uid() != 0);
    let is_for_all = |folder: &Path| {
        folder.metadata().is_ok_and(|folder| folder.mode() & STICKY_SHARED == STICKY_SHARED)
    };
    path.canonicalize().is_ok_and(|path| {
        path.ancestors().any(|place| is_foreign(place) && place.parent().is_some_and(is_for_all))
    })
}

/// Whether files that we create in `folder` belong to `owner`: some file systems, such as NFS with
/// `all_squash`, give all files to one user.
fn new_files_belong_to(folder: &Path, owner: u32) -> bool {
    let made = tempfile::tempfile_in(folder).and_then(|file| file.metadata());
    made.is_ok_and(|made| made.uid() == owner)
}

/// Why a directory is not used.
#[derive(Debug, thiserror::Error)]
pub enum NotPrivate {
    #[error("{path} is a link or a file, possibly created by another user")]
    NoFolder { path: PathBuf },
    #[error("{path} belongs to another user")]
    Foreign { path: PathBuf },
    #[error("other users can write to {path}, and its permissions cannot be changed")]
    Writable { path: PathBuf },
    #[error("cannot use {path}: {error}")]
    System { path: PathBuf, error: io::Error },
}

/// A directory that only its owner can use.
#[derive(Debug)]
pub struct PrivateFolder {
    /// Refers to the same directory, even if its path changes.
    pub handle: File,
    /// Whether other users had access to the directory before it was opened.
    pub was_open: bool,
}

impl PrivateFolder {
    /// Opens the directory at `path`, or creates it; its parent must exist.
    ///
    /// If it belongs to this user, access by others is removed.
    ///
    /// # Errors
    /// [`NotPrivate`] if it is a link, or another user can change its contents.
    pub fn open(path: &Path) -> Result<Self, NotPrivate> {
        let system = |error| NotPrivate::System { path: path.to_owned(), error };
        match DirBuilder::new().mode(FOLDER_MODE).create(path) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(system(error)),
            _ => Self::open_existing(path),
        }
    }

    /// Like [`open`](Self::open), but does not create the directory.
    pub fn open_existing(path: &Path) -> Result<Self, NotPrivate> {
        let system = |error| NotPrivate::System { path: path.to_owned(), error };
        let handle = match open_folder(path) {
            Err(error) if is_link_or_file(&error) => {
                Err(NotPrivate::NoFolder { path: path.into() })
            }
            handle => handle.map_err(system),
        }?;
        let metadata = handle.metadata().map_err(system)?;
        if !is_own(&metadata) && !new_files_belong_to(&path_of(&handle), metadata.uid()) {
            return Err(NotPrivate::Foreign { path: path.to_owned() });
        }
        let was_open = close_to_others(&handle).map_err(system)?;
        if was_open && others_can_write(&handle.metadata().map_err(system)?) {
            return Err(NotPrivate::Writable { path: path.to_owned() });
        }
        Ok(Self { handle, was_open })
    }
}

/// Removes the access of other users to a file or directory of this user, and returns whether they
/// had any. Files of other users stay unchanged.
pub fn close_to_others(file: &File) -> io::Result<bool> {
    let metadata = file.metadata()?;
    if !is_own(&metadata) || !is_open_to_others(&metadata) {
        return Ok(false);
    }
    // A file system without permissions, as on a memory stick, refuses or ignores this.
    let _ = file.set_permissions(Permissions::from_mode(metadata.mode() & 0o7700));
    Ok(true)
}

/// A path to an open directory, file or named pipe. The path stays valid if that is renamed or
/// replaced; outside Linux, only if that happens before this call.
pub fn path_of(folder: &File) -> PathBuf {
    on_linux!(return link_in_proc(folder));
    let identity = |file: io::Result<Metadata>| file.ok().map(|file| (file.dev(), file.ino()));
    let is_same = |path: &PathBuf| identity(path.symlink_metadata()) == identity(folder.metadata());
    // If the directory cannot be found, return a path under which nothing can be found or created,
    // as in a removed directory.
    last_path(folder).ok().filter(is_same).unwrap_or_else(|| "/dev/fd/removed".into())
}

/// The last path that the system knows for an open file.
pub(crate) fn last_path(file: &File) -> io::Result<PathBuf> {
    cfg_select! {
        target_os = "macos" => Ok(rustix::fs::getpath(file)?.into_string().map_err(io::Error::other)?.into()),
        target_os = "freebsd" => cached_path(file),
        _ => std::fs::read_link(link_in_proc(file)),
    }
}

#[cfg(target_os = "linux")]
fn link_in_proc(file: &impl std::os::fd::AsRawFd) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// The path of an open file, by `F_KINFO` in fcntl(2). That finds any directory, but other files
/// only while their names are cached.
#[cfg(target_os = "freebsd")]
#[allow(unsafe_code, reason = "`rustix` lacks this command")]
fn cached_path(file: &impl std::os::fd::AsRawFd) -> io::Result<PathBuf> {
    use std::ffi::{CStr, OsStr};
    use std::os::unix::ffi::OsStrExt;
    // SAFETY: all zeroes is a valid value of this plain C struct.
    let mut info: libc::kinfo_file = unsafe { std::mem::zeroed() };
    info.kf_structsize = size_of_val(&info) as _;
    // SAFETY: the call writes at most that many bytes.
    if unsafe { libc::fcntl(file.as_raw_fd(), libc::F_KINFO, &raw mut info) } != 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the kernel ends the path with a NUL.
    match unsafe { CStr::from_ptr(info.kf_path.as_ptr()) }.to_bytes() {
        [] => Err(io::ErrorKind::NotFound.into()),
        path => Ok(OsStr::from_bytes(path).into()),
    }
}

/// Creates a private directory and its missing parents.
pub fn create_folders(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(FOLDER_MODE).create(path)
}

/// Opens a file in a directory where other users may have created files. It refuses links and files
/// of other users. A file that `options` create is private.
///
/// # Errors
/// Besides those of the system, [`PermissionDenied`](io::ErrorKind::PermissionDenied) if it belongs
/// to another user.
pub fn open_own(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    // Opening a pipe would otherwise wait for its other end.
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK;
    let refuse = |reason| Err(io::Error::new(io::ErrorKind::PermissionDenied, reason));
    let file = match options.mode(FILE_MODE).custom_flags(flags.bits().cast_signed()).open(path) {
        Err(error) if is_link_or_file(&error) => return refuse("it is a link"),
        file => file?,
    };
    let metadata = file.metadata()?;
    let folder = path.parent().unwrap_or(path);
    let is_ours = is_own(&metadata) || new_files_belong_to(folder, metadata.uid());
    if !metadata.is_file() || !is_ours {
        return refuse("it is not a file of this user");
    }
    Ok(file)
}

/// Makes a file that has never had a name private, and gives it the name `path`.
///
/// # Errors
/// If `path` exists or is on another mount, or if the file was not created with `O_TMPFILE`, which
/// only Linux has.
#[cfg_attr(not(target_os = "linux"), allow(unused_variables, reason = "only Linux has the option"))]
pub fn link_nameless(file: &File, path: &Path) -> io::Result<()> {
    on_linux! {
        use rustix::fs::{AtFlags, CWD, linkat};
        file.set_permissions(Permissions::from_mode(FILE_MODE))?;
        return Ok(linkat(CWD, link_in_proc(file), CWD, path, AtFlags::SYMLINK_FOLLOW)?)
    }
    Err(io::ErrorKind::Unsupported.into())
}

/// Opens a regular file for reading, but follows no link: in the log of another user, it could lead
/// to one of our files.
pub fn open_plain(path: &Path) -> io::Result<File> {
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK;
    let file = File::options().read(true).custom_flags(flags.bits().cast_signed()).open(path)?;
    if file.metadata()?.is_file() { Ok(file) } else { Err(io::ErrorKind::InvalidInput.into()) }
}

/// Gives a new file to the owner of its directory when root acts for another user, who could not
/// read it otherwise.
pub fn give_to_owner_of(folder: &Path, file: &File) -> io::Result<()> {
    let folder = folder.metadata()?;
    let own = file.metadata()?;
    if rustix::process::geteuid().is_root() && folder.uid() != own.uid() {
        fchown(file, Some(folder.uid()), Some(folder.gid()))?;
    }
    Ok(())
}

/// Replaces a private file in `directory` as a whole, and durably.
pub fn write_json(directory: &Path, path: &Path, value: &impl serde::Serialize) -> io::Result<()> {
    let text = serde_json::to_vec_pretty(value)?;
    replace_file(path, FILE_MODE, Durability::Durable, |file| {
        file.write_all(&text)?;
        give_to_owner_of(directory, file)
    })
}

/// Opens a directory, but does not follow a link.
pub fn open_folder(path: &Path) -> io::Result<File> {
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW;
    File::options().read(true).custom_flags(flags.bits().cast_signed()).open(path)
}

fn is_link_or_file(error: &io::Error) -> bool {
    // FreeBSD refuses a link with EMLINK (open(2)).
    [Errno::NOTDIR, Errno::LOOP, Errno::MLINK]
        .contains(&Errno::from_io_error(error).unwrap_or(Errno::IO))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn new_and_existing_directories_become_private() {
        let home = tempfile::tempdir().unwrap();
        let [new, old] = ["new", "old"].map(|name| home.path().join(name));
        fs::create_dir(&old).unwrap();
        fs::set_permissions(&old, Permissions::from_mode(0o775)).unwrap();
        for (path, was_open) in [(&new, false), (&old, true), (&old, false)] {
            assert_eq!(PrivateFolder::open(path).unwrap().was_open, was_open);
            assert_eq!(path.metadata().unwrap().mode() & 0o777, FOLDER_MODE);
        }
    }

    #[test]
    fn links_and_files_are_refused_as_directories() {
        let home = tempfile::tempdir().unwrap();
        let [folder, link, file] = ["folder", "link", "file"].map(|name| home.path().join(name));
        fs::create_dir(&folder).unwrap();
        symlink(&folder, &link).unwrap();
        fs::write(&file, "").unwrap();
        for path in [link, file] {
            let refused = PrivateFolder::open(&path).unwrap_err();
            assert_matches!(refused, NotPrivate::NoFolder { .. });
        }
    }

    #[test]
    fn links_and_pipes_are_not_opened() {
        let home = tempfile::tempdir().unwrap();
        let [file, link, pipe] = ["file", "link", "pipe"].map(|name| home.path().join(name));
        let mut options = File::options();
        options.append(true).create(true);
        let made = open_own(&file, &mut options).unwrap();
        assert_eq!(made.metadata().unwrap().mode() & 0o777, FILE_MODE);
        symlink(&file, &link).unwrap();
        crate::fifo::create(&pipe).unwrap();
        for path in [link, pipe] {
            let refused = open_own(&path, File::options().read(true)).unwrap_err();
            assert_eq!(refused.kind(), io::ErrorKind::PermissionDenied);
        }
    }

    #[test]
    fn write_access_depends_on_owner_and_mode() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("file");
        fs::write(&path, "").unwrap();
        for (mode, is_open, can_write) in
            [(0o600, false, false), (0o640, true, false), (0o604, true, false), (0o660, true, true)]
        {
            fs::set_permissions(&path, Permissions::from_mode(mode)).unwrap();
            let metadata = path.metadata().unwrap();
            let seen = (is_open_to_others(&metadata), others_can_write(&metadata));
            assert_eq!(seen, (is_open, can_write), "{mode:o}");
        }
    }
}
