//! Pages for secrets, with the best protection that the system provides.
//!
//! An area consists of a marker page that detects forks, a guard page, the secret pages and another guard page. In a
//! child, the kernel wipes the marker (`MADV_WIPEONFORK`) and omits the secret pages (`MADV_DONTFORK`). All results
//! of system calls are checked: a refusal is either an error or listed with the pages ([`Pages::denied`]).
//!
//! Under Miri the memory comes from the standard allocator.

use std::fmt;
use std::io;
use std::ptr::NonNull;

#[cfg(not(miri))]
use kernel::Area;
#[cfg(miri)]
use stand_in::Area;

/// How secret pages are protected, the weakest first.
///
/// # Examples
/// ```
/// # use tripod_memory::sealed::PageProtection;
/// assert!(PageProtection::SecretMemory > PageProtection::Locked && PageProtection::Locked > PageProtection::Unlocked);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum PageProtection {
    /// Excluded from core dumps and forked children. They may be swapped out, and everyone who can read the memory of
    /// the process can read them.
    Unlocked,
    /// Also never swapped out (`mlock`); hibernation still writes them to disk.
    Locked,
    /// `memfd_secret`: not even the kernel maps them. `/proc/PID/mem`, `process_vm_readv`, direct I/O and core dumps
    /// cannot read them, and the machine cannot hibernate while they exist.
    SecretMemory,
}

impl fmt::Display for PageProtection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Unlocked => "unlocked pages",
            Self::Locked => "locked pages",
            Self::SecretMemory => "secret memory",
        })
    }
}

/// A system call that failed, so that pages are less protected than possible.
///
/// # Examples
/// ```
/// # use tripod_memory::{MemoryManager, sealed::Vault};
/// # let memory = MemoryManager::builder().build()?;
/// # let vault = Vault::builder(memory.root()).build()?;
/// for denied in vault.posture().denied {
///     eprintln!("keys could be better protected: {denied}");
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Denied {
    call: &'static str,
    code: i32,
}

impl Denied {
    /// Returns the name of the system call.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{MemoryManager, sealed::{SecretError, PageProtection, Vault, VaultError}};
    /// # let memory = MemoryManager::builder().build()?;
    /// let strict = Vault::builder(memory.root()).require(PageProtection::SecretMemory);
    /// if let Err(VaultError::Secret(SecretError::Exposed { denied, .. })) = strict.build() {
    ///     eprintln!("no {}", denied.call());
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn call(&self) -> &'static str {
        self.call
    }

    /// Returns the system's error.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{MemoryManager, sealed::{SecretError, PageProtection, Vault, VaultError}};
    /// # let memory = MemoryManager::builder().build()?;
    /// let strict = Vault::builder(memory.root()).require(PageProtection::SecretMemory);
    /// if let Err(VaultError::Secret(SecretError::Exposed { denied, .. })) = strict.build() {
    ///     eprintln!("the system says: {}", denied.error());
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn error(&self) -> io::Error {
        io::Error::from_raw_os_error(self.code)
    }
}

impl fmt::Display for Denied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.call, self.error())
    }
}

/// Why there is no memory for a secret.
///
/// # Examples
/// ```
/// # use tripod_memory::{MemoryManager, sealed::{SecretError, PageProtection, Vault, VaultError}};
/// # let memory = MemoryManager::builder().build()?;
/// let strict = Vault::builder(memory.root()).require(PageProtection::SecretMemory);
/// if let Err(VaultError::Secret(SecretError::Exposed { denied, .. })) = strict.build() {
///     eprintln!("{denied}");
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SecretError {
    /// The system refused pages, or could not exclude them from dumps and forks.
    #[error("cannot allocate {bytes} bytes for secrets: {denied}")]
    NoPages {
        /// The requested length in bytes.
        bytes: usize,
        /// The system call that failed.
        denied: Denied,
    },
    /// Pages are available, but with less protection than required.
    #[error(
        "cannot allocate {bytes} bytes of {required} (a process may lock {limit}): {denied}",
        limit = Limit(*.lockable_bytes)
    )]
    Exposed {
        /// The requested length in bytes.
        bytes: usize,
        /// The required protection.
        required: PageProtection,
        /// The system call that failed.
        denied: Denied,
        /// The limit on locked memory (`RLIMIT_MEMLOCK`) in bytes, if there is one.
        lockable_bytes: Option<u64>,
    },
}

struct Limit(Option<u64>);

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(bytes) => write!(f, "{bytes} bytes"),
            None => f.write_str("any number of bytes"),
        }
    }
}

