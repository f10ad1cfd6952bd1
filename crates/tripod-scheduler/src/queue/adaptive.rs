//! Decides whether the shortest or the oldest task goes first.
//!
//! Shortest first minimises the mean time in the system, if the forecasts are good enough. So both
//! orders are [simulated](SimulatedSchedule) with the real tasks, and the order in use is compared
//! with the other one all the time:
//!
//! - shortest first stays in use while tasks spend at most 5 % more time in the real scheduler than
//!   in order of arrival;
//! - order of arrival stays in use until shortest first would save 5 %. This threshold doubles each
//!   time that shortest first is given up.
//!
//! A task that has waited twice as long as the longest recent wait in order of arrival goes before
//! all others of its priority. Ageing the forecasts, or a regular turn for the oldest task, would
//! lose more of the gain for the same longest wait.
//!
//! The simulation models permits and priorities, but not memory, limits by kind, or tasks that slow
//! each other down.

mod observed_durations;
mod peak;
mod simulated_schedule;

use std::ops::{Index, IndexMut};

use tripod_model::{Magnitude, Priority};

use super::NEVER;
use crate::queue::discipline::Discipline;
use observed_durations::ObservedDurations;
use peak::Peak;
use simulated_schedule::{SimulatedSchedule, SimulatedTask};

/// The comparison of the two orders covers about this many ended tasks; older tasks gradually lose
/// their weight.
const WINDOW: f64 = 2000.0;
/// Shortest first is chosen once it would save this share of the tasks' total time. It is given up
/// once it costs this share more than the order of arrival.
const MARGIN: f64 = 0.05;
/// How many tasks must end before the order can change for the first time, and before shortest
/// first is tried again.
const ENDS_MIN: u32 = 200;
/// A task goes first once it has waited this many times as long as the longest recent wait in order
/// of arrival.
const LONGEST_WAIT_FACTOR: u64 = 2;

const ARRIVAL: usize = 0;
const SHORTEST: usize = 1;

/// A task, as the simulations see it.
#[derive(Clone, Copy, Debug)]
struct Record {
    priority: Priority,
    length: Magnitude,
    arrived_ns: u64,
    /// When the task really started, or [`NEVER`].
    started_ns: u64,
    /// How long the task really ran, once it has ended.
    ran_ns: Option<u64>,
    places: [SimulatedTask; 2],
    /// The number of schedules in which the task has not ended yet, out of the real schedule and
    /// the two simulations.
    left: u8,
}

impl Record {
    /// Returns the time up to which the task certainly runs in a simulation, if it has not really
    /// ended.
    fn ends_after_ns(&self, run: usize, now: u64) -> u64 {
        let started_ns = self.places[run].started_ns;
        match self.ran_ns {
            None if self.started_ns != NEVER && started_ns >= self.started_ns => NEVER,
            None => started_ns + now.saturating_sub(self.started_ns),
            Some(_) => 0,
        }
    }
}

/// Records are reused once their task has ended in reality and in both simulations.
#[derive(Debug, Default)]
struct Records {
    all: Vec<Record>,
    free: Vec<u32>,
}

impl Records {
    fn add(&mut self, arrived_ns: u64, priority: Priority, length: Magnitude) -> u32 {
        let places = [SimulatedTask::NEW; 2];
        let left = 3;
        let started_ns = NEVER;
        let ran_ns = None;
        let record = Record { priority, length, arrived_ns, started_ns, ran_ns, places, left };
        let Some(number) = self.free.pop() else {
            self.all.push(record);
            return self.all.len() as u32 - 1;
        };
        self.all[number as usize] = record;
        number
    }

    fn leave(&mut self, number: u32) {
        let record = &mut self[number];
        record.left -= 1;
        if record.left == 0 {
            self.free.push(number);
        }
    }
}

impl Index<u32> for Records {
    type Output = Record;

    fn index(&self, number: u32) -> &Record {
        &self.all[number as usize]
    }
}

impl IndexMut<u32> for Records {
    fn index_mut(&mut self, number: u32) -> &mut Record {
        &mut self.all[number as usize]
    }
}

