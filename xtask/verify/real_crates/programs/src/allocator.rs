//! The global allocator, which a variable chooses for the life of the process, so that one binary
//! serves all runs.
#![allow(unsafe_code, reason = "a global allocator is an unsafe trait")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::ffi::CStr;
use std::sync::atomic::{AtomicU8, Ordering};

use mimalloc::MiMalloc;
use tripod::memory::CountingAllocator;

const VARIABLE: &CStr = c"REAL_CRATES_ALLOCATOR";
const UNDECIDED: u8 = 0;
const GLIBC: u8 = 1;
const COUNTED_GLIBC: u8 = 2;
const MIMALLOC: u8 = 3;
const COUNTED_MIMALLOC: u8 = 4;

#[global_allocator]
static ALLOCATOR: Chosen = Chosen;
static CHOICE: AtomicU8 = AtomicU8::new(UNDECIDED);

struct Chosen;

/// Reads the environment without allocating, unlike `std::env`.
#[cold]
fn choose() -> u8 {
    // SAFETY: the name ends with a NUL, and this program never changes its environment.
    let value = unsafe { libc::getenv(VARIABLE.as_ptr()) };
    // SAFETY: a value of the environment ends with a NUL.
    let name = if value.is_null() { c"glibc" } else { unsafe { CStr::from_ptr(value) } };
    let choice = match name.to_bytes() {
        b"glibc" => GLIBC,
        b"counted glibc" => COUNTED_GLIBC,
        b"mimalloc" => MIMALLOC,
        b"counted mimalloc" => COUNTED_MIMALLOC,
        // An allocator must not panic.
        _ => std::process::abort(),
    };
    CHOICE.store(choice, Ordering::Relaxed);
    choice
}

macro_rules! forward {
    ($method:ident($($argument:ident: $type:ty),*) -> $result:ty) => {
        #[inline]
        unsafe fn $method(&self, $($argument: $type),*) -> $result {
            let choice = CHOICE.load(Ordering::Relaxed);
            // SAFETY: the caller fulfils the contract that all allocators share, and the choice
            // never changes.
            unsafe {
                match if choice == UNDECIDED { choose() } else { choice } {
                    COUNTED_GLIBC => CountingAllocator::over(System).$method($($argument),*),
                    MIMALLOC => MiMalloc.$method($($argument),*),
                    COUNTED_MIMALLOC => CountingAllocator::over(MiMalloc).$method($($argument),*),
                    _ => System.$method($($argument),*),
                }
            }
        }
    };
}

// SAFETY: each call goes unchanged to one allocator, which is the same for the whole life of the
// process.
unsafe impl GlobalAlloc for Chosen {
    forward!(alloc(layout: Layout) -> *mut u8);
    forward!(alloc_zeroed(layout: Layout) -> *mut u8);
    forward!(dealloc(pointer: *mut u8, layout: Layout) -> ());
    forward!(realloc(pointer: *mut u8, layout: Layout, size: usize) -> *mut u8);
}
