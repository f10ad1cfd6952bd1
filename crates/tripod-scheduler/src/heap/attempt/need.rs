//! How much heap an attempt is expected to need, and what the attempt teaches its class in return.

use std::sync::atomic::Ordering::Relaxed;

use tripod_memory::heap::STEP_BYTES;

use super::{Attempt, AttemptState, GateStatus, Sort, in_steps};
use crate::heap::forecast::{HandlerEnding, HeapNeed, PeakSample, with_tolerance};
use crate::heap::rule::SMALL_PARTS;

/// Until a similar task has ended, a task is expected to need this many times the size of its
/// input. A tree of parsed JSON takes up to ninety times the size of its text, and a task cannot be
/// paused while it parses.
const GUESS_FACTOR: u64 = 128;

/// What the forecasts of a class say about an input of one size.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClassForecast {
    /// The version of the class, and the size.
    key: (u64, u64),
    pub(super) work: HeapNeed,
    sending: HeapNeed,
    pub(super) native_bytes: u64,
    pub(super) native_step_bytes: u64,
    pub(super) native_of_handoff_bytes: u64,
    pub(super) largest_input_bytes: u64,
    pub(super) passed_bytes: u64,
    ended: u64,
}

impl Attempt {
    pub(super) fn read_forecasts(&self, state: &AttemptState) -> ClassForecast {
        let size_bytes = self.size_bytes(state);
        let key = (self.class.version(), size_bytes);
        state.reading.get().filter(|reading| reading.key == key).unwrap_or_else(|| {
            let forecasts = self.class.forecasts();
            let reading = ClassForecast {
                key,
                work: forecasts.work.need(size_bytes),
                sending: forecasts.sending.need(size_bytes),
                native_bytes: forecasts.native.bytes(size_bytes),
                native_step_bytes: forecasts.native.step_bytes,
                native_of_handoff_bytes: forecasts.native.of_handoff_bytes,
                largest_input_bytes: forecasts.largest_input_bytes,
                passed_bytes: forecasts.passed_bytes,
                ended: forecasts.ended,
            };
            state.reading.set(Some(reading));
            reading
        })
    }

    /// The memory that the attempt is expected to need from now until its end.
    pub(in crate::heap) fn need(&self, state: &AttemptState) -> HeapNeed {
        // A forecast keeps a crowd from growing together. The only task of its place is no crowd,
        // and may be the consumer that frees the memory of all others.
        let runs_alone = self.has_loose_forecast()
            && state.status != GateStatus::Unstarted
            && self.class.members.load(Relaxed) == 1;
        if self.task.is_given || state.is_producer || runs_alone {
            return HeapNeed { is_known: true, ..HeapNeed::default() };
        }
        let reading = self.read_forecasts(state);
        let sending = match reading.sending {
            need if need.is_known => need,
            need => HeapNeed { is_known: true, leap_bytes: need.own_bytes, ..need },
        };
        let mut work = if state.exchange.is_sending { sending } else { reading.work };
        let has_usual = work.is_known;
        work.is_known &= !self.is_of_new_batch(reading.ended);
        let has_forecast = work.is_known;
        work.is_known &= !self.is_of_new_magnitude(&reading);
        let native_bytes =
            if state.exchange.is_sending { 0 } else { self.native_need(state, &reading) };
        let own_bytes = match has_forecast {
            // Until a request proves to be an outlier, it needs room only for the poll that would
            // prove it.
            true if self.may_become_outlier(state) => {
                let until_proof = |need: HeapNeed| {
                    need.own_bytes.min(with_tolerance(need.usual_bytes).max(need.leap_bytes))
                };
                until_proof(work).max(until_proof(sending))
            }
            true => work.own_bytes.max(sending.own_bytes),
            false => work.own_bytes.max(self.guess_bytes(state)),
        };
        // The peak of a single unfinished task may be an outlier, so it counts only up to half of
        // the budget.
        let usual_bytes = if has_usual {
            work.usual_bytes.max(sending.usual_bytes)
        } else {
            work.own_bytes.min(self.limits.budget_bytes / 2)
        };
        let [own_bytes, outside_bytes] = [own_bytes, work.outside_bytes.max(sending.outside_bytes)]
            .map(|bytes| in_steps(bytes).min(self.limits.budget_bytes.max(1)));
        let [own_bytes, usual_bytes] =
            [own_bytes, usual_bytes].map(|bytes| bytes.max(self.connection_bytes(state, work)));
        let outside_bytes = outside_bytes.max(self.doubted_bytes(state, &reading));
        HeapNeed { own_bytes, outside_bytes, usual_bytes, native_bytes, ..work }
    }

