//! Memory that is returned to the system, checked in the page tables and not by the manager's
//! statistics.
//!
//! Each test runs in its own process. Time is passed in, so none of them waits.
#![allow(unsafe_code, reason = "processor time comes from the system")]
#![allow(clippy::print_stdout, reason = "some figures are of interest as they are")]

use std::sync::Barrier;
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::{Duration, Instant};

use tripod_memory::MemoryManager;

use crate::own_process::{alone, mapped_bytes, resident_bytes, touch};
use crate::poll;

/// So long that the duration of a test does not matter.
const TTL: Duration = Duration::from_secs(8000);
const STEP: Duration = Duration::from_micros(200);
const MIB: u64 = 1 << 20;

/// A manager with a simulated clock.
struct Clocked {
    memory: MemoryManager,
    now: Instant,
}

impl Clocked {
    fn new(budget_bytes: u64) -> Self {
        let builder = MemoryManager::builder().budget_bytes(budget_bytes).ttl(TTL);
        let memory = builder.background_collection(false).build().unwrap();
        Self { memory, now: Instant::now() }
    }

    /// Advances the clock by an eighth of the time to live, and collects.
    fn tick(&mut self) {
        self.pass(TTL / 8);
    }

    fn pass(&mut self, time: Duration) {
        self.now += time;
        while !self.memory.collect(self.now, STEP).is_finished {}
    }

    /// Advances until all idle memory must be returned: one and a quarter times to live.
    fn wait_out(&mut self) {
        (0..10).for_each(|_| self.tick());
    }

    fn idle(&self) -> u64 {
        self.memory.stats().idle_bytes
    }
}

/// The resident memory before a burst, during it, and after its memory was due.
#[derive(Debug)]
struct Burst {
    before: u64,
    held: u64,
    after: u64,
    idle_after: u64,
}

/// `threads` threads hold 32 MiB in buffers of `len`, write each page, release them, and then
/// block.
fn burst(len: usize, threads: usize) -> Burst {
    let mut clocked = Clocked::new(64 * MIB);
    // All threads and the test wait at the start of each step.
    let step = Barrier::new(threads + 1);
    thread::scope(|scope| {
        for _ in 0..threads {
            let memory = clocked.memory.clone();
            let step = &step;
            scope.spawn(move || {
                // Memory that a thread needs once does not count as left over from the burst.
                touch(&mut memory.acquire(len).unwrap());
                step.wait();
                step.wait();
                let count = (32 << 20) / len / threads;
                let mut held: Vec<_> = (0..count).map(|_| memory.acquire(len).unwrap()).collect();
                held.iter_mut().for_each(|buffer| touch(buffer));
                step.wait();
                step.wait();
                drop(held);
                step.wait();
                // Blocked until everything is measured.
                step.wait();
            });
        }
        step.wait();
        clocked.memory.trim();
        let before = resident_bytes();
        step.wait();
        step.wait();
        let held = resident_bytes();
        step.wait();
        step.wait();
        clocked.wait_out();
        let after = resident_bytes();
        let idle_after = clocked.idle();
        step.wait();
        Burst { before, held, after, idle_after }
    })
}

fn check_burst(len: usize) {
    for threads in [1, 4] {
        let burst = burst(len, threads);
        let left = burst.after.saturating_sub(burst.before);
        println!("{len} B, {threads} threads: {} KiB more than before", left >> 10);
        assert!(burst.held >= burst.before + 32 * MIB, "{burst:?}");
        assert!(left <= 2 * MIB && burst.idle_after == 0, "{len} B, {threads} threads: {burst:?}");
    }
}

#[test]
fn a_burst_of_pages_is_returned_while_its_threads_are_blocked() {
    alone("residency::a_burst_of_pages_is_returned_while_its_threads_are_blocked", || {
        check_burst(4096);
    });
}

#[test]
fn a_burst_of_64_kib_is_returned_while_its_threads_are_blocked() {
    alone("residency::a_burst_of_64_kib_is_returned_while_its_threads_are_blocked", || {
        check_burst(64 << 10);
    });
}

#[test]
fn a_burst_of_1_mib_is_returned_while_its_threads_are_blocked() {
    alone("residency::a_burst_of_1_mib_is_returned_while_its_threads_are_blocked", || {
        check_burst(1 << 20);
    });
}

