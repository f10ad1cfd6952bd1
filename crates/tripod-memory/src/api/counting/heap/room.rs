//! How much more heap the control group of the process has room for.
//!
//! A budget counts requested bytes, but the kernel kills for resident ones. Free pages that the allocator keeps count
//! as room, since they are [returned in time](crate::api::counting::pages). Memory that stays resident beside the heap
//! after a trim does not count as room: stacks, the memory of C libraries, and the allocator's waste.

use crate::api::budget::Budget;
use crate::api::counting::{brake, pages};
use crate::pressure::SystemMemory;

/// Allocators round small blocks up. The rounding is estimated as the requested bytes divided by this number.
const ROUNDING_PARTS: u64 = 4;
/// Overhead up to the limit on resident memory divided by this number is assumed to be gaps in the allocator's pages,
/// which the rounding can fill.
const GAP_PARTS: u64 = 16;
/// How often the control group's limit is read. `RESIDENT_EVERY_NS` is the same for the resident bytes.
const LIMIT_EVERY_NS: u64 = 1_000_000_000;
const RESIDENT_EVERY_NS: u64 = 10_000_000;
/// How often the overhead is measured while it matters. Near the limit it is measured ten times as often. Each
/// measurement needs a trim, which causes page faults afterwards.
const OVERHEAD_EVERY_NS: u64 = 1_000_000_000;

/// The part of the limit that is kept free for the kernel, the program's code, and tasks that outgrow their forecast.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Margin {
    /// Keep an eighth of the control group's limit free, in addition to an allowance for the allocator's rounding.
    Usual,
    /// Keep a sixteenth of the control group's limit free. This is for one request whose need is known.
    Narrow,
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
    /// The resident bytes beyond the counted heap right after the last trim, that is, without free pages.
    overhead_bytes: u64,
    trimmed_ns: Option<u64>,
    has_brake: bool,
}

impl GroupRoom {
    /// Creates a `GroupRoom` that reads the system's figures from the same source as the manager of `budget`.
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
        }
    }

    /// The limit of the budget or of the control group, whichever is lower.
    pub fn limit_bytes(&mut self, now_ns: u64, budget_bytes: u64) -> u64 {
        if now_ns >= self.limit_due_ns {
            self.limit_bytes = self.system.usable_limit_bytes();
            self.limit_due_ns = now_ns + LIMIT_EVERY_NS;
            pages::set_mark(self.mark_bytes(Margin::Usual).unwrap_or(0));
            // Huge pages can make the heap half as large again. Avoid them early, because once the group is full it is
            // too late to get rid of them.
            if self.limit_bytes.is_some_and(|limit| budget_bytes > limit / 2) {
                tripod_os::memory::avoid_huge_pages();
            }
        }
        budget_bytes.min(self.limit_bytes.unwrap_or(u64::MAX))
    }

    /// Turns on the brake: threads outside the runtime wait in the allocator when they would fill the control group.
    /// `bytes` is the memory that tasks and buffers hold.
    pub fn set_brake(&mut self, bytes: u64) {
        self.has_brake = true;
        brake::set(self.mark_bytes(Margin::Usual).unwrap_or(0), bytes);
    }

    fn mark_bytes(&self, margin: Margin) -> Option<u64> {
        let parts = match margin {
            Margin::Usual => 8,
            Margin::Narrow => 16,
        };
        self.limit_bytes.map(|limit| limit - limit / parts)
    }

    /// Whether `bytes` more can be resident, while `allocated_bytes` are in use. True without a limit.
    pub fn fits(&mut self, now_ns: u64, bytes: u64, allocated_bytes: u64, margin: Margin) -> bool {
        let Some(mark_bytes) = self.mark_bytes(margin) else { return true };
        let rounding_bytes = if margin == Margin::Usual { bytes / ROUNDING_PARTS } else { 0 };
        let needed_bytes = allocated_bytes.saturating_add(bytes).saturating_add(rounding_bytes);
        let Some(free_bytes) = mark_bytes.checked_sub(needed_bytes) else { return false };
        let left_bytes = free_bytes + rounding_bytes.min(mark_bytes / GAP_PARTS);
        if now_ns >= self.resident_due_ns {
            self.measure(now_ns, allocated_bytes);
        }
        let is_beyond_mark = allocated_bytes + self.beside_bytes > mark_bytes;
        let every_ns = if is_beyond_mark { OVERHEAD_EVERY_NS / 10 } else { OVERHEAD_EVERY_NS };
        if self.beside_bytes > left_bytes
            && self.trimmed_ns.is_none_or(|then_ns| now_ns >= then_ns + every_ns)
        {
            pages::trim();
            self.measure(now_ns, allocated_bytes);
            (self.overhead_bytes, self.trimmed_ns) = (self.beside_bytes, Some(now_ns));
        }
        self.overhead_bytes.min(self.beside_bytes) <= left_bytes
    }

    fn measure(&mut self, now_ns: u64, allocated_bytes: u64) {
        self.beside_bytes = self.system.own_bytes().unwrap_or(0).saturating_sub(allocated_bytes);
        self.resident_due_ns = now_ns + RESIDENT_EVERY_NS;
    }
}

impl Drop for GroupRoom {
    fn drop(&mut self) {
        if self.has_brake {
            brake::set(0, 0);
        }
    }
}
