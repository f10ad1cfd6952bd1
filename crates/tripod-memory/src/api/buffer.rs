//! Buffers from the pools.
#![allow(unsafe_code, reason = "a buffer is a pointer and a length")]

use std::fmt;
use std::mem::ManuallyDrop;
use std::ops::{Deref, DerefMut};
use std::ptr::NonNull;
use std::sync::Arc;

use crate::accounting::handle::{self, LEN_MAX, NO_CLASS};
use crate::accounting::ledger::{NodeId, ROOT};
use crate::engine::FoundSlot;
use crate::engine::local;
use crate::engine::mapping;
use crate::engine::record::BudgetRecord;

mod bytes;
mod io;

/// A buffer from a pool.
///
/// A buffer derefs to its *visible* bytes: at first as many zeroes as were
/// [requested](crate::Budget::acquire), or [none](crate::Budget::acquire_empty). Only
/// [`acquire_unwiped`](crate::Budget::acquire_unwiped) can show the bytes of an earlier user.
/// Dropping the buffer returns its memory to the pool, on any thread. It may outlive the manager.
///
/// # Filling it
/// Appending ([`Write`](std::io::Write), [`BufMut`](::bytes::BufMut), and so tokio's `read_buf`)
/// starts after the visible bytes and ends at the [`capacity`](Self::capacity), which never grows.
/// To read with a position, wrap the buffer in a [`Cursor`](std::io::Cursor), which implements
/// `Read`, `BufRead`, `Seek` and [`Buf`](::bytes::Buf).
///
/// # Sharing it
/// [`Bytes::from`](::bytes::Bytes) takes the buffer without a copy, and the last clone returns it
/// to the pool.
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// let memory = MemoryManager::builder().build()?;
/// let mut buffer = memory.acquire(1500)?;
/// buffer.fill(7);
/// assert_eq!((buffer.len(), buffer.capacity()), (1500, 1536));
///
/// let first = buffer.as_ptr();
/// drop(buffer);
/// assert_eq!(memory.acquire(1400)?.as_ptr(), first);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[must_use = "a buffer is released when it is dropped"]
pub struct Buffer {
    /// The first byte, or [`NOWHERE`].
    slot: NonNull<u8>,
    /// The visible length, the size class, the budget, and the manager's index in the tables of
    /// threads, as a [`handle`] packs them. So a buffer returns to its thread's cache without
    /// another lookup. Buffers that cannot use the fast path have an index whose table entry is
    /// always empty. These are buffers without a class, buffers of a budget below the root, and
    /// buffers that are wiped. A handle of three words would be passed through memory: 15 ns
    /// instead of 2.
    packed: u64,
}

const _: () = assert!(size_of::<Option<Buffer>>() == 16);

/// What the visible bytes of a new buffer have to be.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Contents {
    Zeroes,
    Any,
}

/// The address of a buffer without memory.
const NOWHERE: NonNull<u8> = NonNull::dangling();

// SAFETY: a buffer owns its bytes exclusively, on any thread.
unsafe impl Send for Buffer {}
// SAFETY: a shared reference to a buffer only allows reading.
unsafe impl Sync for Buffer {}

impl Buffer {
    /// Takes ownership of a slot that is already charged to the budget with this
    /// [`tag`](Self::tag).
    #[inline(always)]
    pub(crate) fn new(slot: NonNull<u8>, len: usize, class: usize, tag: u64) -> Self {
        Self { slot, packed: handle::pack(tag, class, len) }
    }

    /// Like [`new`](Self::new), for a buffer with its own mapping.
    fn of_mapping(slot: NonNull<u8>, len: usize, tag: u64) -> Self {
        // Such a buffer needs no wiping, because its pages go back to the system.
        Self::new(slot, len, NO_CLASS, handle::tag(local::NO_ENTRY, handle::node(tag)))
    }

