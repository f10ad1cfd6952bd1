//! Tests whether measuring, pausing and limiting work on this machine, by trying them on a small
//! process.
#![allow(
    unsafe_code,
    reason = "the process of the trial maps memory, and ends without destructors"
)]

use std::io::{self, PipeReader, PipeWriter, Read, Write};
use std::time::{Duration, Instant};

use super::cgroup::{self, CommandGroup, CommandGroups};
use super::tree::Tree;
use super::{reaper, supervisor};
use crate::signal::{self, SIGKILL};

const MIB: usize = 1 << 20;
/// How much memory the trial process keeps.
const HELD_MIB: usize = 4;
/// The memory limit of the trial process's control group. The process touches `TOUCHED_MIB` there,
/// which is more.
pub const LIMIT_MIB: usize = 16;
pub const TOUCHED_MIB: usize = 32;
/// How long a trial waits for the measurements to show the expected change before it gives up. The
/// kernel updates the figures of a control group at least every two seconds.
const SEEN_WITHIN: Duration = Duration::from_secs(5);

/// Which steps of the trial have worked.
#[derive(Debug, Clone, Copy)]
pub struct Findings {
    pub was_measured: bool,
    pub was_paused: bool,
    pub was_held_by_kernel: bool,
}

/// Measures and pauses a process, and limits it if there are `groups`. Must be called while this
/// process has a single thread.
///
/// # Errors
/// If the process cannot be started in its group.
pub fn run(groups: Option<&CommandGroups>) -> io::Result<Findings> {
    let group = groups.map(|groups| groups.take(false)).transpose()?;
    if let Some(group) = &group {
        group.write("memory.max", LIMIT_MIB * MIB);
    }
    let (mut grown, growing) = io::pipe()?;
    let (waiting, line) = io::pipe()?;
    let Some(pid) = supervisor::fork()? else {
        drop(line);
        let _ = grow_and_wait(group.as_ref(), growing, waiting);
        // SAFETY: it ends the child without running any code of the parent.
        unsafe { libc::_exit(0) }
    };
    drop(growing);
    let findings = grown.read_exact(&mut [0]).map(|()| examine(pid, group));
    signal::send(pid, SIGKILL);
    reaper::wait_for(pid);
    findings.map_err(|_| io::Error::other("its process has ended early"))
}

fn examine(pid: i32, group: Option<CommandGroup>) -> Findings {
    let was_held_by_kernel = group.as_ref().is_some_and(CommandGroup::has_reached_limit);
    let mut tree = Tree::new(group, Instant::now());
    tree.set_orphans(vec![pid]);
    let was_measured = shows(&mut tree, |tree| tree.used_bytes() >= (HELD_MIB * MIB) as u64);
    tree.suspend(Instant::now());
    let was_paused = shows(&mut tree, Tree::has_stopped_process) && tree.shows_calls();
    Findings { was_measured, was_paused, was_held_by_kernel }
}

fn shows(tree: &mut Tree, is_so: impl Fn(&Tree) -> bool) -> bool {
    let deadline = Instant::now() + SEEN_WITHIN;
    while tree.measure(Instant::now()).is_ok() && !is_so(tree) && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(1));
    }
    is_so(tree)
}

fn grow_and_wait(
    group: Option<&CommandGroup>,
    mut grown: PipeWriter,
    mut parent: PipeReader,
) -> io::Result<()> {
    if let Some(group) = group {
        cgroup::enter(&group.entrance()?)?;
        for _ in 0..TOUCHED_MIB {
            // The kernel can drop these pages at the limit. A kill would be logged, and shown by
            // the desktop.
            // SAFETY: the mapping has this length, and is never read.
            unsafe { libc::madvise(touch(MIB)?, MIB, libc::MADV_FREE) };
        }
    }
    touch(HELD_MIB * MIB)?;
    grown.write_all(&[0])?;
    parent.read_exact(&mut [0])
}

fn touch(bytes: usize) -> io::Result<*mut libc::c_void> {
    let access = libc::PROT_READ | libc::PROT_WRITE;
    let kind = libc::MAP_PRIVATE | libc::MAP_ANON;
    // SAFETY: a new mapping at an address of the kernel's choice touches no other memory.
    let pages = unsafe { libc::mmap(std::ptr::null_mut(), bytes, access, kind, -1, 0) };
    if pages == libc::MAP_FAILED {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the mapping is writable and has this length.
    unsafe { pages.write_bytes(1, bytes) };
    Ok(pages)
}
