//! Checksums of blocks.
//!
//! A block has one CRC-64/NVME, bound to its pool, position and generation. It alone decides
//! whether the bytes are correct. A short sum per sector only locates damage. All of them are
//! stored three times.
//!
//! The *binding*, a number made of pool, position and generation, is added to the CRC instead of
//! being hashed with the data, which takes 3 ns instead of 28. The binding is unique, so equal
//! bytes at two positions or of two generations never have the same sum.

use super::{BLOCK_BYTES, Block};

/// The polynomial of [`crc`]; the lowest bit is the highest power.
const POLYNOMIAL: u64 = 0x9a6c_9329_ac4b_c9b5;

fn crc(bytes: &[u8]) -> u64 {
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, bytes)
}

/// The unit of repair by parity: if more blocks are damaged than there is parity, they can be
/// repaired as long as no sector is damaged in too many of them.
pub(super) const SECTOR_BYTES: usize = BLOCK_BYTES / SECTORS;
pub(super) const SECTORS: usize = 8;

/// The checksums of one block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub(super) struct BlockChecksums {
    block: u64,
    sectors: [u32; SECTORS],
}

impl BlockChecksums {
    pub(super) fn new(block: &Block, binding: Binding) -> Self {
        let (sectors, _) = block.as_chunks::<SECTOR_BYTES>();
        Self {
            block: binding.sum(block),
            sectors: std::array::from_fn(|index| sector_sum(&sectors[index])),
        }
    }

    /// Whether these checksums match `block` under this binding.
    #[inline]
    pub(super) fn accepts(&self, block: &Block, binding: Binding) -> bool {
        binding.sum(block) == self.block
    }
}

fn sector_sum(sector: &[u8; SECTOR_BYTES]) -> u32 {
    crc(sector) as u32
}

/// Identifies a block of a pool and its generation in one number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Binding(u64);

impl Binding {
    /// Creates the binding of a block. `pool` must be unique among pools.
    #[inline]
    pub(super) fn new(pool: u64, member: u32, generation: u32) -> Self {
        // The finaliser of SplitMix64, which is a bijection.
        let mut mixed = (u64::from(member) << 32 | u64::from(generation)) ^ pool;
        mixed = (mixed ^ mixed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        Self(mixed ^ mixed >> 31)
    }

    #[inline]
    fn sum(self, block: &Block) -> u64 {
        crc(block) ^ self.0
    }
}

/// The three stored copies of a block's checksums.
#[derive(Clone, Copy, Debug)]
pub(super) struct ChecksumCopies {
    pub(super) copies: [BlockChecksums; 3],
    pub(super) binding: Binding,
}

impl ChecksumCopies {
    /// Whether the bytes are the committed ones. One matching copy is enough, since wrong bytes do
    /// not match by chance. The bitwise majority of the copies counts too.
    pub(super) fn accept(&self, block: &Block) -> bool {
        let sum = self.binding.sum(block);
        self.copies.iter().any(|copy| copy.block == sum) || self.vote().block == sum
    }

    /// Whether all three copies are equal.
    pub(super) fn agree(&self) -> bool {
        self.copies[0] == self.copies[1] && self.copies[1] == self.copies[2]
    }

    /// The bitwise majority of the copies.
    fn vote(&self) -> BlockChecksums {
        let [a, b, c] = &self.copies;
        BlockChecksums {
            block: a.block & b.block | b.block & c.block | a.block & c.block,
            sectors: std::array::from_fn(|index| {
                let [a, b, c] = [a, b, c].map(|sums| sums.sectors[index]);
                a & b | b & c | a & c
            }),
        }
    }

    /// Returns a mask with one bit set for each damaged sector.
    pub(super) fn damaged_sectors(&self, block: &Block) -> u8 {
        let expected = self.vote().sectors;
        let (sectors, _) = block.as_chunks::<SECTOR_BYTES>();
        let is_damaged = |index: usize| sector_sum(&sectors[index]) != expected[index];
        (0..SECTORS).fold(0, |mask, index| mask | u8::from(is_damaged(index)) << index)
    }