/// Whole pages for secrets, initially zero and unmapped when dropped.
#[derive(Debug)]
pub(crate) struct Pages {
    area: Area,
    shelter: PageProtection,
    denied: Vec<Denied>,
}

impl Pages {
    /// Maps `len` bytes, a multiple of the page size, with the best available protection.
    ///
    /// The pages are not touched: the first touch of secret memory takes about 20 us per page.
    pub(crate) fn map(len: usize, required: PageProtection) -> Result<Self, SecretError> {
        assert!(
            len > 0 && len.is_multiple_of(crate::sys::page_bytes()),
            "{len} bytes are no whole pages"
        );
        let mut denied = Vec::new();
        for shelter in
            [PageProtection::SecretMemory, PageProtection::Locked, PageProtection::Unlocked]
        {
            match Area::map(len, shelter) {
                Ok(area) => return Ok(Self { area, shelter, denied }),
                Err(reason) => denied.push(reason),
            }
            if shelter == required {
                break;
            }
        }
        let last = *denied.last().expect("each failed attempt adds a reason");
        Err(if required == PageProtection::Unlocked {
            SecretError::NoPages { bytes: len, denied: last }
        } else {
            let lockable_bytes = lockable_bytes();
            SecretError::Exposed { bytes: len, required, denied: last, lockable_bytes }
        })
    }

    /// Whether this process has mapped the pages. A forked child does not have their contents, and must not access
    /// their addresses.
    #[inline]
    pub(crate) fn are_here(&self) -> bool {
        self.area.is_here()
    }

    pub(crate) fn shelter(&self) -> PageProtection {
        self.shelter
    }

    /// Why better protection was not available.
    #[allow(dead_code, reason = "a vault reports it")]
    pub(crate) fn denied(&self) -> &[Denied] {
        &self.denied
    }

    pub(crate) fn base(&self) -> NonNull<u8> {
        self.area.base()
    }

    pub(crate) fn len(&self) -> usize {
        self.area.len()
    }

    /// The address of the byte at `offset`, which must be within the pages.
    #[inline]
    pub(crate) fn at(&self, offset: usize) -> NonNull<u8> {
        assert!(offset < self.len(), "{offset} is after the last byte");
        // SAFETY: the line above checks the offset.
        unsafe { self.base().add(offset) }
    }

    pub(crate) fn contains(&self, place: NonNull<u8>) -> bool {
        let start = self.base().addr().get();
        (start..start + self.len()).contains(&place.addr().get())
    }
}

/// How many bytes this process may lock, if there is a limit. It does not apply to privileged processes.
#[cfg(not(miri))]
pub(crate) fn lockable_bytes() -> Option<u64> {
    kernel::lockable_bytes()
}

#[cfg(miri)]
pub(crate) fn lockable_bytes() -> Option<u64> {
    None
}

#[cfg(not(miri))]
mod kernel {
    use std::ffi::c_int;
    use std::io;
    use std::mem::ManuallyDrop;
    use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
    use std::ptr::{self, NonNull};
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::{Denied, PageProtection};
    use crate::sys::page_bytes;

    /// The length before the secret pages: the marker and a guard page.
    fn before() -> usize {
        2 * page_bytes()
    }

    /// The length including the marker and both guard pages.
    fn whole(len: usize) -> usize {
        before() + len + page_bytes()
    }

    /// The marker's value in the process that mapped it; the kernel wipes it in children.
    const HERE: u32 = 1;

    /// See the module's header; `start` is the address of the marker.
    #[derive(Debug)]
    pub(super) struct Area {
        start: NonNull<u8>,
        len: usize,
    }

    // SAFETY: it is only a range of addresses; code that accesses them ensures that it may.
    unsafe impl Send for Area {}
    // SAFETY: as above; the marker is an atomic.
    unsafe impl Sync for Area {}

    impl Area {
        pub(super) fn map(len: usize, shelter: PageProtection) -> Result<Self, Denied> {
            let whole = whole(len);
            let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE;
            // SAFETY: without `MAP_FIXED` the kernel chooses addresses that nothing uses.
            let start =
                unsafe { libc::mmap(ptr::null_mut(), whole, libc::PROT_NONE, flags, -1, 0) };
            let area = Self { start: mapped("mmap", start)?, len };
            match area.prepare(shelter) {
                Ok(()) => Ok(area),
                Err(reason) => {
                    // The marker may not be readable yet.
                    ManuallyDrop::new(area).unmap();
                    Err(reason)
                }
            }
        }