    /// Like [`new`](Self::new), for a slot of any class that the engine has found. Fresh pages are
    /// not touched, so that they take no memory until they are used.
    pub(crate) fn of_found(
        found: FoundSlot,
        len: usize,
        class: usize,
        tag: u64,
        contents: Contents,
    ) -> Self {
        let buffer = match class {
            NO_CLASS => Self::of_mapping(found.slot, len, tag),
            class => Self::new(found.slot, len, class, tag),
        };
        if found.is_fresh { buffer } else { buffer.with(contents) }
    }

    /// The packed bits that all buffers of a budget have in common.
    pub(crate) fn tag(entry: u8, node: NodeId, wipes: bool) -> u64 {
        let entry = match node {
            _ if wipes => local::WIPING_ENTRY,
            ROOT => entry,
            _ => local::NO_ENTRY,
        };
        handle::tag(entry, node)
    }

    pub(crate) fn empty() -> Self {
        Self { slot: NOWHERE, packed: handle::tag(local::NO_ENTRY, ROOT) }
    }

    /// Returns how many bytes the buffer occupies and is charged for: its size class, or whole
    /// pages for a buffer above the largest class. A buffer that was acquired with a length of 0
    /// has a capacity of 0.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().build()?;
    /// assert_eq!(memory.acquire(1500)?.capacity(), 1536);
    /// assert_eq!(memory.acquire((64 << 20) + 1)?.capacity(), (64 << 20) + 4096);
    /// assert_eq!(memory.acquire(0)?.capacity(), 0);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn capacity(&self) -> usize {
        if self.slot == NOWHERE { 0 } else { mapping::header(self.slot).capacity }
    }

    /// Sets the visible length. `len` must be within the capacity.
    #[inline(always)]
    fn set_len(&mut self, len: usize) {
        self.packed = handle::with_len(self.packed, len);
    }

    /// Shortens the visible bytes to `len`. Does nothing if the buffer is not longer.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().build()?;
    /// let mut buffer = memory.acquire(1500)?;
    /// buffer.truncate(2000);
    /// assert_eq!(buffer.len(), 1500);
    /// buffer.truncate(10);
    /// assert_eq!((buffer.len(), buffer.capacity()), (10, 1536));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[inline]
    pub fn truncate(&mut self, len: usize) {
        if len < self.len() {
            self.set_len(len);
        }
    }

    /// Makes all bytes invisible, so that appending starts at the first byte. The capacity does not
    /// change.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().build()?;
    /// let mut buffer = memory.acquire(4096)?;
    /// buffer.clear();
    /// std::io::Write::write_all(&mut buffer, b"first")?;
    /// assert_eq!(&buffer[..], b"first");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[inline]
    pub fn clear(&mut self) {
        self.set_len(0);
    }

    /// The bytes between the visible ones and the capacity. They may be those of an earlier user,
    /// so no code outside this crate gets to read them.
    pub(crate) fn spare_capacity(&mut self) -> &mut [u8] {
        let len = self.len();
        let room = self.room();
        // SAFETY: the visible bytes are part of the slot.
        let spare = unsafe { self.slot.add(len) };
        // SAFETY: the slot has `room` initialised bytes, and they belong only to this buffer.
        unsafe { std::slice::from_raw_parts_mut(spare.as_ptr(), room - len) }
    }

    #[inline]
    pub(crate) fn zeroed(mut self) -> Self {
        self.fill(0);
        self
    }

    /// Prepares a buffer whose memory may have been used before.
    #[inline]
    pub(crate) fn with(self, contents: Contents) -> Self {
        match contents {
            Contents::Zeroes => self.zeroed(),
            Contents::Any => self,
        }
    }

    /// The highest possible number of visible bytes.
    fn room(&self) -> usize {
        // Whole pages may have one byte more than the length field can express.
        self.capacity().min(LEN_MAX)
    }
}

impl Buffer {
    /// Gives up ownership of the buffer's memory; [`from_block`](Self::from_block) takes it back.
    pub(crate) fn into_block(self) -> NonNull<[u8]> {
        let parts = ManuallyDrop::new(self);
        NonNull::slice_from_raw_parts(parts.slot, parts.room())
    }

