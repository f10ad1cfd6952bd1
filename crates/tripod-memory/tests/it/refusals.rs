//! No request is refused because of idle memory, wherever that is.
//!
//! Memory is returned to the system in whole pages. So this always holds for classes whose buffers
//! are whole pages with one buffer per span. Small scattered buffers keep the pages around them,
//! which then count as full. How often that happens is measured and printed.
#![allow(clippy::print_stdout, reason = "some figures are of interest as they are")]

use std::assert_matches;

use std::sync::Barrier;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use fastrand::Rng;
use tripod_memory::{AcquireError, Budget, Buffer, MemoryManager};

use crate::manager;

const LIMIT: u64 = 4 << 20;

/// The pages of a buffer; each of these classes has one buffer per span.
const WHOLE: [usize; 12] = [1, 2, 3, 4, 5, 6, 8, 10, 16, 20, 32, 64];

/// Ensures that all threads together never use more than half of the limit.
struct Tokens {
    half: u64,
    out: AtomicU64,
    refused: AtomicU64,
    asked: AtomicU64,
}

impl Tokens {
    fn of(memory: &MemoryManager) -> Self {
        let half = memory.root().limit_bytes() / 2;
        Self { half, out: AtomicU64::new(0), refused: AtomicU64::new(0), asked: AtomicU64::new(0) }
    }

    /// Requests a buffer if half of the limit is enough for it. It counts from before the request
    /// until after its release.
    fn acquire(&self, budget: &Budget, capacity: u64) -> Option<Out<'_>> {
        if self.out.fetch_add(capacity, Ordering::SeqCst) + capacity > self.half {
            self.out.fetch_sub(capacity, Ordering::SeqCst);
            return None;
        }
        self.asked.fetch_add(1, Ordering::Relaxed);
        match budget.acquire(capacity as usize) {
            Ok(buffer) => {
                assert_eq!(buffer.capacity() as u64, capacity);
                Some(Out { tokens: self, capacity, buffer: Some(buffer) })
            }
            Err(error) => {
                assert_matches!(error, AcquireError::OverBudget { .. });
                self.refused.fetch_add(1, Ordering::Relaxed);
                self.out.fetch_sub(capacity, Ordering::SeqCst);
                None
            }
        }
    }
}

/// A buffer with its token.
struct Out<'a> {
    tokens: &'a Tokens,
    capacity: u64,
    buffer: Option<Buffer>,
}

impl Drop for Out<'_> {
    fn drop(&mut self) {
        drop(self.buffer.take());
        self.tokens.out.fetch_sub(self.capacity, Ordering::SeqCst);
    }
}

/// One thread: takes buffers, keeps some, releases some, and passes some to its neighbour.
fn work<'a>(
    (tokens, budget, sizes): (&'a Tokens, &Budget, &[u64]),
    (to, from): (Sender<Out<'a>>, Receiver<Out<'a>>),
    rounds: u64,
    seed: u64,
) {
    let mut random = Rng::with_seed(seed);
    let mut held = Vec::new();
    for round in 0..rounds {
        // The sizes change from time to time, so that idle memory is in the wrong classes.
        let phase = round / 64 + random.u64(..3);
        let size = sizes[(phase % sizes.len() as u64) as usize];
        held.extend(tokens.acquire(budget, size));
        if held.len() > random.usize(..6) {
            let out = held.swap_remove(random.usize(..held.len()));
            match random.u64(..3) {
                // The receiver may have ended.
                0 => drop(to.send(out)),
                _ => drop(out),
            }
        }
        from.try_iter().for_each(drop);
        if random.u64(..8) == 0 {
            thread::yield_now();
        }
    }
}

/// The refusals and requests of `threads` threads. The budgets are used in turn; each is as large
/// as the manager's own, or as half of the limit.
fn refusals(
    memory: &MemoryManager,
    budgets: &[Budget],
    sizes: &[u64],
    threads: usize,
    rounds: u64,
) -> (u64, u64) {
    let tokens = Tokens::of(memory);
    let start = Barrier::new(threads);
    let (senders, mut receivers): (Vec<_>, Vec<_>) = (0..threads).map(|_| channel()).unzip();
    thread::scope(|scope| {
        for index in 0..threads {
            let channels = (senders[(index + 1) % threads].clone(), receivers.remove(0));
            let tokens = &tokens;
            let start = &start;
            let budget = &budgets[index % budgets.len()];
            scope.spawn(move || {
                start.wait();
                work((tokens, budget, sizes), channels, rounds, 0x9E37_79B9 + index as u64);
            });
        }
        drop(senders);
    });
    let stats = memory.stats();
    assert_eq!((stats.used_bytes, stats.reserved_bytes), (0, 0), "{stats:?}");
    assert!(stats.peak_bytes <= stats.budget_bytes);
    assert_eq!(stats.refused, tokens.refused.load(Ordering::Relaxed));
    memory.trim();
    assert_eq!(memory.stats().committed_bytes, 0);
    (tokens.refused.load(Ordering::Relaxed), tokens.asked.load(Ordering::Relaxed))
}

