//! An area consists of a marker page that detects forks, a guard page, the secret pages and another
//! guard page. In a child, the marker is invalid, and the kernel omits the secret pages.

use std::ffi::c_int;
use std::mem::ManuallyDrop;
use std::ops::Range;
use std::ptr::{self, NonNull};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

use super::{Backing, FailedCall};
use crate::memory::page_bytes;
use crate::memory::unix::{ANONYMOUS, READ_WRITE};

/// The length of the two pages before the secret pages: the marker page, by which a fork is
/// detected, and a guard page.
fn before() -> usize {
    2 * page_bytes()
}

/// The length of the whole mapping for `len` secret bytes, including both guard pages and the
/// marker page that detects a fork.
fn whole(len: usize) -> usize {
    len.saturating_add(before() + page_bytes())
}

/// The name of the call that replaces pages of an area. If it fails, the kernel may have unmapped
/// those pages already.
const REPLACING_CALL: &str = "mmap(memfd_secret)";

/// The value that a valid marker has in this process. On systems whose kernel does not wipe the
/// markers in a forked child, the child increments this value instead.
static HERE: AtomicU32 = AtomicU32::new(1);

/// Secret pages between guard pages. `start` is the address of the marker page before them.
#[derive(Debug)]
pub struct Area {
    start: NonNull<u8>,
    len: usize,
}

// SAFETY: it is only a range of addresses; code that accesses them ensures that it may.
unsafe impl Send for Area {}
// SAFETY: as above; the marker is an atomic.
unsafe impl Sync for Area {}

impl Area {
    pub fn map(len: usize, backing: Backing) -> Result<Self, FailedCall> {
        let whole = whole(len);
        // SAFETY: without `MAP_FIXED` the kernel chooses addresses that nothing uses.
        let start =
            unsafe { libc::mmap(ptr::null_mut(), whole, libc::PROT_NONE, ANONYMOUS, -1, 0) };
        let area = Self { start: mapped("mmap", start)?, len };
        match area.prepare(backing) {
            Ok(()) => Ok(area),
            Err(reason) => {
                area.abandon(reason.call);
                Err(reason)
            }
        }
    }

    /// Unmaps an area whose preparation has failed at `call`, and whose marker may not be readable
    /// yet.
    fn abandon(self, call: &str) {
        let area = ManuallyDrop::new(self);
        if call == REPLACING_CALL {
            // Another thread may have mapped something where the secret pages were to be.
            area.unmap(0..before());
            area.unmap(before() + area.len..whole(area.len));
        } else {
            area.unmap(0..whole(area.len));
        }
    }

    fn prepare(&self, backing: Backing) -> Result<(), FailedCall> {
        self.write_fork_marker()?;
        self.back_with(backing)?;
        let base = self.base().as_ptr().cast();
        // SAFETY: the call applies to the secret pages, and does not change their contents.
        unsafe {
            cfg_select! {
                target_os = "linux" => check("madvise(DONTFORK)", libc::madvise(base, self.len, libc::MADV_DONTFORK)),
                target_os = "macos" => check("minherit", libc::minherit(base, self.len, libc::VM_INHERIT_NONE)),
                target_os = "freebsd" => check("minherit", libc::minherit(base, self.len, libc::INHERIT_NONE)),
            }
        }
    }

    /// Writes the marker, which becomes invalid in children.
    fn write_fork_marker(&self) -> Result<(), FailedCall> {
        let page = self.start.as_ptr().cast();
        // SAFETY: the page belongs to this area, and nothing refers to it.
        check("mprotect", unsafe { libc::mprotect(page, page_bytes(), READ_WRITE) })?;
        self.mark().store(HERE.load(Ordering::Relaxed), Ordering::Relaxed);
        on_linux! {
            // gVisor and Linux before 4.14 refuse this advice.
            // SAFETY: as above.
            if unsafe { libc::madvise(page, page_bytes(), libc::MADV_WIPEONFORK) } == 0 {
                return Ok(());
            }
        }
        count_forks()
    }

