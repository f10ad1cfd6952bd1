//! The latency of an `Emergency` task while a thousand `Low` ones run, submitted by a thread
//! outside of the runtime.
//!
//! The other tasks are polled four times for 20 µs each, and each submits another one when it ends.
//! The latency is the time from just before the submission until the task runs.

use std::future::Future;
use std::pin::Pin;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use async_runtime::{Priority, Spawner};
use clap::ValueEnum;
use fastrand::Rng;
use tokio::runtime::Handle;

use super::alone::{self, Task};
use super::competitors::{self, heap, smol};
use super::tripod::{Tasks, Tripod};
use super::way::{LIMIT, UNCOUNTED};
use super::{Amounts, done};
use crate::allocator::Malloc;
use crate::error::BenchError;
use crate::report;
use crate::series::{Series, until_decided};
use crate::target::Target;

pub(crate) const TITLE: &str = "emergency";

const POLLS: u32 = 4;
const POLL: Duration = Duration::from_micros(20);
/// The delay before the first probe.
const SETTLE: Duration = Duration::from_millis(300);
/// The minimum time between two probes. Up to the same time is added at random, so that they are
/// not synchronised with the tasks.
const PAUSE: Duration = Duration::from_millis(1);

/// Where the urgent task is submitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Before {
    Tripod,
    Tokio,
    Heap,
    AsyncRuntime,
    TripodUncounted,
}

impl Before {
    const ALL: [Self; 5] =
        [Self::Tripod, Self::Tokio, Self::Heap, Self::AsyncRuntime, Self::TripodUncounted];

    fn is_rival(self) -> bool {
        !matches!(self, Self::Tripod | Self::TripodUncounted)
    }

    fn name(self) -> &'static str {
        match self {
            Self::Tripod => "tripod, Emergency",
            Self::Tokio => "tokio::spawn",
            Self::Heap => "a heap before tokio::spawn",
            Self::AsyncRuntime => "async-runtime, High",
            Self::TripodUncounted => UNCOUNTED,
        }
    }
}

/// Runs the probes, alternating; returns a table and the targets.
///
/// # Errors
/// If a child fails.
pub(crate) fn measure(amounts: Amounts) -> Result<(String, Vec<Target>), BenchError> {
    let measure = |index: usize| {
        let of = Before::ALL[index];
        let task = Task::Probe { of, probes: amounts.probes };
        alone::start(task, Malloc::System.counted_if(of == Before::Tripod))?.all_figures()
    };
    let (taken, targets) =
        until_decided(Before::ALL.len(), amounts.probe_rounds, measure, targets)?;
    let probes = taken.iter().map(|rounds| rounds.concat().len()).min().unwrap_or(0);
    let taken: Vec<Series> =
        taken.into_iter().map(|rounds| Series::new(rounds.into_iter().flatten())).collect();
    let mut rows = vec![["", "p50", "p99", "max"].map(str::to_owned).to_vec()];
    for (of, series) in Before::ALL.into_iter().zip(&taken) {
        let figures = [series.percentile(0.5), series.percentile(0.99), series.max()];
        let cells = figures.map(|figure| format!("{figure:.1}"));
        rows.push(std::iter::once(of.name().to_owned()).chain(cells).collect());
    }
    let text = format!(
        "{TITLE}: us until an urgent no-op from outside runs, {LIMIT} others in flight, {} probes or more\n{}\n",
        probes,
        report::table(&rows)
    );
    Ok((text, targets))
}

fn targets(taken: &[Vec<Vec<f64>>]) -> Vec<Target> {
    let target = |(name, share)| {
        let by_round = |rounds: &Vec<Vec<f64>>| {
            Series::new(rounds.iter().map(|probes| Series::new(probes.clone()).percentile(share)))
        };
        let peers =
            Before::ALL.into_iter().zip(taken.iter().map(by_round)).filter(|(of, _)| of.is_rival());
        let best = peers.min_by(|(_, one), (_, other)| one.median().total_cmp(&other.median()));
        let (peer, best) = best.expect("there are peers");
        let what = format!("{TITLE}: {name}, tripod / {}", peer.name());
        Target::at_most(what, by_round(&taken[0]).over(&best), 1.0)
    };
    [("p50", 0.5), ("p99", 0.99)].map(target).into()
}

