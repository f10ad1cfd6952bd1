//! The places in the scheduler whose tasks have gone back to their queue.
//!
//! While a handler has such places, it leases only for them, by a *check*. A check comes when the scheduler has started a
//! place, and otherwise once a second, since the task may be gone or a more urgent one may have come.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use tripod_scheduler::{Priority, TaskId, TaskScheduler};

use super::scheduled::Place;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How long a started place keeps its memory while the queue does not answer.
const READY_LASTS: Duration = Duration::from_secs(2);

/// What a check has found for its handler.
#[derive(Clone, Copy)]
pub(super) enum Found {
    /// With their highest priority.
    Tasks(Priority),
    /// The task is still queued, but a limit holds it back.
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

    /// Returns how many tasks to ask for, and the last task of the first place, if a check is due.
    pub(super) fn begin_check(&mut self) -> Option<(u32, crate::TaskId)> {
        if self.is_checking || self.places.is_empty() {
            return None;
        }
        let ready = self.places.iter().filter(|place| place.ready_since().is_some()).count();
        if ready == 0 && self.checked.elapsed() < CHECK_EVERY {
            return None;
        }
        (self.is_checking, self.checked) = (true, Instant::now());
        Some((ready.max(1) as u32, self.places[0].task))
    }

    /// Ends a check whose tasks have taken their places.
    pub(super) fn end_check(&mut self, found: Found) {
        let begun = std::mem::replace(&mut self.checked, Instant::now());
        self.is_checking = false;
        self.cancel(|place| match found {
            _ if place.ready_since().is_some_and(|since| since <= begun) => true,
            Found::Tasks(highest) => highest < place.priority,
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
