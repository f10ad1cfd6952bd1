//! How much a process has written (proc_pid_io(5)), and where it can write. Outside Linux, nothing
//! is known.

use std::collections::BTreeMap;
use std::fs;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::open_files::{self, DESCRIPTORS_MAX, is_deleted, is_of_user};
use super::own_id;
use super::table::Mapping;
use crate::kernel_file;
pub use crate::mounts::is_in_tmpfs;

/// What a process and the children that it has reaped have written.
#[derive(Debug, Clone, Copy)]
pub struct WriteCounts {
    /// The bytes of all calls such as `write`, whether to a file, a pipe or a socket.
    pub sent_bytes: u64,
    /// The cached pages that were clean and then had to go to a disk. Some file systems add their
    /// own records, such as the time of the last read. A tmpfs adds nothing.
    pub dirtied_bytes: u64,
    /// The pages that were dropped before they reached the disk, because their file was removed or
    /// cut.
    pub cancelled_bytes: u64,
}

/// `None` if the kernel does not tell, or not to this user.
pub fn counts(pid: i32) -> Option<WriteCounts> {
    if crate::portable::is_selected() {
        return None;
    }
    let text = kernel_file::read(format!("/proc/{pid}/io")).ok()?;
    let value = |key| crate::cgroup::stat(&text, key);
    Some(WriteCounts {
        sent_bytes: value("wchar:")?,
        dirtied_bytes: value("write_bytes:")?,
        cancelled_bytes: value("cancelled_write_bytes:")?,
    })
}

/// The time that a file would get if it were changed now. The kernel takes it from a clock that
/// lags by a few milliseconds.
pub fn file_time() -> SystemTime {
    on_linux! {
        let time = rustix::time::clock_gettime(rustix::time::ClockId::RealtimeCoarse);
        return SystemTime::UNIX_EPOCH + time.try_into().unwrap_or(std::time::Duration::ZERO)
    }
    SystemTime::now()
}

/// Writes all changed pages of the file system that holds `file` to its disk, so that the next
/// write to each of them is counted. Outside Linux, this does nothing.
#[cfg_attr(
    any(miri, not(target_os = "linux")),
    allow(unused_variables, reason = "it does nothing")
)]
pub fn sync_file_system(file: &std::fs::File) -> std::io::Result<()> {
    on_linux!(rustix::fs::syncfs(file)?);
    Ok(())
}

/// Rounds `bytes` up to whole pages.
pub fn in_pages(bytes: u64) -> u64 {
    bytes.next_multiple_of(rustix::param::page_size() as u64)
}

/// The name that /proc shows for `pipe`, such as `pipe:[4711]`.
pub fn name_of_pipe(pipe: impl AsFd) -> Option<PathBuf> {
    Some(format!("pipe:[{}]", rustix::fs::fstat(pipe).ok()?.st_ino).into())
}

/// Whether `pid` has nothing open for writing but files and these `pipes`. A descriptor above 2
/// that it has inherited from this process counts as unused.
pub fn sends_only_to_files_and(pid: i32, pipes: &[PathBuf]) -> bool {
    let is_inherited = |link: &Path, target: &PathBuf| {
        let descriptor = link.file_name().and_then(|name| name.to_str()?.parse().ok());
        let own = descriptor.filter(|it| *it > 2).and_then(|it| open_files::target(own_id(), it));
        own.as_ref() == Some(target)
    };
    writable(pid).all(|(link, it)| {
        is_of_user(&it) || is_deleted(&it) || pipes.contains(&it) || is_inherited(&link, &it)
    })
}

/// The size of the files without a name that `pid` has open, such as the output of a command of
/// `parallel`: of all, and of those on disks.
pub fn removed_open_bytes(pid: i32) -> [u64; 2] {
    let removed = writable(pid).filter(|(_, it)| is_deleted(it));
    // Standard output and standard error may be one file.
    let sizes = BTreeMap::from_iter(
        removed.filter_map(|(link, it)| Some((it, link.metadata().ok()?.len()))),
    );
    let on_disks = sizes.iter().filter(|(path, _)| !is_in_tmpfs(path)).map(|(_, bytes)| bytes);
    [sizes.values().sum(), on_disks.sum()]
}

/// The size of the files on disks that `pid` has mapped for writing, as each JVM does with its
/// counters.
pub fn mapped_bytes(pid: i32) -> u64 {
    let text = kernel_file::read(format!("/proc/{pid}/maps")).unwrap_or_default();
    let files = text.lines().filter_map(Mapping::parse).filter(Mapping::is_of_named_file);
    let written = files.filter(|it| it.is_shared && it.is_writable);
    written.filter(|it| !is_in_tmpfs(Path::new(it.name))).map(|it| it.bytes).sum()
}

/// The link in /proc and its target, for each descriptor of `pid` that is open for writing.
fn writable(pid: i32) -> impl Iterator<Item = (PathBuf, PathBuf)> {
    let links = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    // The permissions of a link show how its file was opened (proc_pid_fd(5)).
    let is_writable = |link: &fs::DirEntry| link.metadata().is_ok_and(|it| it.mode() & 0o200 != 0);
    let links = links.take(DESCRIPTORS_MAX).filter(is_writable).map(|link| link.path());
    links.filter_map(|link| fs::read_link(&link).ok().map(|target| (link, target)))
}
