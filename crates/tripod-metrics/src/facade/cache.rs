//! Handles cached per thread, so that a macro of the facade takes no lock.
//!
//! Keys are compared in full, not only by hash. Only its own thread accesses a cache, so old
//! entries are dropped when the thread next records something.

use std::cell::RefCell;

use hashbrown::HashTable;

use super::Kind;
use super::handle::Handle;
use super::versions::{Key, OwnedKey};

/// The most entries per thread and recorder, at about 200 bytes each. A full cache drops its unused
/// entries, or all entries if most are in use.
const ENTRIES_MAX: usize = 16_384;

/// The most recorders for which a thread has a cache; most programs have one. A further recorder
/// replaces the oldest cache.
const RECORDERS_MAX: usize = 8;

/// The arguments of a look-up in the cache.
#[derive(Debug)]
pub(super) struct LookUp<'a, K> {
    pub(super) recorder: u64,
    pub(super) kind: Kind,
    pub(super) key: &'a K,
    /// The number of times that the collector has looked for idle series. When it changes, the
    /// cache drops unused entries.
    pub(super) moment: u64,
}

#[derive(Debug)]
struct CachedHandle {
    key: OwnedKey,
    hash: u64,
    /// The cache's `round` when this entry was last used.
    used: u64,
    handle: Handle,
}

/// The cached handles of one recorder.
#[derive(Debug)]
struct Cache {
    recorder: u64,
    entries: HashTable<CachedHandle>,
    /// How many times the collector had looked for idle series at the last look-up in this cache.
    moment: u64,
    /// The number of sweeps so far. A sweep drops the entries that were not used since the previous
    /// sweep.
    round: u64,
}

thread_local! {
    static CACHES: RefCell<Vec<Cache>> = const { RefCell::new(Vec::new()) };
}

/// Returns the cached handle of this thread, or `None` if there is none or the thread is ending.
#[inline]
pub(super) fn find(asked: &LookUp<'_, impl Key>) -> Option<Handle> {
    // Dropped entries outlive the borrow: they may hold the last reference to a collector, whose
    // drop runs user code.
    let mut forgotten = Vec::new();
    let find = |caches: &RefCell<Vec<Cache>>| {
        let mut caches = caches.try_borrow_mut().ok()?;
        let cache = caches.iter_mut().find(|cache| cache.recorder == asked.recorder)?;
        if cache.moment != asked.moment {
            cache.moment = asked.moment;
            forgotten = cache.sweep();
        }
        cache.find(asked.kind, asked.key)
    };
    CACHES.try_with(find).ok().flatten()
}

/// Caches a handle for the next look-up.
pub(super) fn remember(asked: &LookUp<'_, impl Key>, handle: Handle) {
    let LookUp { recorder, key, moment, .. } = *asked;
    let remember = |caches: &RefCell<Vec<Cache>>| {
        let mut caches = caches.try_borrow_mut().ok()?;
        let known = caches.iter().position(|cache| cache.recorder == recorder);
        let is_crowded = known.is_none() && caches.len() == RECORDERS_MAX;
        let displaced = is_crowded.then(|| caches.remove(0));
        let place = known.unwrap_or_else(|| {
            caches.push(Cache { recorder, entries: HashTable::new(), moment, round: 0 });
            caches.len() - 1
        });
        Some((displaced, caches[place].insert(key, handle)))
    };
    // Removed entries are dropped here, outside of the borrow.
    drop(CACHES.try_with(remember));
}

impl Cache {
    #[inline]
    fn find(&mut self, kind: Kind, key: &impl Key) -> Option<Handle> {
        let is_it = |entry: &CachedHandle| entry.handle.kind() == kind && key.equals(&entry.key);
        let entry = self.entries.find_mut(hash(key), is_it)?;
        entry.used = self.round;
        Some(entry.handle.clone())
    }

    /// Inserts an entry, and returns the entries that were removed to make room.
    fn insert(&mut self, key: &impl Key, handle: Handle) -> Vec<CachedHandle> {
        let mut forgotten = Vec::new();
        if self.entries.len() >= ENTRIES_MAX {
            forgotten = self.sweep();
            if self.entries.len() > ENTRIES_MAX / 2 {
                // Most entries are in use, so sweeping again and again would cost more than
                // starting over.
                forgotten.extend(std::mem::take(&mut self.entries));
            }
        }
        let entry =
            CachedHandle { key: key.to_owned_key(), hash: hash(key), used: self.round, handle };
        self.entries.insert_unique(entry.hash, entry, |entry| entry.hash);
        forgotten
    }

    /// Removes the entries not used since the last sweep.
    #[cold]
    fn sweep(&mut self) -> Vec<CachedHandle> {
        let ended = self.round;
        self.round += 1;
        self.entries.extract_if(|entry| entry.used < ended).collect()
    }
}

/// Hashes a key by mixing the facade's own hash, which does not depend on the order of labels. The
/// mixing is needed because the high bits of the facade's hash are weak, and the table uses some of
/// them.
#[inline]
fn hash(key: &impl Key) -> u64 {
    let product = u128::from(key.hash()) * 0x9e37_79b9_7f4a_7c15;
    product as u64 ^ (product >> 64) as u64
}
