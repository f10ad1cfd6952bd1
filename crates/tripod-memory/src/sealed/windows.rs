//! Secret pages for opened contents, which are kept for reuse.
//!
//! A window holds the contents of one buffer. The used part is wiped when the window is returned.
//! Idle windows stay mapped, since the first touch of a secret page costs as much as decrypting
//! some hundred KiB. They are unmapped when their memory is needed for another length, or for a
//! request that waits in the budget. Decrypting in place would need all sealed memory to be locked,
//! and most users may lock only 8 MiB.
//!
//! # Guarantees
//! - All windows together, including idle ones, never exceed the limit, and each is reserved in the
//!   budget.
//! - Threads have their own stacks of windows, and search the others before they map a new one.

#![allow(unsafe_code, reason = "a window is a pointer into manually mapped pages")]

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use zeroize::Zeroize;

use crate::api::budget::Budget;
use crate::api::object_pool::this_thread;
use crate::api::reserve::{Reservation, ReserveError};
use crate::sealed::secret::pages::SecretPages;
use crate::sealed::secret::{PageProtection, SecretError};
use crate::sys::page_bytes;

/// The highest number of stacks of idle windows. With more threads than this, threads share stacks.
const STACKS_MAX: usize = 16;

/// An idle window is reused only if it is at most this many times as long as the contents, so that
/// small contents do not occupy large windows.
const WASTE_MAX: usize = 8;

