//! The slots of single secrets. Each page has slots of one size, and is never unmapped.
//!
//! The lock comes from the standard library even under loom, since it only guards this data.

use std::ptr::NonNull;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::pages::{PageProtection, SecretError, SecretPages};
use crate::sys::page_bytes;

/// The smallest size of a slot: a 64th of a page. So secrets do not share cache lines, and one word
/// has a bit for each slot of a page.
fn slot_bytes_min() -> usize {
    page_bytes() / u64::BITS as usize
}

static REGIONS: Mutex<Vec<Region>> = Mutex::new(Vec::new());

/// A page with slots, or the pages of a single large slot.
#[derive(Debug)]
struct Region {
    pages: &'static SecretPages,
    slot_bytes: usize,
    /// One bit per slot, set while it is free.
    free: u64,
}

/// Takes a slot of at least `len` bytes, all zero and aligned to 64.
pub(super) fn take(len: usize) -> Result<(NonNull<u8>, &'static SecretPages), SecretError> {
    let slot_bytes = slot_bytes(len);
    let mut regions = lock();
    let fits = |region: &&mut Region| {
        region.slot_bytes == slot_bytes && region.free != 0 && region.pages.are_here()
    };
    if let Some(region) = regions.iter_mut().find(fits) {
        return Ok(region.take());
    }
    let pages = SecretPages::map(slot_bytes.max(page_bytes()), PageProtection::Unlocked)?;
    let slots = (page_bytes() / slot_bytes).max(1);
    let mut region =
        Region { pages: Box::leak(Box::new(pages)), slot_bytes, free: u64::MAX >> (64 - slots) };
    let taken = region.take();
    regions.push(region);
    Ok(taken)
}

/// Returns a wiped slot that came from [`take`] with the same `len`.
pub(super) fn release(slot: NonNull<u8>, len: usize) {
    let mut regions = lock();
    let region =
        regions.iter_mut().find(|region| region.pages.contains(slot) && region.pages.are_here());
    let region = region.expect("a slot is in the region that it was taken from");
    debug_assert_eq!(region.slot_bytes, slot_bytes(len));
    let index = (slot.addr().get() - region.pages.base().addr().get()) / region.slot_bytes;
    debug_assert_eq!(region.free & 1 << index, 0, "a slot is returned only once");
    region.free |= 1 << index;
}

fn slot_bytes(len: usize) -> usize {
    len.max(slot_bytes_min()).next_power_of_two()
}

fn lock() -> MutexGuard<'static, Vec<Region>> {
    REGIONS.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Region {
    fn take(&mut self) -> (NonNull<u8>, &'static SecretPages) {
        let index = self.free.trailing_zeros() as usize;
        self.free &= self.free - 1;
        (self.pages.at(index * self.slot_bytes), self.pages)
    }
}