#[test]
fn a_huge_buffer_among_small_ones_does_not_stay() {
    alone("residency::a_huge_buffer_among_small_ones_does_not_stay", || {
        let mut clocked = Clocked::new(2 << 30);
        let memory = clocked.memory.clone();
        let small = |count: usize| -> Vec<_> {
            (0..count).map(|_| memory.acquire(4096).unwrap()).collect()
        };
        small(20).iter_mut().for_each(|buffer| touch(buffer));
        let before = resident_bytes();
        // The largest class, and one buffer above all classes.
        touch(&mut memory.acquire(64 << 20).unwrap());
        touch(&mut memory.acquire(65 << 20).unwrap()[..32 << 20]);
        drop(memory.acquire(1 << 30).unwrap());
        let after = resident_bytes();
        assert!(after <= before + 65 * MIB, "what is above the classes is not kept: {after}");
        for _ in 0..10 {
            // The traffic continues.
            (0..1000).for_each(|_| drop(small(20)));
            clocked.tick();
        }
        assert!(clocked.idle() < MIB, "{:?}", memory.stats());
        let left = resident_bytes().saturating_sub(before);
        assert!(left <= 2 * MIB, "{left} bytes stay");
    });
}

#[test]
fn trim_returns_everything_except_memory_in_use() {
    alone("residency::trim_returns_everything_except_memory_in_use", || {
        let memory = Clocked::new(u64::MAX).memory;
        drop(memory.acquire(1).unwrap());
        let before = resident_bytes();
        let mut held: Vec<_> = (0..4096).map(|_| memory.acquire(8192).unwrap()).collect();
        held.iter_mut().for_each(|buffer| touch(buffer));
        // One in sixty-four stays, scattered.
        let mut index = 0;
        held.retain(|_| {
            index += 1;
            index % 64 == 0
        });
        memory.trim();
        let left = resident_bytes() - before;
        let used = memory.stats().used_bytes;
        assert_eq!((used, memory.stats().committed_bytes), (64 * 8192, 64 * 8192));
        // A page for the header of each region, and metadata; in a debug build also the table for
        // leak reports.
        let books = if cfg!(debug_assertions) { 3 * MIB / 2 } else { MIB };
        assert!(left <= used + books, "{left} for {used}");
        drop(held);
        memory.trim();
        assert!(resident_bytes() <= before + books);
    });
}

/// Buffers in the thread's cache, in the depot and in the arena.
const COUNTS: [usize; 3] = [1, 9, 300];

#[test]
fn idle_memory_is_returned_between_five_eighths_and_all_of_its_time_to_live() {
    for count in COUNTS {
        // How long after a sample the buffers are returned.
        for late in [Duration::ZERO, TTL / 16, TTL / 8 - Duration::from_secs(1)] {
            let mut clocked = Clocked::new(u64::MAX);
            let memory = clocked.memory.clone();
            let held: Vec<_> = (0..count).map(|_| memory.acquire(16 << 10).unwrap()).collect();
            // Long enough for every sample to see an empty cache.
            (0..20).for_each(|_| clocked.tick());
            clocked.pass(late);
            drop(held);
            let all = clocked.idle();
            assert_eq!(all, (count as u64) << 14);
            let start = clocked.now;
            clocked.pass(TTL / 8 - late);
            while clocked.now + TTL / 8 < start + TTL * 5 / 8 {
                clocked.tick();
                assert_eq!(clocked.idle(), all, "after {:?}, {late:?}", clocked.now - start);
            }
            while clocked.now + TTL / 8 <= start + TTL {
                clocked.tick();
            }
            assert_eq!(clocked.idle(), 0, "{count} came back {late:?} after a look");
        }
    }
}

#[test]
fn memory_in_use_stays_and_idle_memory_beside_it_is_returned() {
    let mut clocked = Clocked::new(u64::MAX);
    let memory = clocked.memory.clone();
    let take = |count: usize| -> Vec<_> {
        (0..count).map(|_| memory.acquire(16 << 10).unwrap()).collect()
    };
    drop(take(300));
    for _ in 0..20 {
        clocked.tick();
        drop(take(3));
    }
    let misses = memory.stats().misses;
    assert_eq!(clocked.idle(), 3 << 14);
    drop(take(3));
    assert_eq!(memory.stats().misses, misses, "the three in use are never given back");
}