    /// Takes ownership of a block that begins at `slot` and is charged to `record`.
    ///
    /// # Safety
    /// The block came from [`into_block`](Self::into_block) of a buffer of this budget. All its
    /// bytes are initialised, and nothing else uses it.
    pub(crate) unsafe fn from_block(slot: NonNull<u8>, record: &BudgetRecord) -> Self {
        let capacity = mapping::header(slot).capacity;
        // A capacity above the largest class belongs to no class.
        match record.engine.classes.class_of(capacity) {
            Some(class) => Self::new(slot, 0, class, record.tag),
            None => Self::of_mapping(slot, 0, record.tag),
        }
    }
}

impl Deref for Buffer {
    type Target = [u8];

    #[inline(always)]
    fn deref(&self) -> &[u8] {
        let len = handle::len(self.packed);
        // SAFETY: the slot has room for `len` bytes (proof `length_is_within_its_step`), and `len`
        // is as it was stored (proof `handle_keeps_its_fields`). The bytes belong only to this
        // buffer. All are initialised: a mapping begins with zeroes, owners write bytes, and the
        // allocator initialises what it takes back.
        unsafe { std::slice::from_raw_parts(self.slot.as_ptr(), len) }
    }
}

impl DerefMut for Buffer {
    #[inline(always)]
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: as above.
        unsafe { std::slice::from_raw_parts_mut(self.slot.as_ptr(), handle::len(self.packed)) }
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl AsMut<[u8]> for Buffer {
    fn as_mut(&mut self) -> &mut [u8] {
        self
    }
}

impl fmt::Debug for Buffer {
    /// Does not print the contents, which may be large or secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Buffer")
            .field("len", &self.len())
            .field("capacity", &self.capacity())
            .finish_non_exhaustive()
    }
}

impl Drop for Buffer {
    /// The fast path stores the buffer in the thread's cache as the newest of its class, if that
    /// place is free.
    #[inline]
    fn drop(&mut self) {
        let is_back = local::with_cache(handle::entry(self.packed), |cache| {
            cache.release_newest(self.class(), self.slot)
        });
        match is_back {
            Some(true) => {}
            Some(false) => release_in_burst(self.slot, self.packed),
            None => release_to_engine(self.slot, self.packed),
        }
    }
}

impl Buffer {
    #[inline(always)]
    fn class(&self) -> usize {
        handle::class(self.packed)
    }

    #[inline(always)]
    fn node(&self) -> NodeId {
        handle::node(self.packed)
    }
}

/// Releases a buffer that the fast path did not take. It takes the parts of the handle, which stay
/// in registers.
///
/// A thread that releases many buffers in a row comes here with every second one. Only the handles
/// of the root's plain buffers have the entry of a cache, so this needs neither credit nor wiping.
#[cold]
#[inline(never)]
fn release_in_burst(slot: NonNull<u8>, packed: u64) {
    if !release_to_cache(handle::entry(packed), handle::class(packed), slot, ROOT) {
        release_to_engine(slot, packed);
    }
}

/// Releases a buffer of any budget and size: to the thread's cache if that has room, or else to the
/// engine.
#[cold]
#[inline(never)]
fn release_to_engine(slot: NonNull<u8>, packed: u64) {
    if slot == NOWHERE {
        return;
    }
    let mut parts = ManuallyDrop::new(Buffer { slot, packed });
    if handle::entry(packed) == local::WIPING_ENTRY {
        parts.clear();
        parts.spare_capacity().fill(0);
    }
    let class = parts.class();
    let node = parts.node();
    // The header is on a page of its own, which is seldom in the processor's caches.
    let engine = || mapping::header(slot).engine();
    let entry = match handle::entry(packed) {
        local::NO_ENTRY | local::WIPING_ENTRY => local::entry(engine().number()),
        entry => entry,
    };
    if !release_to_cache(entry, class, slot, node) {
        let engine = engine();
        // This release may be the last one of a closed engine. Keep the engine alive until its
        // method has returned.
        let _held = engine.hold();
        engine.release_slowly(slot, class, node);
    }
}

