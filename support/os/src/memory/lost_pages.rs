//! Handles pages that the machine has lost, due to uncorrectable memory errors. Touching one raises
//! SIGBUS, which ends a process without a handler.
//!
//! The handler does little. If the thread is [copying](Watch) from a pool of protected memory and
//! the lost page belongs to that pool, it maps an empty page in its place. The checksum then fails,
//! and the block is repaired as usual. Elsewhere the zeroes would go unnoticed, so the signal is
//! passed to the previous handler.

use std::io;
use std::marker::PhantomData;
use std::ptr::{self, null_mut};
use std::sync::atomic::{AtomicPtr, AtomicUsize, Ordering, compiler_fence};

#[cfg(all(target_os = "linux", not(miri)))]
mod handler;

/// How many replaced pages are remembered. The number equals the most pages in a stripe, a group of
/// pages that share parity. Further pages are replaced, but not reported.
const REPLACED_PAGES_MAX: usize = 34;

/// The memory of a pool, as the handler needs it.
#[derive(Debug)]
#[cfg_attr(any(miri, not(target_os = "linux")), allow(dead_code, reason = "there is no handler"))]
pub struct Watched {
    start: usize,
    end: usize,
    /// The addresses of replaced pages that were not reported yet; 0 means none.
    replaced: [AtomicUsize; REPLACED_PAGES_MAX],
}

thread_local! {
    /// The memory from which the thread copies, if any.
    static WATCHED: AtomicPtr<Watched> = const { AtomicPtr::new(null_mut()) };
}

impl Watched {
    /// # Safety
    /// While a [`Watch`] exists, these bytes are mapped, and all threads copy from them instead of
    /// borrowing them.
    pub unsafe fn new(start: usize, len: usize) -> Self {
        Self {
            start,
            end: start + len,
            replaced: [const { AtomicUsize::new(0) }; REPLACED_PAGES_MAX],
        }
    }

    /// Until the returned guard is dropped, a page of this pool that is lost to a hardware error is
    /// replaced by an empty page when this thread touches it. The process then survives the access.
    ///
    /// # Safety
    /// The guard is dropped, and not forgotten.
    #[inline]
    pub unsafe fn watch(&self) -> Watch<'_> {
        WATCHED.with(|watched| watched.store(ptr::from_ref(self).cast_mut(), Ordering::Relaxed));
        // The handler runs on this thread, so only the compiler must not move a copy before this.
        compiler_fence(Ordering::SeqCst);
        Watch(PhantomData)
    }

    /// The addresses of pages that were replaced since the last call.
    pub fn take_replaced(&self) -> impl Iterator<Item = usize> {
        let taken = self.replaced.iter().filter(|page| page.load(Ordering::Relaxed) != 0);
        // Another thread may take a page between the load and the swap.
        taken.map(|page| page.swap(0, Ordering::Relaxed)).filter(|&page| page != 0)
    }
}

/// While this exists, the thread copies from a pool and checks the copies. It stays on that thread.
#[derive(Debug)]
pub struct Watch<'a>(PhantomData<(&'a Watched, *const ())>);

impl Drop for Watch<'_> {
    #[inline]
    fn drop(&mut self) {
        // The handler runs on this thread, so it is enough that the compiler moves no copy after
        // this point.
        compiler_fence(Ordering::SeqCst);
        WATCHED.with(|watched| watched.store(null_mut(), Ordering::Relaxed));
    }
}

/// Installs the handler for SIGBUS that lets the process survive when a page of a pool is lost to a
/// hardware error.
pub fn install() -> io::Result<()> {
    on_linux!(return handler::install());
    Err(io::Error::new(io::ErrorKind::Unsupported, "only Linux reports lost pages to a program"))
}
