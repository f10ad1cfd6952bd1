//! Output files that appear only once they are complete.

use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, ErrorKind, Seek, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, linkat};
use rustix::io::Errno;
use tempfile::NamedTempFile;

use crate::descriptor::{Descriptor, folder, links};
use crate::files::BlockingWriter;
use crate::private::{FILE_MODE, is_planted, path_of};
use crate::replace::{Durability, RealFileSystem, replace_on, temporary_beside};

const STDOUT: i32 = 1;

/// An output at a path.
///
/// A new file gets its name only in [`keep`](Self::keep), so nothing is left if the process ends
/// early. On file systems without nameless files, a killed process leaves a temporary file. Pipes,
/// devices and open files such as `/dev/stdout` are written directly.
#[derive(Debug)]
pub struct Output {
    /// The path of the output, with all symbolic links resolved, so that the target is replaced and
    /// not the link.
    path: PathBuf,
    file: Destination,
    replaces: bool,
}

#[derive(Debug)]
enum Destination {
    Nameless(File),
    /// Outside Linux, a file that has lost its name cannot get another, so it is copied at the end.
    Unlinked(File),
    /// For file systems without nameless files.
    Temporary(NamedTempFile),
    Direct(File),
}

impl Output {
    /// Prepares to write to `path`; a new file gets this mode.
    ///
    /// An existing file is replaced by one with the same owner and group, and with its mode as far
    /// as `mode` permits.
    pub fn create(path: &Path, mode: u32) -> io::Result<Self> {
        Self::open(path, mode, Some(mode))
    }

    /// Like [`create`](Self::create), for contents that were secret: a new file is private, and an
    /// existing one keeps its mode.
    pub fn create_private(path: &Path) -> io::Result<Self> {
        Self::open(path, FILE_MODE, Some(0o666))
    }

    /// Opens the output. A new file gets `new_mode`. An existing file is replaced by a file with at
    /// most `kept_mode`, or is an error if `kept_mode` is `None`.
    fn open(path: &Path, new_mode: u32, kept_mode: Option<u32>) -> io::Result<Self> {
        if let Some(descriptor) = Descriptor::at(path) {
            return Ok(Self::direct(path, descriptor.writer()?));
        }
        match path.metadata() {
            Ok(existing) if existing.is_file() => {
                let kept_mode = kept_mode.ok_or(ErrorKind::AlreadyExists)?;
                let output = Self::file(resolve_links(path)?, FILE_MODE, true)?;
                // In a shared directory, a file of another user must not receive the output.
                if !is_planted(path) {
                    copy_permissions(output.file.as_file(), path, &existing, kept_mode);
                }
                Ok(output)
            }
            Ok(_) => Ok(Self::direct(path, File::options().write(true).open(path)?)),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            Err(_) => Self::file(resolve_links(path)?, new_mode, kept_mode.is_some()),
        }
    }

    /// Prepares to write to `path` in a directory where other users may have created files: a new
    /// file with this mode replaces any file or link of that name.
    pub fn create_over(path: &Path, mode: u32) -> io::Result<Self> {
        Self::file(path.to_owned(), mode, true)
    }

    /// Like [`create`](Self::create), but never replaces a file: fails if there is one now or in
    /// [`keep`](Self::keep).
    pub fn create_new(path: &Path, mode: u32) -> io::Result<Self> {
        Self::open(path, mode, None)
    }

    /// Prepares to write to standard output. Bypasses the buffer of the standard library, which
    /// flushes at line feeds.
    pub fn stdout() -> io::Result<Self> {
        let file = io::stdout().as_fd().try_clone_to_owned()?;
        Ok(Self::direct(Path::new("/dev/stdout"), file.into()))
    }

    fn direct(path: &Path, file: File) -> Self {
        Self { path: path.to_owned(), file: Destination::Direct(file), replaces: false }
    }

    fn file(path: PathBuf, mode: u32, replaces: bool) -> io::Result<Self> {
        let file = match open_nameless(folder(&path), mode) {
            Ok(file) => Destination::Nameless(file),
            Err(_) if crate::portable::is_selected() => {
                Destination::Unlinked(temporary(&path, mode)?.into_file())
            }
            Err(Errno::OPNOTSUPP | Errno::ISDIR | Errno::INVAL) => {
                Destination::Temporary(temporary(&path, mode)?)
            }
            Err(error) => return Err(error.into()),
        };
        Ok(Self { path, file, replaces })
    }

    /// Whether others can read the data before [`keep`](Self::keep), as with a pipe.
    pub fn is_direct(&self) -> bool {
        matches!(self.file, Destination::Direct(_))
    }

    /// Syncs the file to the disk, then gives it its name.
    pub fn keep(self) -> io::Result<()> {
        let Self { path, file, replaces } = self;
        if !matches!(file, Destination::Direct(_) | Destination::Unlinked(_)) {
            crate::disk::sync_all(file.as_file())?;
        }
        match file {
            Destination::Unlinked(file) => {
                return Self {
                    file: Destination::Temporary(named_copy(file, &path)?),
                    path,
                    replaces,
                }
                .keep();
            }
            Destination::Direct(_) => return Ok(()),
            Destination::Nameless(file) => link_as(file, &path, replaces)?,
            Destination::Temporary(file) if replaces => {
                let (file, temporary) = file.keep()?;
                rename_synced(file, &temporary, &path)?;
            }
            Destination::Temporary(file) => drop(file.persist_noclobber(&path)?),
        }
        sync_folder(folder(&path))
    }
}

fn temporary(path: &Path, mode: u32) -> io::Result<NamedTempFile> {
    tempfile::Builder::new().permissions(Permissions::from_mode(mode)).tempfile_in(folder(path))
}

