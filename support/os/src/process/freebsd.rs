//! The calls that the program needs on FreeBSD 13.1 or later, beyond POSIX and `sysinfo`. No test
//! on Linux runs this module, so each function names the part of the system that it relies on.
#![allow(unsafe_code, reason = "no well-kept crate offers these calls")]

use std::{io, ptr};

use super::pipe_end::PipeEnd;

/// The start of `kinfo_file` in `sys/user.h`, whose union `libc` leaves out.
/// `xtask/verify/other-systems.sh` checks the offsets.
#[repr(C)]
struct DescriptorInfo {
    bytes: u32,
    kind: i32,
    descriptor: i32,
    _references: i32,
    flags: i32,
    _offset: [u32; 3],
    vnode_kind: i32,
    _spare: [u32; 63],
    device: u64,
    _special_device: u64,
    /// The inode of a file, or the address of this end of a pipe.
    identity: u64,
    other_end: u64,
    unread_bytes: u32,
}

const _: () = {
    use std::mem::offset_of;
    assert!(
        offset_of!(DescriptorInfo, vnode_kind) == 32 && offset_of!(DescriptorInfo, device) == 288
    );
    assert!(
        offset_of!(DescriptorInfo, identity) == 304
            && offset_of!(DescriptorInfo, unread_bytes) == 320
    );
};

pub(crate) fn all_pids() -> io::Result<Vec<i32>> {
    use sysinfo::{ProcessRefreshKind, ProcessesToUpdate, System};
    let mut system = System::new().map_err(io::Error::other)?;
    if system.refresh_processes_specifics(
        ProcessesToUpdate::All,
        true,
        ProcessRefreshKind::nothing(),
    ) == 0
    {
        return Err(io::Error::other("the system lists no processes"));
    }
    Ok(system.processes().keys().map(|pid| pid.as_u32().cast_signed()).collect())
}

pub(crate) fn pipe_ends(pid: i32) -> impl Iterator<Item = PipeEnd> {
    descriptors(pid).into_iter().flatten().filter_map(|info| {
        let descriptor = info.descriptor;
        if info.kind == libc::KF_TYPE_PIPE {
            // Both ends are open for both directions. The one for reading comes first in `pipepair`
            // (`sys/pipe.h`).
            let pipe = (0, info.identity.min(info.other_end));
            return Some(PipeEnd { descriptor, pipe });
        }
        let is_named = [libc::KF_TYPE_FIFO, libc::KF_TYPE_VNODE].contains(&info.kind)
            && info.vnode_kind == libc::KF_VTYPE_VFIFO;
        let pipe = (info.device, info.identity);
        is_named.then_some(PipeEnd { descriptor, pipe })
    })
}

/// The open descriptors of `pid`, from the sysctl `kern.proc.filedesc`, whose records vary in
/// length.
fn descriptors(pid: i32) -> Option<Vec<DescriptorInfo>> {
    let name = [libc::CTL_KERN, libc::KERN_PROC, libc::KERN_PROC_FILEDESC, pid];
    let fill = |start: *mut u8, mut len| {
        // SAFETY: the call writes at most `len` bytes. Without a buffer it tells how many it needs.
        let failed =
            unsafe { libc::sysctl(name.as_ptr(), 4, start.cast(), &raw mut len, ptr::null(), 0) };
        (failed == 0).then_some(len)
    };
    // The list may grow between the calls.
    let mut bytes = vec![0; 2 * fill(ptr::null_mut(), 0)?];
    let len = fill(bytes.as_mut_ptr(), bytes.len())?;
    let mut rest = &bytes[..len];
    let mut all = Vec::new();
    while rest.len() >= size_of::<DescriptorInfo>() {
        // SAFETY: there are enough bytes, and any are valid integers.
        let info = unsafe { rest.as_ptr().cast::<DescriptorInfo>().read_unaligned() };
        rest = rest.get(info.bytes as usize..).filter(|_| info.bytes > 0)?;
        all.push(info);
    }
    Some(all)
}

/// Sets the process title with setproctitle(3). Overwriting the arguments would not work, since the
/// kernel keeps a copy.
pub(crate) fn set_title(title: &[u8]) {
    let words = title.iter().map(|&byte| if byte == 0 { b' ' } else { byte });
    let title = Vec::from_iter(words.chain([0]));
    // SAFETY: the format takes one C string. Its hyphen leaves out the name of the program.
    unsafe { libc::setproctitle(c"-%s".as_ptr(), title.as_ptr()) };
}
