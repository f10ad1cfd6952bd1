//! The keys of a vault: one for each buffer, and a few shared ones for when those run out. They are
//! random, since derived keys could not be erased one by one.
//!
//! | key | used with | wiped by |
//! |---|---|---|
//! | of one buffer, without a time to live | no lock, by the owner of the buffer | the same, when the buffer ends |
//! | with a time to live, or shared | the slot's lock for reading | the last buffer or the collector, with the lock for writing |
//!
//! # Guarantees
//! - A key consists of 32 random bytes. AWS-LC's generator, which the kernel seeds, writes them to
//!   secret pages. A key is used for one buffer, or for all buffers of a shared slot, and then
//!   wiped.
//! - Each [`Nonce`] of a slot is given out once: the count continues when the key changes, and a
//!   forked child has no keys to use nonces with.
//! - Threads take slots and random bytes from their own shards, and search the others when those
//!   are empty.
//!
//! # Limits
//! If a virtual machine is resumed twice from the same snapshot, both copies have the same keys and
//! nonces.

#![allow(unsafe_code, reason = "keys are used in place, in manually mapped pages")]

use std::io;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{
    LazyLock, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard,
};

use zeroize::Zeroize;

use super::cipher::{Key, Nonce};
use crate::api::object_pool::this_thread;
use crate::sealed::secret::pages::SecretPages;
use crate::sealed::secret::{PageProtection, SecretError};
use crate::sys::page_bytes;

/// The number of slots for shared keys. A slot whose key has expired stays in use until its buffers
/// are dropped, so the next shared key takes another.
const SHARED: usize = 8;

/// The most shards, which are separate lists of free key slots. With more threads than this,
/// threads share shards.
const SHARDS_MAX: usize = 16;

const KEY_BYTES: usize = size_of::<Key>();

/// How many keys are generated at once. They fill a page, because a call to the generator costs
/// more than its bytes.
const KEYS_AT_ONCE: usize = 128;

/// The time of expiry of keys that do not expire.
pub(super) const NEVER: u64 = u64::MAX;

/// The table of a vault's keys.
#[derive(Debug)]
pub(super) struct KeyTable {
    /// The keys, followed by a reservoir of random bytes for each shard.
    pages: SecretPages,
    /// The slots of single buffers, then the shared ones.
    slots: Box<[Slot]>,
    shards: Box<[Shard]>,
    shared: Mutex<Shared>,
    /// Where the last scan for expired keys ended.
    scanned_to: AtomicU64,
}

/// The state of one key. It has its own cache line, because threads use different slots at the same
/// time.
#[repr(align(64))]
#[derive(Debug)]
struct Slot {
    /// Whether the slot has a key. This is maintained only for keys that can be wiped while a
    /// buffer holds them; see the module's header.
    is_alive: RwLock<bool>,
    /// The number of nonces used so far, over all keys of this slot. Relaxed: each caller gets a
    /// different one, and everything else about a key is ordered by locks, or by the way in which
    /// the buffer reached its thread.
    seals: AtomicU64,
    /// When the key expires, on the vault's clock. Written under the lock and read without it, then
    /// checked again with the lock. Relaxed.
    due: AtomicU64,
}

#[repr(align(128))]
#[derive(Debug)]
struct Shard(Mutex<ShardState>);

#[derive(Debug, Default)]
struct ShardState {
    free: Vec<u32>,
    /// How many more keys this shard's reservoir of random bytes can supply.
    ready: usize,
}

#[derive(Debug, Default)]
struct Shared {
    /// The shared slot for new buffers.
    current: Option<usize>,
    users: [u64; SHARED],
}

/// The right of one buffer to use a key.
#[derive(Debug)]
pub(super) struct KeyHandle {
    slot: u32,
    is_own: bool,
    /// Whether the key can be wiped before the lease ends.
    is_watched: bool,
    /// A number that no other lease of the same slot will ever have.
    id: u64,
}

