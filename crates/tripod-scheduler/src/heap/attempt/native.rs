//! The [native](crate::heap::share) memory of an attempt, and what the attempt teaches its class
//! about such memory.

use std::sync::atomic::Ordering::Relaxed;

use tripod_memory::heap::STEP_BYTES;

use super::need::ClassForecast;
use super::{Attempt, AttemptState, GateStatus, Sort, in_steps};
use crate::heap::forecast::{NativeForecast, faded};

/// Native memory counts in whole steps of the room for it divided by this number.
const STEPS_PER_ROOM: u64 = 1024;
/// A task is also charged with what the rest of the process adds during its poll, as for new
/// connections. So a forecast of fewer steps than this counts only once half of the room is full.
const DOUBTFUL_STEPS: u64 = 8;

impl AttemptState {
    pub(in crate::heap) fn has_native_forecast(&self) -> bool {
        self.reserved.native_bytes > 0
    }
}

impl Attempt {
    /// The native memory that the attempt is expected to need. An encoder takes as much for a small
    /// input as for a large one, so the peak of the class is never scaled down. It is scaled up for
    /// an input that is larger than all before, unless that is a request, which may claim any
    /// length.
    pub(super) fn native_need(&self, state: &AttemptState, reading: &ClassForecast) -> u64 {
        let ClassForecast { native_bytes, largest_input_bytes, .. } = *reading;
        let bytes = match self.task.size_bytes.filter(|_| self.task.sort != Sort::Request) {
            Some(bytes) if (1..bytes).contains(&largest_input_bytes) => {
                let scaled_bytes = native_bytes as f64 * bytes as f64 / largest_input_bytes as f64;
                (scaled_bytes as u64).min(self.limits.native_bytes).max(native_bytes)
            }
            // Tasks that pass memory to each other seem to grow for as long as they live. So until
            // one has ended, only their next step counts.
            _ if self.has_loose_forecast() && !reading.work.is_known => {
                native_bytes.min(state.native_bytes + reading.native_step_bytes)
            }
            _ => native_bytes,
        };
        self.counted_native_bytes(bytes)
    }

    /// The peak that similar attempts have had, even if it is too small to count.
    pub(in crate::heap) fn native_forecast_bytes(&self) -> u64 {
        self.read_forecasts(&self.state()).native_bytes
    }

    /// A forecast of native memory, unless it is doubtful while memory is plentiful.
    pub(super) fn counted_native_bytes(&self, bytes: u64) -> u64 {
        let is_doubtful = bytes < self.limits.native_bytes / STEPS_PER_ROOM * DOUBTFUL_STEPS;
        if is_doubtful && !self.class.is_half_full.load(Relaxed) { 0 } else { bytes }
    }

    /// Whether native memory may come while the attempt waits. Any task that another thread wakes
    /// seems to hand off work, so such work must have been seen to take it.
    pub(super) fn awaits_native_work(&self, state: &AttemptState) -> bool {
        let reading = self.read_forecasts(state);
        state.awaits_work
            && (state.has_spawned || 2 * reading.native_of_handoff_bytes >= reading.native_bytes)
    }

    /// The attempt's native memory now and at its peak.
    fn native_bytes(&self, state: &AttemptState) -> (u64, u64) {
        let heap_peak_bytes = self.usage().peak_bytes + self.probe.peak_bytes();
        let (bytes, peak_bytes) = state.share.native_bytes(heap_peak_bytes);
        let step_bytes = (self.limits.native_bytes / STEPS_PER_ROOM).max(STEP_BYTES);
        (bytes / step_bytes * step_bytes, peak_bytes / step_bytes * step_bytes)
    }