/// Why there is no memory for opened contents.
///
/// # Examples
/// ```
/// # use tripod_memory::{MemoryManager, sealed::{AccessError, RoomError, Vault}};
/// # let memory = MemoryManager::builder().build()?;
/// let vault = Vault::builder(memory.root()).open_bytes(4096).build()?;
/// let long = vault.pool(memory.root()).seal(memory.acquire(5000)?)?;
/// assert!(matches!(long.open(), Err(AccessError::Room(RoomError::Full { .. }))));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RoomError {
    /// The limit of the vault leaves too little room beside the contents that are open.
    #[error(
        "cannot open {needed_bytes} bytes: {open_bytes} of {open_bytes_max} are in use; \
         raise the limit with `VaultBuilder::open_bytes`"
    )]
    Full {
        /// The required bytes, in whole pages.
        needed_bytes: u64,
        /// The bytes of the secret pages that hold open contents.
        open_bytes: u64,
        /// The limit in bytes.
        open_bytes_max: u64,
    },
    /// The budget has no room for secret pages.
    #[error(transparent)]
    Budget(#[from] ReserveError),
    /// The system cannot provide pages with the required protection.
    #[error(transparent)]
    Secret(#[from] SecretError),
}

/// The secret pages in which sealed buffers are opened.
#[derive(Debug)]
pub(super) struct Windows {
    stacks: Box<[Stack]>,
    budget: Budget,
    required: PageProtection,
    bytes_max: u64,
    /// The bytes of all windows.
    bytes: Arc<AtomicU64>,
    /// The weakest protection of any window so far, and the reasons.
    weakest: Mutex<Option<(PageProtection, Vec<String>)>>,
}

/// A stack of idle windows, on its own cache lines. Windows are boxed, because they are moved
/// often.
#[repr(align(128))]
#[derive(Debug, Default)]
#[expect(clippy::vec_box, reason = "moving a window copies a pointer instead of 100 bytes")]
struct Stack(Mutex<Vec<Box<Window>>>);

/// Secret pages for the contents of one buffer. Dropping one wipes and unmaps it.
pub(super) struct Window {
    pages: SecretPages,
    /// The number of used bytes.
    len: usize,
    _counted: Counted,
    _reserved: Reservation,
}

/// Bytes that count towards the limit.
struct Counted {
    bytes: u64,
    all: Arc<AtomicU64>,
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.all.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl Windows {
    pub(super) fn new(budget: Budget, required: PageProtection, bytes_max: u64) -> Self {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let stacks = processors.next_power_of_two().min(STACKS_MAX);
        Self {
            stacks: std::iter::repeat_with(Stack::default).take(stacks).collect(),
            budget,
            required,
            bytes_max,
            bytes: Arc::default(),
            weakest: Mutex::default(),
        }
    }

    /// Takes a window of `len` bytes, all zero.
    pub(super) fn take(&self, len: usize) -> Result<Box<Window>, RoomError> {
        let home = this_thread() & (self.stacks.len() - 1);
        let mut stacks = self.stacks[home..].iter().chain(&self.stacks[..home]);
        let mut window = match stacks.find_map(|stack| stack.pop(len)) {
            Some(window) => window,
            None => self.map(len)?,
        };
        window.len = len;
        Ok(window)
    }

    /// Wipes a window and keeps it for reuse.
    pub(super) fn release(&self, mut window: Box<Window>) {
        if window.is_here() {
            window.wipe();
            self.stacks[this_thread() & (self.stacks.len() - 1)].lock().push(window);
        }
    }

    #[cold]
    fn map(&self, len: usize) -> Result<Box<Window>, RoomError> {
        let bytes = len.max(1).next_multiple_of(page_bytes());
        let counted = self.make_room(bytes as u64)?;
        let reserved = self.reserve(bytes as u64)?;
        let pages = SecretPages::map(bytes, self.required)?;
        let mut weakest = lock(&self.weakest);
        if weakest.as_ref().is_none_or(|(shelter, _)| pages.shelter() < *shelter) {
            *weakest = Some((pages.shelter(), pages.denied().to_vec()));
        }
        drop(weakest);
        Ok(Box::new(Window { pages, len: 0, _counted: counted, _reserved: reserved }))
    }

    /// Reserves `bytes` even while other requests wait, because those may depend on the caller to
    /// finish.
    fn reserve(&self, bytes: u64) -> Result<Reservation, ReserveError> {
        let reserved = Reservation::empty(&self.budget);
        while let Err(refused) = reserved.try_grow(bytes) {
            self.unmap_idle().ok_or(refused)?;
        }
        Ok(reserved)
    }

    /// Unmaps one idle window, and returns its bytes; `None` if there is none.
    pub(super) fn unmap_idle(&self) -> Option<u64> {
        let idle = self.stacks.iter().find_map(|stack| stack.lock().pop())?;
        Some(idle.pages.len() as u64)
    }

    /// Counts `needed` more bytes towards the limit, and unmaps idle windows if that is necessary
    /// to make room.
    fn make_room(&self, needed: u64) -> Result<Counted, RoomError> {
        let fit = |bytes: u64| bytes.checked_add(needed).filter(|sum| *sum <= self.bytes_max);
        // No other memory depends on the count, so Relaxed.
        while self.bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, fit).is_err() {
            self.unmap_idle().ok_or_else(|| RoomError::Full {
                needed_bytes: needed,
                open_bytes: self.bytes.load(Ordering::Relaxed),
                open_bytes_max: self.bytes_max,
            })?;
        }
        Ok(Counted { bytes: needed, all: Arc::clone(&self.bytes) })
    }

    /// The weakest protection of any window so far, and the refused system calls; `None` if there
    /// was no window.
    pub(super) fn weakest(&self) -> Option<(PageProtection, Vec<String>)> {
        lock(&self.weakest).clone()
    }

    /// The bytes of all windows, and of the idle ones.
    pub(super) fn bytes(&self) -> (u64, u64) {
        let idle = |stack: &Stack| {
            stack.lock().iter().map(|window| window.pages.len() as u64).sum::<u64>()
        };
        let idle = self.stacks.iter().map(idle).sum::<u64>();
        (self.bytes.load(Ordering::Relaxed), idle)
    }
}

impl Stack {
    #[expect(clippy::vec_box, reason = "as above")]
    fn lock(&self) -> MutexGuard<'_, Vec<Box<Window>>> {
        lock(&self.0)
    }

    /// Takes the latest returned window that fits.
    fn pop(&self, len: usize) -> Option<Box<Window>> {
        let mut windows = self.lock();
        let fits = |window: &Window| {
            (len..=len.saturating_mul(WASTE_MAX).max(page_bytes())).contains(&window.pages.len())
        };
        let place = windows.iter().rposition(|window| fits(window))?;
        Some(windows.remove(place))
    }
}

impl Window {
    /// Returns the contents. It panics in a forked child, which does not have the window.
    #[inline]
    pub(super) fn bytes(&self) -> &[u8] {
        assert!(self.pages.are_here(), "{FORKED}");
        // SAFETY: the pages are at least this long and initialised, and belong only to this window.
        unsafe { std::slice::from_raw_parts(self.pages.base().as_ptr(), self.len) }
    }

    /// Like [`bytes`](Self::bytes), for writing.
    #[inline]
    pub(super) fn bytes_mut(&mut self) -> &mut [u8] {
        assert!(self.pages.are_here(), "{FORKED}");
        // SAFETY: as above.
        unsafe { std::slice::from_raw_parts_mut(self.pages.base().as_ptr(), self.len) }
    }

    fn wipe(&mut self) {
        self.bytes_mut().zeroize();
        self.len = 0;
    }

    #[inline]
    pub(super) fn is_here(&self) -> bool {
        self.pages.are_here()
    }
}

impl Drop for Window {
    fn drop(&mut self) {
        if self.is_here() {
            self.wipe();
        }
    }
}

const FORKED: &str = "a forked child does not have the opened contents of its parent";

impl fmt::Debug for Window {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Window").field("len", &self.len).finish_non_exhaustive()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
