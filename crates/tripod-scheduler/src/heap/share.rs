//! The share of one attempt in the growth of the process. This is a plain state machine without
//! clock or lock.
//!
//! The *native* memory of an attempt is what it adds to the process beyond its counted heap: the
//! memory of C libraries, stacks, and the waste of the allocator. Without a counting allocator, it
//! is all that the attempt adds.

use tripod_memory::heap::STEP_BYTES;

/// A size of the process, or a change of that size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ProcessSize {
    pub(super) resident_bytes: i64,
    /// The resident bytes minus the counted bytes.
    pub(super) uncounted_bytes: i64,
}

impl ProcessSize {
    /// The change from an earlier size, unless it is too small to matter.
    pub(super) fn change_from(self, before: Self) -> Option<Self> {
        let resident_bytes = self.resident_bytes - before.resident_bytes;
        let uncounted_bytes = self.uncounted_bytes - before.uncounted_bytes;
        let largest_bytes = resident_bytes.unsigned_abs().max(uncounted_bytes.unsigned_abs());
        (largest_bytes >= STEP_BYTES).then_some(Self { resident_bytes, uncounted_bytes })
    }
}

#[derive(Debug, Default)]
pub(super) struct Share {
    sum: ProcessSize,
    resident_peak_bytes: u64,
    native_peak_bytes: u64,
    /// How far the share of the counted heap is above its lowest point, and the most that it has
    /// been.
    counted_bytes: u64,
    counted_peak_bytes: u64,
}

impl Share {
    /// Adds a part of a change, after which the process has `process_bytes` resident. A share never
    /// exceeds that, although other tasks may have freed all that this one has made.
    pub(super) fn add(&mut self, change: ProcessSize, process_bytes: i64) {
        let counted_change = change.resident_bytes - change.uncounted_bytes;
        self.counted_bytes = self.counted_bytes.saturating_add_signed(counted_change);
        self.counted_peak_bytes = self.counted_peak_bytes.max(self.counted_bytes);
        let ProcessSize { resident_bytes, uncounted_bytes } = &mut self.sum;
        *resident_bytes += change.resident_bytes;
        *uncounted_bytes += change.uncounted_bytes;
        // Native memory that other tasks free must not hide the growth of this task.
        let debt_bytes = (*resident_bytes).max(*uncounted_bytes).min(0);
        *resident_bytes = (*resident_bytes - debt_bytes).max(0);
        *uncounted_bytes -= debt_bytes;
        let gone_bytes = (*resident_bytes - process_bytes).max(0);
        *resident_bytes -= gone_bytes;
        *uncounted_bytes -= gone_bytes;
        self.resident_peak_bytes = self.resident_peak_bytes.max(resident_bytes.cast_unsigned());
        self.native_peak_bytes = self.native_peak_bytes.max(self.growth_bytes());
    }

    /// Growth is native only if both figures show it. A block that is touched late raises only the
    /// resident bytes, and a free page that the allocator keeps raises only the uncounted bytes.
    fn growth_bytes(&self) -> u64 {
        self.sum.resident_bytes.min(self.sum.uncounted_bytes).try_into().unwrap_or(0)
    }

    /// The part of `resident_bytes` that the counted heap does not explain, the attempt's own or
    /// that of tasks beside it. The allocator's rounding can make that heap half as large again.
    pub(super) fn unexplained_bytes(&self, resident_bytes: u64, heap_peak_bytes: u64) -> u64 {
        let heap_bytes = heap_peak_bytes.max(self.counted_peak_bytes);
        resident_bytes.saturating_sub(heap_bytes + heap_bytes / 2)
    }

    /// The attempt's native memory now and at its peak.
    pub(super) fn native_bytes(&self, heap_peak_bytes: u64) -> (u64, u64) {
        let unexplained_bytes = self.unexplained_bytes(self.resident_peak_bytes, heap_peak_bytes);
        let peak_bytes = self.native_peak_bytes.min(unexplained_bytes);
        (self.growth_bytes().min(peak_bytes), peak_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each change is one of the resident bytes and one of the counted heap.
    fn native(changes: &[(i64, i64)], heap_peak_bytes: u64) -> (u64, u64) {
        let mut share = Share::default();
        for &(resident_bytes, counted_bytes) in changes {
            let uncounted_bytes = resident_bytes - counted_bytes;
            share.add(ProcessSize { resident_bytes, uncounted_bytes }, 100);
        }
        share.native_bytes(heap_peak_bytes)
    }

    #[test]
    fn memory_of_c_is_native_until_it_is_freed() {
        assert_eq!(native(&[(26, 10)], 10), (11, 11));
        assert_eq!(native(&[(16, 0), (-16, 0)], 0), (0, 16));
    }

    #[test]
    fn a_share_never_exceeds_the_process() {
        assert_eq!(native(&[(10, 0); 50], 0), (100, 100));
    }

    #[test]
    fn counted_heap_is_not_native_even_if_it_is_touched_late_or_kept_by_the_allocator() {
        assert_eq!(native(&[(0, 50), (50, 0), (0, -50)], 50), (0, 0));
    }

    #[test]
    fn other_tasks_neither_add_their_heap_nor_hide_growth_by_what_they_free() {
        assert_eq!(native(&[(50, 50), (-50, -50), (-30, -30), (30, 30)], 0), (0, 0));
        assert_eq!(native(&[(65, 50), (0, -50)], 0), (0, 0));
        assert_eq!(native(&[(-16, 0), (16, 0)], 0), (16, 16));
    }
}
