//! The allocator of this program: the system's, with counters per thread.
//!
//! The counters use no atomics, so threads do not slow each other down. Competitors that allocate
//! while they record are slowed by about a nanosecond per allocation.
//!
//! An environment variable chooses a process's allocator from its first allocation to its last: the
//! system's or mimalloc, each with or without Tripod's `CountingAllocator` over it. So Tripod can
//! run as its README sets it up, while its rivals, in processes of their own, do not pay for that.
//! The choice costs a fifth of a nanosecond per allocation and release, which take 8 to 15 ns.
#![allow(unsafe_code, reason = "a global allocator is an unsafe trait")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::process::Command;
use std::sync::atomic::{AtomicU8, Ordering};

use mimalloc::MiMalloc;
use tripod_memory::CountingAllocator;

#[global_allocator]
static ALLOCATOR: Chosen = Chosen;

/// Holds one of the letters below.
const VARIABLE: &std::ffi::CStr = c"TRIPOD_BENCH_ALLOCATOR";
const SYSTEM: u8 = b's';
const MIMALLOC: u8 = b'm';
const COUNTED_SYSTEM: u8 = b'S';
const COUNTED_MIMALLOC: u8 = b'M';
const UNDECIDED: u8 = 0;

/// The allocator that provides the memory of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Malloc {
    System,
    Mimalloc,
}

impl Malloc {
    pub(crate) const ALL: [Self; 2] = [Self::System, Self::Mimalloc];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::System => "malloc",
            Self::Mimalloc => "mimalloc",
        }
    }

    /// This allocator, beneath Tripod's `CountingAllocator` if `is_counted`.
    pub(crate) fn counted_if(self, is_counted: bool) -> Allocator {
        Allocator { malloc: self, is_counted }
    }
}

/// The global allocator of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Allocator {
    malloc: Malloc,
    is_counted: bool,
}

impl From<Malloc> for Allocator {
    fn from(malloc: Malloc) -> Self {
        malloc.counted_if(false)
    }
}

impl Allocator {
    /// Makes the process started by `command` use this allocator, if it runs this binary.
    pub(crate) fn choose_for(self, command: &mut Command) {
        let letter = match (self.malloc, self.is_counted) {
            (Malloc::System, false) => SYSTEM,
            (Malloc::Mimalloc, false) => MIMALLOC,
            (Malloc::System, true) => COUNTED_SYSTEM,
            (Malloc::Mimalloc, true) => COUNTED_MIMALLOC,
        };
        command.env(VARIABLE.to_str().expect("it is ASCII"), char::from(letter).to_string());
    }
}

/// Set by the first allocation, which Rust's runtime makes before `main`, and constant afterwards,
/// so that each block is freed by the allocator that it came from.
static CHOICE: AtomicU8 = AtomicU8::new(UNDECIDED);

/// Whether this process uses mimalloc.
pub(crate) fn is_mimalloc() -> bool {
    matches!(choice(), MIMALLOC | COUNTED_MIMALLOC)
}

/// Whether this process uses Tripod's `CountingAllocator`.
pub(crate) fn is_counted() -> bool {
    matches!(choice(), COUNTED_SYSTEM | COUNTED_MIMALLOC)
}

#[inline]
fn choice() -> u8 {
    // Relaxed, because every thread that finds it unset makes the same choice.
    match CHOICE.load(Ordering::Relaxed) {
        UNDECIDED => choose(),
        letter => letter,
    }
}

/// Reads the environment without allocating, unlike `std::env`.
#[cold]
fn choose() -> u8 {
    // SAFETY: the name ends with a NUL, and this program never changes the environment.
    let value = unsafe { libc::getenv(VARIABLE.as_ptr()) };
    // SAFETY: a value has at least its NUL.
    let letter = if value.is_null() { SYSTEM } else { unsafe { value.cast::<u8>().read() } };
    CHOICE.store(letter, Ordering::Relaxed);
    letter
}

