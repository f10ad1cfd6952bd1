//! Finds out whether a directory belongs to a single queue or to a member, even if some of its
//! files are gone. It changes nothing.
//!
//! Single queues are kept out of a member's directory by its *mark*, a log segment of a version
//! that they refuse. If the mark were lost, they would take the directory for empty. So the
//! member's folder counts as evidence too.

use std::fs;
use std::io::{self, Read};
use std::path::Path;

use crate::OpenError;
use crate::log::{self, LogError};

/// The folder with the files of a member, in its directory.
pub const FOLDER: &str = "cluster";

/// The file in the member's folder in which a program may keep the member's key.
pub const IDENTITY: &str = "member.json";

const MARKS: &str = "marks";

/// The files that record a member's vote and the entries that it has confirmed.
pub(super) const PROMISES: [&str; 2] = [MARKS, "confirmed"];

/// The kind of owner that a directory has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Standing {
    /// The directory has no tasks, or does not exist.
    Empty,
    /// The directory belongs to a single queue.
    Single,
    /// The directory belongs to a member of a cluster.
    Member,
    /// The directory belongs to a member whose mark is damaged or gone;
    /// [`restore_mark`](super::restore_mark) mends it.
    Unmarked,
    /// The directory has too few files to start a member. The member has lost most of its files, or
    /// has not finished joining.
    Remains,
}

impl Standing {
    /// Finds out from its files whom a directory belongs to.
    #[must_use]
    pub fn of(directory: &Path) -> Self {
        let (path, mark) = log::member_mark(directory);
        if start_of(&path).starts_with(&mark) {
            return Self::Member;
        }
        let folder = directory.join(FOLDER);
        let is_single = has_single_queue(directory);
        let names = names(&folder);
        let has = |name: &str| names.iter().any(|own| own == name);
        let has_run = has("log.lock") || names.iter().any(|name| name.starts_with("log-"));
        // An empty folder, such as a mount point, or a dangling link still shows that a member was
        // here.
        let is_hollow = names.is_empty() && (folder.is_dir() || folder.is_symlink());
        let standing = if has_run && (has(MARKS) || has(IDENTITY)) {
            Self::Unmarked
        } else if is_single {
            return Self::Single;
        } else if has(MARKS) {
            Self::Unmarked
        } else if is_hollow || has_run || has(IDENTITY) || names.iter().any(|name| is_data(name)) {
            Self::Remains
        } else {
            // A log that is damaged beyond recognition counts as a single queue, so that opening it
            // reports the damage.
            return if path.exists() { Self::Single } else { Self::Empty };
        };
        // A mark of a later version also counts as a single queue, so that opening it reports the
        // newer format.
        let is_newer = !is_single && matches!(log::check(directory), Err(LogError::Newer { .. }));
        if is_newer { Self::Single } else { standing }
    }
}

/// Returns whether a directory belongs to a member of a cluster.
#[must_use]
pub fn is_member(directory: &Path) -> bool {
    matches!(Standing::of(directory), Standing::Member | Standing::Unmarked)
}

/// Returns whether a path leads to the folder of a member, into it, or to a copy of it.
#[must_use]
pub fn is_in_member(path: &Path) -> bool {
    let is_folder = |folder: &Path| {
        let is_of_member = |parent| folder.ends_with(FOLDER) && is_member(parent);
        let has_pages = |len: u64| len > 0 && len.is_multiple_of(4096);
        folder.parent().is_some_and(is_of_member)
            || start_of(&folder.join(IDENTITY)).starts_with(b"{\n  \"own\"")
            || folder.join(MARKS).metadata().is_ok_and(|own| own.is_file() && has_pages(own.len()))
    };
    let Ok(path) = path.canonicalize() else { return false };
    path.ancestors().take(2).any(is_folder)
}

/// Fails if a single queue would open a directory that has files of a member but no mark to protect
/// them.
pub(crate) fn keep_out(directory: &Path) -> Result<(), OpenError> {
    let shown = directory.display();
    let folder = directory.join(FOLDER);
    let text = match Standing::of(directory) {
        Standing::Unmarked => format!("{shown} belongs to a member of a cluster"),
        Standing::Remains => format!(
            "{shown} has only the remains of a member of a cluster; let a new member join in its place, or delete {} \
             to begin as an empty single server",
            folder.display()
        ),
        _ if is_in_member(directory) => format!(
            "{shown} is a part of a member of a cluster; name the directory that has the folder `{FOLDER}`"
        ),
        _ => return Ok(()),
    };
    Err(OpenError::Member(io::Error::other(text)))
}

/// Whether the directory itself has a log or a snapshot. A member's mark, which is only the header
/// of a segment, does not count.
pub(super) fn has_single_queue(directory: &Path) -> bool {
    let (mark, header) = log::member_mark(directory);
    let paths = names(directory).into_iter().filter(|name| is_live_data(name));
    paths.map(|name| directory.join(name)).any(|path| {
        let start = start_of(&path);
        path != mark || (start.len() > header.len() && start.starts_with(&header[..8]))
    })
}

/// Whether a file name belongs to a segment or a snapshot, including those that were set aside.
pub(super) fn is_data(name: &str) -> bool {
    [("log-", ".tql"), ("snapshot-", ".tqs")]
        .iter()
        .any(|(start, end)| name.starts_with(start) && name.contains(end))
}

pub(super) fn is_live_data(name: &str) -> bool {
    is_data(name) && (name.ends_with(".tql") || name.ends_with(".tqs"))
}

fn names(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| name != "lost+found").collect()
}

/// The first bytes of a file; none if it cannot be read.
fn start_of(path: &Path) -> Vec<u8> {
    let mut start = Vec::new();
    // Only regular files are opened, since opening a pipe would block.
    if path.is_file() {
        let _ = fs::File::open(path).and_then(|file| file.take(64).read_to_end(&mut start));
    }
    start
}
