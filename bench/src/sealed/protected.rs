//! Protected blocks compared with the checksums and the parity that they use.

use std::hint::black_box;
use std::io::Write;
use std::time::{Duration, Instant};

use crc_fast::{CrcAlgorithm, checksum};
use tripod_memory::MemoryManager;
use tripod_memory::protected::{
    BLOCK_BYTES, ProtectedBlock, ProtectedPool, WriteWindow, bench_encode,
};

use super::SealedArgs;
use crate::contender::{Contender, Side};
use crate::cpu;
use crate::error::BenchError;
use crate::row::{Limit, Row, Unit};
use crate::target::Target;

/// The number of data blocks per stripe, 64 KiB in total.
const DATA: usize = 16;

/// Measures the rows of this part; see the module docs.
///
/// # Errors
/// As [`super::run`].
pub(super) fn run(args: &SealedArgs, out: &mut impl Write) -> Result<Vec<Target>, BenchError> {
    let mut targets = super::measure([commit(), read()], args, out)?;
    if args.wants(SCRUB) {
        let percent = scrub();
        super::print(out, &format!("{SCRUB}: {percent:.2} % of a core\n\n"))?;
        targets.push(Target::at_most(format!("{SCRUB}: % of a core"), percent, 1.0));
    }
    Ok(targets)
}

/// Both sides write bytes that change each time; Tripod's are stored, first in a buffer and then in
/// the pool.
fn commit() -> Row {
    let tripod = Contender::new("tripod", Side::Tripod, || {
        let mut blocks = stripe();
        move |number| {
            let windows = blocks.iter_mut().map(|block| {
                let mut window = block.replace().expect("there is no limit");
                window[0] = number as u8;
                window
            });
            WriteWindow::commit_all(windows);
        }
    });
    let bare = Contender::new("bare P + Q and CRC-64", Side::Competitor, || {
        let mut data = vec![[7; BLOCK_BYTES]; DATA];
        let (mut p, mut q) = (Box::new([0; BLOCK_BYTES]), Box::new([0; BLOCK_BYTES]));
        move |number| {
            data.iter_mut().for_each(|block| block[0] = number as u8);
            bench_encode(&data.iter().collect::<Vec<_>>(), &mut p, &mut q);
            data.iter().for_each(|block| _ = black_box(sum(block)));
            black_box((&p, &q));
        }
    });
    Row {
        title: "64 KiB committed, 16 + 2",
        threads: &[1],
        contenders: vec![tripod, bare],
        unit: Unit::CPU_NANOS,
        limit: Limit::OfBest(1.0 / 0.35),
    }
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
        limit: Limit::OfBest(1.0 / 0.8),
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

const SCRUB: &str = "scrubbing at its default rate, 1 GiB in 30 s";

/// The CPU time that the scrubber takes for 1 GiB of uncached memory, as a share of 30 seconds.
fn scrub() -> f64 {
    // 288 MiB including parity: all of it is due after 30 seconds.
    let pool = pool(256 << 20 >> 12);
    let (start, begun) = (Instant::now(), cpu::thread_time());
    (1..=4).for_each(|pass| pool.scrub(start + pass * Duration::from_secs(31)));
    let used = (cpu::thread_time() - begun).as_secs_f64();
    let scrubbed = pool.stats().scrubbed_bytes as f64 / f64::from(1 << 30);
    100.0 * used / scrubbed / 30.0
}
