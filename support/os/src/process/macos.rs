//! The calls that the program needs on macOS, beyond POSIX and `sysinfo`. No test on Linux runs
//! this module, so each function names the part of Apple's kernel, XNU, that it relies on.
#![allow(unsafe_code, reason = "the crate `libproc` cannot be built without Apple's SDK")]

use std::ffi::{c_int, c_void};
use std::io;

use super::pipe_end::PipeEnd;

/// From `sys/proc_info.h` and `sys/fcntl.h`.
const PROC_PIDFDVNODEINFO: c_int = 1;
const PROC_PIDFDPIPEINFO: c_int = 6;
const FWRITE: u32 = 2;

/// `pipe_fdinfo`. A `vnode_fdinfo` is shorter, and the same up to `stat`.
#[repr(C)]
struct DescriptorInfo {
    open_flags: u32,
    _rest_of_file: [u32; 5],
    stat: libc::vinfo_stat,
    /// The handles of this end and of the other end. The second is 0 once the other end is closed.
    handles: [u64; 2],
    _rest_of_pipe: [c_int; 2],
}

/// The IDs of all processes. Relies on `proc_listpids` in `proc_info.c`.
pub(crate) fn all_pids() -> io::Result<Vec<i32>> {
    const PROC_ALL_PIDS: u32 = 1;
    // SAFETY: the call writes at most that many bytes of integers.
    unsafe { list(|start, bytes| libc::proc_listpids(PROC_ALL_PIDS, 0, start, bytes)) }
}

/// The parent of `pid`. `proc_pidinfo` reports it for processes of other users too.
pub(crate) fn parent(pid: i32) -> Option<i32> {
    // SAFETY: the call writes at most that many bytes of a plain C struct.
    let info: libc::proc_bsdshortinfo = unsafe {
        one(|start, bytes| {
            libc::proc_pidinfo(pid, libc::PROC_PIDT_SHORTBSDINFO, 0, start, bytes) > 0
        })
    }?;
    Some(info.pbsi_ppid.cast_signed())
}

/// The memory of `pid` as Activity Monitor shows it: with compressed memory, and without clean
/// pages of files (`proc_pid_rusage`).
pub(crate) fn footprint_bytes(pid: i32) -> Option<u64> {
    // SAFETY: the call writes the plain C struct of that version.
    let usage: libc::rusage_info_v2 = unsafe {
        one(|start, _| libc::proc_pid_rusage(pid, libc::RUSAGE_INFO_V2, start.cast()) == 0)
    }?;
    Some(usage.ri_phys_footprint)
}

/// The pipe ends that `pid` has open. Relies on `proc_pidfdlist` in `proc_info.c`.
pub(crate) fn pipe_ends(pid: i32) -> impl Iterator<Item = PipeEnd> {
    // SAFETY: the call writes at most that many bytes of plain C structs.
    let all = unsafe {
        list(|start, bytes| libc::proc_pidinfo(pid, libc::PROC_PIDLISTFDS, 0, start, bytes))
    };
    all.into_iter().flatten().filter_map(move |it: libc::proc_fdinfo| pipe_end(pid, it.proc_fd))
}

/// A number above all descriptors of this process. Without a buffer, `proc_pidfdlist` answers for
/// the whole table.
pub(crate) fn own_descriptor_slots() -> c_int {
    // SAFETY: the call writes nothing.
    let bytes = unsafe {
        libc::proc_pidinfo(super::own_id(), libc::PROC_PIDLISTFDS, 0, std::ptr::null_mut(), 0)
    };
    bytes / size_of::<libc::proc_fdinfo>() as c_int
}

/// The details of a descriptor of `pid`; `None` if it is not of this `kind`, since `proc_pidfdinfo`
/// then refuses.
fn descriptor_info(pid: i32, descriptor: i32, kind: c_int) -> Option<DescriptorInfo> {
    // SAFETY: the call writes at most that many bytes of a plain C struct.
    unsafe { one(|start, bytes| libc::proc_pidfdinfo(pid, descriptor, kind, start, bytes) > 0) }
}

/// Each end of a nameless pipe has an inode of its own (`pipe_stat`), so the handle of its reading
/// end identifies it.
fn pipe_end(pid: i32, descriptor: i32) -> Option<PipeEnd> {
    let read = |kind| descriptor_info(pid, descriptor, kind);
    let nameless = read(PROC_PIDFDPIPEINFO);
    let is_named = nameless.is_none();
    let DescriptorInfo { open_flags, stat, handles, .. } =
        nameless.or_else(|| read(PROC_PIDFDVNODEINFO))?;
    let is_written = open_flags & FWRITE != 0;
    let pipe = if is_named {
        (stat.vst_dev.into(), stat.vst_ino)
    } else {
        (0, handles[usize::from(is_written)])
    };
    let end = PipeEnd { descriptor, pipe };
    (stat.vst_mode & libc::S_IFMT == libc::S_IFIFO).then_some(end)
}

/// # Safety
/// Any bytes must be a valid `T`.
unsafe fn one<T>(fill: impl FnOnce(*mut c_void, c_int) -> bool) -> Option<T> {
    // SAFETY: the caller's promise.
    let mut value: T = unsafe { std::mem::zeroed() };
    fill((&raw mut value).cast(), size_of::<T>() as c_int).then_some(value)
}

/// Reads a list from the kernel. `fill` returns how many bytes it has written, or how many it needs
/// if its buffer is null.
///
/// # Safety
/// Any bytes must be a valid `T`.
unsafe fn list<T: Copy>(fill: impl Fn(*mut c_void, c_int) -> c_int) -> io::Result<Vec<T>> {
    let count = |bytes| {
        if bytes > 0 {
            Ok(bytes as usize / size_of::<T>())
        } else {
            Err(io::Error::last_os_error())
        }
    };
    // SAFETY: the caller's promise.
    let zero: T = unsafe { std::mem::zeroed() };
    // The list may grow between the calls.
    let mut items = vec![zero; 2 * count(fill(std::ptr::null_mut(), 0))?];
    let len = count(fill(items.as_mut_ptr().cast(), size_of_val(&*items) as c_int))?;
    items.truncate(len);
    Ok(items)
}