/// Compares the time that tasks really spend in the scheduler with the time in the simulations.
/// Older values fade.
#[derive(Clone, Copy, Debug, Default)]
struct Comparison {
    /// The time that tasks spend in each simulation, in seconds.
    spent_s: [f64; 2],
    /// How much more time tasks really spent than in each simulation, since the order last changed.
    excess_s: [f64; 2],
    /// How many tasks have ended, and how many had when the order last changed.
    ends: u32,
    changed_at: u32,
}

impl Comparison {
    fn fade(&mut self) {
        let rest = 1.0 - 1.0 / WINDOW;
        self.spent_s = self.spent_s.map(|spent_s| spent_s * rest);
        self.excess_s = self.excess_s.map(|excess_s| excess_s * rest);
        self.ends = self.ends.saturating_add(1);
    }

    /// Returns how much more time tasks really spend than in the simulation `run`, as a share of
    /// the simulated time over a whole window. `coming_s` is further excess time that is expected.
    fn excess(&self, run: usize, coming_s: f64) -> f64 {
        if self.ends < ENDS_MIN {
            return 0.0;
        }
        let window = 1.0 - (1.0 - 1.0 / WINDOW).powf(f64::from(self.ends));
        let whole_s = self.spent_s[run] / window;
        if whole_s > 0.0 { (self.excess_s[run] + coming_s) / whole_s } else { 0.0 }
    }
}

#[derive(Debug)]
pub(super) struct Adaptive {
    records: Records,
    observed: ObservedDurations,
    simulations: [SimulatedSchedule; 2],
    present: u64,
    now: u64,
    comparison: Comparison,
    is_shortest_first: bool,
    /// Whether the shortest task always goes first, whatever that costs.
    is_forced: bool,
    /// The share of the time that shortest first must save before it is tried again.
    proof: f64,
    /// How many more tasks were present in reality than in the simulated order of arrival, when the
    /// order last changed.
    late_before: u64,
}

impl Adaptive {
    /// Starts with the order of arrival for [`Discipline::Shadow`], otherwise with shortest first.
    pub(super) fn new(permits: u32, discipline: Discipline) -> Self {
        let servers = permits.max(1);
        Self {
            records: Records::default(),
            observed: ObservedDurations::default(),
            simulations: [ARRIVAL, SHORTEST]
                .map(|run| SimulatedSchedule::new(run, servers, run == SHORTEST)),
            present: 0,
            now: 0,
            comparison: Comparison::default(),
            is_shortest_first: discipline != Discipline::Shadow,
            is_forced: discipline == Discipline::Shortest,
            proof: MARGIN,
            late_before: 0,
        }
    }

    pub(super) fn set_permits(&mut self, permits: u32) {
        self.simulations.iter_mut().for_each(|simulation| simulation.servers = permits as usize);
    }

    /// Returns a time such that tasks queued before it go ahead of shorter tasks; [`NEVER`] if all
    /// tasks go in order of arrival.
    pub(super) fn late_ns(&mut self, now: u64, priority: Priority) -> u64 {
        self.advance(now);
        match self.is_shortest_first {
            true if self.is_forced => 0,
            true => {
                let longest_ns = self.simulations[ARRIVAL].longest_wait_ns(priority);
                now.saturating_sub(longest_ns.saturating_mul(LONGEST_WAIT_FACTOR))
            }
            false => NEVER,
        }
    }

    /// Returns when a task would have started in order of arrival, if that time has passed.
    pub(super) fn fifo_start_ns(&self, record: u32) -> Option<u64> {
        let place = self.records.all.get(record as usize)?.places[ARRIVAL];
        (place.started_ns != NEVER).then_some(place.started_ns)
    }

    /// Converts a forecast to a step on the logarithmic scale of durations. Without a forecast, the
    /// mean duration of all tasks is used.
    pub(super) fn length(&self, expected_ns: Option<u64>) -> Magnitude {
        Magnitude::of(expected_ns.unwrap_or_else(|| self.observed.mean_ns()))
    }