/// Puts a buffer into the thread's cache with this `entry`; false if there is no such cache, or it
/// has no room.
#[inline(always)]
fn release_to_cache(entry: u8, class: usize, slot: NonNull<u8>, node: NodeId) -> bool {
    let attempt = local::with_cache(entry, |cache| cache.release(class, slot, node));
    if attempt.is_some_and(|attempt| attempt.must_yield) {
        local::yield_revoked(entry);
    }
    attempt.is_some_and(|attempt| attempt.outcome)
}

/// Why [`Budget::acquire`](crate::Budget::acquire) failed.
///
/// # Examples
/// ```
/// # use tripod_memory::{AcquireError, MemoryManager};
/// let memory = MemoryManager::builder().budget_bytes(8192).build()?;
/// let page = memory.acquire(4096)?;
/// let refused = memory.acquire(8192).unwrap_err();
/// assert!(matches!(refused, AcquireError::OverBudget { free_bytes: 4096, .. }));
/// let refused = memory.acquire(10_000).unwrap_err();
/// assert!(matches!(refused, AcquireError::Unsatisfiable { budget_bytes: 8192, .. }));
/// let refused = memory.acquire(usize::MAX).unwrap_err();
/// assert!(matches!(refused, AcquireError::TooLong { .. }));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AcquireError {
    /// The budget has no room, even after idle memory was reclaimed.
    #[error(
        "cannot acquire a buffer of {needed_bytes} bytes: budget `{budget}` has {free_bytes} free"
    )]
    OverBudget {
        /// The bytes that were needed: the buffer's capacity, or the new pages to hold it.
        needed_bytes: u64,
        /// How many bytes the budget has left.
        free_bytes: u64,
        /// The path of the lowest budget that lacks room.
        budget: Arc<str>,
    },
    /// The budget is smaller than the buffer.
    #[error(
        "the buffer needs {needed_bytes} bytes, more than the whole budget `{budget}` of {budget_bytes}"
    )]
    Unsatisfiable {
        /// The bytes that were needed: the buffer's capacity, or the new pages to hold it.
        needed_bytes: u64,
        /// The budget's limit in bytes.
        budget_bytes: u64,
        /// The budget's path.
        budget: Arc<str>,
    },
    /// The length is above the maximum length of a buffer.
    #[error("cannot acquire a buffer of {len} bytes: the maximum is {max_bytes}")]
    TooLong {
        /// The requested length in bytes.
        len: usize,
        /// The highest possible length in bytes.
        max_bytes: usize,
    },
    /// The budget has room, but the system refused memory for the buffer or for the manager's
    /// metadata, even after idle memory was returned.
    #[error("the system has no memory for a buffer of {needed_bytes} bytes")]
    OutOfMemory {
        /// The bytes that were needed: the buffer's capacity, or the new pages to hold it.
        needed_bytes: u64,
    },
    /// The tasks that hold the memory all wait for more, so none of them would ever release it.
    #[error("the wait for {needed_bytes} bytes is a deadlock: {holders}")]
    Deadlock {
        /// The requested bytes.
        needed_bytes: u64,
        /// A human-readable list of the tasks that hold memory, and how much each holds.
        holders: Arc<str>,
    },
    /// The queue has not moved for the
    /// [`stall_timeout`](crate::MemoryManagerBuilder::stall_timeout).
    #[error("the wait for {needed_bytes} bytes has stalled: {holders}")]
    Stalled {
        /// The requested bytes.
        needed_bytes: u64,
        /// A human-readable list of the holders of memory, and how much each holds.
        holders: Arc<str>,
    },
}

#[cfg(test)]
#[cfg(not(loom))]
mod tests;
