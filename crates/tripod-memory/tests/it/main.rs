//! Tests of the public API, in one binary.

#![allow(
    clippy::unwrap_used,
    reason = "what a test does not expect ends it, in its own functions too"
)]
#![cfg_attr(not(target_os = "linux"), allow(unused, reason = "some tests ask the kernel of Linux"))]
// Under loom, the engine's lock works only in a model.
#![cfg(not(loom))]

mod acquire;
mod allocator;
mod blocking;
mod budgets;
mod bytes;
mod classes;
mod collect;
mod counting;
mod documented;
mod io;
mod limits;
mod lines;
mod metrics;
mod model;
mod object_pool;
mod overdrafts;
mod own_process;
mod page_sizes;
mod passing;
mod pitfalls;
mod portable;
mod pressure;
mod unpolled;
// Faults are injected through /proc.
#[cfg(all(feature = "protected", target_os = "linux"))]
mod protected;
mod refusals;
mod refused_heap;
mod reserve;
#[cfg(target_os = "linux")]
mod residency;
#[cfg(feature = "sealed")]
mod sealed;
mod spill;
mod stress;
#[cfg(target_os = "linux")]
mod symmetric;
mod threads;
mod when_free;
mod wiping;
mod zeroed;

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use tripod_memory::{
    Budget, Buffer, MemoryManager, Reservation, Reserve, ReserveError, SystemMemory,
};

/// Builds a manager with this budget in bytes.
fn manager(budget_bytes: u64) -> MemoryManager {
    MemoryManager::builder().budget_bytes(budget_bytes).build().expect("a budget above 0 builds")
}

/// Like [`manager`], without background collection and without values from the system.
fn collected_by_hand(budget_bytes: u64) -> MemoryManager {
    let builder = MemoryManager::builder().budget_bytes(budget_bytes);
    let builder = builder.background_collection(false).system_memory(SystemMemory::at("/none"));
    builder.build().expect("a budget above 0 builds")
}

/// Acquires `count` buffers of `len` bytes.
fn acquire_many(budget: &Budget, len: usize, count: usize) -> Vec<Buffer> {
    (0..count).map(|_| budget.acquire(len).unwrap()).collect()
}

/// Whether every byte is `byte`. Without optimisation, comparing slices is many times faster than a
/// loop over bytes.
fn is_filled_with(bytes: &[u8], byte: u8) -> bool {
    let filled = [byte; 4096];
    bytes.chunks(filled.len()).all(|chunk| chunk == &filled[..chunk.len()])
}

/// Counts how often it is woken.
#[derive(Default)]
struct Wakes(AtomicUsize);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

impl Wakes {
    fn new() -> (Arc<Self>, Waker) {
        let wakes = Arc::new(Self::default());
        (wakes.clone(), Waker::from(wakes))
    }

    fn count(&self) -> usize {
        self.0.load(Ordering::SeqCst)
    }
}

fn poll_with(reserve: &mut Reserve, waker: &Waker) -> Poll<Result<Reservation, ReserveError>> {
    Pin::new(reserve).poll(&mut Context::from_waker(waker))
}

fn poll(reserve: &mut Reserve) -> Poll<Result<Reservation, ReserveError>> {
    poll_with(reserve, Waker::noop())
}

/// Polls once, expecting that the request waits.
#[track_caller]
fn in_line(mut reserve: Reserve) -> Reserve {
    assert!(poll(&mut reserve).is_pending(), "{reserve:?} was expected to wait");
    reserve
}

/// Polls once, expecting that the request is granted.
#[track_caller]
fn granted(reserve: &mut Reserve) -> Reservation {
    match poll(reserve) {
        Poll::Ready(Ok(reservation)) => reservation,
        other => panic!("expected a grant, got {other:?}"),
    }
}
