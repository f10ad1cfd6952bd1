//! A scale of lengths with four steps per doubling, by which a table finds the size class of a
//! length.
//!
//! For example, the lengths from 1281 to 1536 are one step, and those from 1537 to 1792 are the
//! next.
//!
//! The proofs in `xtask/verify/proofs` compile this file alone, so it imports nothing.

/// The number of steps. The number of a step fits into a byte.
pub(crate) const STEPS: usize = 256;

/// The step of a length from 1 to `isize::MAX`.
///
/// The step consists of the six lowest exponent bits and the two highest mantissa bits of `len - 1`
/// as a floating point number. That takes one conversion and one shift, where counting leading
/// zeroes takes a microcoded instruction on the processors that Rust targets by default.
#[inline(always)]
pub(crate) const fn step(len: usize) -> usize {
    let last = len.wrapping_sub(1).cast_signed();
    ((last as f64).to_bits() >> 50) as u8 as usize
}

/// No length of this step is shorter, unless it is above 2^53 and was rounded up.
pub(crate) const fn shortest(step: usize) -> usize {
    // The floating point number 0 has the same bits there as 2.
    if step == 0 { 1 } else { quarters(step, 0) + 1 }
}

/// No length of this step is longer.
pub(crate) const fn longest(step: usize) -> usize {
    quarters(step, 1)
}

/// The number whose exponent and mantissa are those of `step`, plus `more` quarters of its power of
/// two, rounded up.
const fn quarters(step: usize, more: usize) -> usize {
    // The exponent 0 is stored as 1023, whose six lowest bits are 63.
    let power = 1_usize << ((step / 4 + 1) % 64);
    let quarters = step % 4 + more;
    power.saturating_add(power / 4 * quarters + (power % 4 * quarters).div_ceil(4))
}
