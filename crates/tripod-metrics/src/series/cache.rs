//! A per-thread cache of label look-ups, so that repeated ones take no lock.
//!
//! A cache holds 512 label sets. An entry is valid while its family has the generation in which it
//! was cached. A family starts a new generation when one of its series is about to be removed.
//! Values are compared in full, never only by hash.
//!
//! In families that remove idle series, a thread sets its [`Busy`] flag before it writes to a
//! cached series. The removing thread first starts a new generation and then reads the flags. So
//! either the writing thread sees the new generation, or the removing thread sees its flag and
//! waits. Both sides have a `SeqCst` fence between their store and their load.

mod key;
mod thread;

use std::hash::BuildHasher;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering, fence};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use self::key::{LabelKey, Remembered};
use super::expiry::UseMark;
use super::values::OwnedCell;

/// The number of sets in a cache. The hash of the label values selects the set.
const SETS: usize = 128;
/// The number of entries per set; with 16 bytes for each, a set is a cache line.
const WAYS: usize = 4;

/// Whether a thread is writing to a cached series.
#[derive(Debug, Default)]
struct Busy(AtomicBool);

/// The flags of all threads that have a cache.
static BUSY: Mutex<Vec<Weak<Busy>>> = Mutex::new(Vec::new());

fn flags() -> MutexGuard<'static, Vec<Weak<Busy>>> {
    BUSY.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A family and its generation.
#[derive(Debug, Clone, Copy)]
pub(super) struct FamilyGeneration<'a> {
    pub(super) id: u64,
    pub(super) generation: &'a AtomicU64,
}

/// The cache of one thread.
struct Cache {
    seed: u64,
    sets: Box<[[Bucket; WAYS]]>,
    busy: Arc<Busy>,
}

/// A cached label set, or an empty place.
#[derive(Default)]
struct Bucket {
    hash: u64,
    entry: Option<Box<CachedSeries>>,
}

struct CachedSeries {
    family: u64,
    generation: u64,
    values: Remembered,
    cell: OwnedCell,
    /// The mark of the series, if its family removes idle series.
    used: Option<UseMark>,
}

/// Runs `write` on the cell of these values if this thread has cached it.
///
/// If the cell is not cached, returns `write` as the error, without having called it.
#[inline]
pub(super) fn with_remembered<F: FnOnce(&OwnedCell)>(
    family: FamilyGeneration<'_>,
    values: &[&str],
    write: F,
) -> Result<(), F> {
    let mut write = Some(write);
    thread::with_cache(|cache| {
        let key = LabelKey::new(cache.seed ^ family.id, values);
        let Some(entry) = cache.find(family.id, &key, values) else { return };
        if let Some(used) = &entry.used {
            cache.busy.0.store(true, Ordering::Relaxed);
            fence(Ordering::SeqCst);
            used.set();
        }
        let is_right = family.generation.load(Ordering::Acquire) == entry.generation;
        // The series must not be removed at this point. Yielding here makes it likely that tests
        // notice such a removal.
        #[cfg(all(test, not(loom)))]
        if entry.used.is_some() {
            std::thread::yield_now();
        }
        // `write` is present, since only this line takes it.
        if is_right && let Some(write) = write.take() {
            write(&entry.cell);
        }
        if entry.used.is_some() {
            cache.busy.0.store(false, Ordering::Release);
        }
    });
    write.map_or(Ok(()), Err)
}

/// Caches a cell that was found while the family had `generation`.
pub(super) fn remember(
    family: u64,
    generation: u64,
    values: &[&str],
    cell: OwnedCell,
    used: Option<UseMark>,
) {
    // The replaced entry is dropped after the borrow of the cache ends.
    let _forgotten = thread::with_own_cache(|cache| {
        let key = LabelKey::new(cache.seed ^ family, values);
        let set = &mut cache.sets[key.hash() as usize % SETS];
        let is_same = |place: &Bucket| place.leads_to(family, &key, values).is_some();
        let place = set.iter().position(|place| place.entry.is_none() || is_same(place));
        // The newest entry is first, so the last one is the oldest.
        set[..=place.unwrap_or(WAYS - 1)].rotate_right(1);
        let entry = CachedSeries { family, generation, values: key.remember(values), cell, used };
        std::mem::replace(&mut set[0], Bucket { hash: key.hash(), entry: Some(Box::new(entry)) })
    });
}

/// Whether no thread is writing to a series that it cached in an earlier generation.
///
/// Must be called after the new generation has begun. Retries briefly; returns false if a thread
/// was preempted while writing.
pub(super) fn no_thread_is_writing() -> bool {
    const TRIES: u32 = 100;
    // Pairs with the fence of `with_remembered`.
    fence(Ordering::SeqCst);
    let flags: Vec<Arc<Busy>> = {
        let mut busy = flags();
        busy.retain(|flag| flag.strong_count() > 0);
        busy.iter().filter_map(Weak::upgrade).collect()
    };
    flags.iter().all(|flag| {
        // Seeing a flag idle once is enough: anything that the thread begins later sees the new
        // generation.
        (0..TRIES).any(|_| {
            let is_idle = !flag.0.load(Ordering::Acquire);
            if !is_idle {
                std::thread::yield_now();
            }
            is_idle
        })
    })
}

impl Cache {
    fn new() -> Self {
        let busy = Arc::new(Busy::default());
        flags().push(Arc::downgrade(&busy));
        let sets = std::iter::repeat_with(Default::default).take(SETS).collect();
        // Random, so that chosen label values cannot force collisions.
        let seed = foldhash::fast::RandomState::default().hash_one(0_u64);
        Self { seed, sets, busy }
    }

    #[inline]
    fn find(&self, family: u64, key: &LabelKey, values: &[&str]) -> Option<&CachedSeries> {
        let set = &self.sets[key.hash() as usize % SETS];
        set.iter().find_map(|place| place.leads_to(family, key, values))
    }
}

impl Bucket {
    #[inline]
    fn leads_to(&self, family: u64, key: &LabelKey, values: &[&str]) -> Option<&CachedSeries> {
        let entry = self.entry.as_ref().filter(|_| self.hash == key.hash())?;
        (entry.family == family && key.is(&entry.values, values)).then_some(entry)
    }
}
