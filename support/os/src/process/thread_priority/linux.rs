//! The scheduling policies of Linux.
#![allow(unsafe_code, reason = "scheduling attributes are not offered by a safe crate")]

use std::io;

use super::SchedulingPolicy;

/// The requested time slice: the shortest that the kernel grants.
const SLICE_NANOS: u64 = 100_000;

pub(super) fn raise() -> SchedulingPolicy {
    if set_real_time().is_ok() {
        SchedulingPolicy::RealTime
    } else if set_slice().is_ok() {
        SchedulingPolicy::ShortSlice
    } else {
        SchedulingPolicy::Ordinary
    }
}

fn set_real_time() -> io::Result<()> {
    // SAFETY: the struct consists of integers. musl's has more fields than glibc's.
    let mut parameters: libc::sched_param = unsafe { std::mem::zeroed() };
    parameters.sched_priority = 1;
    // The children of this thread get an ordinary priority.
    let policy = libc::SCHED_RR | libc::SCHED_RESET_ON_FORK;
    // musl's function for this call always fails.
    // SAFETY: 0 means the calling thread, and the pointer is valid for reading during the call.
    let failed =
        unsafe { libc::syscall(libc::SYS_sched_setscheduler, 0, policy, &raw const parameters) };
    if failed == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

fn set_slice() -> io::Result<()> {
    // Keep all other attributes: under `nice`, the kernel would refuse a change of the nice value.
    let attributes = libc::sched_attr { sched_runtime: SLICE_NANOS, ..attributes()? };
    let this_thread = 0;
    let no_flags = 0;
    // SAFETY: sched_setattr(2) reads `size` bytes of the struct, which is valid during the call.
    let failed = unsafe {
        libc::syscall(libc::SYS_sched_setattr, this_thread, &raw const attributes, no_flags)
    };
    if failed == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// The scheduling attributes of the calling thread.
fn attributes() -> io::Result<libc::sched_attr> {
    let size = u32::try_from(size_of::<libc::sched_attr>()).expect("a small struct");
    // SAFETY: all zeroes is a valid value of this plain C struct.
    let mut attributes: libc::sched_attr = unsafe { std::mem::zeroed() };
    let this_thread = 0;
    let no_flags = 0;
    // SAFETY: sched_getattr(2) writes at most `size` bytes to the struct, which is valid during the
    // call.
    let failed = unsafe {
        libc::syscall(libc::SYS_sched_getattr, this_thread, &raw mut attributes, size, no_flags)
    };
    if failed == 0 { Ok(attributes) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raising_the_priority_needs_no_privilege() {
        let policy = std::thread::spawn(raise).join().unwrap();
        // Only a system call filter could refuse a short slice.
        assert_ne!(policy, SchedulingPolicy::Ordinary);
        std::thread::spawn(|| assert!(set_slice().is_ok())).join().unwrap();
    }

    #[test]
    fn a_short_slice_keeps_the_nice_value() {
        let asked = std::thread::spawn(|| {
            // SAFETY: the call touches no memory. On Linux, 0 means only this thread.
            assert_eq!(unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, 5) }, 0);
            set_slice().unwrap();
            let now = attributes().unwrap();
            (now.sched_nice, now.sched_runtime)
        });
        assert_eq!(asked.join().unwrap(), (5, SLICE_NANOS));
    }
}
