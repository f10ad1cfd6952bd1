//! The load of commands: how many of their threads run or wait for a processor, on average.
//!
//! Unlike processor time, that number does not fall when other programs use the machine. Nothing is
//! stored, because a command shows its load within a fraction of a second.
//!
//! The **width** of a command is the same mean for only its widest process. A pipeline of programs
//! with one thread each has a width of at most 1, whatever its load.

use std::collections::BTreeMap;
use std::time::Duration;

use tripod_os::process::busy::Runnable;

use crate::tuning;

/// What is left of the weight of earlier commands when another one ends. So about the last eight
/// count.
const EARLIER_WEIGHT: f32 = 7.0 / 8.0;
/// For how many kinds of commands the load is remembered.
const KINDS_MAX: usize = 4096;

/// The load of one command.
#[derive(Debug, Default, Clone, Copy)]
pub struct Load {
    /// The recent mean; before the first count, the expected value.
    pub threads: f32,
    /// The recent mean of the width.
    recent_width: f32,
    life: Usage,
}

/// For how long commands were measured, how much of that time they have used their share of
/// threads, and the integral of their width over that time.
#[derive(Debug, Default, Clone, Copy)]
struct Usage {
    seconds: f32,
    busy_seconds: f32,
    width_seconds: f32,
}

/// The loads of commands, by their kinds.
#[derive(Debug, Default, Clone)]
pub struct Loads(BTreeMap<u64, Usage>);

impl Load {
    pub fn is_measured(&self) -> bool {
        self.life.seconds > 0.0
    }

    /// Adds a count of `runnable` threads that stands for the `elapsed` time. The command was told
    /// to use `share` threads.
    pub fn add_count(&mut self, runnable: Runnable, share: u32, elapsed: Duration) {
        let seconds = elapsed.as_secs_f32();
        let (threads, width) = (runnable.threads as f32, runnable.width as f32);
        self.life.seconds += seconds;
        self.life.busy_seconds += seconds * (threads / share as f32).min(1.0);
        self.life.width_seconds += seconds * width;
        // A young command has the plain mean of its counts, which leaves the expected value behind
        // sooner.
        let of_mean = seconds / (self.life.seconds + tuning::EXPECTED_LOAD_WEIGHT.as_secs_f32());
        let of_decay = 1.0 - 0.5_f32.powf(elapsed.div_duration_f32(tuning::LOAD_HALF_LIFE));
        self.threads += (threads - self.threads) * of_mean.max(of_decay);
        self.recent_width += (width - self.recent_width) * of_mean.max(of_decay);
    }

    /// The width that the command counts with, if its kind has the width `of_kind`. A command that
    /// still loads its libraries is about to become as wide as its kind.
    pub fn width(&self, of_kind: f32) -> f32 {
        self.recent_width.max(of_kind)
    }
}

impl Usage {
    /// Adds `other`, after reducing the present figures to this `weight`.
    fn add(&mut self, weight: f32, other: Self) {
        self.seconds = self.seconds * weight + other.seconds;
        self.busy_seconds = self.busy_seconds * weight + other.busy_seconds;
        self.width_seconds = self.width_seconds * weight + other.width_seconds;
    }
}

impl Loads {
    pub fn add_ended(&mut self, kind: u64, load: Load) {
        if !load.is_measured() {
            return;
        }
        if self.0.len() >= KINDS_MAX && !self.0.contains_key(&kind) {
            self.0.pop_first();
        }
        self.0.entry(kind).or_default().add(EARLIER_WEIGHT, load.life);
    }

    /// The loads of the kinds of the `present` commands, by these commands and by the ended ones.
    pub fn with_present(&self, present: impl Iterator<Item = (u64, Load)>) -> Self {
        let mut all = BTreeMap::<u64, Usage>::new();
        for (kind, Load { life, .. }) in present {
            let usage = all.entry(kind).or_insert(self.0.get(&kind).copied().unwrap_or_default());
            usage.add(1.0, life);
        }
        Self(all)
    }

    /// The load that a command of this `kind` is expected to have with one thread. It is 1 while
    /// nothing is known.
    pub fn expected(&self, kind: u64) -> f32 {
        self.mean(kind, |usage| usage.busy_seconds)
    }

    /// The mean width of the commands of this `kind`. It is 1 while nothing is known.
    pub fn width(&self, kind: u64) -> f32 {
        self.mean(kind, |usage| usage.width_seconds)
    }

    fn mean(&self, kind: u64, integral: fn(Usage) -> f32) -> f32 {
        let usage = self.0.get(&kind).copied().unwrap_or_default();
        let prior_seconds = tuning::EXPECTED_LOAD_WEIGHT.as_secs_f32();
        (integral(usage) + prior_seconds) / (usage.seconds + prior_seconds)
    }
}
