//! Gives a thread its own table of file descriptors, so that other threads cannot exhaust it: the
//! limit of open files holds for each table.
//!
//! Descriptors that are open at the time of the call stay open in the thread's table, with the same
//! numbers, until the thread ends. Only files on a disk do not, since deleting them would then free
//! no space. The thread does not notice when other threads open or close descriptors later.
#![allow(unsafe_code, reason = "unsharing descriptors is not offered by a safe crate")]

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;

use super::open_files;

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
        return if failed == 0 { let_go_of_files() } else { Err(io::Error::last_os_error()) }
    }
    Err(io::ErrorKind::Unsupported.into())
}

/// Replaces each file on a disk by /dev/null in the table of this thread, except for the standard
/// streams. The numbers stay taken.
#[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "only Linux has such tables"))]
fn let_go_of_files() -> io::Result<()> {
    let null = File::open("/dev/null")?;
    for link in fs::read_dir("/proc/thread-self/fd")?.flatten() {
        let path = link.path();
        let is_on_disk = path.is_file()
            && fs::read_link(&path).is_ok_and(|it| open_files::is_of_user(&it))
            && rustix::fs::statvfs(&path).is_ok_and(|disk| disk.f_blocks > 0);
        let number = link.file_name().to_str().and_then(|name| name.parse().ok());
        if let Some(number @ 3..) = number.filter(|_| is_on_disk) {
            // SAFETY: the descriptor stays valid, and only in the table of this thread, which has
            // promised not to use the files of others.
            unsafe { libc::dup2(null.as_raw_fd(), number) };
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The target of the descriptor `number` of the calling thread.
    fn target(number: i32) -> Option<std::path::PathBuf> {
        std::fs::read_link(format!("/proc/thread-self/fd/{number}")).ok()
    }

    #[test]
    fn a_thread_keeps_the_files_of_the_kernel_and_has_new_descriptors_for_itself() {
        let folder = tempfile::tempdir().unwrap();
        let before = folder.path().join("before");
        let within = folder.path().join("within");
        let shared = File::create(&before).unwrap();
        let number = shared.as_raw_fd();
        let of_kernel = File::open("/proc/meminfo").unwrap();
        let in_thread = || {
            own_table().unwrap();
            assert_eq!(target(number).unwrap(), *"/dev/null");
            assert_eq!(target(of_kernel.as_raw_fd()).unwrap(), *"/proc/meminfo");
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
        assert_eq!(target(shared.as_raw_fd()), Some(before));
        assert_ne!(target(number).as_deref(), Some(&*within));
        // The number has no meaning in this table, or belongs to a file of another test.
        std::mem::forget(own);
    }
}