    /// Handed-off work that outgrows its forecast cannot be paused, and shows only when it ends. So
    /// while the heap is beyond the budget, only one such task for each processor starts unasked.
    fn doubted_bytes(&self, state: &AttemptState, reading: &ClassForecast) -> u64 {
        let is_crowded = |tasks| self.class.started.load(Relaxed) >= tasks;
        let is_doubted = reading.work.hands_off
            && state.status == GateStatus::Unstarted
            && self.limits.unchecked_max.is_some_and(is_crowded);
        if is_doubted { STEP_BYTES } else { 0 }
    }

    /// A request keeps its connection open, whose memory is not the request's heap. That matters if
    /// the handler leaves a task behind, as for a websocket. At the safe limit, it matters for
    /// every request that takes time.
    fn connection_bytes(&self, state: &AttemptState, need: HeapNeed) -> u64 {
        let matters = need.spawns || (self.limits.is_full && !need.is_instant);
        let is_arriving = self.task.sort == Sort::Request && state.status == GateStatus::Unstarted;
        if is_arriving && matters && self.limits.is_counted { STEP_BYTES } else { 0 }
    }

    /// A batch is new until two items have ended, because the first to end is often one that has
    /// failed early.
    fn is_of_new_batch(&self, ended: u64) -> bool {
        self.task.batch.is_some() && ended < 2
    }

    /// Whether this is an async item whose input is of a higher power of two than all before.
    /// Libraries change their strategy with the size, so such an item tries its polls first, as it
    /// would compute alone under `buffer_unordered`.
    fn is_of_new_magnitude(&self, reading: &ClassForecast) -> bool {
        let magnitude = self.task.size_bytes.and_then(u64::checked_ilog2);
        self.task.batch.is_some()
            && self.task.sort == Sort::Async
            && self.limits.is_counted
            && magnitude > reading.largest_input_bytes.checked_ilog2()
    }

    fn may_become_outlier(&self, state: &AttemptState) -> bool {
        self.task.sort == Sort::Request && !state.is_outlier
    }

    /// How much more an attempt that has outgrown its reservation may need: up to the usual peak of
    /// its class, and beyond that, half of the budget.
    pub(super) fn unforeseen_bytes(&self, state: &AttemptState) -> u64 {
        let need = self.read_forecasts(state).work;
        let left_bytes = (need.usual_bytes + STEP_BYTES / 2).checked_sub(state.used_bytes);
        left_bytes.filter(|_| !state.is_producer).map_or(self.limits.budget_bytes / 2, in_steps)
    }

    /// The expected size of the response body: the memory that the handler allocates and the
    /// response keeps. Memory that a stream allocates later does not count, because it belongs to
    /// work that ends by itself.
    pub(super) fn body_bytes(&self, state: &AttemptState) -> u64 {
        let ClassForecast { work, sending, .. } = self.read_forecasts(state);
        work.bytes().min(sending.bytes())
    }

    /// Guesses the need from the size of the input. Work may process its input as that arrives, and
    /// a request may claim any length. So once work has begun, only the input that it holds counts.
    fn guess_bytes(&self, state: &AttemptState) -> u64 {
        let input_bytes = match self.task.sort {
            _ if !self.limits.is_counted => 0,
            Sort::Request => state.exchange.received_bytes.min(self.usage().bytes),
            Sort::Async if state.has_awaited => {
                self.size_bytes(state).min(self.usage().bytes + self.probe.peak_bytes())
            }
            Sort::Async | Sort::Blocking => self.size_bytes(state),
        };
        // Cap the guess at just over half of the budget. Two large guesses then do not fit
        // together, but one fits beside tasks that never end.
        input_bytes.saturating_mul(GUESS_FACTOR).min(self.limits.budget_bytes / 2 + STEP_BYTES)
    }

