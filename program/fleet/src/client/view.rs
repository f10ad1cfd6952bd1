//! The state of the workers and their commands, for displays.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use tripod_runner::command::Output;
use tripod_scheduler::adaptive::Forecast;

use super::link::LinkStage;
use super::{Client, Fleet};
use crate::rules::WorkerPhase;

/// The sums over the workers that are connected.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct FleetTotals {
    pub workers: usize,
    pub jobs: usize,
    pub running: usize,
    pub used_bytes: u64,
    pub reserved_bytes: u64,
    pub budget_bytes: u64,
}

#[derive(Debug)]
pub struct RemoteCommandView {
    pub number: u64,
    /// The name of the worker, followed by the command's argument.
    pub label: String,
    pub elapsed: Duration,
    pub used_bytes: u64,
    pub reserved_bytes: u64,
    pub paused_for: Option<tripod_machine::rules::bankers_algorithm::Bound>,
    pub expected: Option<Duration>,
}

#[derive(Debug)]
pub struct Machine {
    pub name: Arc<str>,
    /// `starting`, `working`, `avoided`, `lost` or `unavailable`.
    pub state: &'static str,
    /// Why the machine is not working; empty if it is.
    pub reason: String,
    pub totals: FleetTotals,
    pub done: u64,
}

impl<O: Output> Client<O> {
    fn totals_of(&self, id: u64) -> Option<FleetTotals> {
        let worker = self.rules.worker(id).filter(|worker| worker.phase != WorkerPhase::Lost)?;
        let jobs = worker.offer.jobs;
        let budget_bytes = worker.offer.budget_bytes;
        let running = worker.commands().min(jobs);
        let used_bytes = self.links[&id].used_bytes;
        Some(FleetTotals {
            workers: 1,
            jobs,
            running,
            used_bytes,
            reserved_bytes: worker.reserved_bytes.min(budget_bytes),
            budget_bytes,
        })
    }

    pub(super) fn publish_totals(&mut self) {
        let each = self.rules.workers().filter_map(|(id, _)| self.totals_of(id));
        let totals =
            each.fold(FleetTotals::default(), |sum, it| sum.combine(it, u64::saturating_add));
        self.peak = self.peak.combine(totals, u64::max);
        *self.surroundings.totals.lock().unwrap_or_else(PoisonError::into_inner) = totals;
    }
}

impl FleetTotals {
    fn combine(self, other: Self, by: fn(u64, u64) -> u64) -> Self {
        let counts = |one: usize, other: usize| by(one as u64, other as u64) as usize;
        Self {
            workers: counts(self.workers, other.workers),
            jobs: counts(self.jobs, other.jobs),
            running: counts(self.running, other.running),
            used_bytes: by(self.used_bytes, other.used_bytes),
            reserved_bytes: by(self.reserved_bytes, other.reserved_bytes),
            budget_bytes: by(self.budget_bytes, other.budget_bytes),
        }
    }
}

impl<O: Output> Fleet<O> {
    /// The totals now, and the highest value that each has had.
    pub fn totals(&self) -> (FleetTotals, FleetTotals) {
        let mut client = self.client.borrow_mut();
        client.publish_totals();
        (*client.surroundings.totals.lock().unwrap_or_else(PoisonError::into_inner), client.peak)
    }

    /// The number of running commands, and the `count` oldest.
    pub fn running(&self, count: usize) -> (usize, Vec<RemoteCommandView>) {
        let client = self.client.borrow();
        let mut all = Vec::from_iter(
            client.attempts.iter().filter_map(|(number, it)| Some((it.started?, *number))),
        );
        all.sort_unstable();
        let shown = all.iter().take(count).map(|(started, number)| {
            let attempt = &client.attempts[number];
            let worker = attempt.finished.remote.as_ref().map_or("", |remote| &remote.name);
            RemoteCommandView {
                number: *number,
                label: format!("{worker}: {}", attempt.label),
                elapsed: started.elapsed(),
                used_bytes: attempt.used_bytes,
                paused_for: attempt.paused_for,
                reserved_bytes: attempt.finished.memory_reserved_bytes,
                expected: attempt.expected.map(|forecast| forecast.duration),
            }
        });
        (all.len(), shown.collect())
    }

    /// Calls `visit` with the forecast of each submitted command, and how long it has run.
    pub fn for_each_submitted(&self, mut visit: impl FnMut(Option<&Forecast>, Duration)) {
        for attempt in self.client.borrow().attempts.values() {
            visit(
                attempt.expected.as_ref(),
                attempt.started.map(|started| started.elapsed()).unwrap_or_default(),
            );
        }
    }

    pub fn has_waiting(&self) -> bool {
        self.client.borrow().rules.waiting().len() > 0
    }

    pub fn machines(&self) -> Vec<Machine> {
        let client = self.client.borrow();
        let linked = client.links.iter().filter_map(|(id, link)| {
            let (state, reason) = match link.stage {
                LinkStage::Coming => {
                    ("starting", link.waits_for.clone().unwrap_or_else(|| link.last_words()))
                }
                LinkStage::Working if client.rules.worker(*id)?.is_detached => {
                    ("starting", format!("connecting again; {}", link.last_words()))
                }
                LinkStage::Working if client.rules.worker(*id)?.is_set_aside() => {
                    ("avoided", link.problem.clone())
                }
                LinkStage::Working => ("working", String::new()),
                LinkStage::Lost => ("lost", link.last_words()),
                LinkStage::Abandoned(_) | LinkStage::Gone(_) => return None,
            };
            let name = Arc::clone(&link.name);
            let totals = client.totals_of(*id).unwrap_or_default();
            Some(Machine { name, state, reason, totals, done: link.done })
        });
        let absent = client
            .sources
            .iter()
            .filter(|source| source.attended == 0 && !source.is_removed)
            .filter_map(|source| {
                let name = source.engine.name().into();
                let reason = source.problem.clone()?;
                Some(Machine {
                    name,
                    state: "unavailable",
                    reason,
                    totals: FleetTotals::default(),
                    done: 0,
                })
            });
        linked.chain(absent).collect()
    }
}
