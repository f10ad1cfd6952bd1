//! Gives a thread its own table of file descriptors, so that other threads cannot exhaust it: the
//! limit of open files holds for each table.
//!
//! Descriptors that are open at the time of the call stay open in the thread's table, with the same
//! numbers, until the thread ends. The thread does not notice when other threads open or close
//! descriptors later.
#![allow(unsafe_code, reason = "unsharing descriptors is not offered by a safe crate")]

use std::io;

/// Gives the calling thread its own copy of the process's descriptor table.
///
/// After that, the thread must not exchange descriptors with others.
///
/// # Errors
/// Outside Linux, if a system call filter refuses it, or memory is exhausted. The table then stays
/// shared.
pub fn own_table() -> io::Result<()> {
    on_linux! {
        // SAFETY: no memory is involved, and descriptors that are open stay valid on both sides.
        let failed = unsafe { libc::unshare(libc::CLONE_FILES) };
        return if failed == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::os::fd::AsRawFd;

    use super::*;

    /// The target of the descriptor `number` of the calling thread.
    fn target(number: i32) -> Option<std::path::PathBuf> {
        std::fs::read_link(format!("/proc/thread-self/fd/{number}")).ok()
    }

    #[test]
    fn a_thread_keeps_open_descriptors_and_has_new_ones_for_itself() {
        let folder = tempfile::tempdir().unwrap();
        let before = folder.path().join("before");
        let within = folder.path().join("within");
        let shared = File::create(&before).unwrap();
        let number = shared.as_raw_fd();
        let in_thread = || {
            own_table().unwrap();
            assert_eq!(target(number).as_deref(), Some(&*before));
            let own = File::create(&within).unwrap();
            let number = own.as_raw_fd();
            assert_eq!(target(number).as_deref(), Some(&*within));
            // Keep it open here while the other thread checks it.
            (own, number)
        };
        let (own, number) = std::thread::scope(|scope| {
            let thread = scope.spawn(in_thread);
            thread.join().unwrap()
        });
        assert_ne!(target(number).as_deref(), Some(&*within));
        // The number has no meaning in this table, or belongs to a file of another test.
        std::mem::forget(own);
    }
}
