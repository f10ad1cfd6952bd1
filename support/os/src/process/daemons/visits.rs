//! Whether anyone has connected to a Unix socket, however briefly.
//!
//! A connection counts as an access to the socket's file. So the time of the last access is set to
//! 1970, and any other time shows a connection. That shows nothing for abstract sockets, or on a
//! file system that is mounted with `noatime`.

use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::PathBuf;

use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, UTIME_OMIT, utimensat};

/// The watched sockets, each with its inode.
#[derive(Debug, Default)]
pub struct Visits(Vec<(PathBuf, u64)>);

impl Visits {
    /// Begins to watch those of the `paths` that are sockets.
    pub(super) fn watch(paths: impl Iterator<Item = PathBuf>) -> Self {
        let times = Timestamps {
            last_access: Timespec::default(),
            last_modification: Timespec { tv_sec: 0, tv_nsec: UTIME_OMIT },
        };
        let watch = |path: PathBuf| {
            let file = path.metadata().ok().filter(|it| it.file_type().is_socket())?;
            utimensat(CWD, &path, &times, AtFlags::empty()).ok()?;
            (path.metadata().ok()?.atime() == 0).then_some((path, file.ino()))
        };
        Self(paths.filter_map(watch).collect())
    }

    pub fn has_any(&self) -> bool {
        let is_visited = |(path, inode): &(PathBuf, u64)| {
            // A socket that has replaced the watched one has the same time for its creation and its
            // last access.
            let is_later = |it: &std::fs::Metadata| it.accessed().ok() > it.modified().ok();
            path.metadata().is_ok_and(|it| it.ino() == *inode && is_later(&it))
        };
        self.0.iter().any(is_visited)
    }
}
