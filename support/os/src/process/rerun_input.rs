//! Lets a command that runs again read the same standard input, or finds out that it cannot.

use std::io;
use std::os::fd::OwnedFd;

use rustix::fs::{SeekFrom, seek};

use crate::files;

/// The standard input of this process, as it was before a command has inherited it.
#[derive(Debug)]
pub enum RerunInput {
    /// A file, and the position at which the command began to read.
    File(u64),
    /// A pipe, and the kernel's notices of reads from it.
    Pipe(OwnedFd),
    /// A terminal, or an input whose reads the system does not report.
    Other,
}

impl RerunInput {
    /// Call this before the command starts.
    pub fn watch() -> Self {
        use std::os::unix::fs::FileTypeExt;
        match files::file_type(io::stdin()) {
            Some(kind) if kind.is_file() => {
                seek(io::stdin(), SeekFrom::Current(0)).map_or(Self::Other, Self::File)
            }
            Some(kind) if kind.is_fifo() => notices_of_reads().map_or(Self::Other, Self::Pipe),
            _ => Self::Other,
        }
    }

    /// Whether a part of the input is gone for good, so that a second run would miss it.
    pub fn is_spent(&self) -> bool {
        matches!(self, Self::Pipe(notices) if files::unread_bytes(notices) > 0)
    }

    /// Prepares the input for another run. Returns whether that run will read all of it.
    pub fn rewind(&self) -> bool {
        match self {
            Self::File(position) => seek(io::stdin(), SeekFrom::Start(*position)).is_ok(),
            Self::Pipe(_) | Self::Other => !self.is_spent(),
        }
    }
}

fn notices_of_reads() -> Option<OwnedFd> {
    on_linux! {
        use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
        let notices = inotify::init(CreateFlags::CLOEXEC).ok()?;
        inotify::add_watch(&notices, "/proc/self/fd/0", WatchFlags::ACCESS).ok()?;
        return Some(notices)
    }
    None
}
