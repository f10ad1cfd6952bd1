//! Limits the number of running commands while system memory is low.
//!
//! The budget only limits the commands of this run. Other programs can take memory meanwhile, or
//! `--mem` can exceed the available memory. While system memory is low, no command starts unless
//! none is running, so the run always makes progress. If memory is almost exhausted, one command is
//! killed and rerun, before the kernel's OOM killer acts.
//!
//! [`PressureThrottle`] decides from readings that are passed to it.

use std::fmt;
use std::num::NonZeroUsize;
use std::time::{Duration, Instant};

use tripod::{KindLimits, MemoryManager, TaskScheduler};
use tripod_os::capacity;
use tripod_text::units::Size;

/// How often to read the system memory. A command can allocate 100 MiB in that time.
pub const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// The part of the available memory to leave free for other programs: half of what the default
/// budget leaves.
const FLOOR_FRACTION: u64 = 10;
/// Less would not help other programs.
const FLOOR_BYTES_MIN: u64 = 32 << 20;
/// Enough to react in time, even on a large machine.
const FLOOR_BYTES_MAX: u64 = 4 << 30;
/// Below this fraction of the floor, system memory is almost exhausted.
const OUT_FRACTION: u64 = 4;

/// System memory counts as low when all processes are stalled on memory for this percentage of the
/// time: first to detect it, then to end it. The first is that of `PressureLevel::Critical`.
const STALLED_PERCENT: f64 = 10.0;
const STILL_STALLED_PERCENT: f64 = 5.0;

/// Measurements of the system memory.
#[derive(Debug, Clone, Copy)]
pub struct Reading {
    available_bytes: u64,
    /// The percentage of the last 10 seconds in which all processes were stalled on memory.
    stalled_percent: f64,
}

impl Reading {
    /// Reads both; `None` if the available memory is unknown, for example for lack of a file
    /// descriptor.
    pub fn take(memory: &MemoryManager) -> Option<Self> {
        let available_bytes = capacity::available_memory_bytes()?;
        let stalled_percent = memory.pressure().readings.psi_full_avg10.unwrap_or(0.0);
        Some(Self { available_bytes, stalled_percent })
    }
}

/// The memory demand of the commands, as far as it is known.
#[derive(Debug, Clone, Copy)]
pub struct Demand {
    pub running: usize,
    /// How much the running commands will still allocate.
    pub promised_bytes: u64,
    /// How much the next command needs, 0 if unknown; `None` if no command could start anyway.
    pub next_bytes: Option<u64>,
}

/// What must happen before another command starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shortage {
    /// This number of bytes must be free.
    Free(u64),
    /// Memory pressure must drop.
    Stalls,
}

#[derive(Debug)]
pub struct PressureThrottle {
    jobs: usize,
    floor_bytes: u64,
    /// The maximum number of commands to run at once.
    places: usize,
    /// Whether commands run one at a time.
    is_on: bool,
    /// Why a command that is otherwise ready cannot start.
    shortage: Option<Shortage>,
    sampled: Instant,
    /// How long commands were delayed.
    delay: Duration,
}

impl PressureThrottle {
    /// Creates a throttle for up to `jobs` commands, with the memory that is available at the
    /// start.
    pub fn new(now: Instant, jobs: NonZeroUsize, available_bytes: u64) -> Self {
        let floor_bytes = available_bytes / FLOOR_FRACTION;
        Self {
            jobs: jobs.get(),
            floor_bytes: floor_bytes.clamp(FLOOR_BYTES_MIN, FLOOR_BYTES_MAX),
            places: jobs.get(),
            is_on: false,
            shortage: None,
            sampled: now,
            delay: Duration::ZERO,
        }
    }

