//! CRC-64/NVME of blocks and sectors.
//!
//! `crc-fast` has code for several kinds of processors. For AVX-512 without VPCLMULQDQ, as in Xeons
//! of 2017 to 2019, it calls a function for every 16 bytes and reaches 3 GB/s (version 1.10), a
//! fifth of what the multiplications allow. So processors without VPCLMULQDQ use the loop below,
//! after V. Gopal and others, "Fast CRC Computation for Generic Polynomials Using PCLMULQDQ
//! Instruction" (Intel, 2009), and pass only the last 16 bytes to the crate.
#![allow(unsafe_code, reason = "a function for processors that have a certain instruction")]

use crc_fast::{CrcAlgorithm, checksum};

/// The polynomial; the lowest bit is the highest power.
pub(super) const POLYNOMIAL: u64 = 0x9a6c_9329_ac4b_c9b5;

/// The number of bytes per iteration.
#[cfg(all(target_arch = "x86_64", not(miri)))]
const STEP: usize = 128;

/// The CRC-64/NVME of `bytes`.
#[inline]
pub(super) fn crc(bytes: &[u8]) -> u64 {
    #[cfg(all(target_arch = "x86_64", not(miri)))]
    if let (steps @ [_, ..], []) = bytes.as_chunks()
        && can_fold()
        && !is_x86_feature_detected!("vpclmulqdq")
    {
        // SAFETY: the processor has the required features.
        return unsafe { folded(steps) };
    }
    checksum(CrcAlgorithm::Crc64Nvme, bytes)
}

/// Whether the processor has the features that [`folded`] requires.
#[cfg(all(target_arch = "x86_64", not(miri)))]
fn can_fold() -> bool {
    is_x86_feature_detected!("pclmulqdq") && is_x86_feature_detected!("avx")
}

/// xⁿ modulo the polynomial; the lowest bit is the highest power.
#[cfg(all(target_arch = "x86_64", not(miri)))]
const fn power(n: usize) -> u64 {
    let mut power = 1_u64 << 63;
    let mut step = 0;
    while step < n {
        power = power >> 1 ^ POLYNOMIAL & (power & 1).wrapping_neg();
        step += 1;
    }
    power
}

/// Each run of 16 bytes is multiplied by a power of x and added to a later one, which preserves the
/// remainder, until a single run is left.
#[cfg(all(target_arch = "x86_64", not(miri)))]
#[target_feature(enable = "avx,pclmulqdq")]
fn folded(steps: &[[u8; STEP]]) -> u64 {
    use std::arch::x86_64::{
        __m128i, _mm_clmulepi64_si128, _mm_cvtsi64_si128, _mm_set_epi64x, _mm_xor_si128,
    };

    const LANES: usize = STEP / 16;

    #[inline]
    #[target_feature(enable = "avx,pclmulqdq")]
    fn lanes(step: &[u8; STEP]) -> [__m128i; LANES] {
        // SAFETY: lanes are consecutive bytes, and a copy need not be aligned.
        unsafe { std::mem::transmute_copy(step) }
    }

    /// Multiplies a lane by x to the power of `BITS`. With this bit order a product is one power
    /// too high, so 1 is subtracted from each exponent.
    #[inline]
    #[target_feature(enable = "avx,pclmulqdq")]
    fn moved_on<const BITS: usize>(lane: __m128i) -> __m128i {
        let by = const { [power(BITS + 64 - 1) as i64, power(BITS - 1) as i64] };
        let by = _mm_set_epi64x(by[1], by[0]);
        let low = _mm_clmulepi64_si128::<0x00>(lane, by);
        let high = _mm_clmulepi64_si128::<0x11>(lane, by);
        _mm_xor_si128(low, high)
    }

    let (first, others) = steps.split_first().expect("there is a step");
    let mut sums = lanes(first);
    // The initial value of the CRC is all ones.
    sums[0] = _mm_xor_si128(sums[0], _mm_cvtsi64_si128(-1));
    for step in others {
        for (sum, lane) in sums.iter_mut().zip(lanes(step)) {
            *sum = _mm_xor_si128(moved_on::<{ STEP * 8 }>(*sum), lane);
        }
    }
    let [mut last, others @ ..] = sums;
    for sum in others {
        last = _mm_xor_si128(moved_on::<128>(last), sum);
    }
    // `crc-fast` also starts with all ones. `last` already includes that initial value, so cancel
    // it here.
    last = _mm_xor_si128(last, _mm_cvtsi64_si128(-1));
    // SAFETY: both are 16 bytes without padding.
    let last: [u8; 16] = unsafe { std::mem::transmute(last) };
    checksum(CrcAlgorithm::Crc64Nvme, &last)
}

#[cfg(test)]
#[cfg(not(loom))]
mod tests {
    use super::*;

    /// The definition of the CRC, bit by bit.
    fn slow(bytes: &[u8]) -> u64 {
        !bytes.iter().fold(u64::MAX, |mut register, &byte| {
            register ^= u64::from(byte);
            for _ in 0..8 {
                register = register >> 1 ^ POLYNOMIAL & (register & 1).wrapping_neg();
            }
            register
        })
    }

    #[test]
    fn it_is_the_one_of_the_specification() {
        // The check value from the NVM Express specification.
        assert_eq!(crc(b"123456789"), 0xae8b_1486_0a79_9888);
        assert_eq!(slow(b"123456789"), 0xae8b_1486_0a79_9888);
    }

    #[test]
    fn it_is_the_same_by_all_ways() {
        let mut random = fastrand::Rng::with_seed(6);
        let bytes: Vec<u8> = (0..4096).map(|_| random.u8(..)).collect();
        for len in [1, 16, 127, 128, 129, 256, 512, 1024, 4095, 4096] {
            let expected = slow(&bytes[..len]);
            assert_eq!(crc(&bytes[..len]), expected, "{len} bytes");
            assert_eq!(checksum(CrcAlgorithm::Crc64Nvme, &bytes[..len]), expected, "{len} bytes");
            #[cfg(all(target_arch = "x86_64", not(miri)))]
            if let (steps @ [_, ..], []) = bytes[..len].as_chunks()
                && can_fold()
            {
                // SAFETY: the processor has the required features.
                assert_eq!(unsafe { folded(steps) }, expected, "{len} bytes, folded");
            }
        }
    }
}
