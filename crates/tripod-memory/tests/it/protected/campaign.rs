//! Thousands of random faults during reads, writes and scrubs.
//!
//! The test keeps a copy of every block, and causes damage [without using the pool](super::fault).
//! If the pool promises to repair a fault, it must be gone from memory afterwards, not only from
//! the results of reads. For other faults, every read returns the correct bytes or an error. A
//! fault is never injected between the check of a block and its comparison, where a checksum cannot
//! detect it.
//!
//! `TRIPOD_PROTECTED_FAULTS=1000000 cargo test -p tripod-memory --features protected --release
//! protected::campaign -- --nocapture` is the long run; `TRIPOD_PROTECTED_SEED` sets another seed.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use fastrand::Rng;
use tripod_memory::protected::{ProtectedBlock, ProtectedPool};

use super::fault::Memory;
use super::pool;

const STRIPES: usize = 4;
const DATA: usize = 16;
const MEMBERS: usize = DATA + 2;
const BLOCK: usize = 4096;
const SECTOR: usize = 512;

/// The kinds of damage to a stripe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    /// This many bits of one block.
    Bits(usize),
    /// 64 consecutive bits.
    Burst,
    /// This many whole blocks of random bytes.
    Blocks(usize),
    /// A burst in each of 8 blocks, all in different sectors.
    Scattered,
    /// This many of the three copies of one block's checksums.
    Sums(usize),
    /// A block and all its checksums from before the last commit.
    Stale,
    /// Two blocks with their checksums, exchanged.
    Swapped,
}

const FAULTS: [Fault; 14] = [
    Fault::Bits(1),
    Fault::Bits(2),
    Fault::Bits(3),
    Fault::Bits(8),
    Fault::Burst,
    Fault::Blocks(1),
    Fault::Blocks(2),
    Fault::Blocks(3),
    Fault::Blocks(5),
    Fault::Scattered,
    Fault::Sums(1),
    Fault::Sums(2),
    Fault::Stale,
    Fault::Swapped,
];

impl Fault {
    fn is_promised(self) -> bool {
        !matches!(self, Self::Blocks(3..) | Self::Swapped)
    }

    fn victims(self) -> usize {
        match self {
            Self::Blocks(count) => count,
            Self::Scattered => 8,
            Self::Swapped => 2,
            _ => 1,
        }
    }
}

/// A block and its expected contents.
struct Kept {
    block: ProtectedBlock,
    golden: [u8; BLOCK],
}

impl Kept {
    fn write(&mut self, random: &mut Rng) {
        for bytes in self.golden.as_chunks_mut::<8>().0 {
            *bytes = random.u64(..).to_le_bytes();
        }
        self.rewrite();
    }

    fn rewrite(&mut self) {
        let mut window = self.block.replace().unwrap();
        window.copy_from_slice(&self.golden);
        window.commit();
    }

    /// Whether the bytes can be read; if so, they must be correct.
    #[track_caller]
    fn check(&self, context: &impl std::fmt::Debug) -> bool {
        let read = self.block.read_verified();
        if let Ok(bytes) = &read {
            assert!(**bytes == self.golden, "WRONG BYTES of {}: {context:?}", self.block.id());
        }
        read.is_ok()
    }
}

struct Campaign {
    pool: ProtectedPool,
    memory: Memory,
    kept: Vec<Mutex<Kept>>,
    /// The start of the clock for `scrub`.
    start: Instant,
    scrubs: Mutex<u32>,
}

impl Campaign {
    fn new(random: &mut Rng) -> Self {
        let pool = pool(STRIPES * DATA, |builder| builder);
        let kept = (0..STRIPES * DATA).map(|_| {
            let mut kept = Kept { block: pool.acquire().unwrap(), golden: [0; BLOCK] };
            kept.write(random);
            Mutex::new(kept)
        });
        let kept = kept.collect();
        let memory = Memory::of(&pool);
        Self { pool, memory, kept, start: Instant::now(), scrubs: Mutex::new(0) }
    }