    /// Updates the limits from a sample.
    pub fn sample(&mut self, now: Instant, reading: Reading, demand: Demand) {
        if self.shortage.is_some() {
            self.delay += now.saturating_duration_since(self.sampled);
        }
        self.sampled = now;
        let shortage = self.find_shortage(reading);
        self.is_on = shortage.is_some();
        let taken_bytes = demand.promised_bytes.saturating_add(self.floor_bytes);
        let room_bytes = reading.available_bytes.saturating_sub(taken_bytes);
        // Without a known need there is no limit.
        let more = room_bytes.checked_div(demand.next_bytes.unwrap_or(0)).unwrap_or(u64::MAX);
        let fitting = demand.running.saturating_add(usize::try_from(more).unwrap_or(usize::MAX));
        self.places = match shortage {
            Some(_) => 1,
            // One more per sample, because a new command needs time to allocate its memory.
            None => (self.places + 1).min(self.jobs).min(fitting).max(1),
        };
        let blocked_bytes = demand.next_bytes.filter(|_| demand.running >= self.places);
        self.shortage = blocked_bytes.map(|next_bytes| {
            shortage.unwrap_or(Shortage::Free(next_bytes.saturating_add(taken_bytes)))
        });
    }

    /// Whether system memory is low. The thresholds to end the shortage are stricter than those to
    /// detect it, to avoid flapping.
    fn find_shortage(&self, reading: Reading) -> Option<Shortage> {
        let plenty_bytes = 2 * self.floor_bytes;
        let (least_bytes, stalled_percent) = match self.is_on {
            false => (self.floor_bytes, STALLED_PERCENT),
            true => (plenty_bytes, STILL_STALLED_PERCENT),
        };
        if reading.available_bytes < least_bytes {
            return Some(Shortage::Free(plenty_bytes));
        }
        (reading.stalled_percent >= stalled_percent).then_some(Shortage::Stalls)
    }

    /// Whether to kill one of the commands, which use `used_bytes` together. If they use little
    /// memory, that would not help.
    pub fn is_nearly_out(&self, reading: Reading, used_bytes: u64) -> bool {
        reading.available_bytes < self.floor_bytes / OUT_FRACTION && used_bytes >= self.floor_bytes
    }

    /// Why a command that is otherwise ready cannot start.
    pub fn shortage(&self) -> Option<Shortage> {
        self.shortage
    }

    /// How long that was so.
    pub fn delay(&self) -> Duration {
        self.delay
    }

    /// The maximum number of commands to run at once.
    pub fn places(&self) -> usize {
        self.places
    }

    /// Limits the tasks of the kind `commands` in `scheduler` accordingly.
    ///
    /// Waiting tasks keep their position, and their timeout has not begun.
    pub fn apply(&self, scheduler: &TaskScheduler, commands: &'static str) {
        let places = u32::try_from(self.places).unwrap_or(u32::MAX);
        scheduler.limit_kind(commands, KindLimits::new().concurrency(places));
    }
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Free(bytes) => write!(f, "until {} are free", Size(*bytes)),
            Self::Stalls => f.write_str("until memory pressure drops"),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;
    use tripod::{Drain, Task, Tripod};

    use super::*;

    const MIB: u64 = 1 << 20;

    fn throttle(jobs: usize, available_mib: u64) -> PressureThrottle {
        let jobs = NonZeroUsize::new(jobs).unwrap();
        PressureThrottle::new(Instant::now(), jobs, available_mib * MIB)
    }

    /// One running command, and a next one with an unknown need.
    const ONE: Demand = Demand { running: 1, promised_bytes: 0, next_bytes: Some(0) };

    impl PressureThrottle {
        /// Takes a sample of a machine with this much available memory, and returns how many
        /// commands may run.
        fn see(&mut self, available_mib: u64, stalled_percent: f64, demand: Demand) -> usize {
            let reading = Reading { available_bytes: available_mib * MIB, stalled_percent };
            self.sample(self.sampled + SAMPLE_INTERVAL, reading, demand);
            self.places
        }
    }

    #[test]
    fn what_is_left_to_others_fits_the_machine() {
        let floor_mib = |available_mib| throttle(1, available_mib).floor_bytes / MIB;
        assert_eq!([100, 800, 20_000, 500_000].map(floor_mib), [32, 80, 2000, 4096]);
    }

