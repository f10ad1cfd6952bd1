//! Reads the stack of a paused thread from another one.

use std::collections::HashSet;
use std::fs::File;
use std::hint::{black_box, spin_loop};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use tripod_os::disk;
use tripod_testing::wait_until;

use super::without_residue;

/// How much of the stack is read.
const DEPTH: usize = 192 << 10;

/// The stack below the frame that called `work`, after it has returned.
pub(crate) fn left_by(work: impl FnOnce() + Send) -> Vec<u8> {
    let end = AtomicU64::new(0);
    let is_read = AtomicBool::new(false);
    thread::scope(|scope| {
        let thread = thread::Builder::new().stack_size(4 * DEPTH);
        let stand_still = || {
            let frame = 0_u8;
            work();
            end.store((&raw const frame).addr() as u64, Ordering::Release);
            // Waiting in a call would overwrite the part that is read.
            while !is_read.load(Ordering::Acquire) {
                spin_loop();
            }
        };
        let thread = thread.spawn_scoped(scope, stand_still).expect("there is memory for a stack");
        wait_until(|| {
            assert!(!thread.is_finished(), "the work has failed");
            end.load(Ordering::Acquire) != 0
        });
        let mut seen = vec![0; DEPTH];
        let start = end.load(Ordering::Relaxed) - DEPTH as u64;
        let read = File::open("/proc/self/mem")
            .and_then(|memory| disk::read_exact_at(&memory, &mut seen, start));
        is_read.store(true, Ordering::Release);
        read.expect("a process may read its own memory");
        // Most of the stack was never used, and is zero.
        let used = seen.iter().position(|&byte| byte != 0).unwrap_or(DEPTH);
        seen.split_off(used)
    })
}

/// Whether `memory` contains any eight consecutive bytes of `secret`.
pub(crate) fn has_any_of(memory: &[u8], secret: &[u8]) -> bool {
    let runs: HashSet<&[u8]> = secret.windows(8).collect();
    assert!(!runs.is_empty(), "{} bytes are too few to be told", secret.len());
    memory.windows(8).any(|run| runs.contains(&run))
}

/// Unique random bytes.
pub(crate) fn fresh(len: usize) -> Vec<u8> {
    let mut bytes = vec![0; len];
    aws_lc_rs::rand::fill(&mut bytes).expect("there are random bytes");
    bytes
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "it reads /proc")]
fn a_careless_copy_is_found_unless_the_stack_is_wiped() {
    #[inline(never)]
    fn copy(secret: &[u8]) {
        let copy: [u8; 256] = secret.try_into().expect("it has as many bytes");
        black_box(&copy);
    }
    let left = fresh(256);
    let wiped = fresh(256);
    assert!(has_any_of(&left_by(|| copy(&left)), &left));
    assert!(!has_any_of(&left_by(|| without_residue::<4096, _>(|| copy(&wiped))), &wiped));
}

#[test]
#[cfg(all(unix, any(target_arch = "x86_64", target_arch = "aarch64")))]
fn vector_registers_are_cleared() {
    extern "C" fn keep() {}
    extern "C" fn clear() {
        super::clear_registers();
    }
    // One block fills two registers that a function need not preserve, makes the call, and reads
    // them.
    let after = |call: extern "C" fn()| {
        let mut low = 7.0_f64;
        let mut high = 7.0_f64;
        // SAFETY: it calls a C function, and declares all that such a function may change.
        unsafe {
            #[cfg(target_arch = "x86_64")]
            std::arch::asm!("call {}", in(reg) call, inout("xmm5") low, inout("xmm15") high, clobber_abi("C"));
            #[cfg(target_arch = "aarch64")]
            std::arch::asm!("blr {}", in(reg) call, inout("v5") low, inout("v31") high, clobber_abi("C"));
        }
        [low, high]
    };
    assert_eq!([after(keep), after(clear)], [[7.0; 2], [0.0; 2]]);
}