    fn mark(&self) -> &AtomicU32 {
        // SAFETY: the page is readable, writable and aligned, and only accessed as this atomic.
        unsafe { AtomicU32::from_ptr(self.start.as_ptr().cast()) }
    }

    fn back_with(&self, backing: Backing) -> Result<(), FailedCall> {
        match backing {
            Backing::SecretMemory => {
                on_linux!(return self.map_secret_memory());
                Err(FailedCall::missing("memfd_secret"))
            }
            // gVisor accepts the call, but its host may still swap the pages out.
            Backing::Locked if crate::host::is_gvisor() => Err(FailedCall::missing("mlock")),
            Backing::Locked => {
                self.map_undumped()?;
                // SAFETY: the range is mapped; its contents do not change.
                check("mlock", unsafe { libc::mlock(self.base().as_ptr().cast(), self.len) })
            }
            Backing::Unlocked => self.map_undumped(),
        }
    }

    fn map_undumped(&self) -> Result<(), FailedCall> {
        let base = self.base().as_ptr().cast();
        // SAFETY: the pages belong to this area, and nothing refers to them.
        check("mprotect", unsafe { libc::mprotect(base, self.len, READ_WRITE) })?;
        on_linux! {
            // SAFETY: as above.
            check("madvise(DONTDUMP)", unsafe { libc::madvise(base, self.len, libc::MADV_DONTDUMP) })?
        }
        #[cfg(target_os = "freebsd")]
        // SAFETY: as above.
        check("madvise(NOCORE)", unsafe { libc::madvise(base, self.len, libc::MADV_NOCORE) })?;
        Ok(())
    }

    /// Backs the secret pages with `memfd_secret`. The descriptor is closed at the end of the
    /// function; the mapping remains.
    #[cfg(target_os = "linux")]
    fn map_secret_memory(&self) -> Result<(), FailedCall> {
        use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};

        // The manual names FD_CLOEXEC, which the kernel refuses: it wants the flag of `open`.
        // SAFETY: the call touches no memory of ours.
        let file = unsafe { libc::syscall(libc::SYS_memfd_secret, libc::O_CLOEXEC) };
        let file = c_int::try_from(file).expect("descriptors are small numbers");
        check("memfd_secret", file.min(0))?;
        // SAFETY: the descriptor is new and has no other owner.
        let file = unsafe { OwnedFd::from_raw_fd(file) };
        let len = self.len.try_into().expect("the range is mapped, so it is shorter than that");
        // SAFETY: the call touches no memory of ours.
        check("ftruncate", unsafe { libc::ftruncate(file.as_raw_fd(), len) })?;
        let base = self.base().as_ptr().cast();
        let access = READ_WRITE;
        let flags = libc::MAP_SHARED | libc::MAP_FIXED;
        // SAFETY: it replaces pages of this area, to which nothing refers.
        let secret = unsafe { libc::mmap(base, self.len, access, flags, file.as_raw_fd(), 0) };
        mapped(REPLACING_CALL, secret)?;
        self.touch_pages()
    }

    /// Makes the kernel provide each page now.
    ///
    /// Some kernels, such as Linux 7.3, check the limit of locked memory at the first access and
    /// not in `mmap`. Beyond it, an access of ours would end the process by SIGBUS, while one by a
    /// system call only fails. `mlock` and `MADV_POPULATE_WRITE` refuse secret memory.
    #[cfg(target_os = "linux")]
    fn touch_pages(&self) -> Result<(), FailedCall> {
        for offset in (0..self.len).step_by(page_bytes()) {
            let byte = self.base().as_ptr().wrapping_add(offset);
            // SAFETY: it writes one byte of this area, to which nothing refers. The function of
            // libc might do so without the kernel.
            let written =
                unsafe { libc::syscall(libc::SYS_getrandom, byte, 1_usize, libc::GRND_INSECURE) };
            check("locking a page of memfd_secret", if written == 1 { 0 } else { -1 })?;
            // SAFETY: as above, and the page is there now.
            unsafe { byte.write(0) };
        }
        Ok(())
    }

    /// Unmaps these bytes of the area. Call it only when the area is discarded, and nothing refers
    /// to its pages.
    fn unmap(&self, bytes: Range<usize>) {
        let start = self.start.as_ptr().wrapping_add(bytes.start);
        // SAFETY: the range belongs to this area, which ends here.
        let result = unsafe { libc::munmap(start.cast(), bytes.len()) };
        debug_assert_eq!(result, 0, "a mapped range can be unmapped");
    }

    #[inline]
    pub fn is_here(&self) -> bool {
        self.mark().load(Ordering::Relaxed) == HERE.load(Ordering::Relaxed)
    }

    #[inline]
    pub fn base(&self) -> NonNull<u8> {
        // SAFETY: the area is longer than that: `whole` does not wrap, and the kernel has mapped
        // that many bytes.
        unsafe { self.start.add(before()) }
    }

    #[inline]
    #[allow(clippy::len_without_is_empty, reason = "an area is never empty")]
    pub fn len(&self) -> usize {
        self.len
    }
}

