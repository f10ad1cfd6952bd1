//! Simulates the same tasks in another order.
//!
//! There are as many servers as permits. A task arrives when it really does, and its run time is
//! known as soon as it has really ended. Until then the mean of similar tasks is used. The next
//! task makes up for the error, so errors do not accumulate.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tripod_model::Priority;

use super::super::NEVER;
use super::{ObservedDurations, Peak, Records};

/// A task in this simulation.
#[derive(Clone, Copy, Debug)]
pub(super) struct SimulatedTask {
    /// When the task started in this simulation, or [`NEVER`].
    pub(super) started_ns: u64,
    /// When the task ends in this simulation, as far as is known.
    ends_ns: u64,
    pub(super) has_ended: bool,
}

impl SimulatedTask {
    pub(super) const NEW: Self = Self { started_ns: NEVER, ends_ns: NEVER, has_ended: false };
}

#[derive(Debug)]
pub(super) struct SimulatedSchedule {
    /// The index of this simulation in a record's `places`.
    number: usize,
    pub(super) servers: usize,
    is_by_length: bool,
    /// Waiting tasks by priority, by length if that counts, and by arrival.
    queues: BTreeMap<(u8, u8), VecDeque<u32>>,
    /// When each running task ends, and its record.
    busy: BTreeSet<(u64, u32)>,
    present: u64,
    now: u64,
    /// The sum of the errors that later tasks have to make up for, in nanoseconds.
    owed_ns: i64,
    /// The time that tasks have spent in this simulation, in seconds.
    spent_s: f64,
    /// The recent waiting times.
    waits: [Peak; Priority::COUNT],
}

fn seconds(ns: i64) -> f64 {
    ns as f64 * 1e-9
}

impl SimulatedSchedule {
    pub(super) fn new(number: usize, servers: u32, is_by_length: bool) -> Self {
        Self {
            number,
            servers: servers as usize,
            is_by_length,
            queues: BTreeMap::new(),
            busy: BTreeSet::new(),
            present: 0,
            now: 0,
            owed_ns: 0,
            spent_s: 0.0,
            waits: Default::default(),
        }
    }

    /// Returns the time that tasks have spent in this simulation since the last call, in seconds.
    pub(super) fn take_spent_s(&mut self) -> f64 {
        std::mem::take(&mut self.spent_s)
    }

    /// Returns how many tasks wait or run.
    pub(super) fn present(&self) -> u64 {
        self.present
    }

    /// Returns the longest recent wait of a priority.
    pub(super) fn longest_wait_ns(&self, priority: Priority) -> u64 {
        self.waits[priority.index()].get()
    }

    /// Adds a task that has just arrived.
    pub(super) fn arrive(
        &mut self,
        records: &mut Records,
        observed: &ObservedDurations,
        record: u32,
    ) {
        let length = if self.is_by_length { records[record].length.index() } else { 0 } as u8;
        let rank = (Priority::COUNT - records[record].priority.index()) as u8;
        self.queues.entry((rank, length)).or_default().push_back(record);
        self.present += 1;
        self.start_next(records, observed);
    }

    /// Advances the time to `now`.
    pub(super) fn advance(
        &mut self,
        records: &mut Records,
        observed: &ObservedDurations,
        now: u64,
    ) {
        while let Some((ends_ns, record)) = self.busy.first().copied()
            && ends_ns <= now
        {
            let least_ns = records[record].ends_after_ns(self.number, now);
            if least_ns > ends_ns {
                self.set_end(records, record, least_ns);
                continue;
            }
            self.pass(ends_ns);
            self.busy.pop_first();
            records[record].places[self.number].has_ended = true;
            records.leave(record);
            self.present -= 1;
            self.start_next(records, observed);
        }
        self.pass(now);
    }

    fn pass(&mut self, now: u64) {
        let passed_ns = now.saturating_sub(self.now);
        self.spent_s += self.present as f64 * seconds(passed_ns as i64);
        self.now = self.now.max(now);
    }

    fn start_next(&mut self, records: &mut Records, observed: &ObservedDurations) {
        while self.busy.len() < self.servers
            && let Some(mut queue) = self.queues.first_entry()
        {
            let next = queue.get_mut().pop_front();
            if queue.get().is_empty() {
                queue.remove();
            }
            let Some(next) = next else { continue };
            let record = &mut records[next];
            let expected_ns = record.ran_ns.unwrap_or_else(|| observed.ns(record.length));
            // Makes up for a part of earlier errors, but keeps at least a tenth of the expected
            // time.
            let least = -(expected_ns as i64 / 10 * 9);
            let repaid_ns = self.owed_ns.max(least);
            self.owed_ns -= repaid_ns;
            let ends_ns = self.now.saturating_add(expected_ns.saturating_add_signed(repaid_ns));
            record.places[self.number] =
                SimulatedTask { started_ns: self.now, ends_ns, has_ended: false };
            self.waits[record.priority.index()].note(self.now.saturating_sub(record.arrived_ns));
            self.busy.insert((ends_ns, next));
        }
    }

    fn set_end(&mut self, records: &mut Records, record: u32, ends_ns: u64) {
        let place = &mut records[record].places[self.number];
        self.busy.remove(&(place.ends_ns, record));
        self.busy.insert((ends_ns, record));
        place.ends_ns = ends_ns;
    }

    /// Corrects the run time of a task that has really ended.
    pub(super) fn correct(&mut self, records: &mut Records, record: u32, ran_ns: u64) {
        let place = records[record].places[self.number];
        if place.started_ns == NEVER {
            return;
        }
        let ends_ns = place.started_ns.saturating_add(ran_ns);
        let taken_ns = if place.has_ended { place.ends_ns } else { ends_ns.max(self.now) };
        if !place.has_ended {
            self.set_end(records, record, taken_ns);
        }
        let missed_ns = ends_ns as i64 - taken_ns as i64;
        self.owed_ns += missed_ns;
        self.spent_s += seconds(missed_ns);
    }
}