    /// Adds a queued task, and returns its record.
    pub(super) fn arrive(&mut self, now: u64, priority: Priority, length: Magnitude) -> u32 {
        self.advance(now);
        self.present += 1;
        let record = self.records.add(self.now, priority, length);
        for simulation in &mut self.simulations {
            simulation.arrive(&mut self.records, &self.observed, record);
        }
        record
    }

    /// Advances the simulations to `now`, and records that a task has really started.
    pub(super) fn start(&mut self, now: u64, record: u32) {
        self.advance(now);
        self.records[record].started_ns = now;
    }

    /// Records that a task has left without starting.
    pub(super) fn withdraw(&mut self, record: u32) {
        self.conclude(record, 0);
    }

    /// Records that a task that was about to start went back to waiting. It counts as having run
    /// for no time.
    pub(super) fn turn_back(&mut self, now: u64, record: u32) {
        self.advance(now);
        self.conclude(record, 0);
    }

    /// Learns the run time of a task that has ended, and switches between shortest first and order
    /// of arrival if the other order has become better.
    pub(super) fn end(&mut self, now: u64, record: u32) {
        self.advance(now);
        let Record { length, started_ns, .. } = self.records[record];
        let ran_ns = now.saturating_sub(started_ns);
        self.observed.note(length, ran_ns);
        self.conclude(record, ran_ns);
        self.comparison.fade();
        self.decide();
    }

    fn conclude(&mut self, record: u32, ran_ns: u64) {
        self.present -= 1;
        self.records[record].ran_ns = Some(ran_ns);
        for simulation in &mut self.simulations {
            simulation.correct(&mut self.records, record, ran_ns);
        }
        self.records.leave(record);
    }

    fn advance(&mut self, now: u64) {
        let passed_ns = now.saturating_sub(self.now);
        self.now += passed_ns;
        let really_s = self.present as f64 * passed_ns as f64 * 1e-9;
        for (run, simulation) in self.simulations.iter_mut().enumerate() {
            simulation.advance(&mut self.records, &self.observed, now);
            let spent_s = simulation.take_spent_s();
            self.comparison.spent_s[run] += spent_s;
            self.comparison.excess_s[run] += really_s - spent_s;
        }
    }

    /// Changes the order if the other one is better.
    fn decide(&mut self) {
        let is_worse = if self.is_shortest_first {
            !self.is_forced && self.excess_over_arrival() > MARGIN
        } else {
            let ends = self.comparison.ends - self.comparison.changed_at;
            ends >= ENDS_MIN && self.comparison.excess(SHORTEST, 0.0) > self.proof
        };
        if is_worse {
            self.proof *= if self.is_shortest_first { 2.0 } else { 1.0 };
            self.is_shortest_first = !self.is_shortest_first;
            self.comparison.excess_s = [0.0; 2];
            self.comparison.changed_at = self.comparison.ends;
            self.late_before = self.late();
        }
    }

    /// Returns how many more tasks are really waiting or running than there would be in order of
    /// arrival.
    fn late(&self) -> u64 {
        self.present.saturating_sub(self.simulations[ARRIVAL].present())
    }

    /// Returns the recent cost of shortest first, plus an estimate of its future cost: tasks that
    /// would have ended by now still wait, for about half of the longest wait. Tasks that were
    /// already late when the order last changed do not count. The simulations lag behind when
    /// durations change, so counting these tasks would end shortest first at once.
    fn excess_over_arrival(&self) -> f64 {
        let arrival = &self.simulations[ARRIVAL];
        let longest_ns: u64 =
            Priority::ALL.into_iter().map(|p| arrival.longest_wait_ns(p)).max().unwrap_or(0);
        let late = self.late().saturating_sub(self.late_before);
        self.comparison.excess(ARRIVAL, late as f64 * longest_ns as f64 * 0.5e-9)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Adaptive {
        /// Panics if a task is left. Simulations may take longer than reality.
        pub(in crate::queue) fn assert_idle(&mut self) {
            assert_eq!(self.present, 0);
            self.advance(NEVER - 1);
            assert_eq!(self.simulations.each_ref().map(SimulatedSchedule::present), [0, 0]);
            assert_eq!(self.records.free.len(), self.records.all.len());
        }
    }
}