thread_local! {
    static USED: Cell<Allocated> = const { Cell::new(Allocated { count: 0, net_bytes: 0 }) };
}

/// The heap usage of a thread.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Allocated {
    /// The number of allocations and reallocations.
    pub(crate) count: u64,
    /// The allocated bytes minus the freed ones.
    pub(crate) net_bytes: i64,
}

/// Runs `work` and returns its heap usage on this thread.
pub(crate) fn counted<T>(work: impl FnOnce() -> T) -> (T, Allocated) {
    let before = USED.get();
    let made = work();
    let after = USED.get();
    let count = after.count - before.count;
    (made, Allocated { count, net_bytes: after.net_bytes - before.net_bytes })
}

fn count(calls: u64, grown: usize, shrunk: usize) {
    // A size never exceeds `isize::MAX`, by the contract of `Layout`.
    let change = grown.cast_signed() as i64 - shrunk.cast_signed() as i64;
    let used = USED.get();
    USED.set(Allocated { count: used.count + calls, net_bytes: used.net_bytes + change });
}

/// Adds the calls of an allocator to [`USED`]. It lies beneath `CountingAllocator`, so that the
/// sums include the tags.
struct Summed<A>(A);

// SAFETY: each call is forwarded unchanged. Counting only uses a cell without allocation or
// destructor, so it neither allocates nor fails while a thread ends.
unsafe impl<A: GlobalAlloc> GlobalAlloc for Summed<A> {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(1, layout.size(), 0);
        // SAFETY: the caller fulfils the contract.
        unsafe { self.0.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(1, layout.size(), 0);
        // SAFETY: the caller fulfils the contract.
        unsafe { self.0.alloc_zeroed(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        count(0, 0, layout.size());
        // SAFETY: the caller fulfils the contract.
        unsafe { self.0.dealloc(pointer, layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(1, size, layout.size());
        // SAFETY: the caller fulfils the contract.
        unsafe { self.0.realloc(pointer, layout, size) }
    }
}

struct Chosen;

macro_rules! forward {
    ($method:ident($($argument:ident: $type:ty),*) -> $result:ty) => {
        unsafe fn $method(&self, $($argument: $type),*) -> $result {
            // SAFETY: the caller fulfils the contract, which all allocators share, and the choice
            // never changes.
            unsafe {
                match choice() {
                    MIMALLOC => Summed(MiMalloc).$method($($argument),*),
                    COUNTED_SYSTEM => CountingAllocator::over(Summed(System)).$method($($argument),*),
                    COUNTED_MIMALLOC => CountingAllocator::over(Summed(MiMalloc)).$method($($argument),*),
                    _ => Summed(System).$method($($argument),*),
                }
            }
        }
    };
}

// SAFETY: each call is forwarded unchanged to one allocator, which is the same for the whole life
// of the process.
unsafe impl GlobalAlloc for Chosen {
    forward!(alloc(layout: Layout) -> *mut u8);
    forward!(alloc_zeroed(layout: Layout) -> *mut u8);
    forward!(dealloc(pointer: *mut u8, layout: Layout) -> ());
    forward!(realloc(pointer: *mut u8, layout: Layout, size: usize) -> *mut u8);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_kept_counts_and_what_is_given_back_does_not() {
        let (kept, allocated) = counted(|| {
            drop(vec![1_u8; 5_000]);
            vec![2_u8; 300]
        });
        assert_eq!(allocated, Allocated { count: 2, net_bytes: 300 });
        let ((), allocated) = counted(|| drop(kept));
        assert_eq!(allocated, Allocated { count: 0, net_bytes: -300 });
    }

    #[test]
    fn another_thread_has_its_own_count() {
        let ((), allocated) = counted(|| {
            std::thread::scope(|scope| {
                scope.spawn(|| std::hint::black_box(vec![0_u8; 1 << 20]));
            });
        });
        assert!(allocated.net_bytes < 1 << 20, "{allocated:?}");
    }
}
