//! Files on Linux, macOS and FreeBSD.

use std::fs::File;
use std::io;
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
    File::open(path)?.sync_all()
}
