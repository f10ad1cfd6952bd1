//! Whether the control group of the process has room for more heap.
//!
//! A budget counts requested bytes, but the kernel kills for resident ones. Allocators round up, and keep freed pages for
//! each thread, so a process can have several times its budget resident.

use std::time::Instant;

use crate::api::budget::Budget;
use crate::pressure::SystemMemory;

/// This part of the limit is left to the kernel, the code of the program, and tasks that outgrow their forecast.
const KEPT_PART: u64 = 8;
const LIMIT_READ_EVERY_NS: u64 = 1_000_000_000;
/// For this time, requests are served from half of the room that was last measured.
const MEASURED_EVERY_NS: u64 = 10_000_000;
/// A trim can take long, so the next one waits for this many times its duration.
const TRIM_PAUSE_FACTOR: u32 = 4;

/// The memory between what the process has resident and the limit of its control group.
#[derive(Debug)]
pub struct GroupRoom {
    system: SystemMemory,
    limit_bytes: Option<u64>,
    limit_due_ns: u64,
    /// What may be taken until `credit_due_ns` without a new measurement.
    credit_bytes: u64,
    credit_due_ns: u64,
    trim_due: Option<Instant>,
}

impl GroupRoom {
    /// Reads the system as the manager of `budget` does.
    pub fn new(budget: &Budget) -> Self {
        Self {
            system: budget.engine().housekeeping.pressure.system(),
            limit_bytes: None,
            limit_due_ns: 0,
            credit_bytes: 0,
            credit_due_ns: 0,
            trim_due: None,
        }
    }

    /// Whether `bytes` can be allocated besides those that are `promised` but not yet allocated. True without a limit.
    pub fn fits(&mut self, now_ns: u64, bytes: u64, promised: impl Fn() -> u64) -> bool {
        if now_ns >= self.limit_due_ns {
            self.limit_bytes = self.system.read().cgroup_limit_bytes;
            self.limit_due_ns = now_ns + LIMIT_READ_EVERY_NS;
        }
        if now_ns >= self.credit_due_ns || bytes > self.credit_bytes {
            let mut room_bytes = self.measure(&promised);
            if bytes > room_bytes && self.trim() {
                room_bytes = self.measure(&promised);
            }
            self.credit_bytes = room_bytes.saturating_sub(bytes) / 2;
            self.credit_due_ns = now_ns + MEASURED_EVERY_NS;
            return bytes <= room_bytes;
        }
        self.credit_bytes -= bytes;
        true
    }

    /// Returns free pages to the system if the `promised` bytes do not fit, because they are about to be allocated anyway.
    pub fn clear_for(&mut self, promised: u64) {
        if self.measure(|| promised) == 0 {
            self.trim_due = None;
            self.trim();
        }
    }

    /// How many bytes can be requested. Each may take one and a half, as small allocations do in glibc.
    fn measure(&self, promised: impl Fn() -> u64) -> u64 {
        let free =
            |limit: u64| Some((limit - limit / KEPT_PART).saturating_sub(self.system.own_bytes()?));
        self.limit_bytes
            .and_then(free)
            .map_or(u64::MAX, |bytes| (bytes / 3 * 2).saturating_sub(promised()))
    }

    /// Makes the system's allocator return its free pages, unless it has just done so.
    fn trim(&mut self) -> bool {
        let begun = Instant::now();
        let is_due = self.trim_due.is_none_or(|due| begun >= due);
        if is_due {
            tripod_os::memory::trim_heap();
            self.trim_due = Some(begun + begun.elapsed() * (TRIM_PAUSE_FACTOR + 1));
        }
        is_due
    }
}