fn whole_pages() -> Vec<u64> {
    WHOLE.iter().map(|pages| pages << 12).map(|size| size as u64).collect()
}

#[test]
fn with_half_the_limit_out_no_buffer_of_whole_pages_is_refused() {
    for threads in [16, 32] {
        let memory = manager(LIMIT);
        let root = [memory.root().clone()];
        let (refused, asked) = refusals(&memory, &root, &whole_pages(), threads, 5_000);
        assert_eq!(refused, 0, "of {asked} with {threads} threads");
    }
}

#[test]
fn with_half_the_limit_out_no_large_buffer_is_refused() {
    // Batches of four move from the arena to a thread, which could be half of the limit in transit.
    let memory = manager(8 << 20);
    let sizes = [1 << 20, 1 << 18, 1 << 20, 5 << 18];
    let (refused, asked) = refusals(&memory, &[memory.root().clone()], &sizes, 8, 40_000);
    assert_eq!(refused, 0, "of {asked}");
}

#[test]
fn with_half_the_limit_out_no_child_refuses_one_either() {
    let memory = manager(LIMIT);
    // Credits of one budget in thread caches occupy room for the others.
    let child = memory.budget("child").limit_bytes(3 << 20).create().unwrap();
    let grandchild = child.budget("grandchild").limit_bytes(LIMIT / 2).create().unwrap();
    let budgets = [memory.root().clone(), grandchild, child];
    let (refused, asked) = refusals(&memory, &budgets, &whole_pages(), 24, 5_000);
    assert_eq!(refused, 0, "of {asked}");
}

#[test]
fn small_buffers_keep_their_pages_and_how_often_that_refuses_is_known() {
    let memory = manager(LIMIT);
    let small = [64, 80, 256, 1024, 1536, 2048, 3072, 5120, 6144, 7168, 14336];
    let sizes: Vec<u64> = small.into_iter().chain(whole_pages()).collect();
    let (refused, asked) = refusals(&memory, &[memory.root().clone()], &sizes, 24, 5_000);
    println!(
        "mixed with small ones: {refused} of {asked}, {} per million",
        refused * 1_000_000 / asked
    );
    // A measurement, not a guarantee: randomly scattered buffers do not occupy half of the limit.
    assert!(refused * 100 <= asked, "{refused} of {asked}");
}

#[test]
fn one_small_buffer_in_each_page_keeps_them_all_and_the_error_says_so() {
    let memory = manager(64 * 4096);
    let buffers: Vec<_> = (0..64 * 64).map(|_| memory.acquire(64).unwrap()).collect();
    let mut pages: Vec<_> = buffers.iter().map(|buffer| buffer.as_ptr().addr() / 4096).collect();
    let scattered: Vec<_> = buffers
        .into_iter()
        .filter(|buffer| {
            let page = buffer.as_ptr().addr() / 4096;
            let first = pages.iter().position(|&other| other == page);
            first.map(|first| pages[first] = 0).is_some() && {
                pages.retain(|&other| other != page);
                true
            }
        })
        .collect();
    assert_eq!(scattered.len(), 64);
    let stats = memory.stats();
    assert_eq!((stats.used_bytes, stats.idle_bytes), (64 * 64, 63 * 64 * 64));
    let refused = memory.acquire(4096).unwrap_err();
    assert_matches!(refused, AcquireError::OverBudget { needed_bytes: 4096, free_bytes: 0, .. });
    // Free slots in these pages are available for buffers of the class.
    let more: Vec<_> = (0..63 * 64).map(|_| memory.acquire(64).unwrap()).collect();
    assert!(memory.acquire(64).is_err());
    drop((scattered, more));
    assert!(memory.acquire(64 << 10).is_ok());
}

#[test]
fn a_reservation_is_not_refused_for_what_lies_idle_in_other_threads() {
    const THREADS: usize = 16;
    let memory = manager(LIMIT);
    let filled = Barrier::new(THREADS + 1);
    let checked = Barrier::new(THREADS + 1);
    thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                // Sixteen buffers of 256 KiB, all in the caches of threads and in the depot.
                drop([(); 8].map(|()| memory.acquire(32 << 10).unwrap()));
                filled.wait();
                checked.wait();
            });
        }
        filled.wait();
        let held = memory.stats().idle_bytes;
        assert!(held > LIMIT / 4, "they have little: {held}");
        let all = memory.try_reserve(LIMIT);
        assert!(all.is_ok(), "{all:?}");
        drop(all);
        let root = memory.acquire(LIMIT as usize);
        assert!(root.is_ok(), "{root:?}");
        checked.wait();
    });
}
