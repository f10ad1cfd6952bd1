//! The operations on files that the libraries need, and that differ between systems.

use std::fs::{DirBuilder, File, Metadata, OpenOptions};
use std::io;

#[cfg(not(any(unix, windows)))]
pub use other::*;
#[cfg(unix)]
pub use unix::*;
#[cfg(windows)]
pub use windows::*;

#[cfg(not(any(unix, windows)))]
mod other;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

/// Reads until `bytes` is full or the file ends, and returns the number of bytes. The position of
/// the file may move.
pub fn read_at(file: &File, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
    repeat(bytes.len(), |done| read_some(file, &mut bytes[done..], offset + done as u64))
}

/// As [`read_at`], but it is an error if the file ends.
pub fn read_exact_at(file: &File, bytes: &mut [u8], offset: u64) -> io::Result<()> {
    let is_full = read_at(file, bytes, offset)? == bytes.len();
    if is_full { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

/// Writes all of `bytes` at `offset`. The position of the file may move.
pub fn write_all_at(file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
    let written =
        repeat(bytes.len(), |done| write_some(file, &bytes[done..], offset + done as u64))?;
    if written == bytes.len() { Ok(()) } else { Err(io::ErrorKind::WriteZero.into()) }
}

/// Calls `transfer` with the number of bytes done so far, until `len` bytes are done or a call
/// transfers nothing.
fn repeat(len: usize, mut transfer: impl FnMut(usize) -> io::Result<usize>) -> io::Result<usize> {
    let mut done = 0;
    while done < len {
        match transfer(done) {
            Ok(0) => break,
            Ok(bytes) => done += bytes,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(done)
}

/// As [`File::sync_all`], but it also works on the network disks of macOS.
pub fn sync_all(file: &File) -> io::Result<()> {
    file.sync_all().or_else(|error| sync_if_unsupported(file, error))
}

/// As [`File::sync_data`], but it also works on the network disks of macOS.
pub fn sync_data(file: &File) -> io::Result<()> {
    file.sync_data().or_else(|error| sync_if_unsupported(file, error))
}

/// Falls back to `fsync` if `error` means that the file system does not support `F_FULLFSYNC`,
/// which the standard library uses on macOS. Other errors are returned: after a failed write,
/// `fsync` could report success for pages that are lost.
#[cfg_attr(not(unix), allow(unused_variables, reason = "there is one way to sync"))]
fn sync_if_unsupported(file: &File, error: io::Error) -> io::Result<()> {
    #[cfg(unix)]
    if is_unsupported(&error) {
        return fsync(file);
    }
    Err(error)
}

/// Allocates space for the first `len` bytes without changing the file's length. It does so only on
/// Linux, and if the file system supports it; otherwise a full disk shows at the write.
#[cfg(feature = "disk")]
#[cfg_attr(
    any(miri, not(target_os = "linux")),
    allow(unused_variables, reason = "it does nothing")
)]
pub fn reserve(file: &File, len: u64) -> io::Result<()> {
    on_linux! {
        use rustix::fs::{FallocateFlags, fallocate};
        match rustix::io::retry_on_intr(|| fallocate(file, FallocateFlags::KEEP_SIZE, 0, len)) {
            Err(rustix::io::Errno::OPNOTSUPP) => {}
            other => other?,
        }
    }
    Ok(())
}

/// The size of a file system.
#[derive(Clone, Copy, Debug)]
pub struct DiskCapacity {
    pub total_bytes: u64,
    /// The space that is left for ordinary users.
    pub free_bytes: u64,
}

/// The size of the file system that contains `path`; `None` if it reports no size, and on systems
/// other than Unix.
#[cfg(any(feature = "disk", feature = "program"))]
#[cfg_attr(any(miri, not(unix)), allow(unused_variables, reason = "it does not tell"))]
pub fn capacity(path: &std::path::Path) -> Option<DiskCapacity> {
    cfg_select! {
        all(unix, not(miri)) => {
            let disk = rustix::fs::statvfs(path).ok().filter(|disk| disk.f_blocks > 0)?;
            Some(DiskCapacity {
                total_bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
                free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
            })
        }
        _ => None,
    }
}

/// Removes the clean pages of `file` from the page cache of Linux. Linux also marks a page as clean
/// after writing it to disk has failed.
#[cfg(feature = "disk")]
#[cfg_attr(
    any(miri, not(target_os = "linux")),
    allow(unused_variables, reason = "it does nothing")
)]
pub fn drop_cached_pages(file: &File) -> io::Result<()> {
    on_linux!(rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed)?);
    Ok(())
}

/// Options for a file that only its owner can access. On Windows it inherits the permissions of its
/// directory.
pub fn private_file() -> OpenOptions {
    #[cfg_attr(not(unix), allow(unused_mut, reason = "there is no mode"))]
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options
}

/// As [`private_file`], for a directory.
pub fn private_directory() -> DirBuilder {
    #[cfg_attr(not(unix), allow(unused_mut, reason = "there is no mode"))]
    let mut builder = DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder
}

/// The number of a file within its file system.
#[cfg_attr(not(any(unix, windows)), allow(unused_variables, reason = "it fails"))]
pub fn inode(file: &File) -> io::Result<u64> {
    cfg_select! {
        unix => Ok(std::os::unix::fs::MetadataExt::ino(&file.metadata()?)),
        windows => file_index(file),
        _ => Err(io::ErrorKind::Unsupported.into()),
    }
}

/// Whether the mode of a file lets every user write. Access control lists are not read.
#[cfg_attr(not(unix), allow(unused_variables, reason = "there is no mode"))]
pub fn is_writable_by_all(metadata: &Metadata) -> bool {
    cfg_select! {
        unix => std::os::unix::fs::MetadataExt::mode(metadata) & 0o002 != 0,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_and_writes_have_their_own_offsets() {
        let file = tempfile::tempfile().unwrap();
        write_all_at(&file, b"late", 6).unwrap();
        write_all_at(&file, b"early", 0).unwrap();
        let mut bytes = [9; 8];
        assert_eq!(read_at(&file, &mut bytes, 4).unwrap(), 6);
        assert_eq!(&bytes, b"y\0late\x09\x09");
        assert_eq!(read_at(&file, &mut bytes, 99).unwrap(), 0);
        assert_eq!(
            read_exact_at(&file, &mut bytes, 4).unwrap_err().kind(),
            io::ErrorKind::UnexpectedEof
        );
    }

    #[test]
    #[cfg(unix)]
    fn only_an_unsupported_sync_is_replaced() {
        let file = tempfile::tempfile().unwrap();
        let after = |code| sync_if_unsupported(&file, io::Error::from_raw_os_error(code));
        for code in [libc::ENOTSUP, libc::ENOTTY, libc::EINVAL] {
            after(code).unwrap();
        }
        for code in [libc::EIO, libc::ENOSPC] {
            assert_eq!(after(code).unwrap_err().raw_os_error(), Some(code));
        }
    }

    #[test]
    fn a_directory_can_be_synced_unless_it_is_missing() {
        let folder = tempfile::tempdir().unwrap();
        sync_directory(folder.path()).unwrap();
        assert_eq!(
            sync_directory(&folder.path().join("none")).unwrap_err().kind(),
            io::ErrorKind::NotFound
        );
    }
}