/// A temporary file beside `path`, with the contents, the owner and the mode of `file`.
fn named_copy(mut file: File, path: &Path) -> io::Result<NamedTempFile> {
    let mut copy = temporary(path, FILE_MODE)?;
    file.rewind()?;
    io::copy(&mut file, copy.as_file_mut())?;
    copy_permissions(copy.as_file(), copy.path(), &file.metadata()?, 0o777);
    Ok(copy)
}

impl Destination {
    fn as_file(&self) -> &File {
        match self {
            Self::Nameless(file) | Self::Unlinked(file) | Self::Direct(file) => file,
            Self::Temporary(file) => file.as_file(),
        }
    }
}

#[cfg_attr(not(target_os = "linux"), allow(unused_variables, reason = "only Linux has the option"))]
fn open_nameless(folder: &Path, mode: u32) -> Result<File, Errno> {
    on_linux! {
        use rustix::fs::{Mode, OFlags, open};
        let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
        return open(folder, flags, Mode::from_raw_mode(mode)).map(File::from)
    }
    Err(Errno::OPNOTSUPP)
}

/// Whether `path` means standard output: `-`, `/dev/stdout`, or another name of that descriptor.
pub fn is_stdout(path: &Path) -> bool {
    path == Path::new("-") || Descriptor::at(path) == Some(Descriptor::Own(STDOUT))
}

/// Whether an output to `path` would replace an existing file, and not write to a pipe, a device or
/// an open descriptor.
pub fn names_a_file(path: &Path) -> bool {
    !is_stdout(path) && Descriptor::at(path).is_none() && path.is_file()
}

/// Resolves all links in `path`, even if the file does not exist yet.
fn resolve_links(path: &Path) -> io::Result<PathBuf> {
    // If `read_link` fails, either the path is not a link, or opening it later reports the error.
    let mut links = links(path);
    links.find(|path| fs::read_link(path).is_err()).ok_or_else(|| Errno::LOOP.into())
}

/// Gives the private `file` the owner, the group and at most the mode of `path`.
fn copy_permissions(file: &File, path: &Path, existing: &Metadata, mode: u32) {
    // Only root can change the owner.
    let _ = fchown(file, Some(existing.uid()), None);
    let has_its_group = fchown(file, None, Some(existing.gid())).is_ok();
    // With an access control list, the group bits of the mode are not the rights of the group.
    let has_access_list = crate::attributes::may_have_access_list(path);
    let kept = if has_its_group && !has_access_list { 0o777 } else { 0o707 };
    // If this fails, the file stays private.
    let _ = file.set_permissions(Permissions::from_mode(mode & existing.mode() & kept));
}

fn link_as(file: File, path: &Path, replaces: bool) -> io::Result<()> {
    let link = |name: &Path| linkat(CWD, path_of(&file), CWD, name, AtFlags::SYMLINK_FOLLOW);
    match link(path) {
        // Unlike a rename, a link cannot replace a file. So create it under a temporary name first.
        Err(Errno::EXIST) if replaces => {
            let temporary = temporary_beside(path);
            link(&temporary)?;
            rename_synced(file, &temporary, path)
        }
        linked => Ok(linked?),
    }
}

/// Renames `temporary` to `path` without a sync. [`Output::keep`] has synced the file already,
/// because it must do so even if no file is replaced.
fn rename_synced(file: File, temporary: &Path, path: &Path) -> io::Result<()> {
    replace_on(&RealFileSystem, temporary, path, Durability::Unsynced, || Ok(file)).map(drop)
}

/// Syncs a directory; otherwise a power failure could remove the new name.
fn sync_folder(folder: &Path) -> io::Result<()> {
    // The user may be able to write to a directory but not to read it, and some file systems do not
    // support sync.
    let Ok(folder) = File::open(folder) else { return Ok(()) };
    match crate::disk::sync_all(&folder) {
        Err(error) if error.kind() != ErrorKind::InvalidInput => Err(error),
        _ => Ok(()),
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        BlockingWriter(self.file.as_file()).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn a_non_blocking_pipe_receives_all_output() {
        let (reader, writer) = io::pipe().unwrap();
        rustix::io::ioctl_fionbio(&reader, true)
            .and(rustix::io::ioctl_fionbio(&writer, true))
            .unwrap();
        let path = format!("/dev/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&writer));
        let mut output = Output::create(path.as_ref(), FILE_MODE).unwrap();
        drop(writer);
        let bytes: Vec<u8> = (0..300_000u32).map(|index| (index / 7) as u8).collect();
        std::thread::scope(|scope| {
            scope.spawn(|| output.write_all(&bytes).and_then(|()| output.keep()).unwrap());
            let mut reader = reader;
            rustix::io::ioctl_fionbio(&reader, false).unwrap();
            let mut read = Vec::new();
            reader.read_to_end(&mut read).unwrap();
            assert!(read == bytes, "{} bytes of {}", read.len(), bytes.len());
        });
    }

    #[test]
    fn temporary_files_replace_nameless_ones() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("out");
        let written = |text: &str, replaces| {
            let file = Destination::Temporary(temporary(&path, 0o400).unwrap());
            let mut output = Output { path: path.clone(), file, replaces };
            output.write_all(text.as_bytes()).unwrap();
            output
        };
        drop(written("given up", true));
        written("first", false).keep().unwrap();
        let refused = written("second", false).keep().unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::AlreadyExists);
        assert_eq!(fs::read(&path).unwrap(), b"first");
        written("third", true).keep().unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"third");
        assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o400);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }
}