    #[test]
    fn a_short_machine_runs_one_at_a_time_until_there_is_plenty() {
        let mut throttle = throttle(4, 1000);
        assert_eq!(throttle.see(100, 0.0, ONE), 4);
        assert_eq!(throttle.see(99, 0.0, ONE), 1);
        assert_eq!(throttle.shortage(), Some(Shortage::Free(200 * MIB)));
        assert_eq!(throttle.see(199, 0.0, ONE), 1, "enough to go on, not to begin again");
        let places = [0; 4].map(|_| throttle.see(200, 0.0, ONE));
        assert_eq!(places, [2, 3, 4, 4], "what has started takes its memory by and by");
        assert_eq!((throttle.shortage(), throttle.delay()), (None, 2 * SAMPLE_INTERVAL));
    }

    #[test]
    fn a_machine_that_stands_still_is_short_whatever_is_free() {
        let mut throttle = throttle(4, 1000);
        assert_eq!(throttle.see(900, 9.9, ONE), 4);
        assert_eq!(throttle.see(900, 10.0, ONE), 1);
        assert_eq!(throttle.see(900, 5.0, ONE), 1);
        assert_eq!(throttle.see(900, 4.9, ONE), 2);
    }

    #[test]
    fn no_more_start_than_fit_by_what_is_known_of_them() {
        let mut throttle = throttle(8, 1000);
        let demand = |running, promised_mib, next_mib: Option<u64>| Demand {
            running,
            promised_bytes: promised_mib * MIB,
            next_bytes: next_mib.map(|mib| mib * MIB),
        };
        assert_eq!(throttle.see(1000, 0.0, demand(0, 0, Some(300))), 3);
        assert_eq!(throttle.shortage(), None);
        assert_eq!(throttle.see(900, 0.0, demand(3, 800, Some(300))), 3, "they have just begun");
        assert_eq!(throttle.shortage(), Some(Shortage::Free(1200 * MIB)));
        assert_eq!(throttle.see(900, 0.0, demand(3, 800, None)), 4, "the budget holds the next up");
        assert_eq!(throttle.shortage(), None);
        assert_eq!(throttle.see(900, 0.0, demand(0, 0, Some(5000))), 1, "one always may");
        assert_eq!(throttle.shortage(), None);
    }

    #[test]
    fn a_command_makes_room_only_if_commands_have_the_memory() {
        let throttle = throttle(4, 1000);
        let reading = |available_mib: u64| Reading {
            available_bytes: available_mib * MIB,
            stalled_percent: 0.0,
        };
        assert!(throttle.is_nearly_out(reading(24), 100 * MIB));
        assert!(!throttle.is_nearly_out(reading(25), 100 * MIB));
        assert!(!throttle.is_nearly_out(reading(0), 99 * MIB));
    }

    /// Even tasks that already waited for a permit or for memory do not start.
    #[tokio::test]
    async fn nothing_starts_while_the_brake_is_on_and_anything_runs() {
        let jobs = NonZeroUsize::new(3).unwrap();
        let tripod = Tripod::builder().memory_budget_bytes(100).concurrency(jobs).build().unwrap();
        let (started, mut starts) = tokio::sync::mpsc::unbounded_channel();
        let submit = |number: u64| {
            let (end, ended) = oneshot::channel::<()>();
            let started = started.clone();
            let task = Task::new(async move {
                started.send(number).unwrap();
                let _ = ended.await;
            });
            (tripod.submit(task.kind("command").memory_bytes(50)).unwrap(), end)
        };
        let [first, second, third, fourth] = [1, 2, 3, 4].map(submit);
        assert_eq!([starts.recv().await, starts.recv().await], [Some(1), Some(2)]);

        let mut throttle = throttle(3, 1000);
        throttle.see(0, 0.0, ONE);
        throttle.apply(tripod.scheduler(), "command");
        drop(first.1);
        first.0.await.unwrap();
        // A task of another kind: once it has run, the third command would have started.
        tripod.submit(Task::new(async {})).unwrap().await.unwrap();
        assert!(starts.try_recv().is_err(), "the second still runs");
        drop(second.1);
        assert_eq!(starts.recv().await, Some(3), "one always may");
        second.0.await.unwrap();

        throttle.see(1000, 0.0, ONE);
        throttle.apply(tripod.scheduler(), "command");
        assert_eq!(starts.recv().await, Some(4));
        drop((third, fourth));
        tripod.shutdown(Drain::Now).await;
    }
}
