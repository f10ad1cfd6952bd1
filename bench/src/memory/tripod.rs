//! The crate `tripod-memory`, which must meet the targets: all uses of it in the comparison.
//!
//! No competitor zeroes its buffers, so these are acquired unwiped.

use std::hint::black_box;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tripod_memory::{AcquireError, Buffer, MemoryManager, MemoryManagerBuilder};

use super::replay::Heap;
use super::source::{Held, Source};
use crate::contender::{Contender, Side};
use crate::target::Target;

pub(crate) const NAME: &str = "tripod";
const GOOD: &str = "a good description";

/// A hard limit that is checked but never reached.
const BUDGET_BYTES: u64 = 8 << 30;

/// The time to live of idle buffers in rows: the default of the crate.
const TTL: Duration = Duration::from_secs(30);

/// The time budget of a collection step where its length does not matter.
const STEP: Duration = Duration::from_millis(1);

/// The maximum share of buffers in a row that miss the pool, in steady state.
const MISSES_MAX: f64 = 0.01;
/// The maximum memory that a row may leave behind, so that a high hit rate is not achieved by
/// keeping everything forever.
const KEPT_MIB_MAX: f64 = 1.0;

/// A manager for rows, with a hard budget, statistics and background collection.
pub(crate) fn manager() -> MemoryManager {
    builder().build().expect(GOOD)
}

fn builder() -> MemoryManagerBuilder {
    MemoryManager::builder().budget_bytes(BUDGET_BYTES)
}

/// The same, with idle memory returned to the system after `ttl`.
pub(crate) fn manager_with_ttl(ttl: Duration) -> MemoryManager {
    builder().ttl(ttl).build().expect(GOOD)
}

/// The same, without background collection: the caller passes the time.
pub(crate) fn manager_without_background(ttl: Duration) -> MemoryManager {
    builder().ttl(ttl).background_collection(false).build().expect(GOOD)
}

/// Runs one bounded collection step; returns whether there is more to collect.
pub(crate) fn collect_step(memory: &MemoryManager, now: Instant, budget: Duration) -> bool {
    !memory.collect(now, budget).is_finished
}

pub(crate) fn idle_bytes(memory: &MemoryManager) -> u64 {
    memory.stats().idle_bytes
}

fn into_bytes(buffer: Buffer) -> Bytes {
    Bytes::from_owner(buffer)
}

impl Heap for MemoryManager {
    type Held<'a> = Buffer;

    fn allocate(&self, bytes: usize) -> Buffer {
        self.acquire_unwiped(bytes).expect("no trace comes near the budget")
    }

    fn collect(&self, now: Instant) {
        while collect_step(self, now, STEP) {}
    }

    fn committed_and_used(&self) -> Option<[u64; 2]> {
        let stats = self.stats();
        Some([stats.committed_bytes, stats.used_bytes])
    }
}

/// Buffers of one length.
#[derive(Debug)]
pub(crate) struct Pool {
    pub(crate) memory: MemoryManager,
    pub(crate) len: usize,
}

impl Source for Pool {
    type Held<'a> = Buffer;

    #[inline(always)]
    fn acquire(&self) -> Buffer {
        self.memory.acquire_unwiped(self.len).expect("no row comes near its budget")
    }
}

impl Held for Buffer {
    #[inline(always)]
    fn start(&mut self) -> *mut u8 {
        self.as_mut_ptr()
    }

    fn capacity(&mut self) -> usize {
        // The length, not the capacity, because only that part is writable.
        self.len()
    }

    #[inline(always)]
    fn put(&mut self, at: usize, byte: u8) {
        self[at] = byte;
    }
}

/// Other ways to acquire the same buffers, shown for comparison; the design page refers to them.
pub(crate) fn other_ways<const LEN: usize>(memory: &MemoryManager) -> Vec<Contender> {
    vec![length_known::<LEN>(memory), in_turn(memory, LEN), of_a_child(memory, LEN)]
}

/// With a length known at compile time, as in most programs.
fn length_known<const LEN: usize>(memory: &MemoryManager) -> Contender {
    let memory = memory.clone();
    let prepare = move || {
        let memory = memory.clone();
        move |_| drop(taken(black_box(&memory).acquire_unwiped(LEN)))
    };
    Contender::new("(tripod, length known)", Side::Beside, prepare)
}