    /// Scrubs the whole pool, and waits for earlier scrubs.
    fn scrub(&self) {
        let mut passes = self.scrubs.lock().unwrap();
        *passes += 1;
        self.pool.scrub(self.start + *passes * Duration::from_secs(31));
    }

    /// Checks a stripe in memory after a scrub: its bytes, parity and checksums must be correct.
    fn inspect(&self, stripe: usize, fault: Fault) {
        let data = &self.kept[stripe * DATA..][..DATA];
        let kept: Vec<_> = data.iter().map(|kept| kept.lock().unwrap()).collect();
        self.scrub();
        let golden: Vec<_> = kept.iter().map(|kept| &kept.golden).collect();
        let parity = parity_of(&golden);
        for (member, right) in golden.into_iter().chain(&parity).enumerate() {
            let is_right = self.memory.read(stripe, member) == *right;
            assert!(is_right, "{fault:?} left member {member} of stripe {stripe} wrong in memory");
            let [first, others @ ..] = self.memory.sums(stripe, member);
            assert!(others == [first; 2], "{fault:?} left checksums that differ");
        }
    }

    /// Reads, writes and scrubs at random until it is stopped; nothing may fail.
    fn disturb(&self, mut random: Rng, is_over: &AtomicBool) {
        while !is_over.load(Ordering::Relaxed) {
            let index = random.usize(..self.kept.len());
            match random.u64(..8) {
                0 => self.scrub(),
                1..4 => self.kept[index].lock().unwrap().write(&mut random),
                _ => assert!(self.kept[index].lock().unwrap().check(&"a bystander"), "it was lost"),
            }
        }
    }

    /// Damages a stripe, checks the result, and returns whether everything was repaired.
    fn strike(&self, fault: Fault, random: &mut Rng) -> bool {
        let stripe = random.usize(..STRIPES);
        let victims = choose(fault.victims(), random);
        let data = || victims.iter().filter(|&&member| member < DATA);
        let lock = |member: &usize| self.kept[stripe * DATA + member].lock().unwrap();
        let mut locked: Vec<_> = data().map(lock).collect();
        if fault == Fault::Stale
            && let [kept] = &mut locked[..]
        {
            let member = victims[0];
            let bytes = self.memory.read(stripe, member);
            let sums = self.memory.sums(stripe, member);
            kept.write(random);
            self.memory.write(stripe, member, 0, &bytes);
            (0..3).for_each(|copy| self.memory.write_sums(stripe, member, copy, &sums[copy]));
        } else {
            self.hurt(fault, stripe, &victims, random);
        }
        if fault.is_promised() {
            // A reader, a writer, the scrubber or this thread finds it first.
            drop(locked);
            let is_whole = data().map(lock).all(|kept| kept.check(&fault));
            self.inspect(stripe, fault);
            return is_whole;
        }
        let is_whole = locked.iter().filter(|kept| kept.check(&fault)).count() == locked.len();
        locked.iter_mut().for_each(|kept| kept.rewrite());
        drop(locked);
        self.inspect(stripe, fault);
        is_whole
    }

