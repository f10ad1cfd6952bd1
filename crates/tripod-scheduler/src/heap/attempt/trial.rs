//! Which polls of a new class are *trials*, of which only [a few](crate::heap::rule) may be under
//! way at once.
//!
//! Until a task of a class has ended, any poll may allocate much, or [hand
//! off](crate::heap::handoff) work that does. So one task tries each step first, and the others
//! follow as soon as that step has proved to take little. For tasks that only wait, a trial lasts
//! for one poll, and no time passes. A trial lasts longer only while the task blocks or awaits work
//! that it has handed off, or once the class is *heavy*: its tasks have begun to take a real share
//! of the budget.

use std::sync::atomic::Ordering::Relaxed;

use tripod_memory::heap::STEP_BYTES;
use tripod_model::Priority;

use super::{Attempt, AttemptState, Sort};
use crate::heap::class::Forecasts;
use crate::heap::forecast::{HeapNeed, with_tolerance};
use crate::heap::handoff::Handoff;
use crate::heap::rule::{LITTLE_PARTS, STALL_NS};

impl AttemptState {
    pub(in crate::heap) fn is_trial(&self) -> bool {
        self.trial_ns.is_some()
    }

    /// Ends a trial, begins one, or goes on with the running one.
    pub(super) fn set_trial(&mut self, is_trial: bool, now_ns: u64) {
        self.trial_ns = is_trial.then(|| self.trial_ns.unwrap_or(now_ns));
    }
}

impl Attempt {
    /// Whether trials can last for this attempt while its class is unknown. The size of an async
    /// task's input gives a guess instead. Without a counting allocator there is no guess, and one
    /// task for each processor runs without a trial.
    pub(super) fn needs_trial(&self) -> bool {
        if !self.limits.is_counted {
            return self.task.is_extra;
        }
        let is_urgent = self.task.has_deadline || self.seniority.0.0 == Priority::Emergency;
        self.task.sort != Sort::Async || !(self.task.size_bytes.is_some() || is_urgent)
    }

    /// Whether the polls of this attempt can still become trials. The tasks of some classes never
    /// end, so trials cover only a task's first seconds.
    pub(in crate::heap) fn is_new(&self, state: &AttemptState, need: HeapNeed) -> bool {
        // A guess says nothing about native memory, so the items of a batch try each poll first in
        // any case.
        let is_counted_item = self.limits.is_counted && self.task.batch.is_some();
        !need.is_known && state.polled_age_ns < STALL_NS && (self.needs_trial() || is_counted_item)
    }

    /// Whether the attempt's next poll is a trial.
    pub(super) fn is_untried(&self, state: &AttemptState, need: HeapNeed) -> bool {
        let is_first =
            || state.progress >= self.class.forecasts().work.tried(self.size_bytes(state));
        (state.is_trial() && !need.is_known)
            || (self.is_new(state, need) && (self.is_heavy(state, need) || is_first()))
    }

    /// Whether the class would hold more than a quarter of its room if each of its tasks took as
    /// much as the largest has so far. For a task that keeps growing, a little is enough. Tasks
    /// with a loose forecast may be sessions, or stages of a pipeline. And a task that has
    /// freed its peak has shown how high that is, even if it never ends.
    fn is_heavy(&self, state: &AttemptState, need: HeapNeed) -> bool {
        let passed_bytes = self.read_forecasts(state).passed_bytes;
        if self.has_loose_forecast()
            || need.bytes().max(need.native_bytes) <= with_tolerance(passed_bytes)
        {
            return false;
        }
        let parts = if state.growth.step_bytes > 0 { LITTLE_PARTS } else { 4 };
        let members = self.class.members.load(Relaxed);
        let is_much = |bytes: u64, of_bytes| bytes.saturating_mul(members) > of_bytes / parts;
        (self.needs_trial() && is_much(need.bytes(), self.limits.budget_bytes))
            || is_much(need.native_bytes, self.limits.native_bytes)
    }

    /// Notes a poll that the task's own wake-up has caused, and that was pending.
    pub(in crate::heap) fn note_progress(
        &self,
        state: &mut AttemptState,
        handoff: Option<Handoff>,
    ) {
        let is_mistaken = || self.class.is_crowd() && self.doubts_task(state);
        let handoff = handoff.filter(|it| *it == Handoff::Thread || !is_mistaken());
        let is_handoff = handoff.is_some();
        state.awaits_task = handoff == Some(Handoff::Task);
        let before = state.progress;
        let need = self.need(state);
        (state.progress, state.has_spawned) = (before.next(is_handoff), is_handoff);
        state.awaits_work = is_handoff || need.hands_off;
        if state.was_light {
            if !(need.is_known || is_handoff) {
                self.change_forecasts(state, |forecasts| forecasts.note_wait(None));
            }
        } else if self.is_new(state, need) {
            let size_bytes = self.size_bytes(state);
            // A thread that polls tasks also shows the memory of all else that it has run.
            let outside_bytes = match before.has_handoffs() {
                true => self.probe.peak_bytes(),
                false => self.probe.sure_bytes(),
            };
            let has_result = outside_bytes >= state.awaited_bytes + STEP_BYTES;
            if has_result && !before.has_handoffs() {
                state.result_poll = Some(state.polls);
            }
            self.change_forecasts(state, |forecasts| {
                let Forecasts { work, witnesses, .. } = forecasts;
                work.note_tried(size_bytes, before, is_handoff);
                let is_excused = self.class.is_crowd() && !witnesses.hands_off();
                if has_result
                    && (before.has_handoffs()
                        || (!is_excused && witnesses.accepts_result(state.polls)))
                {
                    work.raise_outside(size_bytes, outside_bytes);
                }
                match handoff {
                    Some(handoff) => witnesses.note_handoff(state.polls, handoff),
                    None if has_result => {}
                    None => forecasts.note_wait(Some(state.polls)),
                }
            });
        }
    }

    /// Whether similar tasks speak against a handoff to a tokio task in the last poll: they do not
    /// usually hand off work, or, until one has ended, one has only waited in that poll.
    pub(super) fn doubts_task(&self, state: &AttemptState) -> bool {
        match self.read_forecasts(state).work {
            need if need.is_known => !need.hands_off,
            _ => self.class.forecasts().witnesses.has_waited_in(state.polls),
        }
    }

    /// Ends the trial of a poll, unless the attempt may still take much. A poll that was not
    /// expected to be a trial can become one here.
    pub(super) fn review_trial(&self, state: &mut AttemptState, now_ns: u64) {
        if self.task.sort == Sort::Blocking || !(state.is_trial() || state.has_spawned) {
            return;
        }
        let need = self.need(state);
        let awaits_untried = || {
            let tried = self.class.forecasts().work.tried(self.size_bytes(state));
            state.has_spawned && state.progress > tried && self.needs_trial()
        };
        let may_go_on = state.is_trial() || self.is_new(state, need);
        let holds_much = state.awaits_work
            || self.is_near_forecast(state, state.used_bytes + state.native_bytes);
        let is_trial =
            may_go_on && ((self.is_heavy(state, need) && holds_much) || awaits_untried());
        state.set_trial(is_trial, now_ns);
    }
}