/// Alternates between two managers.
fn in_turn(memory: &MemoryManager, len: usize) -> Contender {
    let memory = memory.clone();
    let other = manager();
    let prepare = move || {
        let managers = [memory.clone(), other.clone()];
        move |number: usize| {
            drop(taken(black_box(&managers)[number % 2].acquire_unwiped(black_box(len))))
        }
    };
    Contender::new("(tripod, two in turn)", Side::Beside, prepare)
}

/// With an additional child budget.
fn of_a_child(memory: &MemoryManager, len: usize) -> Contender {
    let child = memory.budget("row").limit_bytes(BUDGET_BYTES / 8).create().expect(GOOD);
    let prepare = move || {
        let child = child.clone();
        move |_| drop(taken(black_box(&child).acquire_unwiped(black_box(len))))
    };
    Contender::new("(tripod, of a child)", Side::Beside, prepare)
}

/// Passes the buffer through `black_box`.
#[inline(always)]
fn taken(buffer: Result<Buffer, AcquireError>) -> Buffer {
    let mut buffer = buffer.expect("no row comes near its budget");
    black_box(buffer.as_mut_ptr());
    buffer
}

/// Converts a buffer into `Bytes`, of which there are temporarily two.
pub(crate) fn hand_off(memory: &MemoryManager, len: usize) -> Contender {
    let memory = memory.clone();
    let checked = memory.clone();
    let prepare = move || {
        let memory = memory.clone();
        move |_| {
            let buffer =
                black_box(&memory).acquire_unwiped(len).expect("no row comes near its budget");
            let bytes = into_bytes(buffer);
            let clone = black_box(&bytes).clone();
            drop(bytes);
            drop(black_box(clone));
        }
    };
    Contender::new(NAME, Side::Tripod, prepare).checked_by(move || {
        let mut buffer = checked.acquire_unwiped(len).map_err(|error| error.to_string())?;
        buffer.fill(7);
        let start = buffer.as_ptr();
        let bytes = into_bytes(buffer);
        match bytes.as_ptr() == start && bytes.len() == len && bytes.iter().all(|byte| *byte == 7) {
            true => Ok(()),
            false => Err("its bytes are not those of the buffer".to_owned()),
        }
    })
}

/// Reserves bytes and releases them.
pub(crate) fn reserve(memory: &MemoryManager, bytes: u64) -> Contender {
    let memory = memory.clone();
    let checked = memory.clone();
    let prepare = move || {
        let memory = memory.clone();
        move |_| {
            let reservation = black_box(&memory).try_reserve(bytes);
            drop(black_box(reservation.expect("no row comes near its budget")));
        }
    };
    Contender::new(NAME, Side::Tripod, prepare).checked_by(move || {
        let limit = checked.root().limit_bytes();
        let most = checked.try_reserve(limit - bytes).map_err(|error| error.to_string())?;
        let last = checked.try_reserve(bytes).map_err(|error| error.to_string())?;
        let is_hard = checked.try_reserve(1).is_err();
        drop((most, last));
        if is_hard { Ok(()) } else { Err("its limit is not hard".to_owned()) }
    })
}

/// The pool statistics at the start of a measurement.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HandedOut {
    hits: u64,
    misses: u64,
}

impl HandedOut {
    pub(crate) fn until_now(memory: &MemoryManager) -> Self {
        let stats = memory.stats();
        Self { hits: stats.hits, misses: stats.misses }
    }

    /// The targets for the hit rate since then, and for the release of idle buffers; none if no
    /// buffer was acquired.
    pub(crate) fn targets(self, what: &str, memory: &MemoryManager) -> Vec<Target> {
        let now = Self::until_now(memory);
        let hits = now.hits - self.hits;
        let misses = now.misses - self.misses;
        if hits + misses == 0 {
            return Vec::new();
        }
        let share = misses as f64 / (hits + misses) as f64;
        let kept = kept_after_ttl(memory) as f64 / f64::from(1 << 20);
        vec![
            Target::at_most(format!("{what}: share of misses"), share, MISSES_MAX),
            Target::at_most(format!("{what}: MiB kept after the TTL"), kept, KEPT_MIB_MAX),
        ]
    }
}

/// The bytes that are still idle after the TTL and all collection steps.
fn kept_after_ttl(memory: &MemoryManager) -> u64 {
    // In steps of a second from the next TTL on, so that it does not matter when buffers were first
    // found idle.
    let begin = Instant::now() + TTL;
    for second in 0..2 * TTL.as_secs() {
        Heap::collect(memory, begin + Duration::from_secs(second));
    }
    idle_bytes(memory)
}