impl KeyHandle {
    /// Two numbers that no other lease of the table will ever have.
    pub(super) fn name(&self) -> [u64; 2] {
        [self.slot.into(), self.id]
    }
}

/// The key was wiped because it expired.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct KeyWiped;

/// It never changes, because the size of a table and the places in it both depend on it.
fn shard_count() -> usize {
    static COUNT: LazyLock<usize> = LazyLock::new(|| {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        processors.next_power_of_two().min(SHARDS_MAX)
    });
    *COUNT
}

impl KeyTable {
    pub(super) fn new(keys: u32, required: PageProtection) -> Result<Self, SecretError> {
        let pages = SecretPages::map(Self::bytes(keys), required)?;
        let (keys, shards) = (keys as usize, shard_count());
        let new_shard = |shard: usize| {
            // The lowest slots are taken first, so that few pages are touched while few keys are in
            // use.
            let free = (shard..keys).step_by(shards).rev().map(|slot| slot as u32).collect();
            Shard(Mutex::new(ShardState { free, ready: 0 }))
        };
        Ok(Self {
            pages,
            slots: std::iter::repeat_with(Slot::new).take(keys + SHARED).collect(),
            shards: (0..shards).map(new_shard).collect(),
            shared: Mutex::default(),
            scanned_to: AtomicU64::new(0),
        })
    }

    /// The size of the secret pages of a table with this many `keys`.
    pub(super) fn bytes(keys: u32) -> usize {
        let slots = keys as usize + SHARED + shard_count() * KEYS_AT_ONCE;
        (slots * KEY_BYTES).next_multiple_of(page_bytes())
    }

    pub(super) fn pages(&self) -> &SecretPages {
        &self.pages
    }

    /// Takes a slot with a new key, or a shared one if none is free.
    ///
    /// # Errors
    /// If there are no random bytes, or all shared slots are held by expired buffers.
    pub(super) fn take(&self, due: u64) -> io::Result<KeyHandle> {
        self.take_own(due)?.map_or_else(|| self.share(due), Ok)
    }

    fn take_own(&self, due: u64) -> io::Result<Option<KeyHandle>> {
        let home = self.home();
        let count = self.shards.len();
        for index in (home..count).chain(0..home) {
            let mut shard = self.shards[index].lock();
            if let Some(&slot) = shard.free.last() {
                let is_watched = due != NEVER;
                self.begin((index, &mut shard), slot as usize, is_watched.then_some(due))?;
                shard.free.pop();
                drop(shard);
                return Ok(Some(self.lease(slot as usize, (true, is_watched))));
            }
        }
        Ok(None)
    }

    fn lease(&self, slot: usize, (is_own, is_watched): (bool, bool)) -> KeyHandle {
        // The lease's ID uses up one nonce of the slot, so that no two leases have the same ID.
        let id = self.slots[slot].next(is_own);
        KeyHandle { slot: slot as u32, is_own, is_watched, id }
    }

    fn share(&self, due: u64) -> io::Result<KeyHandle> {
        let mut shared = lock(&self.shared);
        let own = self.slots.len() - SHARED;
        let prolong = |index: &usize| {
            let slot = &self.slots[own + index];
            // The lock keeps the key from being wiped between this check and the new expiry.
            let is_alive = slot.read();
            if *is_alive {
                slot.due.fetch_max(due, Ordering::Relaxed);
            }
            *is_alive
        };
        let index = match shared.current.filter(prolong) {
            Some(current) => current,
            None => {
                let unused = shared.users.iter().position(|&users| users == 0);
                let unused = unused.ok_or_else(used_up)?;
                let home = self.home();
                self.begin((home, &mut self.shards[home].lock()), own + unused, Some(due))?;
                unused
            }
        };
        shared.current = Some(index);
        shared.users[index] += 1;
        Ok(self.lease(own + index, (false, true)))
    }

