//! Storage of metric values: each writing thread has cells of its own, and readers add them up.
//!
//! A *slot* is the position of one number, or of several in a row, within a collector. Each 512
//! slots form a [`Group`]. A group has one [`Chunk`] of 512 cells for every thread that has written
//! to it. The value of a slot is the total over the chunks of its group.
//!
//! Access rules:
//! - a cell is written only by the thread that owns its chunk, with a plain load and a plain store;
//!   any thread may read it at any time;
//! - a chunk whose owner has ended is written only under the lock of its group. The next new thread
//!   adopts it with its values, so values are not moved while threads count;
//! - ownership changes only under the lock of the group, which also orders the last store of one
//!   owner before the first load of the next.
//!
//! So an increment is a load, an addition and a store on a cache line that no other thread writes,
//! and 20,000 short-lived threads need only as many chunks as ran concurrently.
//!
//! A thread finds its chunks through a table in thread-local storage ([`local`]), indexed by group
//! number. Group numbers are never reused within a process.
//!
//! Chunks are on the heap, or in a file that outlives the process; see [`Backing`].

mod backing;
mod block;
mod chunk;
mod group;
mod local;
mod mapping;
#[cfg(all(loom, test))]
mod model;
mod sums;

pub(crate) use backing::{Backing, ChunkRef};
pub(crate) use block::{BLOCK_HEAD, Block, RecoveredBlock};
pub(crate) use chunk::CHUNK_CELLS;
pub(crate) use group::FloatTotal;
pub(crate) use mapping::{Extent, PAGE_BYTES};
pub(crate) use sums::SlotReader;

use std::collections::BTreeMap;

use self::chunk::Chunk;
use self::group::Group;
use crate::sync::{Arc, Mutex, RwLock, lock, read, write};

/// The position of a number: its group, and its cell in each chunk of the group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Slot(u32);

impl Slot {
    fn new(group: u32, cell: usize) -> Self {
        debug_assert!(cell < CHUNK_CELLS, "cell {cell} is outside of a chunk");
        let group = group.checked_mul(CHUNK_CELLS as u32).expect("groups are numbered below 2^23");
        Self(group + cell as u32)
    }

    /// The slot as a number, always less than `u32::MAX`.
    #[inline]
    pub(crate) fn to_raw(self) -> u32 {
        self.0
    }

    /// The inverse of [`to_raw`](Self::to_raw).
    #[inline]
    pub(crate) fn from_raw(raw: u32) -> Self {
        Self(raw)
    }

    /// The number of the group.
    #[inline]
    pub(crate) fn group(self) -> usize {
        self.0 as usize / CHUNK_CELLS
    }

    /// The cell in each of the group's chunks.
    #[inline]
    pub(crate) fn cell(self) -> usize {
        self.0 as usize % CHUNK_CELLS
    }
}

/// All cells of one collector.
#[derive(Debug, Default)]
pub(crate) struct Cells {
    /// The groups, sorted by their numbers.
    groups: RwLock<Vec<Arc<Group>>>,
    free: Mutex<Free>,
    backing: Option<Arc<dyn Backing>>,
}

/// The unused slots.
#[derive(Debug, Default)]
struct Free {
    /// Freed runs of slots by their length.
    runs: BTreeMap<usize, Vec<Slot>>,
    /// The unused rest of the newest group: its number and first free cell.
    rest: Option<(u32, usize)>,
}

impl Cells {
    /// Creates cells whose chunks come from `backing`.
    pub(crate) fn backed_by(backing: Arc<dyn Backing>) -> Self {
        Self { groups: RwLock::default(), free: Mutex::default(), backing: Some(backing) }
    }

    /// Allocates `count` consecutive slots, whose cells are all 0, and returns the first.
    ///
    /// # Panics
    /// If `count` is 0 or exceeds the cells of a chunk; callers check that at registration.
    pub(crate) fn allocate(&self, count: usize) -> Slot {
        assert!((1..=CHUNK_CELLS).contains(&count), "{count} slots do not fit in one chunk");
        let mut free = lock(&self.free);
        if let Some(slot) = free.runs.get_mut(&count).and_then(Vec::pop) {
            return slot;
        }
        let (group, first) = match free.rest {
            Some((group, first)) if first + count <= CHUNK_CELLS => (group, first),
            rest => {
                if let Some((group, first)) = rest.filter(|(_, first)| *first < CHUNK_CELLS) {
                    let left = CHUNK_CELLS - first;
                    free.runs.entry(left).or_default().push(Slot::new(group, first));
                }
                (self.add_group(), 0)
            }
        };
        free.rest = Some((group, first + count));
        Slot::new(group, first)
    }

