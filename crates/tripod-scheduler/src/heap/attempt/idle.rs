//! What an idle attempt gives up while others wait.
//!
//! A forecast is a guess. A worker that has freed what it needed to start, or a long poll on a
//! route that also serves large answers, would hold that guess for as long as it lives.

use super::{Attempt, AttemptState, GateStatus, Sort};
use crate::heap::forecast::{faded, with_tolerance};
use crate::heap::rule::{BRIEF_NS, SETTLE_NS};

impl Attempt {
    /// Tells the class how long its tasks take to reach their peak, if `bytes` is such a peak.
    pub(super) fn teach_peak_age(&self, state: &AttemptState, bytes: u64, now_ns: u64) {
        let reading = self.read_forecasts(state);
        if 2 * bytes >= reading.work.bytes().max(reading.native_bytes) {
            let peak_age_ns = &mut self.class.forecasts().peak_age_ns;
            *peak_age_ns = faded(*peak_age_ns, state.age_ns(now_ns) as f64);
        }
    }

    /// Whether the attempt has had about all that it has reserved.
    pub(super) fn has_peaked(&self, state: &AttemptState) -> bool {
        let had_bytes = state.taught_bytes + state.awaited_bytes + state.native_peak_bytes;
        with_tolerance(had_bytes) >= state.reserved.bytes() + state.reserved.native_bytes
    }

    /// Whether the attempt is past its peak, or should have reached it by now.
    fn is_idle(&self, state: &AttemptState, now_ns: u64) -> bool {
        let still_ns =
            now_ns.saturating_sub(state.filled_ns.max(state.moved_ns + state.growth.gap_ns));
        let is_overdue = || {
            let peak_age_ns = self.class.forecasts().peak_age_ns as u64;
            still_ns >= SETTLE_NS && state.age_ns(now_ns) >= peak_age_ns + SETTLE_NS
        };
        match (state.status, self.task.sort) {
            (GateStatus::Running, Sort::Async | Sort::Request) if self.has_peaked(state) => {
                still_ns >= BRIEF_NS
            }
            (GateStatus::Running, _) | (GateStatus::Polled, Sort::Blocking) => is_overdue(),
            _ => false,
        }
    }

    /// Releases what an idle attempt has reserved by forecast and not taken. An async task asks
    /// again before its next poll. Other work cannot, so an item of a batch keeps all for that: it
    /// is like the others, and will end.
    ///
    /// The class lowers a false forecast for such other work, since no task may ever end to correct
    /// it. Only the whole process shows whether handed-off work `lacks_heap`.
    pub(in crate::heap) fn release_if_idle(
        &self,
        state: &mut AttemptState,
        lacks_heap: bool,
        now_ns: u64,
    ) {
        let is_item = self.task.batch.is_some();
        if !self.is_idle(state, now_ns) || (is_item && self.task.sort == Sort::Blocking) {
            return;
        }
        let (has_peaked, own_bytes) = (self.has_peaked(state), state.reserved.own_bytes);
        state.kept_bytes = 0;
        self.reserve(state, 0);
        if is_item {
            return;
        }
        let (size_bytes, native_bytes) = (self.size_bytes(state), state.native_peak_bytes);
        if self.task.sort == Sort::Blocking && own_bytes > with_tolerance(state.taught_bytes) {
            self.change_forecasts(state, |it| it.work.halve(size_bytes, state.taught_bytes));
        }
        if lacks_heap && std::mem::take(&mut state.reserved.outside_bytes) > 0 {
            state.is_unforeseen = true;
            if !has_peaked {
                self.change_forecasts(state, |it| it.work.forget_outside(size_bytes));
            }
        }
        if std::mem::take(&mut state.reserved.native_bytes) > with_tolerance(native_bytes) {
            self.update_native_forecast(state, |bytes| native_bytes.max(bytes / 2));
        }
    }
}