    /// Reports to the class if a request has leapt beyond the usual need to a new peak.
    pub(super) fn teach_leap(&self, state: &mut AttemptState, peak_bytes: u64) {
        let size_bytes = self.size_bytes(state);
        let has_leapt = self.may_become_outlier(state)
            && self.change_forecasts(state, |forecasts| {
                let forecast = if state.exchange.is_sending {
                    &mut forecasts.sending
                } else {
                    &mut forecasts.work
                };
                let usual_bytes = forecast.need(size_bytes).usual_bytes;
                let has_leapt = peak_bytes >= with_tolerance(usual_bytes) + STEP_BYTES;
                if has_leapt {
                    forecast.note_leap(size_bytes, peak_bytes);
                }
                has_leapt
            });
        state.is_outlier |= has_leapt && peak_bytes > self.limits.budget_bytes / SMALL_PARTS;
    }

    /// Reports the peak of the current stage to the attempt's class. A request has two stages, its
    /// handler and the sending of its response; other tasks have one. Without an `ending`, the peak
    /// is only a lower bound.
    pub(in crate::heap) fn teach(&self, state: &AttemptState, ending: Option<HandlerEnding>) {
        let own_bytes = self.usage().stage_peak_bytes;
        let size_bytes = self.size_bytes(state);
        let awaited_bytes = Some(self.probe.peak_bytes())
            .filter(|bytes| state.has_awaited && (!state.was_light || *bytes >= STEP_BYTES));
        let has_handed_off = state.progress.has_handoffs() || self.probe.has_awaited_thread();
        self.change_forecasts(state, |forecasts| {
            // The first items of a batch run nearly alone, so their probes measure only their own
            // work.
            let sure_bytes = if self.is_of_new_batch(forecasts.ended) {
                u64::MAX
            } else {
                self.probe.sure_bytes()
            };
            let is_refuted = !state.progress.has_handoffs()
                && state.result_poll.is_some_and(|poll| forecasts.witnesses.has_waited_in(poll));
            let awaited_bytes = awaited_bytes.map(|bytes| if is_refuted { 0 } else { bytes });
            // While sending, ignore the probe. A stream is woken so often that its probe would
            // measure the work of other tasks.
            let (forecast, outside_bytes) = match state.exchange.is_sending {
                true => (&mut forecasts.sending, Some(state.exchange.body_outside_bytes)),
                false => (&mut forecasts.work, awaited_bytes),
            };
            let sure_outside_bytes = sure_bytes.min(outside_bytes.unwrap_or(0));
            match ending {
                Some(ending) => forecast.learn(
                    size_bytes,
                    PeakSample {
                        own_bytes,
                        outside_bytes,
                        sure_outside_bytes,
                        has_handed_off,
                        ending,
                    },
                ),
                None => forecast.raise(size_bytes, own_bytes),
            }
        });
    }

    /// Counts the attempt as ended. If the first task of a class leaves much memory behind, it may
    /// have loaded a model for all. Its peak would never fit beside that model, so no later task
    /// could correct the forecast.
    pub(in crate::heap) fn teach_end(&self, state: &AttemptState) {
        let left_bytes = self.usage().bytes.saturating_sub(state.exchange.whole_bytes.unwrap_or(0));
        self.change_forecasts(state, |forecasts| {
            forecasts.ended += 1;
            forecasts.largest_input_bytes =
                forecasts.largest_input_bytes.max(self.task.size_bytes.unwrap_or(0));
            if forecasts.ended == 1 && left_bytes > self.limits.budget_bytes / 4 {
                forecasts.work.discount(self.size_bytes(state), left_bytes);
                forecasts.sending.discount(self.size_bytes(state), left_bytes);
            }
        });
    }
}
