//! Records in debug builds which lines of code have requested the buffers and reservations in use.
//!
//! In a release build all types here are empty and all calls do nothing; a [`LeakReport`] then has
//! only the totals that the engine knows. In a debug build, each buffer that is handed out or
//! returned updates a table, which is split over several locks.

use std::fmt;
use std::panic::Location;
use std::sync::Arc;

use crate::api::buffer::Buffer;
use crate::engine::Engine;

#[cfg(debug_assertions)]
mod table;

#[cfg(debug_assertions)]
use table::LeakTable;

/// Where memory was requested; empty in a release build.
#[cfg(debug_assertions)]
pub(crate) type CallSite = &'static Location<'static>;
#[cfg(not(debug_assertions))]
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallSite;

/// The location of the caller, through all functions marked `track_caller`.
#[inline(always)]
#[cfg_attr(debug_assertions, track_caller)]
pub(crate) fn site() -> CallSite {
    #[cfg(debug_assertions)]
    return Location::caller();
    #[cfg(not(debug_assertions))]
    CallSite
}

/// The memory of a manager that is still held.
///
/// In debug builds of this crate (with `debug_assertions`) it lists the lines that requested the
/// memory; see [`is_traced`](Self::is_traced). Its `Display` prints one line for each.
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// let memory = MemoryManager::builder().build()?;
/// let buffer = memory.acquire(4096)?;
/// let report = memory.outstanding();
/// assert_eq!((report.buffers, report.buffer_bytes), (1, 4096));
/// if report.is_traced {
///     let site = &report.sites[0];
///     assert_eq!((site.location.file(), site.buffers), (file!(), 1));
/// }
/// # drop(buffer);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeakReport {
    /// Buffers in use, including leased ones.
    pub buffers: u64,
    /// The capacity of the buffers in use, in bytes.
    pub buffer_bytes: u64,
    /// Bytes of all reservations.
    pub reserved_bytes: u64,
    /// The lines of code that requested the memory, the line with the most bytes first; empty in a
    /// release build.
    pub sites: Vec<LeakSite>,
    /// Whether `sites` is filled in, as in debug builds.
    pub is_traced: bool,
}

/// The memory that one line of code has requested and that is still held.
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// let memory = MemoryManager::builder().build()?;
/// let buffers = memory.acquire_many(4096, 3)?;
/// let report = memory.outstanding();
/// if report.is_traced {
///     let site = &report.sites[0];
///     assert_eq!((site.buffers, site.buffer_bytes, site.reservations), (3, 12_288, 0));
///     assert!(site.to_string().ends_with(": 3 buffers of 12288 bytes"));
/// }
/// # drop(buffers);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeakSite {
    /// The line that called `acquire`, `reserve` or the like.
    pub location: &'static Location<'static>,
    /// Buffers in use.
    pub buffers: u64,
    /// The capacity of this line's buffers in use, in bytes.
    pub buffer_bytes: u64,
    /// Reservations in use.
    pub reservations: u64,
    /// The bytes of this line's reservations.
    pub reserved_bytes: u64,
}

impl LeakReport {
    /// Returns whether nothing is held.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().build()?;
    /// assert!(memory.outstanding().is_empty());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn is_empty(&self) -> bool {
        self.buffers == 0 && self.reserved_bytes == 0 && self.sites.is_empty()
    }
}

impl fmt::Display for LeakReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { buffers, buffer_bytes, reserved_bytes, .. } = self;
        write!(
            f,
            "{buffers} buffers of {buffer_bytes} bytes and {reserved_bytes} reserved bytes are still held"
        )?;
        if !self.is_traced {
            return write!(f, " (debug builds list the lines that requested them)");
        }
        self.sites.iter().try_for_each(|site| write!(f, "\n  {site}"))
    }
}

impl fmt::Display for LeakSite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { location, buffers, buffer_bytes, reservations, reserved_bytes } = self;
        write!(f, "{location}:")?;
        if *buffers > 0 {
            write!(f, " {buffers} buffers of {buffer_bytes} bytes")?;
        }
        if *reservations > 0 {
            write!(f, " {reservations} reservations of {reserved_bytes} bytes")?;
        }
        Ok(())
    }
}

/// The function that gets a report if memory is still held when a manager ends.
#[derive(Clone)]
pub(crate) struct OnLeak(pub(crate) Arc<dyn Fn(&LeakReport) + Send + Sync>);

impl fmt::Debug for OnLeak {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OnLeak(..)")
    }
}

/// Identifies a recorded reservation; empty in a release build.
#[derive(Debug)]
pub(crate) struct LeakCheckId {
    #[cfg(debug_assertions)]
    id: u64,
}

/// The memory in use, as far as this build records it.
#[derive(Debug, Default)]
pub(crate) struct Leaks {
    #[cfg(debug_assertions)]
    table: LeakTable,
}

#[cfg(debug_assertions)]
impl Leaks {
    /// Records a buffer by the address of its slot.
    pub(crate) fn note_buffer(&self, slot: usize, bytes: u64, site: CallSite) {
        self.table.add_buffer(slot, bytes, site);
    }

    pub(crate) fn forget_slot(&self, slot: usize) {
        self.table.remove_buffer(slot);
    }

    /// Removes a buffer that has no holder any more, before it is released.
    pub(crate) fn forget_buffer(&self, buffer: &Buffer) {
        self.forget_slot(buffer.as_ptr().addr());
    }

    pub(crate) fn note_reservation(&self, bytes: u64, site: CallSite) -> LeakCheckId {
        LeakCheckId { id: self.table.add_reservation(bytes, site) }
    }

    pub(crate) fn update_reservation(&self, note: &LeakCheckId, bytes: u64) {
        self.table.set_reservation(note.id, bytes);
    }

    pub(crate) fn forget_reservation(&self, note: &LeakCheckId) {
        self.table.remove_reservation(note.id);
    }

    fn report(&self, _engine: &Engine) -> LeakReport {
        self.table.report()
    }
}

#[cfg(not(debug_assertions))]
impl Leaks {
    #[inline(always)]
    pub(crate) fn forget_buffer(&self, _buffer: &Buffer) {}

    #[inline(always)]
    pub(crate) fn note_reservation(&self, _bytes: u64, _site: CallSite) -> LeakCheckId {
        LeakCheckId {}
    }

    #[inline(always)]
    pub(crate) fn update_reservation(&self, _note: &LeakCheckId, _bytes: u64) {}

    #[inline(always)]
    pub(crate) fn forget_reservation(&self, _note: &LeakCheckId) {}

    fn report(&self, engine: &Engine) -> LeakReport {
        let (leaving, leaving_bytes) = engine.housekeeping.leases.leaving();
        let (buffers, buffer_bytes, reserved_bytes) = engine.out();
        LeakReport {
            buffers: buffers.saturating_sub(leaving),
            buffer_bytes: buffer_bytes.saturating_sub(leaving_bytes),
            reserved_bytes,
            ..LeakReport::default()
        }
    }
}

impl Engine {
    pub(crate) fn outstanding(&self) -> LeakReport {
        self.leaks.report(self)
    }
}
