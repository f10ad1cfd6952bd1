//! Limits the disk space of a log, so that the log does not fill a disk that the commands need.
//!
//! Each byte in the log may also be printed to the same disk, so the log leaves twice its own size
//! free. If it cannot, it removes its copies of output, which a resumed run then lacks. That
//! price is too high for a small log, which therefore always stays.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;

use tripod_os::{files, private};

use crate::log::location;

/// A log counts as small while it takes at most the free space at its start divided by this number.
/// A small log is never removed to free disk space.
const SMALL_PARTS: u64 = 16;
/// No log has to leave more free space than this. The free space is read each second, and few disks
/// can write this much in a second.
const RESERVE_BYTES_MAX: u64 = 4 << 30;

#[derive(Debug)]
pub(super) struct DiskSpace {
    folder: File,
    /// Whether the user has named the log, and may count on its files.
    is_named: bool,
    small_bytes: u64,
    taken_bytes: u64,
    /// The commands of this run whose output has files of its own.
    own_outputs: Vec<u64>,
    /// The lengths of the shared files at the start. A resumed run has yet to print the output in
    /// that part of the files, so it is never removed.
    initial_bytes: [u64; 2],
    has_given_way: bool,
}

impl DiskSpace {
    pub(super) fn new(folder: File, is_named: bool) -> Self {
        let shared = location::shared_outputs(&private::path_of(&folder));
        let may_give_way = !is_named || shares_disk_with_stdout(&folder).unwrap_or(false);
        let free_bytes = files::free_bytes(&folder).filter(|_| may_give_way);
        Self {
            folder,
            is_named,
            small_bytes: free_bytes.map_or(u64::MAX, |bytes| bytes / SMALL_PARTS),
            taken_bytes: 0,
            own_outputs: Vec::new(),
            initial_bytes: shared.map(|path| path.metadata().map_or(0, |file| file.len())),
            has_given_way: false,
        }
    }

    /// Asks for room before `bytes` are written.
    ///
    /// # Errors
    /// If the log has to stop because the disk is nearly full. Its copies of output are then
    /// removed.
    pub(super) fn take(&mut self, bytes: u64) -> io::Result<()> {
        self.taken_bytes += bytes;
        let free_bytes = files::free_bytes(&self.folder).unwrap_or(u64::MAX);
        let left_bytes = free_bytes.saturating_sub(2 * bytes);
        let reserve_bytes = RESERVE_BYTES_MAX.min(2 * self.taken_bytes);
        if self.taken_bytes <= self.small_bytes || left_bytes >= reserve_bytes {
            return Ok(());
        }
        self.has_given_way = true;
        self.remove_copies();
        Err(io::Error::new(io::ErrorKind::StorageFull, "its disk is nearly full"))
    }

    /// Notes that the output of command `number` was written to files of its own.
    pub(super) fn add_output(&mut self, number: u64) {
        self.own_outputs.push(number);
        if self.has_given_way {
            self.remove_copies();
        }
    }

    pub(super) fn has_removed_copies(&self) -> bool {
        self.has_given_way && !self.is_named
    }

    /// Removes this run's copies of output, unless the user has named the log. Errors are ignored:
    /// a file that cannot be removed only keeps its space.
    fn remove_copies(&mut self) {
        if self.is_named {
            return;
        }
        let folder = private::path_of(&self.folder);
        for path in self.own_outputs.drain(..).flat_map(|it| location::outputs(&folder, it)) {
            let _ = fs::remove_file(path);
        }
        for (path, bytes) in location::shared_outputs(&folder).iter().zip(self.initial_bytes) {
            let file = private::open_own(path, File::options().write(true));
            let _ = file.and_then(|file| file.set_len(bytes));
        }
    }
}

fn shares_disk_with_stdout(folder: &File) -> io::Result<bool> {
    let stdout = File::from(io::stdout().as_fd().try_clone_to_owned()?).metadata()?;
    Ok(stdout.is_file() && stdout.dev() == folder.metadata()?.dev())
}