impl Drop for Area {
    fn drop(&mut self) {
        // In a child, the secret pages are missing, and other data may be at their addresses.
        if self.is_here() {
            self.unmap(0..whole(self.len));
        }
    }
}

/// Makes each forked child change [`HERE`].
fn count_forks() -> Result<(), FailedCall> {
    extern "C" fn in_child() {
        HERE.fetch_add(1, Ordering::Relaxed);
    }
    static CODE: OnceLock<c_int> = OnceLock::new();
    // SAFETY: the handler only changes an atomic.
    match *CODE.get_or_init(|| unsafe { libc::pthread_atfork(None, None, Some(in_child)) }) {
        0 => Ok(()),
        code => Err(FailedCall { call: "pthread_atfork", code }),
    }
}

fn mapped(call: &'static str, start: *mut libc::c_void) -> Result<NonNull<u8>, FailedCall> {
    if start == libc::MAP_FAILED {
        return Err(FailedCall::last(call));
    }
    Ok(NonNull::new(start.cast()).expect("the kernel maps nothing at 0 by itself"))
}

fn check(call: &'static str, result: c_int) -> Result<(), FailedCall> {
    if result == 0 { Ok(()) } else { Err(FailedCall::last(call)) }
}

/// How many bytes this process may lock, if there is a limit. It does not apply to privileged
/// processes.
pub fn lockable_bytes() -> Option<u64> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the call writes to the structure that is passed.
    let result = unsafe { libc::getrlimit(libc::RLIMIT_MEMLOCK, &raw mut limit) };
    (result == 0 && limit.rlim_cur != libc::RLIM_INFINITY).then_some(limit.rlim_cur as _)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_replacement_leaves_alone_what_may_belong_to_another_thread() {
        let area = Area::map(page_bytes(), Backing::Unlocked).unwrap();
        let other = area.base();
        // SAFETY: the page is mapped and writable, and nothing else uses it.
        unsafe { other.write(7) };
        area.abandon(REPLACING_CALL);
        // SAFETY: the call only looks whether the page is mapped.
        assert_eq!(unsafe { libc::msync(other.as_ptr().cast(), page_bytes(), libc::MS_ASYNC) }, 0);
        // SAFETY: the page is still mapped.
        assert_eq!(unsafe { other.read() }, 7);
        // SAFETY: nothing refers to the page any more.
        unsafe { libc::munmap(other.as_ptr().cast(), page_bytes()) };
    }

    #[test]
    fn a_length_that_would_wrap_is_refused() {
        assert!(
            Area::map(page_bytes().wrapping_neg(), Backing::Unlocked)
                .is_err_and(|it| it.call == "mmap")
        );
    }
}
