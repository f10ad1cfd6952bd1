//! The places in the scheduler whose tasks have gone back to their queue.
//!
//! While a handler has such vacant places, it leases tasks only for them, by a request that is
//! called a *check*. A check is made when the scheduler starts a vacant place. Otherwise it is made
//! once a second, since the returned task may be gone or a more urgent one may have arrived.
//!
//! A check names all kinds that could start instead, so the queue decides whose turn it is. Only a
//! kind that lacks memory, or is at its own limit, is checked alone, and lets the others lease
//! meanwhile.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use tripod_scheduler::{Priority, TaskId, TaskScheduler, TaskStatus};

use super::scheduled::SchedulerPlace;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// A vacant place is a task of the scheduler that has no leased task to run. If the scheduler has
/// started one and the queue supplies no task within this time, the place is cancelled, which frees
/// its memory.
const READY_LASTS: Duration = Duration::from_secs(2);

/// What a check has found.
#[derive(Clone, Copy)]
pub(super) enum CheckResult {
    /// The check has leased tasks; this is their highest priority.
    Tasks(Priority),
    /// The task is still in line, but a limit holds it back.
    Limit,
    Nothing,
}

pub(super) struct Vacancies {
    scheduler: TaskScheduler,
    /// The scheduler tasks that have no leased task to run: the highest priority first, and then
    /// the oldest.
    places: Vec<SchedulerPlace>,
    /// When the last check ended, or began if it is still under way.
    checked: Instant,
    is_checking: bool,
}

impl Vacancies {
    pub(super) fn new(scheduler: TaskScheduler) -> Self {
        Self { scheduler, places: Vec::new(), checked: Instant::now(), is_checking: false }
    }

    /// Whether the handler has vacant places or a check under way, so that it leases only by
    /// checks.
    pub(super) fn are_waiting(&self) -> bool {
        self.is_checking || !self.places.is_empty()
    }

    /// Whether the first place has started, or waits only for a slot that any other kind would need
    /// too.
    pub(super) fn are_for_any_kind(&self) -> bool {
        let status = self.places.first().and_then(|place| self.scheduler.status(place.id));
        self.count_ready() > 0
            || status.is_some_and(|status| !matches!(status, TaskStatus::WaitingFor(_)))
    }

    pub(super) fn is_checking(&self) -> bool {
        self.is_checking
    }

    pub(super) fn ready_since(&self) -> Option<Instant> {
        self.places.iter().filter_map(SchedulerPlace::ready_since).min()
    }

    pub(super) fn lowest_priority(&self) -> Option<Priority> {
        self.places.last().map(|place| place.priority)
    }

    fn count_ready(&self) -> usize {
        self.places.iter().filter(|place| place.ready_since().is_some()).count()
    }

    /// Frees the slots and the memory of the places that have started.
    pub(super) fn make_way(&mut self) {
        self.cancel(|place| place.ready_since().is_some());
    }

    /// Adds vacant places. Keeps the `most` most urgent of all places, and cancels the rest.
    pub(super) fn keep(&mut self, places: Vec<SchedulerPlace>, most: usize) {
        self.places.extend(places);
        self.places.sort_by_key(|place| (Reverse(place.priority), place.submitted));
        self.truncate(most);
        if !self.is_checking {
            self.checked = Instant::now();
        }
    }

    /// Removes and returns a place for which `suits` is true, preferring one that has already
    /// started.
    pub(super) fn take(
        &mut self,
        suits: impl Fn(&SchedulerPlace) -> bool,
    ) -> Option<SchedulerPlace> {
        let suitable = self.places.iter().enumerate().filter(|(_, place)| suits(place));
        let (index, _) = suitable.min_by_key(|(_, place)| place.ready_since().is_none())?;
        Some(self.places.remove(index))
    }

    /// Forgets a place that the scheduler has ended.
    pub(super) fn forget(&mut self, id: TaskId) {
        self.places.retain(|place| place.id != id);
    }

    /// Cancels the places that started long ago and still have no task. Returns when to review the
    /// places again.
    pub(super) fn review(&mut self, now: Instant) -> Option<Instant> {
        self.cancel(|place| place.ready_since().is_some_and(|since| now >= since + READY_LASTS));
        let due = Some(self.checked + CHECK_EVERY).filter(|due| *due > now);
        (!self.places.is_empty()).then(|| due.unwrap_or(now + CHECK_EVERY))
    }

    /// The urgency of the next check, or `None` if no check is due. The lowest value is the most
    /// urgent.
    pub(super) fn urgency(&self) -> Option<impl Ord + use<>> {
        let is_ready = self.count_ready() > 0;
        let is_due = is_ready || (!self.places.is_empty() && self.checked.elapsed() >= CHECK_EVERY);
        is_due.then_some((!is_ready, self.checked))
    }

    /// Records that a check begins. Returns the number of places that have started, and the task
    /// that last occupied the first place.
    pub(super) fn begin_check(&mut self) -> (usize, crate::TaskId) {
        (self.is_checking, self.checked) = (true, Instant::now());
        (self.count_ready(), self.places[0].task)
    }

    /// Ends a check, after its leased tasks have filled their places. Cancels the remaining places
    /// that the check has shown to be useless.
    pub(super) fn end_check(&mut self, found: CheckResult) {
        let begun = std::mem::replace(&mut self.checked, Instant::now());
        self.is_checking = false;
        self.cancel(|place| match found {
            _ if place.ready_since().is_some_and(|since| since <= begun) => true,
            CheckResult::Tasks(highest) => highest != place.priority,
            CheckResult::Limit => false,
            CheckResult::Nothing => true,
        });
    }

    pub(super) fn truncate(&mut self, most: usize) {
        for place in self.places.drain(most.min(self.places.len())..) {
            self.scheduler.cancel(place.id);
        }
    }

    fn cancel(&mut self, is_unneeded: impl Fn(&SchedulerPlace) -> bool) {
        for place in self.places.extract_if(.., |place| is_unneeded(place)) {
            self.scheduler.cancel(place.id);
        }
    }
}
