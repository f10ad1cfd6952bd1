//! How much more heap the control group of the process and the machine have room for.
//!
//! A budget counts requested bytes, but the kernel kills for resident ones. Free pages that the
//! allocator keeps count as room, since they are [returned in time](crate::api::counting::pages).
//! Memory that stays resident beside the heap after a trim does not count as room: stacks, the
//! memory of C libraries and of child processes, and the allocator's waste.

use std::cell::Cell;
use std::time::{Duration, Instant};

use crate::api::budget::Budget;
use crate::api::counting::{brake, pages};
use crate::pressure::SystemMemory;

/// Allocators round small blocks up. The rounding is estimated as the requested bytes divided by
/// this number.
const ROUNDING_PARTS: u64 = 4;
/// Overhead up to the limit on resident memory divided by this number is assumed to be gaps in the
/// allocator's pages, which the rounding can fill.
const GAP_PARTS: u64 = 16;
/// How often the control group's limit is read, and the overhead is measured while it matters. Near
/// the limit, the overhead is measured ten times as often. Each such measurement needs a trim,
/// which causes page faults afterwards.
const LIMIT_EVERY_NS: u64 = 1_000_000_000;
/// How often the resident bytes are read.
const RESIDENT_EVERY_NS: u64 = 10_000_000;

/// Measuring the children may take one in this many parts of the time.
const CHILDREN_COST_PARTS: u32 = 32;

/// The part of the limit that is kept free for the kernel, the program's code, and tasks that
/// outgrow their forecast.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Margin {
    /// Keep an eighth of the control group's limit free, in addition to an allowance for the
    /// allocator's rounding.
    Usual,
    /// Keep free an eighth of all that the control group and the machine can hold, by the kernel's
    /// current figure. This is for memory that the allocator does not count.
    Wide,
    /// Keep free a sixteenth of all that the control group and the machine can hold, swap included.
    /// This is the *safe limit* for the one task that grows beyond the budget.
    Narrow,
    /// Keep free only a sixty-fourth, for the kernel and the program's code. This is for a task
    /// that would otherwise fail.
    Least,
}

/// The room between the memory that the process needs resident and the limit of its control group.
#[derive(Debug)]
pub struct GroupRoom {
    system: SystemMemory,
    limit_bytes: Option<u64>,
    limit_due_ns: u64,
    /// The resident bytes beyond the counted heap, including the allocator's free pages.
    beside_bytes: u64,
    resident_due_ns: u64,
    /// The resident bytes beyond the counted heap right after the last trim, that is, without free
    /// pages.
    overhead_bytes: u64,
    trimmed_ns: Option<u64>,
    has_brake: bool,
    /// The most that the control group and the machine can hold.
    capacity_bytes: Option<u64>,
    capacity_due_ns: u64,
    peak_bytes: u64,
    /// The memory of the child processes, and until when that figure serves.
    children: Cell<(u64, Instant)>,
}

impl GroupRoom {
    /// Creates a `GroupRoom` that reads the system's figures from the same source as the manager of
    /// `budget`.
    pub fn new(budget: &Budget) -> Self {
        let system = budget.engine().housekeeping.pressure.system();
        Self {
            system,
            limit_bytes: None,
            limit_due_ns: 0,
            beside_bytes: 0,
            resident_due_ns: 0,
            overhead_bytes: 0,
            trimmed_ns: None,
            has_brake: false,
            capacity_bytes: None,
            capacity_due_ns: 0,
            peak_bytes: 0,
            children: Cell::new((0, Instant::now())),
        }
    }

    /// The limit of the control group, if it has one.
    pub fn limit_bytes(&mut self, now_ns: u64) -> Option<u64> {
        if now_ns >= self.limit_due_ns {
            self.limit_bytes = self.system.usable_limit_bytes();
            self.limit_due_ns = now_ns + LIMIT_EVERY_NS;
            pages::set_mark(self.mark_bytes().unwrap_or(0));
        }
        self.limit_bytes
    }

    /// Turns on the brake: threads outside the runtime wait in the allocator when they would exceed
    /// the budget and fill the control group. `buffer_bytes` is the memory in the budget that is
    /// not heap.
    pub fn set_brake(&mut self, budget_bytes: u64, buffer_bytes: u64) {
        self.has_brake = true;
        brake::set(self.mark_bytes().unwrap_or(0), budget_bytes, buffer_bytes);
    }

    fn mark_bytes(&self) -> Option<u64> {
        self.limit_bytes.map(|limit| limit - limit / 8)
    }

    /// The memory of the process and its children that the kernel cannot drop.
    pub fn resident_bytes(&self) -> Option<u64> {
        let now = Instant::now();
        if now >= self.children.get().1 {
            let bytes = tripod_os::own_children::resident_bytes();
            // A thread can lose its processor while it measures, which is no cost of measuring.
            let pause = (now.elapsed() * CHILDREN_COST_PARTS).min(Duration::from_millis(100));
            self.children.set((bytes, now + pause));
        }
        Some(self.system.own_bytes()? + self.children.get().0)
    }

