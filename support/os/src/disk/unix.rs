//! Files on Linux, macOS and FreeBSD.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
pub use std::os::unix::fs::symlink;
use std::path::Path;

pub(super) fn read_some(file: &File, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
    file.read_at(bytes, offset)
}

pub(super) fn write_some(file: &File, bytes: &[u8], offset: u64) -> io::Result<usize> {
    file.write_at(bytes, offset)
}

/// Makes created, renamed and removed files of a directory durable.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    super::sync_all(&File::open(path)?)
}

/// Whether `error` means that the file system does not support the request.
pub(super) fn is_unsupported(error: &io::Error) -> bool {
    let codes = [libc::ENOTSUP, libc::EOPNOTSUPP, libc::ENOTTY, libc::EINVAL];
    error.raw_os_error().is_some_and(|code| codes.contains(&code))
}

#[allow(unsafe_code, reason = "some of the libraries do without `rustix`")]
pub(super) fn fsync(file: &File) -> io::Result<()> {
    // SAFETY: the call touches no memory.
    while unsafe { libc::fsync(file.as_raw_fd()) } != 0 {
        let error = io::Error::last_os_error();
        if error.kind() != io::ErrorKind::Interrupted {
            return Err(error);
        }
    }
    Ok(())
}