    fn hurt(&self, fault: Fault, stripe: usize, victims: &[usize], random: &mut Rng) {
        let memory = &self.memory;
        let mut noise = |len: usize| -> Vec<u8> { (0..len).map(|_| random.u8(..)).collect() };
        match fault {
            Fault::Bits(count) => {
                let mut bits = Vec::new();
                while bits.len() < count {
                    let bit = random.u64(..BLOCK as u64 * 8) as usize;
                    if !bits.contains(&bit) {
                        memory.flip(stripe, victims[0], bit);
                        bits.push(bit);
                    }
                }
            }
            Fault::Burst => {
                let burst = noise(8);
                memory.write(stripe, victims[0], random.u64(..BLOCK as u64 - 8) as usize, &burst);
            }
            Fault::Blocks(_) => {
                victims.iter().for_each(|&member| memory.write(stripe, member, 0, &noise(BLOCK)));
            }
            Fault::Scattered => {
                for (sector, &member) in victims.iter().enumerate() {
                    memory.write(stripe, member, sector * SECTOR + 99, &noise(64));
                }
            }
            Fault::Sums(count) => {
                for copy in 0..count {
                    let noise = noise(40).try_into().unwrap();
                    memory.write_sums(stripe, victims[0], copy, &noise);
                }
            }
            // A parity block that is lost together with its checksums.
            Fault::Stale => {
                memory.write(stripe, victims[0], 0, &noise(BLOCK));
                let sums = noise(40).try_into().unwrap();
                (0..3).for_each(|copy| memory.write_sums(stripe, victims[0], copy, &sums));
            }
            Fault::Swapped => {
                let both = [victims[0], victims[1]];
                let bytes = both.map(|member| memory.read(stripe, member));
                let sums = both.map(|member| memory.sums(stripe, member));
                for (index, member) in both.into_iter().enumerate() {
                    memory.write(stripe, member, 0, &bytes[1 - index]);
                    for (copy, sums) in sums[1 - index].iter().enumerate() {
                        memory.write_sums(stripe, member, copy, sums);
                    }
                }
            }
        }
    }
}

/// P and Q by their definition.
fn parity_of(data: &[&[u8; BLOCK]]) -> [[u8; BLOCK]; 2] {
    let mut p = [0; BLOCK];
    let mut q = [0_u8; BLOCK];
    for block in data.iter().rev() {
        for (at, byte) in block.iter().enumerate() {
            p[at] ^= byte;
            q[at] = (q[at] << 1) ^ ((q[at] >> 7) * 0x1d) ^ byte;
        }
    }
    [p, q]
}

/// Distinct members of a stripe, in ascending order.
fn choose(count: usize, random: &mut Rng) -> Vec<usize> {
    let mut members = Vec::new();
    while members.len() < count {
        let member = random.usize(..MEMBERS);
        if !members.contains(&member) {
            members.push(member);
        }
    }
    members.sort_unstable();
    members
}

/// Injects this many faults while two other threads use the pool; returns how many of each kind
/// were repaired.
fn run(faults: u64, seed: u64) -> BTreeMap<Fault, (u64, u64)> {
    eprintln!("seed {seed}");
    let mut random = Rng::with_seed(seed);
    let campaign = Campaign::new(&mut random);
    let is_over = AtomicBool::new(false);
    let mut counts = BTreeMap::new();
    std::thread::scope(|scope| {
        let others = [1, 2].map(|number| {
            let random = Rng::with_seed(seed + number);
            let campaign = &campaign;
            let is_over = &is_over;
            scope.spawn(move || campaign.disturb(random, is_over))
        });
        for number in 0..faults {
            if others.iter().any(|other| other.is_finished()) {
                break;
            }
            let fault = FAULTS[number as usize % FAULTS.len()];
            let is_repaired = campaign.strike(fault, &mut random);
            assert!(is_repaired || !fault.is_promised(), "{fault:?} was not repaired");
            let (struck, repaired) = counts.entry(fault).or_insert((0, 0));
            *struck += 1;
            *repaired += u64::from(is_repaired);
        }
        is_over.store(true, Ordering::Relaxed);
    });
    assert!(campaign.kept.iter().all(|kept| kept.lock().unwrap().check(&"the end")));
    eprintln!("{:?}", campaign.pool.stats());
    counts
}

#[test]
#[ignore = "slow"]
fn no_fault_gives_wrong_bytes_and_all_within_the_promise_are_repaired() {
    let number = |name: &str, default: u64| {
        std::env::var(name).map_or(default, |text| text.parse().expect("a number"))
    };
    let faults = number("TRIPOD_PROTECTED_FAULTS", if cfg!(debug_assertions) { 210 } else { 2800 });
    for (fault, (struck, repaired)) in run(faults, number("TRIPOD_PROTECTED_SEED", 0x5eed)) {
        eprintln!(
            "{fault:?}: {struck} struck, {repaired} repaired, {} said to be lost",
            struck - repaired
        );
    }
}
