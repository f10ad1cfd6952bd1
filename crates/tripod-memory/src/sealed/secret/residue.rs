//! Wipes data that ciphers leave on the stack and in registers.
//!
//! libaegis copies the last bytes of a text to a local array and, on processors without wide AES
//! instructions, the key as well. AWS-LC leaves the key stream of the last block, and Argon2 its
//! result. None of them wipes these, so they remain until later calls of the same thread overwrite
//! them. Vector registers also keep parts of keys and texts, and are part of core dumps.
//!
//! # Limits
//! Registers are cleared on x86-64 and 64-bit ARM. On a Xeon Phi, which lacks AVX-512VL, the upper
//! 16 are not cleared.

#![allow(unsafe_code, reason = "no safe function clears registers")]

use std::mem::MaybeUninit;

use zeroize::Zeroize;

/// Calls `work`, and then wipes the vector registers and the `BYTES` of stack below the caller,
/// where `work` has left its data.
///
/// Tests of the caller determine the necessary size, with `tests::left_by`.
#[inline]
pub(crate) fn without_residue<const BYTES: usize, R>(work: impl FnOnce() -> R) -> R {
    let result = call_uninlined(work);
    wipe_stack::<BYTES>();
    clear_registers();
    result
}

/// Calls `work`. This is never inlined, so that its stack frame begins where the frame of
/// [`wipe_stack`] does. Data in the caller's frame would not be wiped.
#[inline(never)]
fn call_uninlined<R>(work: impl FnOnce() -> R) -> R {
    work()
}

#[inline(never)]
fn wipe_stack<const BYTES: usize>() {
    [MaybeUninit::<u8>::uninit(); BYTES].as_mut_slice().zeroize();
}

#[cfg(all(target_arch = "x86_64", not(miri)))]
fn clear_registers() {
    use std::arch::{asm, is_x86_feature_detected};

    // This zeroes whole registers, although it names only their lowest parts. Using the full width
    // makes some processors lower their clock: encrypting 64 KiB then took a third longer on a Xeon
    // with 2.0 GHz.
    if is_x86_feature_detected!("avx512vl") {
        // SAFETY: the processor has these registers. `clobber_abi` names all vector registers, so
        // the compiler saves those that a function must preserve.
        unsafe {
            asm!(
                ".irp n, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26, 27, 28, 29, 30, 31",
                "vpxord xmm\\n, xmm\\n, xmm\\n",
                ".endr",
                clobber_abi("C"),
                options(nomem, nostack)
            );
        }
    }
    if is_x86_feature_detected!("avx") {
        // SAFETY: as above.
        unsafe { asm!("vzeroall", clobber_abi("C"), options(nomem, nostack)) };
    } else {
        // SAFETY: as above.
        unsafe {
            asm!(
                ".irp n, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15",
                "pxor xmm\\n, xmm\\n",
                ".endr",
                clobber_abi("C"),
                options(nomem, nostack)
            );
        }
    }
}

/// Clears the vector registers. A write to one also zeroes the bits that SVE adds to it.
#[cfg(all(target_arch = "aarch64", not(miri)))]
fn clear_registers() {
    // SAFETY: `clobber_abi` names all 32, so the compiler saves the halves that a function must
    // preserve.
    unsafe {
        std::arch::asm!(
            ".irp n, 0,1,2,3,4,5,6,7,8,9,10,11,12,13,14,15,16,17,18,19,20,21,22,23,24,25,26,27,28,29,30,31",
            "movi v\\n\\().16b, #0",
            ".endr",
            clobber_abi("C"),
            options(nomem, nostack)
        );
    }
}

#[cfg(any(miri, not(any(target_arch = "x86_64", target_arch = "aarch64"))))]
fn clear_registers() {}

#[cfg(all(test, not(miri)))]
pub(crate) mod tests;
