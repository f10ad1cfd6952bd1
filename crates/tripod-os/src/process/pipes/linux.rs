//! The pipes of a process, as /proc shows them.

use std::fs::{self, DirEntry, File};
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};

use super::PipeEnd;

pub(super) fn pipe_ends(pid: i32) -> impl Iterator<Item = PipeEnd> {
    let end = |link: DirEntry| {
        let file = fs::metadata(link.path()).ok().filter(|file| file.file_type().is_fifo())?;
        Some(PipeEnd {
            descriptor: link.file_name().to_str()?.parse().ok()?,
            pipe: (file.dev(), file.ino()),
            is_named: fs::read_link(link.path()).ok()?.is_absolute(),
            // The permissions of the link say how the file was opened (proc_pid_fd(5)).
            is_written: link.metadata().ok()?.mode() & libc::S_IWUSR != 0,
        })
    };
    fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten().filter_map(end)
}

pub(super) fn unread_bytes(pid: i32, descriptor: i32) -> Option<u64> {
    let (link, flags) = (format!("/proc/{pid}/fd/{descriptor}"), libc::O_NONBLOCK | libc::O_NOCTTY);
    Some(crate::fifo::unread_bytes(
        &File::options().read(true).custom_flags(flags).open(link).ok()?,
    ))
}