    /// Gives a slot a new key from the random bytes of a shard. With `due`, the key can expire.
    fn begin(
        &self,
        (index, shard): (usize, &mut ShardState),
        slot: usize,
        due: Option<u64>,
    ) -> io::Result<()> {
        let reservoir = (self.slots.len() + index * KEYS_AT_ONCE) * KEY_BYTES;
        if shard.ready == 0 {
            let place = self.pages.at(reservoir).cast::<[u8; KEYS_AT_ONCE * KEY_BYTES]>();
            // SAFETY: the reservoir is within the pages, and belongs to the holder of the shard's
            // lock.
            fill_random(unsafe { &mut *place.as_ptr() })?;
            shard.ready = KEYS_AT_ONCE;
        }
        shard.ready -= 1;
        let from = self.pages.at(reservoir + shard.ready * KEY_BYTES).cast::<Key>();
        let watched = due.map(|due| (due, self.slots[slot].write()));
        // SAFETY: both are within the pages and do not overlap. The slot is free, and the collector
        // accesses its key only with the lock.
        unsafe { from.copy_to_nonoverlapping(self.key(slot), 1) };
        // SAFETY: as for the reservoir.
        unsafe { wipe(from) };
        if let Some((due, mut is_alive)) = watched {
            *is_alive = true;
            self.slots[slot].due.store(due, Ordering::Relaxed);
        }
        Ok(())
    }

    #[inline]
    fn key(&self, slot: usize) -> NonNull<Key> {
        self.pages.at(slot * KEY_BYTES).cast()
    }

    #[cfg(test)]
    pub(super) fn key_in(&self, slot: usize) -> Key {
        // SAFETY: the slots are within the pages, and the tests that read them change nothing
        // meanwhile.
        unsafe { self.key(slot).read() }
    }

    /// Calls `seal` with the key and a new nonce. The key then expires at `due`, if that is later.
    pub(super) fn seal<R>(
        &self,
        lease: &mut KeyHandle,
        due: u64,
        seal: impl FnOnce(&Key, Nonce) -> R,
    ) -> Result<R, KeyWiped> {
        let slot = &self.slots[lease.slot as usize];
        self.open(lease, |key| {
            if due != NEVER {
                slot.due.fetch_max(due, Ordering::Relaxed);
            }
            seal(key, Nonce::of_table(slot.next(lease.is_own)))
        })
    }

    /// Calls `open` with the key.
    pub(super) fn open<R>(
        &self,
        lease: &KeyHandle,
        open: impl FnOnce(&Key) -> R,
    ) -> Result<R, KeyWiped> {
        let slot = lease.slot as usize;
        let watched = lease.is_watched.then(|| self.slots[slot].read());
        if watched.as_ref().is_some_and(|is_alive| !**is_alive) {
            return Err(KeyWiped);
        }
        // SAFETY: nothing writes to it: the lock is held for reading, or the key lasts as long as
        // the lease.
        Ok(open(unsafe { self.key(slot).as_ref() }))
    }

    /// Wipes the key unless other buffers share it; returns how many do.
    pub(super) fn release(&self, lease: KeyHandle) -> u64 {
        let slot = lease.slot as usize;
        if lease.is_own {
            if lease.is_watched {
                self.end_watched(slot, &mut self.slots[slot].write());
            } else {
                // SAFETY: this was the only lease.
                unsafe { wipe(self.key(slot)) };
            }
            self.shards[self.home()].lock().free.push(lease.slot);
            return 0;
        }
        let mut shared = lock(&self.shared);
        let index = slot - (self.slots.len() - SHARED);
        shared.users[index] -= 1;
        if shared.users[index] == 0 {
            self.end_watched(slot, &mut self.slots[slot].write());
        }
        shared.users[index]
    }

    fn end_watched(&self, slot: usize, is_alive: &mut RwLockWriteGuard<'_, bool>) {
        // SAFETY: the lock is held for writing.
        unsafe { wipe(self.key(slot)) };
        **is_alive = false;
        self.slots[slot].due.store(NEVER, Ordering::Relaxed);
    }

