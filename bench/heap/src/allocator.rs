//! The global allocator, which a variable chooses for the whole life of a process. All choices pay
//! for that alike.
#![allow(unsafe_code, reason = "a global allocator is an unsafe trait")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::process::Command;
use std::sync::atomic::{AtomicU8, Ordering};

use mimalloc::MiMalloc;
use tikv_jemallocator::Jemalloc;
use tripod_memory::CountingAllocator;

pub const NAMES: [&str; 3] = ["malloc", "mimalloc", "jemalloc"];
const VARIABLE: &std::ffi::CStr = c"TRIPOD_BENCH_ALLOCATOR";

#[global_allocator]
static ALLOCATOR: Chosen = Chosen;
/// A digit, or 0 before the first allocation.
static CHOICE: AtomicU8 = AtomicU8::new(0);

struct Chosen;

/// A command that runs this program with the allocator `NAMES[inner]`.
pub fn command(inner: usize, is_counted: bool) -> std::io::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.env(&*VARIABLE.to_string_lossy(), (2 * inner + usize::from(is_counted)).to_string());
    Ok(command)
}

/// Reads the environment without allocating, unlike `std::env`.
#[cold]
fn choose() -> u8 {
    // SAFETY: the name ends with a NUL, and this program never changes its environment.
    let value = unsafe { libc::getenv(VARIABLE.as_ptr()) };
    // SAFETY: a value has at least its NUL.
    let choice = if value.is_null() { b'0' } else { unsafe { value.cast::<u8>().read() } };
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
                match if choice == 0 { choose() } else { choice } {
                    b'1' => CountingAllocator::over(System).$method($($argument),*),
                    b'2' => MiMalloc.$method($($argument),*),
                    b'3' => CountingAllocator::over(MiMalloc).$method($($argument),*),
                    b'4' => Jemalloc.$method($($argument),*),
                    b'5' => CountingAllocator::over(Jemalloc).$method($($argument),*),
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
