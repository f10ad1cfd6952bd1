//! The places in the scheduler whose tasks have gone back to their queue.
//!
//! While a handler has such places, it leases only for them, by a *check*. A check comes when the scheduler has started a
//! place, and otherwise once a second, since the task may be gone or a more urgent one may have come.
//!
//! A check names all kinds that could start instead, so the queue decides whose turn it is. Only a kind that lacks memory, or
//! is at its own limit, is checked alone, and lets the others lease meanwhile.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use tripod_scheduler::{Priority, TaskId, TaskScheduler, TaskStatus};

use super::scheduled::Place;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How long a started place keeps its memory while the queue does not answer.
const READY_LASTS: Duration = Duration::from_secs(2);

/// What a check has found.
#[derive(Clone, Copy)]
pub(super) enum Found {
    /// With their highest priority.
    Tasks(Priority),
    /// The task is still in line, but a limit holds it back.
    Limit,
    Nothing,
}

pub(super) struct Vacancies {
    scheduler: TaskScheduler,
    /// The most urgent and oldest is first.
    places: Vec<Place>,
    /// When the last check has begun or ended.
    checked: Instant,
    is_checking: bool,
}

impl Vacancies {
    pub(super) fn new(scheduler: TaskScheduler) -> Self {
        Self { scheduler, places: Vec::new(), checked: Instant::now(), is_checking: false }
    }

    /// Whether the handler leases only by checks.
    pub(super) fn are_waiting(&self) -> bool {
        self.is_checking || !self.places.is_empty()
    }

    /// Whether the first place has started, or waits only for a slot that any other kind would need too.
    pub(super) fn are_for_any_kind(&self) -> bool {
        let status = self.places.first().and_then(|place| self.scheduler.status(place.id));
        self.count_ready() > 0
            || status.is_some_and(|status| !matches!(status, TaskStatus::WaitingFor(_)))
    }

    pub(super) fn is_checking(&self) -> bool {
        self.is_checking
    }

    pub(super) fn ready_since(&self) -> Option<Instant> {
        self.places.iter().filter_map(Place::ready_since).min()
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

    /// Adds places, and keeps the first `most` of all.
    pub(super) fn keep(&mut self, places: Vec<Place>, most: usize) {
        self.places.extend(places);
        self.places.sort_by_key(|place| (Reverse(place.priority), place.submitted));
        self.truncate(most);
        if !self.is_checking {
            self.checked = Instant::now();
        }
    }

    /// Takes out the place that suits and starts soonest.
    pub(super) fn take(&mut self, suits: impl Fn(&Place) -> bool) -> Option<Place> {
        let suitable = self.places.iter().enumerate().filter(|(_, place)| suits(place));
        let (index, _) = suitable.min_by_key(|(_, place)| place.ready_since().is_none())?;
        Some(self.places.remove(index))
    }

    /// Forgets a place that the scheduler has ended.
    pub(super) fn forget(&mut self, id: TaskId) {
        self.places.retain(|place| place.id != id);
    }

    /// Cancels the places that have waited in vain, and returns when to look again.
    pub(super) fn review(&mut self, now: Instant) -> Option<Instant> {
        self.cancel(|place| place.ready_since().is_some_and(|since| now >= since + READY_LASTS));
        let due = Some(self.checked + CHECK_EVERY).filter(|due| *due > now);
        (!self.places.is_empty()).then(|| due.unwrap_or(now + CHECK_EVERY))
    }

    /// `None` unless a check is due. The least goes first.
    pub(super) fn urgency(&self) -> Option<impl Ord + use<>> {
        let is_ready = self.count_ready() > 0;
        let is_due = is_ready || (!self.places.is_empty() && self.checked.elapsed() >= CHECK_EVERY);
        is_due.then_some((!is_ready, self.checked))
    }

    /// Returns how many places have started, and the last task of the first one.
    pub(super) fn begin_check(&mut self) -> (usize, crate::TaskId) {
        (self.is_checking, self.checked) = (true, Instant::now());
        (self.count_ready(), self.places[0].task)
    }

    /// Ends a check whose tasks have taken their places.
    pub(super) fn end_check(&mut self, found: Found) {
        let begun = std::mem::replace(&mut self.checked, Instant::now());
        self.is_checking = false;
        self.cancel(|place| match found {
            _ if place.ready_since().is_some_and(|since| since <= begun) => true,
            Found::Tasks(highest) => highest != place.priority,
            Found::Limit => false,
            Found::Nothing => true,
        });
    }

    pub(super) fn truncate(&mut self, most: usize) {
        for place in self.places.drain(most.min(self.places.len())..) {
            self.scheduler.cancel(place.id);
        }
    }

    fn cancel(&mut self, is_vain: impl Fn(&Place) -> bool) {
        for place in self.places.extract_if(.., |place| is_vain(place)) {
            self.scheduler.cancel(place.id);
        }
    }
}
