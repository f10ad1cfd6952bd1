//! Holds back the running tasks of a *crowd*, without an attempt for each.
//!
//! One task that grows raises the forecast for all that are like it, and so does one false reading
//! of the process. An attempt takes several times the memory of a small task, so promoting
//! thousands of [light](super::light) ones could fill the container that the forecast is to
//! protect. So once a class has a [crowd](super::class::CROWD) of attempts, its tiny tasks ask for
//! one poll at a time, and not in line. A light one stays light unless that poll makes it grow.
//! Without room, it waits in a [backlog](super::backlog).

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use tripod_memory::heap::uncounted;

use super::calm::{NO_MARK, REVIEW_NS};
use super::rule::{HEADROOM_PARTS, LITTLE_PARTS, SMALL_PARTS};
use super::{Class, Heap, lock};

/// Like the marks of [calm](super::calm), this spares each poll the locks and system calls.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CrowdMark {
    /// The level of the heap that polls may fill.
    bytes: i64,
    /// Whether the class holds only a little, so that none of its tasks is worth waiting for.
    holds_little: bool,
    /// The mark serves until this time, or until the heap has reached this level.
    due_ns: u64,
    due_bytes: i64,
}

/// The room for one poll, which the gate counts as reserved until this is dropped.
pub(crate) struct PollRoom<'a> {
    sum_bytes: &'a AtomicU64,
    bytes: u64,
}

impl Drop for PollRoom<'_> {
    fn drop(&mut self) {
        self.sum_bytes.fetch_sub(self.bytes, Relaxed);
    }
}

impl Heap {
    /// Takes the room for the next poll of a tiny task, whose input has `size_bytes`.
    pub(crate) fn room_for_poll(
        &self,
        class: &Class,
        size_bytes: u64,
        now_ns: u64,
    ) -> Option<PollRoom<'_>> {
        let forecasts = class.forecasts();
        let work = forecasts.work.need(size_bytes);
        let unseen_bytes = work.outside_bytes + forecasts.native.bytes(size_bytes);
        let hands_off = work.hands_off || (!work.is_known && forecasts.witnesses.hands_off());
        drop(forecasts);
        // Only its own heap shows after a poll that a task has grown. All else needs a reservation
        // that lasts, unless it is small.
        if hands_off || unseen_bytes > self.limit_bytes() / SMALL_PARTS {
            return None;
        }
        let level_bytes = self.budget.as_ref()?.0.rough_level_bytes();
        let mut mark = *lock(&class.crowd_mark);
        if now_ns >= mark.due_ns || level_bytes >= mark.due_bytes {
            mark = uncounted(|| self.crowd_mark(class, now_ns))?;
            *lock(&class.crowd_mark) = mark;
        }
        // Only ends lower a forecast, and thousands of polls must not wait for one that was large.
        let is_rare = mark.holds_little && class.rarely_grows();
        let bytes = if is_rare { 0 } else { work.own_bytes + unseen_bytes };
        let take = |taken_bytes: u64| {
            let taken_bytes = taken_bytes.checked_add(bytes)?;
            (level_bytes.saturating_add_unsigned(taken_bytes) <= mark.bytes).then_some(taken_bytes)
        };
        self.polls_bytes.try_update(Relaxed, Relaxed, take).ok()?;
        Some(PollRoom { sum_bytes: &self.polls_bytes, bytes })
    }

    /// Like other small work, a tiny task may use the headroom and overtake those that wait, while
    /// its class holds only a little.
    fn crowd_mark(&self, class: &Class, now_ns: u64) -> Option<CrowdMark> {
        self.with_fill(now_ns, |fill, gate| {
            let (limit_bytes, capacity_bytes) = (fill.limit_bytes, self.meter.capacity_bytes());
            let little_bytes = limit_bytes / LITTLE_PARTS;
            let headroom_bytes =
                if self.options.is_strict { 0 } else { limit_bytes / HEADROOM_PARTS };
            let held_bytes = gate.held_by_class_bytes(class.id());
            let holds_little = held_bytes <= self.total.unallocated_bytes() + little_bytes;
            let bytes = if holds_little {
                let safe_limit_bytes = capacity_bytes - capacity_bytes / LITTLE_PARTS;
                fill.mark_bytes(limit_bytes.saturating_add(headroom_bytes), safe_limit_bytes)
            } else if gate.has_waiters() {
                NO_MARK
            } else {
                fill.mark_bytes(limit_bytes, capacity_bytes / 8 * 7)
            };
            let due_bytes = fill.level_bytes.saturating_add_unsigned(little_bytes);
            CrowdMark { bytes, holds_little, due_ns: now_ns + REVIEW_NS, due_bytes }
        })
    }
}
