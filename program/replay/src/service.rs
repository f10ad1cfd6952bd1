//! A simulated service, to test concurrency limits.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;
use std::time::Duration;

use tripod_scheduler::adaptive::{ConcurrencyLimit, Sample};

/// How long a refusal takes.
const REFUSAL: Duration = Duration::from_millis(1);

/// A simulated database or web service with a fixed capacity. Further requests wait, or are
/// refused.
///
/// It is pure arithmetic, so the same service and limit give the same results everywhere, and
/// quickly.
#[derive(Clone, Debug)]
#[must_use = "a service does nothing until it serves"]
pub struct Service {
    places: u32,
    latency: Duration,
    spread: f64,
    contention: f64,
    is_refusing: bool,
    slower: Option<(Range<Duration>, f64)>,
    callers: u32,
}

/// The results of the tasks that called a [`Service`].
#[derive(Clone, Debug)]
pub struct Served {
    /// How many calls succeeded per second.
    pub throughput_per_s: f64,
    /// The time from call to response that 99 of 100 successful calls did not exceed.
    pub latency_p99: Duration,
    /// The share of calls that were refused.
    pub refused: f64,
    /// The limit after each call.
    pub limits: Vec<u32>,
}

impl Service {
    /// Creates a service that works on `places` requests at once, each for `latency`.
    pub fn new(places: u32, latency: Duration) -> Self {
        Self {
            places: places.max(1),
            latency,
            spread: 0.0,
            contention: 0.0,
            is_refusing: false,
            slower: None,
            callers: u32::MAX,
        }
    }

    /// Sets how much the durations vary: the standard deviation of their logarithms; default: 0.
    pub fn spread(mut self, sigma: f64) -> Self {
        self.spread = sigma;
        self
    }

    /// Sets how much overload slows all work down; default: 0. Work takes `part` longer when there
    /// are twice as many requests as the capacity, twice `part` longer with three times as many,
    /// and so on.
    pub fn contention(mut self, part: f64) -> Self {
        self.contention = part;
        self
    }

    /// Refuses requests beyond the capacity, instead of letting them wait.
    pub fn refusing(mut self) -> Self {
        self.is_refusing = true;
        self
    }

    /// Multiplies the latency by `times` for a while.
    pub fn slower(mut self, during: Range<Duration>, times: f64) -> Self {
        self.slower = Some((during, times));
        self
    }

    /// Sets how many tasks there are at a time; default: always more than the limit allows.
    pub fn callers(mut self, tasks: u32) -> Self {
        self.callers = tasks;
        self
    }

    /// Runs tasks until `tasks` have succeeded, as many at once as the limit allows.
    #[must_use]
    pub fn serve(&self, mut limit: ConcurrencyLimit, tasks: u32) -> Served {
        let places = (0..self.places).map(|_| Reverse(0)).collect();
        let mut run = Run { service: self, now: 0, places, calls: BinaryHeap::new(), chance: 0 };
        let mut latencies = Vec::new();
        let mut limits = Vec::new();
        while latencies.len() < tasks as usize {
            while run.running() < limit.current().min(self.callers) {
                run.call();
            }
            let Some(sample) = run.end() else { break };
            limits.push(limit.note_end(sample));
            if sample.is_success {
                latencies.push(sample.ran);
            }
        }
        latencies.sort_unstable();
        Served {
            throughput_per_s: latencies.len() as f64 / Duration::from_nanos(run.now).as_secs_f64(),
            latency_p99: latencies.get(latencies.len() * 99 / 100).copied().unwrap_or_default(),
            refused: 1.0 - latencies.len() as f64 / limits.len() as f64,
            limits,
        }
    }
}

struct Run<'s> {
    service: &'s Service,
    now: u64,
    /// When each of the service's places for a request becomes free.
    places: BinaryHeap<Reverse<u64>>,
    /// When each call ends, when it began, and whether it succeeds.
    calls: BinaryHeap<Reverse<(u64, u64, bool)>>,
    chance: u64,
}

impl Run<'_> {
    fn running(&self) -> u32 {
        self.calls.len() as u32
    }

    fn call(&mut self) {
        let Reverse(free) = *self.places.peek().expect("a service has places");
        let is_refused = self.service.is_refusing && free > self.now;
        let ends = if is_refused {
            self.now + nanos(REFUSAL)
        } else {
            let ends = free.max(self.now) + nanos(self.duration());
            self.places.pop();
            self.places.push(Reverse(ends));
            ends
        };
        self.calls.push(Reverse((ends, self.now, !is_refused)));
    }

    fn end(&mut self) -> Option<Sample> {
        let running = self.running();
        let Reverse((ended, began, is_success)) = self.calls.pop()?;
        self.now = ended;
        let ran = Duration::from_nanos(ended - began);
        Some(Sample { ended: Duration::from_nanos(ended), ran, running, is_success })
    }

    fn duration(&mut self) -> Duration {
        let Service { places, latency, spread, contention, slower, .. } = self.service;
        let over = (f64::from(self.running()) / f64::from(*places) - 1.0).max(0.0);
        let now = Duration::from_nanos(self.now);
        let slower = slower.as_ref().filter(|(during, _)| during.contains(&now));
        let times = slower.map_or(1.0, |(_, times)| *times) * (1.0 + contention * over);
        latency.mul_f64(times * (spread * self.normal()).exp())
    }

    /// Returns an approximately normal number: the sum of twelve uniform ones (SplitMix64).
    fn normal(&mut self) -> f64 {
        let mut even = || {
            self.chance = self.chance.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let mixed = (self.chance ^ (self.chance >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            (mixed ^ (mixed >> 31)) as f64 / u64::MAX as f64
        };
        (0..12).map(|_| even()).sum::<f64>() - 6.0
    }
}

fn nanos(time: Duration) -> u64 {
    time.as_nanos() as u64
}
