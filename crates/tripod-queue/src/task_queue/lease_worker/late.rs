//! Tasks that do not start soon go back to their queue, and are leased again when [their places](super::super::vacancies) start.
//!
//! Meanwhile other workers can take them, a pause holds them, and they lose neither time nor an attempt.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{Event, Held, LeaseWorker, tell};
use crate::task_queue::handler_state::{STARTS_WITHIN, Wanted};
use crate::task_queue::leased::Leased;
use crate::task_queue::vacancies::Found;

const WAIT_MAX: Duration = Duration::from_millis(250);

/// How long a task with this time limit may wait in a new place.
pub(super) fn patience(timeout: Option<Duration>) -> Duration {
    timeout.map_or(WAIT_MAX, |timeout| (timeout / 20).clamp(STARTS_WITHIN, WAIT_MAX))
}

impl LeaseWorker {
    /// All waiting tasks of a handler go back together, so that they keep their order.
    pub(super) fn decline_late(&mut self, now: Instant) {
        if self.late_at.is_none_or(|at| now < at) {
            return;
        }
        let is_waiting = |held: &&Held| !held.is_told && held.place.ready_since().is_none();
        let late = self.held.values().filter(is_waiting).filter(|held| held.late_at <= now);
        for name in BTreeSet::from_iter(late.map(|held| Arc::clone(&held.place.handler.name))) {
            let Some(state) = self.stations.get_mut(&name) else { continue };
            let vacated = self.held.extract_if(.., |_, held| {
                held.place.handler.name == name && !held.is_told && held.place.vacate()
            });
            let mut places = Vec::new();
            for (_, held) in vacated {
                state.remove(&held.start);
                self.ends.declined.push(held.claim);
                places.push(held.place);
            }
            let most = if self.drain.is_some() { 0 } else { state.handler.concurrency };
            state.vacancies.keep(places, most as usize);
        }
        self.late_at = self.held.values().filter(is_waiting).map(|held| held.late_at).min();
    }

    /// Begins the checks that are due, and returns when to call it again.
    pub(super) fn check_vacancies(&mut self, now: Instant) -> Option<Instant> {
        let due = self.stations.values_mut().filter_map(|state| state.vacancies.review(now)).min();
        // A check would miss the tasks that are on their way back.
        let settled = self
            .stations
            .values_mut()
            .filter(|state| self.declining == 0 && !state.has_unstarted());
        let checks = settled
            .filter_map(|state| Some((state.vacancies.begin_check()?, Arc::clone(&state.handler))));
        for ((tasks_max, task), handler) in Vec::from_iter(checks) {
            let all = self.stations.values().filter(|state| state.handler.queue == handler.queue);
            let wanted = Wanted {
                queue: Arc::clone(&handler.queue),
                kinds: all.map(|state| state.handler.kind.clone()).collect(),
                lease: handler.lease,
                tasks_max,
                may_overtake: false,
                waits: false,
            };
            let (source, events) = (self.source.clone(), self.events.clone());
            self.write(async move {
                let leases =
                    source.lease_preferring(handler.kind.clone(), wanted).await.unwrap_or_default();
                let own = leases.iter().filter(|lease| handler.takes(lease));
                let found = match own.map(|lease| lease.task.priority).max() {
                    Some(highest) => Found::Tasks(highest),
                    None if leases.is_empty() && source.is_queued(task).await => Found::Limit,
                    None => Found::Nothing,
                };
                tell(&events, Event::Checked(Arc::clone(&handler.name), leases, found));
                Ok(())
            });
        }
        due
    }

    pub(super) fn on_checked(&mut self, name: &str, leases: Vec<Leased>, found: Found) {
        self.start_all(leases, |_| true);
        if let Some(state) = self.stations.get_mut(name) {
            state.vacancies.end_check(found);
        }
    }
}
