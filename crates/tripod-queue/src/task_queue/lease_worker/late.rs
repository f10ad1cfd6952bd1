//! Tasks that do not start soon go back to their queue, and are leased again when
//! [their places](super::super::vacancies) start.
//!
//! While a task is back in its queue, other workers can take it and pausing the queue holds it. It
//! uses up neither its time limit nor an attempt.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use super::{Handler, Held, LeaseEvent, LeaseWorker, tell};
use crate::task_queue::handler_state::{FOR_ROOM, STARTS_WITHIN, TaskDemand};
use crate::task_queue::leased::Leased;
use crate::task_queue::scheduled::SchedulerPlace;
use crate::task_queue::vacancies::CheckResult;

const WAIT_MAX: Duration = Duration::from_millis(250);
/// The scheduler usually requests the memory of a new place within this time.
const ASKS_WITHIN: Duration = Duration::from_millis(1);

/// How long a task with this time limit may wait in the scheduler before it goes back to its queue.
pub(super) fn patience(timeout: Option<Duration>) -> Duration {
    timeout.map_or(WAIT_MAX, |timeout| (timeout / 20).clamp(STARTS_WITHIN, WAIT_MAX))
}

/// Why a task was leased.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::task_queue) enum LeaseOrigin {
    /// The request with this number.
    Request(u64),
    /// A periodic check of the queue, made while no vacant place had started.
    Look,
    /// A check of the queue for a vacant place that had started, so the task can run at once.
    Turn,
}

impl LeaseWorker {
    /// Returns tasks that have waited too long in the scheduler to their queue. All waiting tasks
    /// of a handler go back together, so that they keep their order.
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
            state.declined_after = self.requests;
            let most = if self.drain.is_some() { 0 } else { state.handler.concurrency };
            state.vacancies.keep(places, most as usize);
        }
        self.late_at = self.held.values().filter(is_waiting).map(|held| held.late_at).min();
    }

    /// Submits a vacant place for the successor of a task that is ending. Otherwise a task of lower
    /// priority would start while the successor is being leased.
    pub(super) fn keep_place_after(
        &mut self,
        id: tripod_scheduler::TaskId,
        hold: oneshot::Sender<()>,
    ) {
        let Some(Held { place, .. }) = self.held.get(&id).filter(|_| self.drain.is_none()) else {
            return;
        };
        let waiting = self
            .stations
            .values()
            .flat_map(|state| [state.unstarted_priority(), state.vacancies.lowest_priority()]);
        if waiting.flatten().any(|priority| priority < place.priority)
            && let Some(state) = self.stations.get_mut(&place.handler.name)
            && state.unstarted_priority() < Some(place.priority)
            && let Ok(next) = SchedulerPlace::submit(
                &self.scheduler,
                Arc::clone(&state.handler),
                &self.place_context,
                (place.task, place.priority),
                None,
            )
        {
            state.vacancies.keep(vec![next], state.handler.concurrency as usize);
            if state.handler.memory_bytes > 0 {
                tokio::spawn(async move {
                    tokio::time::sleep(ASKS_WITHIN).await;
                    drop(hold);
                });
            }
            // Abort a request that is waiting at a local queue. It would take the successor, and
            // its answer would come only after the check.
            if let Some(request) = state.request.take_if(|_| state.waits != Some(FOR_ROOM)) {
                request.abort();
                state
                    .waits
                    .inspect(|number| tell(&self.events, LeaseEvent::Leased(*number, Vec::new())));
            }
        }
    }

    /// Begins the checks that are due, and returns when this function should be called again.
    pub(super) fn check_vacancies(&mut self, now: Instant) -> Option<Instant> {
        let due = self.stations.values_mut().filter_map(|state| state.vacancies.review(now)).min();
        let states = self.stations.values().filter(|state| state.vacancies.urgency().is_some());
        for queue in BTreeSet::from_iter(states.map(|state| Arc::clone(&state.handler.queue))) {
            self.check_queue(&queue);
        }
        due
    }

    /// Begins the most urgent check for a queue, unless another check or a return of tasks is under
    /// way. The check would miss the tasks that these have taken out of the queue.
    fn check_queue(&mut self, queue: &Arc<str>) {
        let waits = |origin| {
            let mut held = self
                .held
                .values()
                .filter(|held| held.origin == origin && held.place.handler.queue == *queue);
            held.any(|held| held.place.ready_since().is_none())
        };
        let states = Vec::from_iter(
            self.stations.values_mut().filter(|state| state.handler.queue == *queue),
        );
        if waits(LeaseOrigin::Turn) {
            return states.into_iter().for_each(|state| state.vacancies.make_way());
        }
        if self.declining > 0
            || waits(LeaseOrigin::Look)
            || states.iter().any(|state| state.vacancies.is_checking())
        {
            return;
        }
        // Before a check, the queue must get the result of the task whose end let the place start.
        let is_unreported = |time| self.held.values().any(|held| held.place.has_returned_by(time));
        let settled = states.into_iter().filter(|state| {
            !state.has_unstarted() && !state.vacancies.ready_since().is_some_and(is_unreported)
        });
        let due = settled.filter_map(|state| Some((state.vacancies.urgency()?, state)));
        if let Some((_, state)) = due.min_by(|one, other| one.0.cmp(&other.0)) {
            let (ready, task) = state.vacancies.begin_check();
            let handler = Arc::clone(&state.handler);
            let is_for_any_kind = state.vacancies.are_for_any_kind();
            self.check(handler, ready, task, is_for_any_kind);
        }
    }

    fn check(
        &mut self,
        handler: Arc<Handler>,
        ready: usize,
        task: crate::TaskId,
        is_for_any_kind: bool,
    ) {
        let all = self.stations.values().filter(|state| state.handler.queue == handler.queue);
        let able = all.clone().filter(|state| {
            state.handler.name == handler.name || (is_for_any_kind && state.is_below_limit())
        });
        let kinds = able.map(|state| state.handler.kind.clone()).collect();
        let wanted = TaskDemand {
            queue: Arc::clone(&handler.queue),
            kinds: all.map(|state| state.handler.kind.clone()).collect(),
            lease: handler.lease,
            tasks_max: ready.max(1) as u32,
            may_overtake: false,
            waits: false,
        };
        let source = self.source.clone();
        let events = self.events.clone();
        let reported = self.reports.arrival();
        self.write(async move {
            reported.await;
            let leases = source.lease_preferring(kinds, wanted).await.unwrap_or_default();
            let suitable = leases.iter().filter(|lease| is_for_any_kind || handler.takes(lease));
            let found = match suitable.map(|lease| lease.task.priority).max() {
                Some(highest) => CheckResult::Tasks(highest),
                None if leases.is_empty() && source.is_in_line(task).await => CheckResult::Limit,
                None => CheckResult::Nothing,
            };
            let origin = if ready > 0 { LeaseOrigin::Turn } else { LeaseOrigin::Look };
            tell(&events, LeaseEvent::Checked(Arc::clone(&handler.name), leases, origin, found));
            Ok(())
        });
    }

    pub(super) fn on_checked(
        &mut self,
        name: &str,
        leases: Vec<Leased>,
        origin: LeaseOrigin,
        found: CheckResult,
    ) {
        self.start_all(leases, origin);
        if let Some(state) = self.stations.get_mut(name) {
            state.vacancies.end_check(found);
        }
    }
}
