//! Protected blocks compared with the checksums that they use.

use std::hint::black_box;
use std::io::Write;
use std::time::{Duration, Instant};

use crc_fast::{CrcAlgorithm, checksum};
use tripod_memory::MemoryManager;
use tripod_memory::protected::{BLOCK_BYTES, ProtectedBlock, ProtectedPool};

use super::SealedArgs;
use crate::contender::{Contender, Side};
use crate::error::BenchError;
use crate::row::{Row, Unit};
use crate::target::Target;

/// The number of data blocks per stripe, 64 KiB in total.
const DATA: usize = 16;

/// Measures the rows of this part; see the module docs.
///
/// # Errors
/// As [`super::run`].
pub(super) fn run(args: &SealedArgs, out: &mut impl Write) -> Result<Vec<Target>, BenchError> {
    super::measure([read(), scrub()], args, out)
}

fn read() -> Row {
    let tripod = Contender::new("tripod", Side::Tripod, || {
        let blocks = stripe();
        move |_| {
            for block in &blocks {
                black_box(block.read_verified().expect("nothing damages it")[0]);
            }
        }
    });
    let bare = Contender::new("bare CRC-64", Side::Competitor, || {
        let data = vec![[7; BLOCK_BYTES]; DATA];
        move |_| data.iter().for_each(|block| _ = black_box(sum(black_box(block))))
    });
    Row {
        title: "64 KiB read and verified",
        threads: &[1],
        contenders: vec![tripod, bare],
        unit: Unit::CPU_NANOS,
        of_best_max: 1.0 / 0.8,
    }
}

fn sum(block: &[u8; BLOCK_BYTES]) -> u64 {
    checksum(CrcAlgorithm::Crc64Nvme, block)
}

fn pool(blocks: usize) -> ProtectedPool {
    let memory = MemoryManager::builder().build().expect("a manager without a limit builds");
    let builder = ProtectedPool::builder("bench", memory.root()).blocks(blocks);
    builder.background_scrubbing(false).build().expect("there is memory for it")
}

fn stripe() -> Vec<ProtectedBlock> {
    let pool = pool(DATA);
    (0..DATA).map(|_| pool.acquire().expect("it has as many")).collect()
}

/// A pass over more memory than the caches hold.
fn scrub() -> Row {
    const BLOCKS: usize = (256 << 20) / BLOCK_BYTES;
    const WITH_PARITY: usize = BLOCKS / DATA * (DATA + 2);
    let tripod = Contender::new("tripod", Side::Tripod, || {
        let pool = pool(BLOCKS);
        let mut now = Instant::now();
        move |_| {
            let before = pool.stats().scrubbed_bytes;
            // All of it is due after 30 seconds.
            now += Duration::from_secs(31);
            pool.scrub(now);
            assert_eq!(pool.stats().scrubbed_bytes - before, (WITH_PARITY * BLOCK_BYTES) as u64);
        }
    });
    let bare = Contender::new("bare CRC-64", Side::Competitor, || {
        let blocks = vec![[7; BLOCK_BYTES]; WITH_PARITY];
        move |_| blocks.iter().for_each(|block| _ = black_box(sum(block)))
    });
    Row {
        title: "256 MiB scrubbed, 16 + 2",
        threads: &[1],
        contenders: vec![tripod, bare],
        unit: Unit { name: "ms of CPU time", ns: 1e6, operations_min: 4, warm_up: 1 },
        of_best_max: 1.0 / 0.8,
    }
}