    /// The block with a single flipped bit corrected, if that is the only damage.
    ///
    /// CRCs are linear: the difference between two of them depends only on the flipped bits. So the
    /// position is found by computing the difference for each single bit, starting with the last:
    /// 20 µs on average.
    pub(super) fn correct_bit_flip(&self, block: &Block) -> Option<Box<Block>> {
        let difference = self.binding.sum(block) ^ self.vote().block;
        let mut of_bit = POLYNOMIAL;
        for bit in (0..BLOCK_BYTES * 8).rev() {
            if of_bit == difference {
                let mut repaired = Box::new(*block);
                repaired[bit / 8] ^= 1 << (bit % 8);
                return self.accept(&repaired).then_some(repaired);
            }
            let is_odd = (of_bit & 1).wrapping_neg();
            of_bit = of_bit >> 1 ^ POLYNOMIAL & is_odd;
        }
        None
    }
}

#[cfg(test)]
#[cfg(not(loom))]
mod tests {
    use fastrand::Rng;

    use super::*;

    fn block(random: &mut Rng) -> Block {
        std::array::from_fn(|_| random.u8(..))
    }

    fn checksums(block: &Block) -> ChecksumCopies {
        let binding = Binding::new(3, 4, 5);
        ChecksumCopies { copies: [BlockChecksums::new(block, binding); 3], binding }
    }

    #[test]
    fn every_single_flipped_bit_is_corrected() {
        let whole = block(&mut Rng::with_seed(1));
        let checksums = checksums(&whole);
        // A release build tests all bits. A debug build tests every 61st, which still reaches every
        // bit position of a byte and every sector.
        for bit in (0..BLOCK_BYTES * 8).step_by(if cfg!(debug_assertions) { 61 } else { 1 }) {
            let mut flipped = whole;
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(!checksums.accept(&flipped));
            assert!(
                checksums.correct_bit_flip(&flipped).is_some_and(|repaired| *repaired == whole),
                "bit {bit}"
            );
        }
    }

    #[test]
    fn several_flipped_bits_are_never_corrected_as_one() {
        let mut random = Rng::with_seed(2);
        let whole = block(&mut random);
        let checksums = checksums(&whole);
        for count in [2, 3, 4, 8] {
            for _ in 0..if cfg!(debug_assertions) { 25 } else { 5_000 } {
                let mut flipped = whole;
                while flipped.iter().zip(&whole).map(|(a, b)| (a ^ b).count_ones()).sum::<u32>()
                    < count
                {
                    let bit = random.u64(..BLOCK_BYTES as u64 * 8) as usize;
                    flipped[bit / 8] ^= 1 << (bit % 8);
                }
                assert!(
                    !checksums.accept(&flipped) && checksums.correct_bit_flip(&flipped).is_none()
                );
            }
        }
    }

    #[test]
    fn equal_bytes_of_another_place_or_generation_are_refused() {
        let zeroes = [0; BLOCK_BYTES];
        let sums = BlockChecksums::new(&zeroes, Binding::new(1, 2, 3));
        assert!(sums.accepts(&zeroes, Binding::new(1, 2, 3)));
        for other in [Binding::new(9, 2, 3), Binding::new(1, 9, 3), Binding::new(1, 2, 9)] {
            assert!(!sums.accepts(&zeroes, other));
        }
    }

    #[test]
    fn two_lost_copies_or_three_damaged_ones_still_verify() {
        let whole = block(&mut Rng::with_seed(4));
        let mut lost = checksums(&whole);
        lost.copies[0] = BlockChecksums::default();
        lost.copies[2].block = u64::MAX;
        assert!(lost.accept(&whole) && !lost.agree());

        let mut scratched = checksums(&whole);
        for (bit, copy) in scratched.copies.iter_mut().enumerate() {
            copy.block ^= 1 << bit;
        }
        assert!(scratched.accept(&whole));
    }

    #[test]
    fn the_damaged_sectors_are_located() {
        let mut damaged = block(&mut Rng::with_seed(5));
        let checksums = checksums(&damaged);
        assert_eq!(checksums.damaged_sectors(&damaged), 0);
        damaged[0] ^= 1;
        damaged[3 * SECTOR_BYTES] ^= 0x80;
        damaged[BLOCK_BYTES - 1] ^= 0xff;
        assert_eq!(checksums.damaged_sectors(&damaged), 0b1000_1001);
    }
}
