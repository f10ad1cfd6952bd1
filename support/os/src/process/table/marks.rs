//! Recognises an orphan as a descendant of this process, where no process can be a child subreaper.
//!
//! Descendants inherit a variable. But a command can drop it, and macOS hides the environment of
//! its own programs. So the IDs of descendants are noted too, since they are also the IDs of their
//! process groups. A fork shares the variable and the noted IDs with its parent, so the parent can
//! find the commands after the fork is killed.
#![allow(unsafe_code, reason = "changes the environment, and maps shared memory")]

use std::collections::BTreeSet;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};

use crate::process::groups::{group_of, has_left_session, has_members, own_group};
use crate::process::own_id;

/// No system has higher process IDs.
const PIDS: usize = 1 << 22;

static MARKS: OnceLock<Marks> = OnceLock::new();

struct Marks {
    variable: &'static [String; 2],
    /// Whether a process is a noted descendant, indexed by process ID, in memory that forks share.
    /// Relaxed is enough, since the other process reads the flags only after this one has ended.
    is_noted: &'static [AtomicBool],
    /// The IDs that this process itself has noted.
    noted: Mutex<BTreeSet<i32>>,
}

/// Marks all future descendants. Must be called while the process has a single thread.
pub(crate) fn begin() -> io::Result<()> {
    if MARKS.get().is_some() {
        return Ok(());
    }
    let access = libc::PROT_READ | libc::PROT_WRITE;
    let flags = libc::MAP_SHARED | libc::MAP_ANON;
    // SAFETY: a new mapping, at an address that the system chooses.
    let start = unsafe { libc::mmap(std::ptr::null_mut(), PIDS, access, flags, -1, 0) };
    if start == libc::MAP_FAILED {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the mapping is full of zeroes, is used only through these atomics, and is never
    // removed.
    let is_noted = unsafe { std::slice::from_raw_parts(start.cast(), PIDS) };
    MARKS.get_or_init(|| Marks { variable: variable(), is_noted, noted: Mutex::default() });
    Ok(())
}

/// Whether this process depends on marks, because the kernel gives its orphans to another process.
pub(super) fn are_used() -> bool {
    MARKS.get().is_some()
}

/// The name and value of a variable that all future descendants inherit. The first call sets it,
/// and must be made while the process has a single thread.
fn variable() -> &'static [String; 2] {
    static VARIABLE: OnceLock<[String; 2]> = OnceLock::new();
    VARIABLE.get_or_init(|| {
        let variable =
            [format!("TRIPOD_BELOW_{}", own_id()), crate::clock::now().as_nanos().to_string()];
        // SAFETY: there is no other thread (the caller's promise).
        unsafe { std::env::set_var(&variable[0], &variable[1]) };
        variable
    })
}

/// Records `pid` as a descendant, in memory that is shared with forks of this process. Does nothing
/// unless `begin` was called.
pub(crate) fn note(pid: i32) {
    let Some(marks) = MARKS.get() else { return };
    let mut noted = marks.noted.lock().unwrap_or_else(PoisonError::into_inner);
    noted.insert(pid);
    marks.is_noted[pid as usize].store(true, Ordering::Relaxed);
}

/// Forgets the IDs that the system can reuse.
pub(super) fn forget_ended() {
    let Some(marks) = MARKS.get() else { return };
    let mut noted = marks.noted.lock().unwrap_or_else(PoisonError::into_inner);
    for pid in noted.extract_if(.., |pid| group_of(*pid).is_none() && !has_members(*pid)) {
        marks.is_noted[pid as usize].store(false, Ordering::Relaxed);
    }
}

pub(super) fn is_marked_orphan(orphan: i32) -> bool {
    let Some(Marks { variable: [name, value], is_noted, .. }) = MARKS.get() else { return false };
    let mut ids =
        group_of(orphan).filter(|group| Some(*group) != own_group()).into_iter().chain([orphan]);
    // An ID may have been reused since the last scan, so it counts only within this session.
    (ids.any(|id| is_noted[id as usize].load(Ordering::Relaxed)) && !has_left_session(orphan))
        || super::environment_variable(orphan, name).as_ref() == Some(value)
}
