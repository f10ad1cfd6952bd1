//! What an idle attempt gives up while others wait.
//!
//! A forecast is a guess. A worker that has freed what it needed to start, or a long poll on a
//! route that also serves large answers, would hold that guess for as long as it lives.

use super::{Attempt, AttemptState, GateStatus, Sort};
use crate::heap::forecast::{faded, with_tolerance};
use crate::heap::rule::{BRIEF_NS, SETTLE_NS, shortened};

impl AttemptState {
    /// The most memory of all sorts that the attempt has had.
    fn peak_bytes(&self) -> u64 {
        self.taught_bytes + self.awaited_bytes + self.native_peak_bytes
    }
}

impl Attempt {
    /// How long the attempt has run since it got its input. The polls of a task that can be paused
    /// do not count, because only a wait can come between it and its peak.
    fn waited_ns(&self, state: &AttemptState, now_ns: u64) -> u64 {
        let busy_ns = if self.task.sort == Sort::Blocking { 0 } else { state.busy_ns };
        state.age_ns(now_ns).saturating_sub(busy_ns + state.upload_ns)
    }

    /// Notes that a request has waited for its body until now, if it has just got a part.
    pub(super) fn note_upload(&self, state: &mut AttemptState, now_ns: u64) {
        if std::mem::take(&mut state.exchange.has_new_input) {
            state.upload_ns += self.waited_ns(state, now_ns);
        }
    }

    pub(super) fn is_near_forecast(&self, state: &AttemptState, bytes: u64) -> bool {
        let reading = self.read_forecasts(state);
        2 * bytes >= reading.work.bytes().max(reading.native_bytes)
    }

    /// Tells the class whether a poll with `bytes` has come near the forecast.
    pub(super) fn teach_poll(&self, state: &AttemptState, bytes: u64) {
        self.class.note_poll(bytes > 0 && self.is_near_forecast(state, bytes));
    }

    /// Tells the class how long its tasks take to reach their peak, if `bytes` is such a peak.
    pub(super) fn teach_peak_age(&self, state: &AttemptState, bytes: u64, now_ns: u64) {
        let is_peak = self.is_near_forecast(state, bytes);
        let forecasts = &mut *self.class.forecasts();
        let is_typical = is_peak && self.counted_native_bytes(bytes) > 0;
        forecasts.witnesses.note_growth(state.polls, is_typical);
        if is_peak {
            let age_ns = self.waited_ns(state, now_ns) as f64;
            (forecasts.peak_age_ns, forecasts.misses) = (faded(forecasts.peak_age_ns, age_ns), 0);
        }
    }

    /// Tells the class if the attempt has freed most of its peak, and goes on.
    pub(super) fn teach_passed_peak(&self, state: &AttemptState) {
        let peak_bytes = state.peak_bytes();
        if !state.awaits_work
            && 2 * (state.used_bytes + state.native_bytes) < peak_bytes
            && peak_bytes > self.read_forecasts(state).passed_bytes
        {
            self.change_forecasts(state, |it| it.passed_bytes = it.passed_bytes.max(peak_bytes));
        }
    }

    /// Whether the attempt is `margin_ns` beyond twice the age at which similar ones have peaked.
    pub(super) fn is_overdue(&self, state: &AttemptState, margin_ns: u64, now_ns: u64) -> bool {
        let due_ns = 2 * self.class.forecasts().peak_age_ns as u64 + margin_ns;
        self.waited_ns(state, now_ns) >= due_ns
    }

    /// Tells the class, once, if the attempt has stayed far below its forecast.
    pub(in crate::heap) fn teach_miss(&self, state: &mut AttemptState) {
        if !state.has_missed && !self.is_near_forecast(state, state.peak_bytes()) {
            state.has_missed = true;
            let misses = &mut self.class.forecasts().misses;
            *misses = misses.saturating_add(1);
        }
    }

    /// Whether the attempt has had about all that it has reserved.
    pub(super) fn has_peaked(&self, state: &AttemptState) -> bool {
        with_tolerance(state.peak_bytes()) >= state.reserved.bytes() + state.reserved.native_bytes
    }

    /// Whether the attempt is past its peak, or should have reached it by now.
    fn is_idle(&self, state: &AttemptState, now_ns: u64) -> bool {
        let still_ns =
            now_ns.saturating_sub(state.filled_ns.max(state.moved_ns + state.growth.gap_ns));
        let is_overdue = || {
            let margin_ns = shortened(SETTLE_NS, self.class.forecasts().misses);
            still_ns >= margin_ns && self.is_overdue(state, margin_ns, now_ns)
        };
        match (state.status, self.task.sort) {
            (GateStatus::Running, Sort::Async | Sort::Request) if self.has_peaked(state) => {
                still_ns >= BRIEF_NS
            }
            (GateStatus::Running, _) | (GateStatus::Polled, Sort::Blocking) => is_overdue(),
            _ => false,
        }
    }

    /// Notes whether the caller of work in place has stopped polling it, as in a branch of
    /// `select!`. While any task `is_working`, the caller may merely be busy with that one.
    pub(in crate::heap) fn note_neglect(
        &self,
        state: &mut AttemptState,
        is_working: bool,
        now_ns: u64,
    ) {
        let is_unpolled = self.task.is_in_place
            && self.task.sort == Sort::Async
            && state.status == GateStatus::Running
            && state.began_ns.is_some()
            && self.probe.is_due();
        state.unpolled_ns =
            (is_unpolled && !is_working).then(|| state.unpolled_ns.unwrap_or(now_ns));
        state.is_neglected |= state.unpolled_ns.is_some_and(|ns| now_ns >= ns + BRIEF_NS);
    }

    /// Releases what an idle attempt has reserved by forecast and not taken. An async task asks
    /// again before its next poll. Other work cannot, so an item of a batch keeps all for that: it
    /// is like the others, and will end. Only the whole process shows whether handed-off work
    /// `lacks_heap`.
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
        self.teach_miss(state);
        state.kept_bytes = 0;
        self.reserve(state, 0);
        if is_item {
            return;
        }
        state.is_unforeseen |= lacks_heap && std::mem::take(&mut state.reserved.outside_bytes) > 0;
        state.reserved.native_bytes = 0;
    }
}
