//! The named pipes at which a daemon takes its input, as a logger does.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::PathBuf;

use crate::fifo::ReadingEnd;
use crate::process::pipes::{Ends, Pipe};
use crate::process::{groups, own_id};

/// Each pipe, with the link in /proc by which a daemon has it open.
#[derive(Debug, Default)]
pub struct NamedPipes(BTreeMap<Pipe, PathBuf>);

impl NamedPipes {
    /// The named pipes that `pid` has open for reading, if it is a daemon. Pipes that this process
    /// has passed on to it are left out. There are none outside Linux.
    pub fn of(pid: i32) -> Self {
        if crate::portable::is_selected() || !groups::has_left_session(pid) {
            return Self::default();
        }
        let inherited = read_by(own_id());
        let mut pipes = read_by(pid);
        pipes.retain(|pipe, _| !inherited.contains_key(pipe));
        Self(pipes)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether one of the `clients` has one of the pipes open for writing. The clients are listed
    /// only if necessary.
    pub fn has_writer(&self, clients: impl FnOnce() -> Vec<i32>) -> bool {
        !self.is_empty() && Ends::of(&clients()).written.iter().any(|it| self.0.contains_key(it))
    }

    /// Whether one of the pipes holds bytes that the daemon has not read yet.
    pub fn has_unread(&self) -> bool {
        self.0.values().flat_map(|link| ReadingEnd::at(link)).any(|end| end.unread_bytes() > 0)
    }
}

fn read_by(pid: i32) -> BTreeMap<Pipe, PathBuf> {
    let end = |link: fs::DirEntry| {
        // The permissions of the link say how the file was opened (proc_pid_fd(5)).
        let is_read = link.metadata().ok()?.mode() & 0o400 != 0;
        let link = link.path();
        let file = fs::metadata(&link).ok().filter(|file| file.file_type().is_fifo())?;
        let is_named = fs::read_link(&link).ok()?.is_absolute();
        (is_read && is_named).then(|| ((file.dev(), file.ino()), link))
    };
    let links = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    links.filter_map(end).collect()
}
