//! Holds [native](crate::heap::share) memory against the container and the machine.
//!
//! The budget is for the counted heap, so a program may have far more native memory than its
//! budget. Only without a counting allocator does the budget bound the native memory of extra
//! requests and items, since nothing else would.

use tripod_memory::heap::Margin;

use super::{Awaits, Candidate, Gate, GatedTask, HeapSituation, HeldMemory};

impl<T: GatedTask> Gate<T> {
    /// Whether native memory, the candidate's or that of the holders, leaves the candidate no room.
    pub(super) fn lacks_native_room(&self, it: &Candidate, at: &HeapSituation<'_>) -> bool {
        // The shares of the holders are estimates, whose sum can exceed the whole process.
        let taken_bytes = (self.native_bytes - self.coming_native_bytes).min(at.resident_bytes);
        let native_bytes = taken_bytes + self.coming_native_bytes + it.lacking_native_bytes;
        let exceeds_budget =
            it.claim.is_extra && !at.is_counted && native_bytes > at.load.limit_bytes;
        native_bytes > 0
            && it.lacking_bytes + it.lacking_native_bytes > 0
            && (exceeds_budget || !self.fits_native(it, Margin::Wide, at))
    }

    pub(super) fn fits_native(
        &self,
        it: &Candidate,
        margin: Margin,
        at: &HeapSituation<'_>,
    ) -> bool {
        let bytes = it.lacking_bytes + it.lacking_native_bytes + self.coming_native_bytes;
        self.fits_group(bytes, margin, at)
    }

    /// Whether an exemption would take the process beyond the safe limit, while tasks at work will
    /// free native memory.
    ///
    /// The peak of a running task may be a model for all tasks. So it keeps an exemption only from
    /// an extra request or item, which the program can do without. Likewise, a task that has
    /// started is not kept from finishing.
    pub(super) fn exceeds_native_safe_limit(&self, it: &Candidate, at: &HeapSituation<'_>) -> bool {
        let is_sure =
            it.claim.is_extra || (it.claim.need.is_known && !self.paused.contains(&it.key));
        it.lacks_native_room
            && is_sure
            && self.working_bytes(it, &Awaits::default()) > at.little_bytes()
            && !self.fits_native(it, Margin::Narrow, at)
    }
}

impl Candidate {
    /// The part of a holder's memory whose end would make room for the candidate.
    pub(super) fn wanted_bytes(&self, hold: HeldMemory) -> u64 {
        hold.bytes() + if self.lacks_native_room { hold.native_bytes } else { 0 }
    }
}
