//! The commands that were submitted to the scheduler, running or waiting.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use tripod::TaskId;
use tripod::scheduler::adaptive::Forecast;

use super::monitor::Running;
use super::throttle::Demand;
use super::{Limits, Need};

/// By their numbers.
#[derive(Debug, Default)]
pub(crate) struct Submitted {
    entries: HashMap<u64, Entry>,
    services: usize,
}

#[derive(Debug)]
struct Entry {
    task: TaskId,
    label: String,
    expected: Option<Forecast>,
    reservation_bytes: u64,
    /// The known memory need.
    needs_bytes: Option<u64>,
    since: Instant,
    is_service: bool,
}

impl Submitted {
    pub(crate) fn add(
        &mut self,
        number: u64,
        task: TaskId,
        label: String,
        need: &Need,
        limits: Limits,
    ) {
        let entry = Entry {
            task,
            label,
            expected: need.expected,
            reservation_bytes: need.reservation_bytes,
            needs_bytes: need.known_bytes(limits),
            since: Instant::now(),
            is_service: need.is_service,
        };
        self.services += usize::from(entry.is_service);
        self.entries.insert(number, entry);
    }

    pub(crate) fn remove(&mut self, number: u64) {
        let removed = self.entries.remove(&number);
        self.services -= usize::from(removed.is_some_and(|entry| entry.is_service));
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// How many of them are not services.
    pub(crate) fn jobs(&self) -> usize {
        self.len() - self.services
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Its task in the scheduler.
    pub(crate) fn task(&self, number: u64) -> Option<TaskId> {
        self.entries.get(&number).map(|entry| entry.task)
    }

    /// The sum of their reservations.
    pub(crate) fn reservation_bytes(&self) -> u64 {
        self.entries.values().map(|entry| entry.reservation_bytes).sum()
    }

    pub(crate) fn label(&self, number: u64) -> &str {
        self.entries.get(&number).map_or("", |entry| &entry.label)
    }

    pub(crate) fn expected(&self, number: u64) -> Option<Forecast> {
        self.entries.get(&number)?.expected
    }

    /// The reservation of the command that has waited longest.
    pub(crate) fn next_reservation_bytes(&self, running: &[Running]) -> Option<u64> {
        let running: HashSet<u64> = running.iter().map(|command| command.number).collect();
        let waiting = self.entries.iter().filter(|(number, _)| !running.contains(number));
        waiting.min_by_key(|(_, entry)| entry.since).map(|(_, entry)| entry.reservation_bytes)
    }

    /// The forecast of each command, and how long it has run.
    pub(crate) fn progress(
        &self,
        running: Vec<Running>,
        now: Instant,
    ) -> impl Iterator<Item = (Option<&Forecast>, Duration)> {
        let elapsed: HashMap<u64, Duration> =
            running.into_iter().map(|c| (c.number, now - c.started)).collect();
        self.entries.iter().map(move |(number, entry)| {
            (entry.expected.as_ref(), elapsed.get(number).copied().unwrap_or_default())
        })
    }

    /// The memory demand of the submitted commands, if the budget has `room_bytes` left for the
    /// next one.
    pub(crate) fn demand(&self, running: &[Running], limits: Limits, room_bytes: u64) -> Demand {
        let used: HashMap<u64, u64> = running.iter().map(|c| (c.number, c.used_bytes)).collect();
        let promised = self.entries.iter().filter_map(|(number, entry)| {
            Some(entry.needs_bytes?.saturating_sub(*used.get(number)?))
        });
        let waiting = self.entries.iter().filter(|(number, _)| !used.contains_key(number));
        let next = waiting.map(|(_, entry)| entry).min_by_key(|entry| entry.since);
        let may_start = |entry: &&Entry| {
            running.len() < limits.jobs.get() && entry.reservation_bytes <= room_bytes
        };
        Demand {
            running: running.len(),
            promised_bytes: promised.sum(),
            next_bytes: next.filter(may_start).map(|entry| entry.needs_bytes.unwrap_or(0)),
        }
    }
}