    /// Takes note of a new share, and reports a new peak to the class at once. Returns whether the
    /// attempt holds another amount than before.
    pub(in crate::heap) fn measure_native(&self, state: &mut AttemptState, now_ns: u64) -> bool {
        let (bytes, peak_bytes) = self.native_bytes(state);
        if matches!(state.status, GateStatus::Ended | GateStatus::Paused) {
            return false;
        }
        let is_unconfirmed = state.awaits_task && self.doubts_task(state);
        if is_unconfirmed {
            state.unconfirmed_native_bytes += peak_bytes.saturating_sub(state.native_peak_bytes);
            state.native_peak_bytes = state.native_peak_bytes.max(peak_bytes);
            state.native_at_poll_bytes = peak_bytes;
        }
        let top_bytes = if peak_bytes > state.native_peak_bytes { peak_bytes } else { bytes };
        let step_bytes = top_bytes.saturating_sub(state.native_at_poll_bytes);
        if step_bytes > self.read_forecasts(state).native_step_bytes {
            self.change_forecasts(state, |it| it.native.step_bytes = step_bytes);
        }
        if peak_bytes > state.native_peak_bytes {
            (state.native_peak_bytes, state.moved_ns) = (peak_bytes, now_ns);
            state.has_outgrown_native =
                peak_bytes > state.reserved.native_bytes && !self.task.is_given;
            if state.is_share_of_handoff
                && peak_bytes > self.read_forecasts(state).native_of_handoff_bytes
            {
                self.change_forecasts(state, |it| it.native.of_handoff_bytes = peak_bytes);
            }
            let sure_bytes = peak_bytes - state.unconfirmed_native_bytes;
            self.update_native_forecast(state, |bytes| bytes.max(sure_bytes));
            self.teach_peak_age(state, sure_bytes, now_ns);
        }
        std::mem::replace(&mut state.native_bytes, bytes) != bytes
    }

    /// The native memory that an ended attempt has left behind, if that is so much that similar
    /// attempts could hardly run. The last reading may still show a child process that has ended.
    pub(in crate::heap) fn large_native_rest(&self, state: &AttemptState) -> Option<u64> {
        Some(state.native_bytes)
            .filter(|bytes| *bytes > self.limits.native_bytes / 4 && !state.children.has_had_any)
    }

    /// Lowers the forecast after an attempt has ended. `lasting_bytes` of its peak stay in use,
    /// such as a model for all tasks.
    ///
    /// An attempt that reuses the allocator's free pages seems to need nothing. Those pages are
    /// returned when room is short, so the forecast fades only while tasks wait. A short peak can
    /// also fall between two readings. So a large forecast does not fade below `touched_bytes`,
    /// which the process has touched while the attempt ran; that is `None` if no task waits.
    pub(in crate::heap) fn teach_native_end(
        &self,
        state: &AttemptState,
        lasting_bytes: u64,
        touched_bytes: Option<u64>,
    ) {
        let is_confirmed = self.read_forecasts(state).work.hands_off;
        let doubted_bytes = if is_confirmed { 0 } else { state.unconfirmed_native_bytes };
        let peak_bytes = state.native_peak_bytes - doubted_bytes;
        if is_confirmed && state.unconfirmed_native_bytes > 0 {
            self.update_native_forecast(state, |bytes| bytes.max(peak_bytes));
        }
        if lasting_bytes > 0 {
            // The noted peak may date from before the counted heap explained a part of it. That
            // part is missing from `lasting_bytes`, and would remain as the need of every task.
            let (_, peak_bytes) = self.native_bytes(state);
            self.change_forecasts(state, |it| it.native = NativeForecast::default());
            self.update_native_forecast(state, |_| peak_bytes.saturating_sub(lasting_bytes));
        } else if let Some(touched_bytes) = touched_bytes {
            let unseen_bytes =
                state.share.unexplained_bytes(touched_bytes, self.usage().peak_bytes);
            self.update_native_forecast(state, |bytes| {
                let is_large = bytes > self.limits.native_bytes / 8;
                let peak_bytes = peak_bytes.max(if is_large { unseen_bytes.min(bytes) } else { 0 });
                in_steps(faded(bytes as f64, peak_bytes as f64) as u64)
            });
        }
    }

    pub(super) fn update_native_forecast(
        &self,
        state: &AttemptState,
        new_peak: impl Fn(u64) -> u64,
    ) {
        self.change_forecasts(state, |it| it.native.update(self.size_bytes(state), new_peak));
    }
}
