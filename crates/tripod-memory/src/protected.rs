//! Memory that detects and repairs changed bits.
//!
//! A [`ProtectedPool`] hands out blocks of 4 KiB, whose bytes are checked on every read, and
//! periodically by a scrubber. Damage is repaired from parity or from a mirror. If that is not
//! possible, it is reported: a read returns either the committed bytes or an error that names the
//! block.
//!
//! ```
//! use tripod_memory::MemoryManager;
//! use tripod_memory::protected::ProtectedPool;
//!
//! let memory = MemoryManager::builder().budget_bytes(64 << 20).build()?;
//! let pool = ProtectedPool::builder("index", memory.root()).blocks(160).build()?;
//!
//! let mut block = pool.acquire()?;
//! let mut window = block.write()?;
//! window[..5].copy_from_slice(b"hello");
//! window.commit();
//! assert_eq!(&block.read_verified()?[..5], b"hello");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! A pool is meant for long-lived data that is read often and changed rarely, such as caches,
//! indices and model weights. A *stripe* is a group of blocks that share parity; by default that
//! takes 16 % more memory.
//!
//! # Faults
//! | fault | detected | repaired, with 16 + 2 blocks a stripe |
//! |---|---|---|
//! | flipped bits in a block | yes | yes |
//! | one or two whole blocks of a stripe | yes | yes |
//! | bursts in many blocks of a stripe | yes | if at most two are hit in the same 512-byte column |
//! | a checksum, or two of its three copies | yes | yes |
//! | a block that is back in an older state, with its checksums | yes | if it is the only one of its stripe |
//! | swapped blocks, with their checksums | yes | no |
//! | three or more whole blocks of a stripe | yes | no |
//! | a page lost by the hardware (SIGBUS) | with `survive_poison` | yes |
//!
//! A repair tries the parity, then a single flipped bit that the checksum locates. A page that is
//! repaired three times within 24 hours is replaced, up to a tenth of the pool. The old page stays
//! locked and unused, although the kernel may in rare cases still move its contents.
//!
//! # Limits
//! - A bit that flips before the [commit](WriteWindow::commit) is stored as correct data, and so
//!   are wrong results of a faulty processor.
//! - Bytes are not protected between the check and their use.
//! - Checksums do not protect against deliberate changes by an attacker who can compute them.
//! - Pointers, locks and this crate's metadata are in ordinary memory.
//! - A block that has fallen back to its state of exactly 2,097,152 commits earlier is not
//!   detected.
//! - Commits to one stripe wait for each other.
//! - A block that stays lost counts as zeros in the parity. If one of three lost blocks is written
//!   again, parity cannot restore the other two.
//!
//! # Structure
//! `parity`, `checksum` and `repair` are pure computations on the memory that is passed to them.
//! `store` holds the stripes in the memory of `pages`, which `lanes` lays out; `hold` coordinates
//! readers and repairs. `pool` and `block` are the handles. `repair_history` counts repairs, and
//! `scrubber` is the thread that checks blocks in the background.

mod block;
mod checksum;
mod event;
mod hold;
mod lanes;
mod pages;
mod parity;
mod pool;
mod repair;
mod repair_history;
mod scrubber;
mod store;

pub use block::{ProtectedBlock, ReadError, Verified, WriteError, WriteWindow};
pub use event::{BlockId, Event, ProtectedStats};
pub use lanes::BLOCK_BYTES;
pub use pool::{PoolFull, ProtectedPool, ProtectedPoolBuilder, ProtectedPoolError};

type Block = [u8; BLOCK_BYTES];

/// How a pool stores its blocks, which determines what it can repair.
///
/// Every kind of damage is detected in any case. The last column is the additional memory.
///
/// | | repairs | memory |
/// |---|---|---|
/// | [`Checksum`](Self::Checksum) | one flipped bit per block | 3 % |
/// | [`Parity`](Self::Parity) | also as many lost blocks per stripe as there are parity blocks, or sectors of 512 bytes at the same position | 16 % for 16 + 2 |
/// | [`Mirror3`](Self::Mirror3) | the same, from two copies of each block | 209 % |
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// # use tripod_memory::protected::{ProtectedPool, Protection};
/// # let memory = MemoryManager::builder().build()?;
/// let roots = ProtectedPool::builder("roots", memory.root())
///     .protection(Protection::Mirror3)
///     .blocks(4)
///     .build()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Protection {
    /// Only checksums.
    Checksum,
    /// Stripes of blocks with parity.
    Parity {
        /// The number of data blocks in a stripe: 2 to 32.
        data: u8,
        /// The number of parity blocks in a stripe: 1 or 2.
        parity: u8,
    },
    /// Three copies of each block, for small amounts of essential data.
    Mirror3,
}

impl Default for Protection {
    /// 16 data blocks and 2 of parity.
    fn default() -> Self {
        Self::Parity { data: 16, parity: 2 }
    }
}

impl Protection {
    fn shape(self) -> Option<Shape> {
        let (data, parity) = match self {
            Self::Checksum => (1, 0),
            Self::Parity { data: data @ 2..=32, parity: parity @ 1..=2 } => (data, parity),
            Self::Parity { .. } => return None,
            Self::Mirror3 => (1, 2),
        };
        Some(Shape { data: data.into(), parity: parity.into() })
    }
}

/// The number of data and parity blocks in a stripe. Without parity, a stripe has a single member.
/// A mirror is a stripe with one data block, whose parity blocks P and Q are copies of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Shape {
    data: usize,
    parity: usize,
}

impl Shape {
    fn members(self) -> usize {
        self.data + self.parity
    }
}