    /// Frees slots.
    ///
    /// The caller must ensure that every write to them happened before this call.
    pub(crate) fn free(&self, first: Slot, count: usize) {
        self.group(first).clear(first.cell()..first.cell() + count);
        lock(&self.free).runs.entry(count).or_default().push(first);
    }

    fn add_group(&self) -> u32 {
        let group = Arc::new(Group::new(self.backing.clone()));
        let number = group.number();
        let mut groups = write(&self.groups);
        // Numbers come from a counter, but two threads may arrive here in a different order.
        let place = groups.partition_point(|other| other.number() < number);
        groups.insert(place, group);
        number
    }

    fn group(&self, slot: Slot) -> Arc<Group> {
        let groups = read(&self.groups);
        let number = slot.group() as u32;
        let place = groups.partition_point(|group| group.number() < number);
        let group = groups.get(place).filter(|group| group.number() == number);
        Arc::clone(group.expect("a slot belongs to a group of its cells"))
    }

    /// Adds the values of a previous process to the slots from `first` on, which must not have been
    /// written yet.
    pub(crate) fn seed(&self, first: Slot, cells: &[u64]) {
        self.group(first).with_unowned(|chunk| {
            for (offset, bits) in cells.iter().enumerate() {
                chunk.set(first.cell() + offset, *bits);
            }
        });
    }

    /// Marks cells as holding an `f64`. `cells` gives their offsets from the slot `first`.
    pub(crate) fn mark_floats(&self, first: Slot, cells: impl Iterator<Item = usize>) {
        self.group(first).mark_floats(cells.map(|cell| first.cell() + cell));
    }

    /// Adds to the integer at `slot`.
    #[inline]
    pub(crate) fn add(&self, slot: Slot, amount: u64) {
        if !try_add(slot, amount) {
            self.add_slowly(slot, amount);
        }
    }

    /// Adds to the integer at `slot`, after [`try_add`] has failed because the calling thread has
    /// no chunk of cells there yet.
    #[cold]
    pub(crate) fn add_slowly(&self, slot: Slot, amount: u64) {
        self.with_new(slot, |chunk| chunk.add(slot.cell(), amount));
    }

    /// Adds to the `f64` at `slot`.
    #[inline]
    pub(crate) fn add_float(&self, slot: Slot, amount: f64) {
        let write = |chunk: &Chunk| chunk.add_float(slot.cell(), amount);
        if !local::with_chunk(slot.group(), write) {
            self.with_new(slot, write);
        }
    }

    /// Records a value in the block at `first`, if [`try_observe`] failed.
    #[cold]
    pub(crate) fn observe_slowly(&self, first: Slot, bucket: usize, value: f64) {
        self.with_new(first, |chunk| Block::at(chunk, first.cell()).observe(bucket, value));
    }

    /// Runs `write` on a newly adopted chunk of the calling thread.
    ///
    /// If the thread-local storage of the thread is already destroyed, it writes under the group's
    /// lock.
    fn with_new(&self, slot: Slot, write: impl FnOnce(&Chunk)) {
        let group = self.group(slot);
        match local::adopt(&group) {
            Some(chunk) => write(&chunk),
            None => group.with_unowned(write),
        }
    }

    /// The integer at `slot`.
    pub(crate) fn sum(&self, slot: Slot) -> u64 {
        self.group(slot).sum(slot.cell())
    }

    /// The `f64` at `slot`.
    pub(crate) fn sum_float(&self, slot: Slot) -> f64 {
        self.group(slot).sum_float(slot.cell())
    }

    /// Adds the counts of the block at `first` to `buckets`, and returns its sum.
    ///
    /// `buckets` has one entry for each bucket of the block. Counts and sum cover the same
    /// observations.
    pub(crate) fn read_block(&self, first: Slot, buckets: &mut [u64]) -> f64 {
        self.group(first).read_block(first.cell(), buckets)
    }
}

/// Adds to the integer at `slot`, if the calling thread has a chunk there.
///
/// This function needs no reference to the collector, so the fast path touches only the cell.
#[inline(always)]
pub(crate) fn try_add(slot: Slot, amount: u64) -> bool {
    local::with_chunk(slot.group(), |chunk| chunk.add(slot.cell(), amount))
}

/// Records a value in the block at `first`, if the calling thread has a chunk there.
#[inline(always)]
pub(crate) fn try_observe(first: Slot, bucket: usize, value: f64) -> bool {
    local::with_chunk(
        first.group(),
        #[inline(always)]
        |chunk| {
            Block::at(chunk, first.cell()).observe(bucket, value);
        },
    )
}

impl Drop for Cells {
    fn drop(&mut self) {
        // No handle is left. Threads release their chunks when they next need a new one.
        for group in read(&self.groups).iter() {
            group.end();
        }
    }
}