        fn prepare(&self, shelter: PageProtection) -> Result<(), Denied> {
            self.leave_mark()?;
            self.take_shelter(shelter)?;
            // SAFETY: both calls apply to the secret pages, and do not change their contents.
            check("madvise(DONTFORK)", unsafe {
                libc::madvise(self.base().as_ptr().cast(), self.len, libc::MADV_DONTFORK)
            })
        }

        /// Writes the marker, and makes the kernel wipe it in children.
        fn leave_mark(&self) -> Result<(), Denied> {
            let page = self.start.as_ptr().cast();
            // SAFETY: the page belongs to this area, and nothing refers to it.
            check("mprotect", unsafe {
                libc::mprotect(page, page_bytes(), libc::PROT_READ | libc::PROT_WRITE)
            })?;
            // SAFETY: as above.
            check("madvise(WIPEONFORK)", unsafe {
                libc::madvise(page, page_bytes(), libc::MADV_WIPEONFORK)
            })?;
            self.mark().store(HERE, Ordering::Relaxed);
            Ok(())
        }

        fn mark(&self) -> &AtomicU32 {
            // SAFETY: the page is readable, writable and aligned, and only accessed as this atomic.
            unsafe { AtomicU32::from_ptr(self.start.as_ptr().cast()) }
        }

        fn take_shelter(&self, shelter: PageProtection) -> Result<(), Denied> {
            match shelter {
                PageProtection::SecretMemory => self.map_secret_memory(),
                PageProtection::Locked => {
                    self.map_undumped()?;
                    // SAFETY: the range is mapped; its contents do not change.
                    check("mlock", unsafe { libc::mlock(self.base().as_ptr().cast(), self.len) })
                }
                PageProtection::Unlocked => self.map_undumped(),
            }
        }

        fn map_undumped(&self) -> Result<(), Denied> {
            let base = self.base().as_ptr().cast();
            // SAFETY: the pages belong to this area, and nothing refers to them.
            check("mprotect", unsafe {
                libc::mprotect(base, self.len, libc::PROT_READ | libc::PROT_WRITE)
            })?;
            // SAFETY: as above.
            check("madvise(DONTDUMP)", unsafe {
                libc::madvise(base, self.len, libc::MADV_DONTDUMP)
            })
        }

        /// The descriptor is closed at the end of the function; the mapping remains.
        fn map_secret_memory(&self) -> Result<(), Denied> {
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
            let (base, access) = (self.base().as_ptr().cast(), libc::PROT_READ | libc::PROT_WRITE);
            let flags = libc::MAP_SHARED | libc::MAP_FIXED;
            // SAFETY: it replaces pages of this area, to which nothing refers.
            let secret = unsafe { libc::mmap(base, self.len, access, flags, file.as_raw_fd(), 0) };
            mapped("mmap(memfd_secret)", secret)?;
            self.touch_pages()
        }

        /// Makes the kernel provide each page now.
        ///
        /// Some kernels, such as Linux 7.3, check the limit of locked memory at the first access and not in `mmap`. Beyond
        /// it, an access of ours would end the process by SIGBUS, while one by a system call only fails. `mlock` and
        /// `MADV_POPULATE_WRITE` refuse secret memory.
        fn touch_pages(&self) -> Result<(), Denied> {
            for offset in (0..self.len).step_by(page_bytes()) {
                let byte = self.base().as_ptr().wrapping_add(offset);
                // SAFETY: it writes one byte of this area, to which nothing refers. The function of libc might do so
                // without the kernel.
                let written = unsafe {
                    libc::syscall(libc::SYS_getrandom, byte, 1_usize, libc::GRND_INSECURE)
                };
                check("locking a page of memfd_secret", if written == 1 { 0 } else { -1 })?;
                // SAFETY: as above, and the page is there now.
                unsafe { byte.write(0) };
            }
            Ok(())
        }

        /// Only for the end of the area, when nothing refers to the pages.
        fn unmap(&mut self) {
            let whole = whole(self.len);
            // SAFETY: the range belongs to this area, which ends here.
            let result = unsafe { libc::munmap(self.start.as_ptr().cast(), whole) };
            debug_assert_eq!(result, 0, "a mapped range can be unmapped");
        }

        #[inline]
        pub(super) fn is_here(&self) -> bool {
            self.mark().load(Ordering::Relaxed) == HERE
        }

        #[inline]
        pub(super) fn base(&self) -> NonNull<u8> {
            // SAFETY: the area is longer than that.
            unsafe { self.start.add(before()) }
        }

        #[inline]
        pub(super) fn len(&self) -> usize {
            self.len
        }
    }