    /// How much memory the process has touched for the first time so far; 0 if that is unknown.
    pub fn touched_bytes(&self) -> u64 {
        self.system.own_touched_bytes().unwrap_or(0)
    }

    /// The highest [resident size](Self::resident_bytes) so far, if the process has reached it
    /// since the last call.
    pub fn take_peak_bytes(&mut self) -> Option<u64> {
        let (whole_bytes, peak_bytes) = self.system.own_peak_bytes()?;
        (std::mem::replace(&mut self.peak_bytes, whole_bytes) < whole_bytes).then_some(peak_bytes)
    }

    /// The most that the control group and the machine can hold, swap included, while
    /// `allocated_bytes` are in use.
    pub fn capacity_bytes(&mut self, now_ns: u64, allocated_bytes: u64) -> Option<u64> {
        if now_ns >= self.capacity_due_ns {
            let resident_bytes = self.resident_bytes().unwrap_or(allocated_bytes);
            self.capacity_bytes = self.system.capacity_bytes(resident_bytes);
            self.capacity_due_ns = now_ns + RESIDENT_EVERY_NS;
        }
        self.capacity_bytes
    }

    /// Makes the allocator return its free pages now. Returns by how many bytes the process has
    /// shrunk.
    pub fn return_free_pages(&self) -> u64 {
        let before_bytes = self.resident_bytes().unwrap_or(0);
        pages::trim();
        before_bytes.saturating_sub(self.resident_bytes().unwrap_or(0))
    }

    /// Whether `bytes` more can be resident, while `allocated_bytes` are in use. True if no limit
    /// is known.
    pub fn fits(&mut self, now_ns: u64, bytes: u64, allocated_bytes: u64, margin: Margin) -> bool {
        match margin {
            Margin::Usual => self.fits_mark(now_ns, bytes, allocated_bytes),
            Margin::Wide => self.fits_safe_limit(now_ns, bytes, allocated_bytes, 8),
            Margin::Narrow => self.fits_safe_limit(now_ns, bytes, allocated_bytes, 16),
            Margin::Least => self.fits_safe_limit(now_ns, bytes, allocated_bytes, 64),
        }
    }

    /// A task can fail at the safe limit, so the kernel's figure counts here. Capacity that a
    /// program never touches is no reason to fail. One of the capacity's `parts` stays free.
    fn fits_safe_limit(
        &mut self,
        now_ns: u64,
        bytes: u64,
        allocated_bytes: u64,
        parts: u64,
    ) -> bool {
        let resident_bytes = |room: &Self| room.resident_bytes().unwrap_or(allocated_bytes);
        let Some(capacity_bytes) = self.capacity_bytes(now_ns, allocated_bytes) else {
            return true;
        };
        let safe_limit_bytes = capacity_bytes - capacity_bytes / parts;
        let fits = |room: &Self| resident_bytes(room).saturating_add(bytes) <= safe_limit_bytes;
        fits(self) || (self.trim(now_ns, LIMIT_EVERY_NS / 10, allocated_bytes) && fits(self))
    }

    fn fits_mark(&mut self, now_ns: u64, bytes: u64, allocated_bytes: u64) -> bool {
        let Some(mark_bytes) = self.mark_bytes() else { return true };
        let rounding_bytes = bytes / ROUNDING_PARTS;
        let needed_bytes = allocated_bytes.saturating_add(bytes).saturating_add(rounding_bytes);
        let Some(free_bytes) = mark_bytes.checked_sub(needed_bytes) else { return false };
        let left_bytes = free_bytes + rounding_bytes.min(mark_bytes / GAP_PARTS);
        if now_ns >= self.resident_due_ns {
            self.measure(now_ns, allocated_bytes);
        }
        let is_beyond_mark = allocated_bytes + self.beside_bytes > mark_bytes;
        let every_ns = if is_beyond_mark { LIMIT_EVERY_NS / 10 } else { LIMIT_EVERY_NS };
        if self.beside_bytes > left_bytes {
            self.trim(now_ns, every_ns, allocated_bytes);
        }
        self.overhead_bytes.min(self.beside_bytes) <= left_bytes
    }

    /// Makes the allocator return its free pages, and measures what remains; false if that was done
    /// within `every_ns`.
    fn trim(&mut self, now_ns: u64, every_ns: u64, allocated_bytes: u64) -> bool {
        let is_due = self.trimmed_ns.is_none_or(|then_ns| now_ns >= then_ns + every_ns);
        if is_due {
            pages::trim();
            self.measure(now_ns, allocated_bytes);
            (self.overhead_bytes, self.trimmed_ns) = (self.beside_bytes, Some(now_ns));
        }
        is_due
    }

    fn measure(&mut self, now_ns: u64, allocated_bytes: u64) {
        self.beside_bytes = self.resident_bytes().unwrap_or(0).saturating_sub(allocated_bytes);
        self.resident_due_ns = now_ns + RESIDENT_EVERY_NS;
    }
}

impl Drop for GroupRoom {
    fn drop(&mut self) {
        if self.has_brake {
            brake::set(0, 0, 0);
        }
    }
}
