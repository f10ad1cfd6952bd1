//! P and Q: two parity blocks, from which any two lost members of a stripe can be restored.
//!
//! P is the sum of the data blocks, and Q the sum of each block times 2ⁱ, in the finite field of
//! 256 elements that RAID 6 uses (H. P. Anvin, "The mathematics of RAID-6"). With a single data
//! block, P and Q both equal that block, so a mirror with three copies is an ordinary stripe. The
//! Reed-Solomon crates were slower, and more parity would rarely help: a fault that destroys three
//! pages usually brings down the machine.
//!
//! The loops are plain Rust over 64 bytes at a time. On x86-64 they are compiled for each vector
//! width and selected at run time; on other processors the compiler chooses the code.
#![allow(unsafe_code, reason = "functions for processors that have certain instructions")]

use super::{BLOCK_BYTES, Block};

/// The number of bytes per step: the widest vector.
const STEP: usize = 64;

/// How many steps are interleaved, because each depends on the previous one.
const CHAINS: usize = 4;

/// The field's polynomial without its highest term.
const POLYNOMIAL: u8 = 0x1d;

/// Defines two functions. `$name` runs `$body`, compiled for the widest vectors that the processor
/// has. `$within` also takes a limit on the width, so that tests can cover every width.
macro_rules! widest {
    (
        $(#[$doc:meta])*
        fn $name:ident($($argument:ident: $type:ty),*) as $body:ident, $within:ident
    ) => {
        $(#[$doc])*
        pub(super) fn $name($($argument: $type),*) {
            $within(STEP, $($argument),*);
        }

        #[inline(always)]
        #[cfg_attr(not(target_arch = "x86_64"), expect(unused_variables, reason = "one width"))]
        fn $within(vector_bytes: usize, $($argument: $type),*) {
            #[cfg(target_arch = "x86_64")]
            {
                #[target_feature(enable = "avx512f,avx512bw")]
                fn with_avx512($($argument: $type),*) {
                    $body($($argument),*);
                }
                #[target_feature(enable = "avx2")]
                fn with_avx2($($argument: $type),*) {
                    $body($($argument),*);
                }
                if vector_bytes >= 64
                    && is_x86_feature_detected!("avx512bw")
                    && is_x86_feature_detected!("avx512f")
                {
                    // SAFETY: the processor has the required features.
                    return unsafe { with_avx512($($argument),*) };
                }
                if vector_bytes >= 32 && is_x86_feature_detected!("avx2") {
                    // SAFETY: as above.
                    return unsafe { with_avx2($($argument),*) };
                }
            }
            // The fallback. On x86-64 it uses SSE2, which every such processor has.
            $body($($argument),*);
        }
    };
}

widest! {
    /// Computes P and Q for all data blocks of a stripe.
    fn encode(data: &[&Block], p: &mut Block, q: &mut Block) as encode_body, encode_within
}

widest! {
    /// Adds `factor` times `bytes` to `total`. Both have the same length, a multiple of 64.
    fn add_times(factor: u8, bytes: &[u8], total: &mut [u8]) as add_times_body, add_times_within
}

#[inline(always)]
fn encode_body(data: &[&Block], p: &mut Block, q: &mut Block) {
    let p = p.as_chunks_mut::<STEP>().0;
    let q = q.as_chunks_mut::<STEP>().0;
    for at in (0..BLOCK_BYTES / STEP).step_by(CHAINS) {
        let mut sums = [[0; STEP]; CHAINS];
        let mut weighted = [[0; STEP]; CHAINS];
        // Go from the last block to the first, and double the weighted sum at each step. This needs
        // no multiplication tables.
        for block in data.iter().rev() {
            let bytes = &block.as_chunks::<STEP>().0[at..at + CHAINS];
            for chain in 0..CHAINS {
                sums[chain] = sum(sums[chain], bytes[chain]);
                weighted[chain] = sum(twice(weighted[chain]), bytes[chain]);
            }
        }
        for chain in 0..CHAINS {
            (p[at + chain], q[at + chain]) = (sums[chain], weighted[chain]);
        }
    }
}

#[inline(always)]
fn add_times_body(factor: u8, bytes: &[u8], total: &mut [u8]) {
    for (bytes, total) in bytes.as_chunks::<STEP>().0.iter().zip(total.as_chunks_mut::<STEP>().0) {
        let mut power = *bytes;
        let mut rest = factor;
        let mut added = *total;
        loop {
            if rest & 1 == 1 {
                added = sum(added, power);
            }
            rest >>= 1;
            if rest == 0 {
                break;
            }
            power = twice(power);
        }
        *total = added;
    }
}

// Arrays are passed by value, so the compiler need not check whether they overlap, and keeps them
// in registers.

#[inline(always)]
fn sum(mut left: [u8; STEP], right: [u8; STEP]) -> [u8; STEP] {
    for index in 0..STEP {
        left[index] ^= right[index];
    }
    left
}

#[inline(always)]
fn twice(mut values: [u8; STEP]) -> [u8; STEP] {
    for value in &mut values {
        *value = double(*value);
    }
    values
}

#[inline(always)]
const fn double(value: u8) -> u8 {
    // The sign bit, extended to all bits, selects the polynomial without a branch.
    (value << 1) ^ (((value as i8) >> 7) as u8 & POLYNOMIAL)
}

/// 2 to the power of `exponent`: the factor of member `exponent` in Q.
pub(super) const fn weight(exponent: usize) -> u8 {
    let mut power = 1;
    let mut step = 0;
    while step < exponent {
        power = double(power);
        step += 1;
    }
    power
}

const fn product(left: u8, right: u8) -> u8 {
    let mut power = left;
    let mut rest = right;
    let mut sum = 0;
    while rest != 0 {
        if rest & 1 == 1 {
            sum ^= power;
        }
        power = double(power);
        rest >>= 1;
    }
    sum
}

/// The multiplicative inverse of `value`, which is not 0.
const fn inverse(value: u8) -> u8 {
    // The order of every element except 0 divides 255, so its 254th power is its inverse.
    let mut power = 1;
    let mut step = 0;
    while step < 254 {
        power = product(power, value);
        step += 1;
    }
    power
}

/// The members of a stripe that are lost in one range of bytes. They can be restored if there are
/// no more of them than parity blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lost {
    /// One bit for each member: the data, then P, then Q.
    pub(super) members: u64,
    /// The number of data members.
    pub(super) data: usize,
    /// The number of parity members; 1 means only P.
    pub(super) parity: usize,
}

impl Lost {
    fn has(&self, member: usize) -> bool {
        self.members >> member & 1 == 1
    }

    /// Recomputes the lost members from the others, in place.
    ///
    /// `column` contains the same range of bytes of every member. False if more are lost than
    /// parity can restore; nothing has changed then.
    pub(super) fn restore(&self, column: &mut [&mut [u8]]) -> bool {
        let Self { data, parity, .. } = *self;
        if self.members.count_ones() as usize > parity {
            return false;
        }
        let is_p_lost = self.has(data);
        let lost: Vec<usize> = (0..data).filter(|&member| self.has(member)).collect();
        match lost[..] {
            [] => {}
            [one] if !is_p_lost => column[one].copy_from_slice(&self.rest(column, data, |_| 1)),
            [one] => {
                let weighted = self.rest(column, data + 1, weight);
                column[one].fill(0);
                add_times(inverse(weight(one)), &weighted, column[one]);
            }
            [one, other, ..] => self.restore_two(column, one, other),
        }
        for (member, weight) in [(data, (|_| 1) as fn(usize) -> u8), (data + 1, weight)] {
            if member < data + parity && self.has(member) {
                let sum = Self { members: 1 << member, ..*self }.rest(column, member, weight);
                column[member].copy_from_slice(&sum);
            }
        }
        true
    }

    /// Returns the share of the lost data in the parity block `member`: that parity minus all data
    /// that is present. A lost parity block counts as 0, so the result is then its new value.
    fn rest(&self, column: &[&mut [u8]], member: usize, weight: impl Fn(usize) -> u8) -> Vec<u8> {
        let mut rest =
            if self.has(member) { vec![0; column[member].len()] } else { column[member].to_vec() };
        for present in (0..self.data).filter(|&data| !self.has(data)) {
            add_times(weight(present), column[present], &mut rest);
        }
        rest
    }

    /// Restores two data blocks a and b, whose weights are x and y. From a + b = p and a·x + b·y =
    /// q follows a = (q + y·p) / (x + y).
    fn restore_two(&self, column: &mut [&mut [u8]], one: usize, other: usize) {
        let x = weight(one);
        let y = weight(other);
        let mut p = self.rest(column, self.data, |_| 1);
        let mut q = self.rest(column, self.data + 1, weight);
        add_times(y, &p, &mut q);
        column[one].fill(0);
        add_times(inverse(x ^ y), &q, column[one]);
        add_times(1, column[one], &mut p);
        column[other].copy_from_slice(&p);
    }
}

#[cfg(test)]
#[cfg(not(loom))]
mod tests {
    use fastrand::Rng;

    use super::*;

    fn stripe(data: usize, random: &mut Rng) -> Vec<Block> {
        let mut blocks: Vec<Block> =
            (0..data).map(|_| std::array::from_fn(|_| random.u8(..))).collect();
        let mut p = [0; BLOCK_BYTES];
        let mut q = [0; BLOCK_BYTES];
        encode(&blocks.iter().collect::<Vec<_>>(), &mut p, &mut q);
        blocks.extend([p, q]);
        blocks
    }

    /// The definition, byte by byte, with a table of logarithms. It uses only `double` of the code
    /// above.
    fn slow_q(data: &[Block], at: usize) -> u8 {
        let mut exp = vec![1_u8];
        for _ in 1..255 {
            exp.push(double(exp[exp.len() - 1]));
        }
        let times = |value: u8, exponent: usize| match exp.iter().position(|&power| power == value)
        {
            Some(log) => exp[(log + exponent) % 255],
            None => 0,
        };
        data.iter().enumerate().fold(0, |sum, (index, block)| sum ^ times(block[at], index))
    }

    /// The vector widths of AVX-512, AVX2 and SSE2. A processor that lacks a width uses the next
    /// narrower one.
    const WIDTHS: [usize; 3] = [64, 32, 16];

    #[test]
    fn parity_matches_its_definition_for_every_vector_width() {
        let blocks = stripe(16, &mut Rng::with_seed(7));
        let data: Vec<&Block> = blocks[..16].iter().collect();
        for width in WIDTHS {
            let mut p = [0; BLOCK_BYTES];
            let mut q = [0; BLOCK_BYTES];
            encode_within(width, &data, &mut p, &mut q);
            assert!(blocks[16] == p && blocks[17] == q, "{width} differs from the widest");
        }
        for at in (0..BLOCK_BYTES).step_by(97) {
            assert_eq!(blocks[16][at], data.iter().fold(0, |sum, block| sum ^ block[at]));
            assert_eq!(blocks[17][at], slow_q(&blocks[..16], at), "at {at}");
        }
    }

    #[test]
    fn products_are_correct_for_every_vector_width() {
        let bytes: [u8; 256] = std::array::from_fn(|byte| byte as u8);
        for (width, factor) in
            WIDTHS.into_iter().flat_map(|width| (0..=255).map(move |f| (width, f)))
        {
            let mut total = [0xa5; 256];
            add_times_within(width, factor, &bytes, &mut total);
            assert!(
                bytes.iter().zip(total).all(|(&byte, sum)| sum == 0xa5 ^ product(byte, factor))
            );
        }
    }

    #[test]
    fn any_two_lost_members_are_restored() {
        let mut random = Rng::with_seed(8);
        for data in [1, 2, 5, 16] {
            let whole = stripe(data, &mut random);
            for one in 0..data + 2 {
                for other in one..data + 2 {
                    let mut blocks = whole.clone();
                    blocks[one].fill(0xa5);
                    blocks[other].fill(0x5a);
                    let lost = Lost { members: 1 << one | 1 << other, data, parity: 2 };
                    let mut column: Vec<&mut [u8]> =
                        blocks.iter_mut().map(|block| &mut block[..]).collect();
                    assert!(lost.restore(&mut column));
                    assert!(blocks == whole, "{one} and {other} of {data} + 2");
                }
            }
        }
    }

    #[test]
    fn more_losses_than_parity_are_left_unchanged() {
        let mut blocks = stripe(4, &mut Rng::with_seed(9));
        let before = blocks.clone();
        let mut column: Vec<&mut [u8]> = blocks.iter_mut().map(|block| &mut block[..]).collect();
        assert!(!Lost { members: 0b111, data: 4, parity: 2 }.restore(&mut column));
        assert!(!Lost { members: 0b11, data: 4, parity: 1 }.restore(&mut column[..5]));
        assert!(blocks == before);
    }

    #[test]
    fn the_weights_of_a_stripe_are_all_different() {
        let mut weights: Vec<u8> = (0..255).map(weight).collect();
        weights.sort_unstable();
        weights.dedup();
        assert_eq!(weights.len(), 255);
        assert!((1..=255).all(|value| product(value, inverse(value)) == 1));
    }
}
