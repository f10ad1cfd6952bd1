//! Simulates the scheduler's order on a recorded log.
//!
//! A log contains when tasks arrived and how long they ran. All decisions are made by the code of
//! the running [`TaskScheduler`](tripod_scheduler::TaskScheduler). Each task uses one worker for
//! its recorded time, regardless of other tasks. If tasks slow each other down in reality, the
//! results are estimates.
//!
//! A [`Service`] does the same for the adaptive limit of concurrency.

mod comparison;
mod service;
mod swf;

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::{Duration, Instant};

use tripod_scheduler::adaptive::{Learner, Order, TaskProfile};
use tripod_scheduler::{Discipline, Priority, TaskId};

pub use comparison::{Comparison, Row};
pub use service::{Served, Service};
pub use swf::SwfError;

/// A task in a log.
#[derive(Clone, Debug)]
pub struct LoggedTask {
    /// When the task arrived, measured from the start of the log.
    pub arrived: Duration,
    /// How long the task ran.
    pub ran: Duration,
    /// The task's priority.
    pub priority: Priority,
    /// The features of the task that were known when it arrived.
    pub profile: TaskProfile,
}

/// Tasks in order of arrival.
#[derive(Clone, Debug, Default)]
pub struct Log {
    tasks: Vec<LoggedTask>,
}

/// The source of forecasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Forecasts {
    /// A new [`Learner`], which learns from each task that ends.
    Learned,
    /// The mean of all similar tasks that have ended.
    Mean,
    /// Each task's real duration, as an unreachable optimum.
    Exact,
    /// Inverted durations: the longest task seems the shortest.
    Adversarial,
    /// Random durations.
    Random,
    /// The same duration for all tasks.
    Constant,
}

/// The results of the tasks of a log, in their order.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outcome {
    /// How long each task waited until it started.
    pub waits: Vec<Duration>,
    /// How long each task took from its arrival to its end.
    pub responses: Vec<Duration>,
}

impl Outcome {
    /// Returns the mean time from arrival to end.
    #[must_use]
    pub fn mean_response(&self) -> Duration {
        let sum: Duration = self.responses.iter().sum();
        sum.checked_div(self.responses.len() as u32).unwrap_or_default()
    }

    /// Returns the time from arrival to end that 99 of 100 tasks do not exceed.
    #[must_use]
    pub fn p99_response(&self) -> Duration {
        let mut responses = self.responses.clone();
        responses.sort_unstable();
        responses.get(responses.len() * 99 / 100).copied().unwrap_or_default()
    }

    /// Returns the longest time that a task waited for its start.
    #[must_use]
    pub fn longest_wait(&self) -> Duration {
        self.waits.iter().max().copied().unwrap_or_default()
    }

    /// Returns the outcome of the second half of the tasks, which had earlier tasks to learn from.
    #[must_use]
    pub fn second_half(&self) -> Self {
        let half = |times: &[Duration]| times[times.len() / 2..].to_vec();
        Self { waits: half(&self.waits), responses: half(&self.responses) }
    }
}

impl Log {
    /// Creates a log, and sorts the tasks by arrival.
    #[must_use]
    pub fn new(mut tasks: Vec<LoggedTask>) -> Self {
        tasks.sort_by_key(|task| task.arrived);
        Self { tasks }
    }

    /// Returns the tasks in order of arrival.
    #[must_use]
    pub fn tasks(&self) -> &[LoggedTask] {
        &self.tasks
    }

    /// Scales the time between arrivals, so that the tasks keep `load` of the workers busy. Above 1
    /// the workers cannot keep up.
    #[must_use]
    pub fn scaled(&self, workers: u32, load: f64) -> Self {
        let work: f64 = self.tasks.iter().map(|task| task.ran.as_secs_f64()).sum();
        let first = self.tasks.first().map_or(Duration::ZERO, |task| task.arrived);
        let last = self.tasks.last().map_or(Duration::ZERO, |task| task.arrived);
        let span = (last - first).as_secs_f64();
        let factor = if span > 0.0 { work / (f64::from(workers) * load) / span } else { 1.0 };
        let scale = |task: &LoggedTask| LoggedTask {
            arrived: (task.arrived - first).mul_f64(factor),
            ..task.clone()
        };
        Self { tasks: self.tasks.iter().map(scale).collect() }
    }

    /// Simulates the tasks with a number of workers.
    #[must_use]
    pub fn replay(&self, workers: u32, discipline: Discipline, forecasts: Forecasts) -> Outcome {
        let run = self.run(workers, discipline, forecasts);
        Outcome { waits: run.waits, responses: run.responses }
    }

    /// Measures how long the choice of the next task takes on this machine, from the moment that a
    /// worker is free. Otherwise like [`replay`](Self::replay) with learned forecasts.
    #[must_use]
    pub fn time_decisions(&self, workers: u32, discipline: Discipline) -> Vec<Duration> {
        self.run(workers, discipline, Forecasts::Learned).decisions
    }

    fn run(&self, workers: u32, discipline: Discipline, forecasts: Forecasts) -> Run {
        let mut run = Run {
            order: Order::new(workers, discipline),
            ends: BinaryHeap::new(),
            learner: Learner::new(),
            decisions: Vec::with_capacity(self.tasks.len()),
            waits: vec![Duration::ZERO; self.tasks.len()],
            responses: vec![Duration::ZERO; self.tasks.len()],
        };
        for (index, task) in self.tasks.iter().enumerate() {
            run.advance(&self.tasks, task.arrived);
            let expected = run.forecast(task, index, forecasts);
            run.order.push(task.arrived, index, task.priority, expected);
            run.start(&self.tasks, task.arrived);
        }
        run.advance(&self.tasks, Duration::MAX);
        run
    }
}

struct Run {
    /// The tasks, by their index in the log.
    order: Order<usize>,
    /// When each running task ends.
    ends: BinaryHeap<Reverse<(Duration, usize, TaskId)>>,
    learner: Learner,
    /// How long the choice of each started task took.
    decisions: Vec<Duration>,
    waits: Vec<Duration>,
    responses: Vec<Duration>,
}

impl Run {
    fn forecast(&self, task: &LoggedTask, index: usize, forecasts: Forecasts) -> Option<Duration> {
        let expected_ns = match forecasts {
            Forecasts::Learned => self.learner.expected_ns(&task.profile)?,
            Forecasts::Mean => self.learner.mean_ns(&task.profile)?,
            Forecasts::Exact => return Some(task.ran),
            Forecasts::Adversarial => ((1 << 62) / task.ran.as_nanos().max(1)) as u64,
            Forecasts::Random => {
                let chance = (index as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 33;
                chance * 100_000
            }
            Forecasts::Constant => 1_000_000_000,
        };
        Some(Duration::from_nanos(expected_ns))
    }

    /// Ends tasks until `now`, and starts others in their place.
    fn advance(&mut self, tasks: &[LoggedTask], now: Duration) {
        while let Some(Reverse((at, index, id))) = self.ends.peek().copied()
            && at <= now
        {
            self.ends.pop();
            self.order.end(at, id);
            let task = &tasks[index];
            self.responses[index] = at - task.arrived;
            self.learner.note_duration(&task.profile, task.ran);
            self.start(tasks, at);
        }
    }

    fn start(&mut self, tasks: &[LoggedTask], now: Duration) {
        loop {
            let clock = Instant::now();
            let Some((id, index)) = self.order.start(now) else { return };
            self.decisions.push(clock.elapsed());
            self.waits[index] = now - tasks[index].arrived;
            self.ends.push(Reverse((now + tasks[index].ran, index, id)));
        }
    }
}
