//! The space of a file on its disk, and its pages in the cache.

use std::fs::File;
use std::io;

use rustix::fs::{Advice, FallocateFlags, fadvise, fallocate};
use rustix::io::{Errno, retry_on_intr};

/// Allocates space for the first `len` bytes without changing the file's length, if the file system supports that.
pub fn reserve(file: &File, len: u64) -> io::Result<()> {
    match retry_on_intr(|| fallocate(file, FallocateFlags::KEEP_SIZE, 0, len)) {
        Err(Errno::OPNOTSUPP) => Ok(()),
        other => Ok(other?),
    }
}

/// Removes the clean pages of `file` from the page cache.
pub fn drop_cached_pages(file: &File) -> io::Result<()> {
    Ok(fadvise(file, 0, None, Advice::DontNeed)?)
}
