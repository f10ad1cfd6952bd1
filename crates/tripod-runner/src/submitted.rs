//! The commands that were submitted to the scheduler, running or waiting.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use tripod::TaskId;
use tripod::scheduler::adaptive::Forecast;

use super::monitor::Running;
use super::{Limits, Need};

/// The submitted commands, by their numbers.
#[derive(Debug, Default)]
pub(crate) struct Submitted {
    entries: HashMap<u64, SubmittedCommand>,
    services: usize,
}

#[derive(Debug)]
struct SubmittedCommand {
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
        let entry = SubmittedCommand {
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
        self.next(running).map(|entry| entry.reservation_bytes)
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

    /// The known need of the command that starts next, or 0 if it is unknown. `None` if no command waits, or if the
    /// jobs or the `room_bytes` of the cap hold it up.
    pub(crate) fn next_need_bytes(
        &self,
        running: &[Running],
        limits: Limits,
        room_bytes: u64,
    ) -> Option<u64> {
        let next = self.next(running)?;
        let may_start = running.len() < limits.jobs.get() && next.reservation_bytes <= room_bytes;
        may_start.then_some(next.needs_bytes.unwrap_or(0))
    }

    /// The command that has waited longest.
    fn next(&self, running: &[Running]) -> Option<&SubmittedCommand> {
        let running: HashSet<u64> = running.iter().map(|command| command.number).collect();
        let waiting = self.entries.iter().filter(|(number, _)| !running.contains(number));
        waiting.map(|(_, entry)| entry).min_by_key(|entry| entry.since)
    }
}