    impl Drop for Area {
        fn drop(&mut self) {
            // In a child, the secret pages are missing, and other data may be at their addresses.
            if self.is_here() {
                self.unmap();
            }
        }
    }

    fn mapped(call: &'static str, start: *mut libc::c_void) -> Result<NonNull<u8>, Denied> {
        if start == libc::MAP_FAILED {
            return Err(denied(call));
        }
        Ok(NonNull::new(start.cast()).expect("the kernel maps nothing at 0 by itself"))
    }

    fn check(call: &'static str, result: c_int) -> Result<(), Denied> {
        if result == 0 { Ok(()) } else { Err(denied(call)) }
    }

    fn denied(call: &'static str) -> Denied {
        let code = io::Error::last_os_error().raw_os_error();
        Denied { call, code: code.expect("a failed call sets errno") }
    }

    pub(super) fn lockable_bytes() -> Option<u64> {
        let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
        // SAFETY: the call writes to the structure that is passed.
        let result = unsafe { libc::getrlimit(libc::RLIMIT_MEMLOCK, &raw mut limit) };
        (result == 0 && limit.rlim_cur != libc::RLIM_INFINITY).then_some(limit.rlim_cur)
    }
}

#[cfg(miri)]
mod stand_in {
    use std::alloc::{self, Layout};
    use std::ptr::NonNull;

    use super::{Denied, PageProtection};
    use crate::sys::page_bytes;

    #[derive(Debug)]
    pub(super) struct Area {
        base: NonNull<u8>,
        len: usize,
    }

    // SAFETY: it is only a range of addresses; code that accesses them ensures that it may.
    unsafe impl Send for Area {}
    // SAFETY: as above.
    unsafe impl Sync for Area {}

    impl Area {
        pub(super) fn map(len: usize, shelter: PageProtection) -> Result<Self, Denied> {
            if shelter != PageProtection::Unlocked {
                return Err(Denied { call: "miri", code: libc::ENOSYS });
            }
            // SAFETY: the length is not 0.
            let base = NonNull::new(unsafe { alloc::alloc_zeroed(layout(len)) });
            let base = base.ok_or(Denied { call: "alloc", code: libc::ENOMEM })?;
            Ok(Self { base, len })
        }

        pub(super) fn is_here(&self) -> bool {
            true
        }

        pub(super) fn base(&self) -> NonNull<u8> {
            self.base
        }

        pub(super) fn len(&self) -> usize {
            self.len
        }
    }

    impl Drop for Area {
        fn drop(&mut self) {
            // SAFETY: it came from `map` with the same length.
            unsafe { alloc::dealloc(self.base.as_ptr(), layout(self.len)) }
        }
    }

    fn layout(len: usize) -> Layout {
        Layout::from_size_align(len, page_bytes()).expect("the length is whole pages")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sys::page_bytes;

    #[test]
    fn pages_begin_with_zeroes_and_know_their_range() {
        let pages = Pages::map(2 * page_bytes(), PageProtection::Unlocked)
            .expect("unprotected pages are available");
        assert!(pages.are_here());
        for offset in [0, page_bytes(), 2 * page_bytes() - 1] {
            let byte = pages.at(offset);
            assert!(pages.contains(byte));
            // SAFETY: the byte is within the pages, which nothing else uses.
            assert_eq!(unsafe { byte.read() }, 0);
        }
        assert!(!pages.contains(NonNull::dangling()));
    }

    #[test]
    fn better_protection_has_fewer_refusals() {
        let pages = Pages::map(page_bytes(), PageProtection::Unlocked)
            .expect("unprotected pages are available");
        let reasons = match pages.shelter() {
            PageProtection::SecretMemory => 0,
            PageProtection::Locked => 1,
            PageProtection::Unlocked => 2,
        };
        assert_eq!(pages.denied().len(), reasons, "{pages:?}");
    }

    #[test]
    #[cfg_attr(miri, ignore = "it asks for more than there is, which Miri takes for the end")]
    fn unavailable_pages_are_refused_with_the_limit() {
        // More than the address space, so the area itself cannot be mapped.
        let bytes = 1 << 60;
        let refused = Pages::map(bytes, PageProtection::Locked).expect_err("nobody has so much");
        assert!(
            matches!(refused, SecretError::Exposed { required: PageProtection::Locked, .. }),
            "{refused}"
        );
        let refused = Pages::map(bytes, PageProtection::Unlocked).expect_err("nobody has so much");
        assert!(matches!(refused, SecretError::NoPages { bytes: asked, .. } if asked == bytes));
    }
}