    /// Wipes up to `max` expired keys; returns how many.
    pub(super) fn expire(&self, now: u64, max: usize) -> usize {
        let count = self.slots.len();
        let start = self.scanned_to.load(Ordering::Relaxed) as usize % count;
        let mut wiped = 0;
        for slot in (start..count).chain(0..start) {
            if wiped == max {
                self.scanned_to.store(slot as u64, Ordering::Relaxed);
                break;
            }
            if self.slots[slot].due.load(Ordering::Relaxed) > now {
                continue;
            }
            let mut is_alive = self.slots[slot].write();
            if *is_alive && self.slots[slot].due.load(Ordering::Relaxed) <= now {
                self.end_watched(slot, &mut is_alive);
                wiped += 1;
            }
        }
        wiped
    }

    /// Whether any key can expire.
    pub(super) fn is_any_due(&self) -> bool {
        self.slots.iter().any(|slot| slot.due.load(Ordering::Relaxed) != NEVER)
    }

    /// How many buffers have a key of their own, and how many buffers share a key.
    pub(super) fn used(&self) -> (u64, u64) {
        let free: usize = self.shards.iter().map(|shard| shard.lock().free.len()).sum();
        let own = self.slots.len() - SHARED;
        ((own - free) as u64, lock(&self.shared).users.iter().sum())
    }

    fn home(&self) -> usize {
        this_thread() & (self.shards.len() - 1)
    }
}

impl Drop for KeyTable {
    fn drop(&mut self) {
        if self.pages.are_here() {
            // Only the reservoirs need wiping: each key was wiped when its last lease ended.
            let start = self.pages.at(self.slots.len() * KEY_BYTES);
            let len = self.shards.len() * KEYS_AT_ONCE * KEY_BYTES;
            // SAFETY: the reservoirs are within the pages, and nothing else refers to the table any
            // more.
            unsafe { std::slice::from_raw_parts_mut(start.as_ptr(), len) }.zeroize();
        }
    }
}

impl Slot {
    fn new() -> Self {
        Self { is_alive: RwLock::default(), seals: AtomicU64::new(0), due: AtomicU64::new(NEVER) }
    }

    /// Returns the next nonce. If `is_own`, only the caller accesses the count, since sealing
    /// borrows the lease mutably. This saves 6 ns.
    #[inline]
    fn next(&self, is_own: bool) -> u64 {
        if !is_own {
            return self.seals.fetch_add(1, Ordering::Relaxed);
        }
        let number = self.seals.load(Ordering::Relaxed);
        self.seals.store(number + 1, Ordering::Relaxed);
        number
    }

    fn read(&self) -> RwLockReadGuard<'_, bool> {
        self.is_alive.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, bool> {
        self.is_alive.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Shard {
    fn lock(&self) -> MutexGuard<'_, ShardState> {
        lock(&self.0)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn used_up() -> io::Error {
    io::Error::new(io::ErrorKind::QuotaExceeded, "all slots for keys are in use")
}

/// Wipes a key by words, with 4 stores instead of 32.
///
/// # Safety
/// The key is within a table, and only the caller accesses it.
#[inline]
unsafe fn wipe(key: NonNull<Key>) {
    // SAFETY: the caller ensures it; keys are aligned to their length.
    unsafe { key.cast::<[u64; KEY_BYTES / 8]>().as_mut() }.zeroize();
}

/// Writes random bytes in place.
fn fill_random(place: &mut [u8]) -> io::Result<()> {
    // Use AWS-LC's generator, because the kernel would take 150 ns for each key, ten times as long.
    #[cfg(not(miri))]
    let is_filled = aws_lc_rs::rand::fill(place).is_ok();
    #[cfg(miri)]
    let is_filled = crate::sys::fill_random(place);
    if is_filled { Ok(()) } else { Err(io::Error::other("there are no random bytes")) }
}
