//! The memory of cells: blocks that are reused.
//!
//! A task is often allocated on one thread and freed on another, which is slow with general
//! allocators. So each thread keeps some free blocks of each size, and threads exchange them in
//! batches. Blocks come from the global allocator. Most blocks are returned to the allocator when a
//! scheduler is idle.

use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
use std::cell::RefCell;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::queue::prefetch::prefetch;

/// Block sizes are multiples of this, a cache line.
const STEP_BYTES: usize = 64;
/// The number of size classes. Larger cells are allocated directly, and their memory is not reused.
const CLASSES: usize = 16;
/// How many blocks threads exchange at a time.
const BATCH: usize = 32;
/// How many batches of each size an idle scheduler keeps. It returns the other batches to the
/// allocator.
const BATCHES_KEPT: usize = 8;

/// How many blocks ahead the processor prefetches.
const AHEAD: usize = 3;

/// A free block of memory.
struct Block(NonNull<u8>);

// SAFETY: it is plain memory with one owner.
unsafe impl Send for Block {}

type Batch = Vec<Block>;

/// The free blocks of all threads, by size.
static DEPOT: [Mutex<Vec<Batch>>; CLASSES] = [const { Mutex::new(Vec::new()) }; CLASSES];
/// The number of batches in `DEPOT`, over all sizes.
static BATCHES: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static BLOCKS: Own = const { Own([const { RefCell::new(Vec::new()) }; CLASSES]) };
}

/// The free blocks of one thread, by size.
struct Own([RefCell<Batch>; CLASSES]);

impl Drop for Own {
    fn drop(&mut self) {
        for (class, blocks) in self.0.iter().enumerate() {
            blocks.take().into_iter().for_each(|block| free_block(class, block));
        }
    }
}

// Locks a list of the depot. The mutex is not loom's, because loom cannot model state that outlives
// a model.
fn lock(batches: &Mutex<Vec<Batch>>) -> MutexGuard<'_, Vec<Batch>> {
    batches.lock().unwrap_or_else(PoisonError::into_inner)
}

fn class_of(layout: Layout) -> Option<usize> {
    let class = layout.size().div_ceil(STEP_BYTES);
    (class < CLASSES && layout.align() <= align_of::<u128>()).then_some(class)
}

fn block_layout(class: usize) -> Layout {
    let layout = Layout::from_size_align(class * STEP_BYTES, align_of::<u128>());
    layout.expect("blocks are small, and aligned at a power of two")
}

/// Creates a cell in a block. `make` is called only once the block is known, which saves a copy of
/// the cell.
#[inline]
pub(super) fn store<C>(make: impl FnOnce() -> C) -> NonNull<C> {
    let layout = Layout::new::<C>();
    let Some(class) = class_of(layout) else { return NonNull::from(Box::leak(Box::new(make()))) };
    // While a thread ends it has no thread-locals, so blocks come from the allocator.
    let own = BLOCKS.try_with(|own| take(&mut own.0[class].borrow_mut())).ok().flatten();
    let place = own.unwrap_or_else(|| fetch(class)).0.cast::<C>();
    // SAFETY: the block is free, and has the size and alignment of its class, which `C` fits.
    unsafe { place.write(make()) };
    place
}

#[inline]
fn take(own: &mut Batch) -> Option<Block> {
    let block = own.pop();
    // Prefetch a block that is needed soon, since usually another processor has used it last.
    if let Some(soon) = own.len().checked_sub(AHEAD).and_then(|place| own.get(place)) {
        prefetch(soon.0.as_ptr());
    }
    block
}

/// Drops a cell, and keeps its memory for the next cell.
///
/// # Safety
/// `cell` must come from [`store`], and nothing may use it any more.
#[inline]
pub(super) unsafe fn discard<C>(cell: NonNull<C>) {
    let Some(class) = class_of(Layout::new::<C>()) else {
        // SAFETY: `store` has created it as a box, and the caller owns it.
        return drop(unsafe { Box::from_raw(cell.as_ptr()) });
    };
    /// Keeps the block even if a destructor panics.
    struct Keep(usize, NonNull<u8>);
    impl Drop for Keep {
        fn drop(&mut self) {
            keep(self.0, Block(self.1));
        }
    }
    let _keep = Keep(class, cell.cast());
    // SAFETY: the cell is valid, and dropped only here.
    unsafe { cell.drop_in_place() };
}

#[inline]
fn keep(class: usize, block: Block) {
    let mut block = Some(block);
    let is_kept = BLOCKS.try_with(|own| {
        let mut own = own.0[class].borrow_mut();
        own.extend(block.take());
        if own.len() >= 2 * BATCH {
            move_batch_to_depot(class, &mut own);
        }
    });
    if let (Err(_), Some(block)) = (is_kept, block) {
        free_block(class, block);
    }
}

/// Gets blocks from other threads, or one from the allocator.
#[cold]
fn fetch(class: usize) -> Block {
    let batch = lock(&DEPOT[class]).pop();
    if let Some(mut batch) = batch {
        BATCHES.fetch_sub(1, Ordering::Relaxed);
        let first = batch.pop();
        // Append the rest of the batch to this thread's list, which keeps the list's existing
        // allocation.
        let rest = BLOCKS.try_with(|own| own.0[class].borrow_mut().append(&mut batch));
        if rest.is_err() {
            batch.into_iter().for_each(|block| free_block(class, block));
        }
        if let Some(block) = first {
            return block;
        }
    }
    let layout = block_layout(class);
    // SAFETY: the layout has a size.
    let block = NonNull::new(unsafe { alloc(layout) });
    Block(block.unwrap_or_else(|| handle_alloc_error(layout)))
}

/// Moves one batch of a thread's blocks to the depot that all threads share.
#[cold]
fn move_batch_to_depot(class: usize, own: &mut Batch) {
    let batch = own.split_off(own.len() - BATCH);
    lock(&DEPOT[class]).push(batch);
    BATCHES.fetch_add(1, Ordering::Relaxed);
}

fn free_block(class: usize, block: Block) {
    // SAFETY: the block was allocated with this layout, and is not used any more.
    unsafe { dealloc(block.0.as_ptr(), block_layout(class)) };
}

/// Frees one batch of unused blocks. Returns false if there was nothing to free.
pub(crate) fn tidy_up() -> bool {
    if BATCHES.load(Ordering::Relaxed) <= BATCHES_KEPT {
        return false;
    }
    let surplus = DEPOT.iter().enumerate().find_map(|(class, batches)| {
        let mut batches = lock(batches);
        (batches.len() > BATCHES_KEPT).then(|| (class, batches.pop()))
    });
    let Some((class, Some(batch))) = surplus else { return false };
    BATCHES.fetch_sub(1, Ordering::Relaxed);
    batch.into_iter().for_each(|block| free_block(class, block));
    true
}
