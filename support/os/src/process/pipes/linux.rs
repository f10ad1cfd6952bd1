//! The pipes of a process, as /proc shows them.

use std::fs::{self, DirEntry};
use std::os::unix::fs::{FileTypeExt, MetadataExt};

use super::PipeEnd;
use crate::fifo::ReadingEnd;

pub(super) fn pipe_ends(pid: i32) -> impl Iterator<Item = PipeEnd> {
    let end = |link: DirEntry| {
        let file = fs::metadata(link.path()).ok().filter(|file| file.file_type().is_fifo())?;
        // The permissions of the link say how the file was opened (proc_pid_fd(5)).
        let mode = link.metadata().ok()?.mode();
        Some(PipeEnd {
            descriptor: link.file_name().to_str()?.parse().ok()?,
            pipe: (file.dev(), file.ino()),
            is_named: fs::read_link(link.path()).ok()?.is_absolute(),
            is_read: mode & libc::S_IRUSR != 0,
            is_written: mode & libc::S_IWUSR != 0,
        })
    };
    fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten().filter_map(end)
}

pub(super) fn unread_bytes(pid: i32, descriptor: i32) -> Option<u64> {
    let link = format!("/proc/{pid}/fd/{descriptor}");
    Some(ReadingEnd::at(link.as_ref()).ok()?.unread_bytes())
}