#[test]
fn a_manager_returns_memory_as_usual_after_a_year() {
    // The last is more ticks than 32 bits can count, a year with this time to live.
    const TICK: Duration = Duration::from_micros(450);
    let builder = MemoryManager::builder().ttl(TICK * 8).background_collection(false);
    let mut clocked = Clocked { memory: builder.build().unwrap(), now: Instant::now() };
    for ticks in [0, 1 << 32, 1 << 36] {
        clocked.pass(Duration::from_micros(TICK.as_micros() as u64 * ticks));
        drop(clocked.memory.acquire(64 << 10).unwrap());
        for tick in 1..=4 {
            clocked.pass(TICK);
            assert_ne!(clocked.idle(), 0, "tick {tick} after {ticks}");
        }
        (0..5).for_each(|_| clocked.pass(TICK));
        assert_eq!(clocked.idle(), 0, "after {ticks} ticks");
    }
}

#[test]
fn each_class_has_the_time_to_live_that_was_set_for_it() {
    let builder = MemoryManager::builder().ttl(TTL).class_ttl(64 << 10, TTL * 4);
    let memory = builder.background_collection(false).build().unwrap();
    let mut clocked = Clocked { memory: memory.clone(), now: Instant::now() };
    drop([64 << 10, 32 << 10].map(|len| [(); 20].map(|()| memory.acquire(len).unwrap())));
    clocked.wait_out();
    assert_eq!(clocked.idle(), 20 << 16, "those of 32 KiB are gone");
    (0..13).for_each(|_| clocked.tick());
    assert_eq!(clocked.idle(), 20 << 16, "not five eighths of their own");
    (0..10).for_each(|_| clocked.tick());
    assert_eq!(clocked.idle(), 0);
}

/// Buffers of one page, which are never written, so they need no memory.
fn a_million_idle(memory: &MemoryManager) {
    let count = if cfg!(debug_assertions) { 250_000 } else { 1_000_000 };
    drop((0..count).map(|_| memory.acquire(4096).unwrap()).collect::<Vec<_>>());
}

#[test]
#[ignore = "slow"]
fn a_collection_has_bounded_steps_however_much_is_idle() {
    let mut clocked = Clocked::new(u64::MAX);
    let memory = clocked.memory.clone();
    a_million_idle(&memory);
    let all = clocked.idle();
    (0..9).for_each(|_| clocked.tick());
    // Everything is due. Without time, each call does the smallest possible step.
    clocked.now += TTL / 2;
    let mut left = clocked.idle();
    let mut calls = 0;
    assert!(left > all / 100 * 99 || left == 0, "{left} of {all}");
    if left == 0 {
        a_million_idle(&memory);
        clocked.now += TTL * 2;
        left = clocked.idle();
    }
    loop {
        // Another thread takes and returns buffers between any two steps.
        thread::scope(|scope| {
            if calls % 64 == 0 {
                scope.spawn(|| drop(memory.acquire(100).unwrap()));
            }
        });
        let collected = memory.collect(clocked.now, Duration::ZERO);
        assert!(collected.bytes <= 2 * MIB, "{collected:?} in one step");
        calls += 1;
        if collected.is_finished {
            break;
        }
        assert!(collected.bytes > 0, "a step does something");
    }
    assert!(calls >= left / (2 * MIB), "{calls} steps for {left} bytes");
    assert!(clocked.idle() < MIB);
}

/// The processor time of `work`, which does not depend on the load of the machine.
fn processor_time(work: impl FnOnce()) -> Duration {
    let now = || {
        let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
        // SAFETY: the result is a local variable.
        unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &mut time) };
        Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
    };
    let before = now();
    work();
    now() - before
}

/// Collects written buffers of `len` bytes over a whole time to live; returns the number of steps
/// and the duration of the longest.
fn longest_step(count: usize, len: usize) -> (u64, Duration) {
    let mut clocked = Clocked::new(u64::MAX);
    let take = |_| {
        let mut buffer = clocked.memory.acquire(len).unwrap();
        buffer[0] = 1;
        buffer
    };
    drop((0..count).map(take).collect::<Vec<_>>());
    assert!(clocked.idle() >= (count * len) as u64);
    let mut steps = 0;
    let mut longest = Duration::ZERO;
    for _ in 0..9 {
        clocked.now += TTL / 8;
        let mut is_finished = false;
        while !is_finished {
            let collect = || clocked.memory.collect(clocked.now, Duration::ZERO).is_finished;
            longest = longest.max(processor_time(|| is_finished = collect()));
            steps += 1;
        }
    }
    assert!(clocked.idle() < MIB, "{} bytes stay", clocked.idle());
    (steps, longest)
}

