//! Paths that name an open file of a process: `/dev/stdout`, `/dev/fd/3`, `/proc/self/fd/3`.
//!
//! Opening such a path would open its file again, with a new offset and without append mode. This
//! module uses the existing descriptor instead, as the shell has set it up.
#![allow(unsafe_code, reason = "no safe crate copies a descriptor that is known by its number")]

use std::fs::{self, File};
use std::io;
use std::iter;
use std::os::fd::{FromRawFd, RawFd};
use std::path::{Path, PathBuf};

/// The paths at which a program finds its standard input.
pub const STDIN_PATHS: [&str; 3] = ["/dev/stdin", "/dev/fd/0", "/proc/self/fd/0"];

/// The maximum number of links to follow; the same as the limit of Linux.
const LINKS_MAX: usize = 40;

/// An open file that a path refers to.
#[derive(Debug, PartialEq, Eq)]
pub enum Descriptor {
    Own(RawFd),
    /// A descriptor of another process, such as `/proc/1/fd/1` for the log of a container.
    Other(PathBuf),
}

impl Descriptor {
    /// Returns the descriptor that `path` refers to, directly or through links; `None` for any
    /// other file.
    pub fn at(path: &Path) -> Option<Self> {
        links(path).find_map(Self::named_by)
    }

    fn named_by(path: PathBuf) -> Option<Self> {
        let number = path.file_name()?.to_str()?.parse().ok()?;
        let folder = folder(&path).canonicalize().ok()?;
        // For macOS and FreeBSD. On Linux, /dev/fd has just been resolved to a folder in /proc.
        if folder == Path::new("/dev/fd") {
            return Some(Self::Own(number));
        }
        let is_of_process = folder.starts_with("/proc") && folder.ends_with("fd");
        let is_own = || fs::canonicalize("/proc/self/fd").is_ok_and(|own| own == folder);
        is_of_process.then(|| if is_own() { Self::Own(number) } else { Self::Other(path) })
    }

    /// Returns a handle that writes at the offset of the descriptor, or at the end in append mode.
    ///
    /// The offset of another process cannot be used, so its files are always appended to.
    pub fn writer(&self) -> io::Result<File> {
        match self {
            Self::Own(number) => duplicate(*number),
            Self::Other(path) => File::options().append(true).open(path),
        }
    }
}

fn duplicate(number: RawFd) -> io::Result<File> {
    // SAFETY: the call touches no memory, and fails if the number is not open.
    let copy = unsafe { libc::fcntl(number, libc::F_DUPFD_CLOEXEC, 3) };
    if copy < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the system has just opened this descriptor for us, so nothing else owns it.
    Ok(unsafe { File::from_raw_fd(copy) })
}

/// Returns `path` and the targets of its links, up to the first path that is not a link.
pub fn links(path: &Path) -> impl Iterator<Item = PathBuf> {
    let next = |path: &PathBuf| Some(folder(path).join(fs::read_link(path).ok()?));
    iter::successors(Some(path.to_owned()), next).take(LINKS_MAX)
}

/// Returns the directory that contains `path`.
pub fn folder(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.is_empty()).unwrap_or(Path::new("."))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn descriptors_are_recognised_by_all_their_paths() {
        let home = tempfile::tempdir().unwrap();
        let [link, number] = ["link", "1"].map(|name| home.path().join(name));
        symlink("/dev/stdout", &link).unwrap();
        let own = |path: &Path| Descriptor::at(path) == Some(Descriptor::Own(1));
        for path in ["/dev/stdout", "/dev/fd/1", "/proc/self/fd/1", "/dev/../proc/self/fd/1"] {
            assert!(own(Path::new(path)), "{path}");
        }
        assert!(own(&link));
        let parent = format!("/proc/{}/fd/1", std::os::unix::process::parent_id());
        let other = Descriptor::Other(parent.clone().into());
        assert_eq!(Descriptor::at(Path::new(&parent)), Some(other));
        fs::write(&number, "").unwrap();
        for path in [&number, Path::new("/dev/null"), Path::new("/proc/self/stat")] {
            assert_eq!(Descriptor::at(path), None, "{}", path.display());
        }
    }

    #[test]
    fn a_number_that_is_not_open_is_refused() {
        let error = Descriptor::at(Path::new("/dev/fd/999999")).unwrap().writer().unwrap_err();
        assert_eq!(error.raw_os_error(), Some(libc::EBADF));
    }
}