/// Returns the latency of each probe in microseconds.
///
/// # Errors
/// If the runtime cannot be created, or the other tasks have stopped running.
pub(crate) fn run(of: Before, probes: u32) -> Result<Vec<f64>, BenchError> {
    match of {
        Before::Tripod | Before::TripodUncounted => {
            let tripod = Tripod::start(LIMIT)?;
            probe(&tripod.tasks, probes)
        }
        Before::Tokio => {
            let runtime = competitors::runtime()?;
            probe(runtime.handle(), probes)
        }
        Before::Heap => {
            let runtime = competitors::runtime()?;
            probe(&heap::Queue::new(runtime.handle()), probes)
        }
        Before::AsyncRuntime => {
            let runtime = smol::prioritised()?;
            probe(&runtime.spawner(), probes)
        }
    }
}

/// Two priorities of a scheduler.
trait Levels: Clone + Send + Sync + 'static {
    fn low(&self, task: impl Future<Output = ()> + Send + 'static);
    fn emergency(&self, task: impl Future<Output = ()> + Send + 'static);
}

impl Levels for Tasks {
    fn low(&self, task: impl Future<Output = ()> + Send + 'static) {
        Self::low(self, task);
    }

    fn emergency(&self, task: impl Future<Output = ()> + Send + 'static) {
        Self::emergency(self, task);
    }
}

/// Has no priorities.
impl Levels for Handle {
    fn low(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn(task);
    }

    fn emergency(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn(task);
    }
}

impl Levels for heap::Queue {
    fn low(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.submit(0, task);
    }

    fn emergency(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.submit(4, task);
    }
}

/// When it shuts down, it refuses the following tasks; the probes have ended by then.
impl Levels for Spawner {
    fn low(&self, task: impl Future<Output = ()> + Send + 'static) {
        if let Ok(task) = self.spawn(Priority::Background, task) {
            task.detach();
        }
    }

    fn emergency(&self, task: impl Future<Output = ()> + Send + 'static) {
        if let Ok(task) = self.spawn(Priority::High, task) {
            task.detach();
        }
    }
}

fn probe(levels: &impl Levels, probes: u32) -> Result<Vec<f64>, BenchError> {
    (0..LIMIT).for_each(|_| levels.low(low(levels.clone())));
    thread::sleep(SETTLE);
    let mut random = Rng::with_seed(1);
    let mut waited = Vec::new();
    let before = done::total();
    for _ in 0..probes {
        thread::sleep(PAUSE + PAUSE.mul_f64(random.f64()));
        let (sender, receiver) = mpsc::channel();
        let begin = Instant::now();
        levels.emergency(async move { _ = sender.send(begin.elapsed()) });
        let latency = receiver.recv().expect("the urgent task runs");
        waited.push(latency.as_secs_f64() * 1e6);
    }
    if done::total() == before {
        let how = "no other task ended during the probes".to_owned();
        return Err(BenchError::Differs { command: "a scheduler".to_owned(), how });
    }
    Ok(waited)
}

/// A task that submits its successor. Boxed, because its type would otherwise contain itself.
fn low(levels: impl Levels) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(async move {
        for poll in 0..POLLS {
            if poll > 0 {
                // Outside of tokio, this wakes the task immediately.
                tokio::task::yield_now().await;
            }
            let begin = Instant::now();
            while begin.elapsed() < POLL {
                std::hint::spin_loop();
            }
        }
        done::count();
        levels.low(low(levels.clone()));
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_and_tail_are_each_held_to_their_best_peer() {
        let probes = [[10.0, 50.0], [9e4, 9e4], [5.0, 2e4], [20.0, 100.0], [1.0, 1.0]];
        let targets = targets(&probes.map(|own| vec![own.to_vec()]));
        let expected = [
            ("emergency: p50, tripod / a heap before tokio::spawn", 2.0),
            ("emergency: p99, tripod / async-runtime, High", 0.5),
        ];
        let expected =
            expected.map(|(what, ratio)| Target::at_most(what, Series::new([ratio]), 1.0));
        assert_eq!(targets, expected);
    }
}