#[test]
fn no_step_takes_a_millisecond_with_a_million_idle_buffers() {
    alone("residency::no_step_takes_a_millisecond_with_a_million_idle_buffers", || {
        let (count, most) = if cfg!(debug_assertions) {
            (100_000, Duration::from_millis(10))
        } else {
            (1_000_000, Duration::from_millis(1))
        };
        // The system may cause single delays; a step that is slow itself is slow in each round.
        let mut rounds = (0..5).map(|_| longest_step(count, 256));
        let found = rounds.find(|&(steps, longest)| {
            println!("{count} buffers: {steps} steps, the longest took {longest:?}");
            longest <= most
        });
        assert!(found.is_some(), "a step takes more than {most:?}");
    });
}

#[test]
fn threads_take_and_return_buffers_during_a_large_collection() {
    let clocked = Clocked::new(u64::MAX);
    let memory = &clocked.memory;
    a_million_idle(memory);
    let (to, from) = sync_channel::<u64>(0);
    thread::scope(|scope| {
        scope.spawn(move || {
            for served in 1.. {
                // One buffer of an unrelated class, and one of the class that is collected.
                drop([100_000, 4096].map(|len| memory.acquire(len).unwrap()));
                if to.send(served).is_err() {
                    break;
                }
            }
        });
        let now = clocked.now + TTL * 2;
        let mut steps = 0;
        while !memory.collect(now, Duration::ZERO).is_finished {
            // If it had to wait for the end of the collection, this would deadlock.
            from.recv().unwrap();
            steps += 1;
        }
        assert!(steps > 300, "{steps}");
        drop(from);
    });
}

#[test]
fn an_unfinished_collection_blocks_no_request() {
    alone("residency::an_unfinished_collection_blocks_no_request", || {
        let half_done = || {
            let mut clocked = Clocked::new(64 * MIB);
            touch(&mut clocked.memory.acquire(64 << 20).unwrap());
            clocked.now += TTL;
            (0..12).for_each(|_| {
                clocked.now += TTL / 8;
                clocked.memory.collect(clocked.now, Duration::ZERO);
            });
            assert!(!clocked.memory.collect(clocked.now, Duration::ZERO).is_finished);
            clocked
        };
        drop(half_done());
        let before = resident_bytes();
        // The memory counts until it is returned, which happens at once if a request needs it.
        let clocked = half_done();
        assert_eq!(clocked.idle(), 64 * MIB);
        assert!(poll(&mut clocked.memory.reserve(1)).is_ready(), "{:?}", clocked.memory.stats());
        drop(clocked);
        assert!(half_done().memory.acquire(64 << 20).is_ok());
        assert_eq!(half_done().memory.trim(), 64 * MIB);
        // The end of the manager returns it too.
        drop(half_done());
        let left = resident_bytes().saturating_sub(before);
        assert!(left <= 2 * MIB, "{left} bytes stay");
    });
}

#[test]
fn managers_that_are_gone_leave_nothing_mapped() {
    alone("residency::managers_that_are_gone_leave_nothing_mapped", || {
        let round = || {
            let clocked = Clocked::new(u64::MAX);
            let memory = &clocked.memory;
            let start = Barrier::new(4);
            thread::scope(|scope| {
                for _ in 0..4 {
                    scope.spawn(|| {
                        start.wait();
                        // All threads find no region, and each maps one.
                        for len in [4096, 64 << 10, 1 << 20] {
                            touch(&mut memory.acquire(len).unwrap());
                            start.wait();
                        }
                    });
                }
            });
        };
        (0..20).for_each(|_| round());
        let before = (mapped_bytes(), resident_bytes());
        (0..200).for_each(|_| round());
        let after = (mapped_bytes(), resident_bytes());
        let more = (after.0.saturating_sub(before.0), after.1.saturating_sub(before.1));
        assert!(more.0 <= 16 * MIB && more.1 <= 2 * MIB, "{more:?} bytes after 200 managers");
    });
}
