//! The allocator itself, called as collections would; these tests run under Miri.
#![allow(unsafe_code, reason = "the allocator is called directly")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::heap::{HeapAccount, HeapTotal, HeapUsage, STEP_BYTES};
use super::*;

const ALLOCATOR: CountingAllocator = CountingAllocator::new();

/// The distance of the checked bytes; under Miri each of them takes long.
const STEP: usize = if cfg!(miri) { 61 } else { 1 };

/// An account with a total of its own.
fn account() -> HeapAccount {
    HeapAccount::open(&Arc::default())
}

/// The bytes that an allocation of `size` counts.
fn counted(size: usize) -> u64 {
    size.max(32) as u64
}

fn layout(size: usize, align: usize) -> Layout {
    Layout::from_size_align(size, align).unwrap()
}

/// An allocation with a pattern in it, which is freed when it is dropped.
struct Piece {
    contents: *mut u8,
    layout: Layout,
}

// SAFETY: only this value accesses the memory.
unsafe impl Send for Piece {}

impl Piece {
    fn new(layout: Layout) -> Self {
        // SAFETY: this allocator supports a size of zero.
        let contents = unsafe { ALLOCATOR.alloc(layout) };
        let piece = Self { contents, layout };
        piece.check_place();
        piece.fill(0);
        piece
    }

    fn zeroed(layout: Layout) -> Self {
        // SAFETY: this allocator supports a size of zero.
        let contents = unsafe { ALLOCATOR.alloc_zeroed(layout) };
        let piece = Self { contents, layout };
        piece.check_place();
        for at in (0..layout.size()).step_by(STEP) {
            // SAFETY: it is within the allocation, and initialised.
            assert_eq!(unsafe { contents.add(at).read() }, 0);
        }
        piece
    }

    fn resize(&mut self, size: usize) {
        let kept = size.min(self.layout.size());
        // SAFETY: the allocation has this layout, and the new size is valid.
        self.contents = unsafe { ALLOCATOR.realloc(self.contents, self.layout, size) };
        self.layout = layout(size, self.layout.align());
        self.check_place();
        self.check_pattern(kept);
        self.fill(kept);
    }

    #[track_caller]
    fn check_place(&self) {
        assert!(!self.contents.is_null());
        assert_eq!(self.contents.addr() % self.layout.align(), 0, "{:?}", self.layout);
    }

    fn fill(&self, from: usize) {
        for at in (from.next_multiple_of(STEP)..self.layout.size()).step_by(STEP) {
            // SAFETY: it is within the allocation.
            unsafe { self.contents.add(at).write(at as u8 ^ 0xa5) };
        }
    }

    #[track_caller]
    fn check_pattern(&self, len: usize) {
        for at in (0..len).step_by(STEP) {
            // SAFETY: it is within the allocation, which has been filled.
            assert_eq!(unsafe { self.contents.add(at).read() }, at as u8 ^ 0xa5);
        }
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        // SAFETY: this allocator created the allocation with this layout.
        unsafe { ALLOCATOR.dealloc(self.contents, self.layout) };
    }
}

const SIZES: [usize; 9] = [0, 1, 8, 15, 16, 17, 100, 4096, 5000];
const ALIGNMENTS: [usize; 6] = [1, 8, 16, 32, 256, 4096];

#[test]
fn any_size_and_alignment_is_allocated_counted_and_freed() {
    let account = account();
    for align in ALIGNMENTS {
        for size in SIZES {
            let layout = layout(size, align);
            let (piece, zeroed) = account.count(|| (Piece::new(layout), Piece::zeroed(layout)));
            assert_eq!(account.usage().bytes, 2 * counted(size));
            piece.check_pattern(size);
            drop((piece, zeroed));
            assert_eq!(account.usage().bytes, 0);
        }
    }
    assert_eq!(account.usage().peak_bytes, 10_000);
}

#[test]
fn a_resize_outside_of_tasks_keeps_contents_alignment_and_the_account_of_a_large_block() {
    let (account, step) = (account(), STEP_BYTES as usize);
    for align in ALIGNMENTS {
        let mut piece = account.count(|| Piece::new(layout(10, align)));
        for size in SIZES.into_iter().chain(SIZES.into_iter().rev()) {
            piece.resize(size);
            assert_eq!(account.usage().bytes, 0);
        }
    }
    let mut piece = account.count(|| Piece::new(layout(step, 8)));
    for size in [step + 1, 10] {
        piece.resize(size);
        assert_eq!(account.usage().bytes, counted(size));
    }
    drop(piece);
    assert_eq!((account.usage().bytes, account.usage().peak_bytes), (0, STEP_BYTES + 1));
}

#[test]
fn impossible_sizes_are_refused_and_not_counted() {
    let account = account();
    account.count(|| {
        let largest = isize::MAX as usize;
        for (size, align) in [(largest, 1), (largest - 15, 16), (largest - 4095, 4096)] {
            // SAFETY: the layout has a size.
            assert!(unsafe { ALLOCATOR.alloc(layout(size, align)) }.is_null());
            // SAFETY: the layout has a size.
            assert!(unsafe { ALLOCATOR.alloc_zeroed(layout(size, align)) }.is_null());
        }
        assert_eq!(account.usage().bytes, 0);
        let piece = Piece::new(layout(64, 8));
        // SAFETY: the allocation has this layout; a failure leaves it unchanged.
        let refused = unsafe { ALLOCATOR.realloc(piece.contents, piece.layout, largest - 7) };
        assert!(refused.is_null());
        piece.check_pattern(64);
        assert_eq!(account.usage().bytes, 64);
    });
}

/// Provides memory for a few allocations, and then none.
struct Scarce(AtomicUsize);

impl Scarce {
    /// The size up to which a block can grow.
    const BLOCK_BYTES_MAX: usize = 50_000;

    fn has_one_more(&self) -> bool {
        self.0.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)).is_ok()
    }
}

// SAFETY: it forwards to the system's allocator, or returns null.
unsafe impl GlobalAlloc for Scarce {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if !self.has_one_more() {
            return std::ptr::null_mut();
        }
        // SAFETY: the caller ensures it.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, contents: *mut u8, layout: Layout) {
        // SAFETY: the caller ensures it.
        unsafe { System.dealloc(contents, layout) };
    }

    unsafe fn realloc(&self, contents: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        if new_size > Self::BLOCK_BYTES_MAX {
            return std::ptr::null_mut();
        }
        // SAFETY: the caller ensures it.
        unsafe { System.realloc(contents, layout, new_size) }
    }
}

#[test]
fn failures_of_the_inner_allocator_are_not_counted() {
    let account = account();
    account.count(|| {
        let scarce = CountingAllocator::over(Scarce(AtomicUsize::new(1)));
        let small = layout(24, 8);
        // SAFETY: the layout has a size.
        let contents = unsafe { scarce.alloc(small) };
        assert!(!contents.is_null());
        // SAFETY: the layout has a size.
        assert!(unsafe { scarce.alloc(small) }.is_null());
        // SAFETY: the layout has a size.
        assert!(unsafe { scarce.alloc_zeroed(small) }.is_null());
        // SAFETY: the memory has this layout; a failure leaves it unchanged.
        assert!(unsafe { scarce.realloc(contents, small, Scarce::BLOCK_BYTES_MAX) }.is_null());
        assert_eq!(account.usage().bytes, counted(24));
        // SAFETY: the memory still has this layout.
        unsafe { scarce.dealloc(contents, small) };
        assert_eq!(account.usage().bytes, 0);
    });
}

#[test]
fn a_growing_block_is_left_to_the_inner_allocator_even_while_memory_is_short() {
    // A copy of our own would need a second allocation.
    let scarce = CountingAllocator::over(Scarce(AtomicUsize::new(1)));
    let (old, new) = (layout(20_000, 8), layout(40_000, 8));
    pages::IS_EAGER.store(true, Ordering::Relaxed);
    // SAFETY: the layout has a size.
    let contents = unsafe { scarce.alloc(old) };
    // SAFETY: the memory has this layout, and the new size is valid.
    let grown = unsafe { scarce.realloc(contents, old, new.size()) };
    pages::IS_EAGER.store(false, Ordering::Relaxed);
    assert!(!grown.is_null());
    // SAFETY: the memory has this layout now.
    unsafe { scarce.dealloc(grown, new) };
}

#[test]
fn the_memory_of_a_task_counts_until_any_thread_frees_it() {
    let total = Arc::new(HeapTotal::default());
    let account = HeapAccount::open(&total);
    let mut pieces = account.count(|| {
        drop(Piece::new(layout(5000, 8)));
        Vec::from_iter((0..3).map(|_| Piece::new(layout(100, 1))))
    });
    assert_eq!(
        account.usage(),
        HeapUsage { bytes: 300, peak_bytes: 5000, stage_peak_bytes: 5000, consumed_bytes: 0 }
    );
    drop(account);
    // Its slot must not go to another task meanwhile.
    let other_total = std::sync::Arc::default();
    let other = HeapAccount::open(&other_total);
    pieces[0].resize(150);
    assert_eq!(total.bytes(), 200);
    other.count(|| pieces[1].resize(1000));
    assert_eq!((total.bytes(), other_total.bytes(), total.accounts()), (100, 1000, 1));
    // The thread reports so few bytes only when it ends.
    std::thread::spawn(move || drop(pieces)).join().unwrap();
    assert_eq!((total.bytes(), other_total.bytes(), total.accounts()), (0, 0, 0));
}

#[test]
fn the_outer_task_comes_back_after_a_panic() {
    let total = Arc::new(HeapTotal::default());
    let outer = HeapAccount::open(&total);
    let inner = HeapAccount::open(&total);
    let _pieces = outer.count(|| {
        assert!(std::panic::catch_unwind(|| inner.count(|| panic!("within both"))).is_err());
        [Piece::new(layout(300, 1)), heap::uncounted(|| Piece::new(layout(4000, 1)))]
    });
    assert_eq!((outer.usage().bytes, inner.usage().bytes), (300, 0));
}

#[test]
fn tasks_that_pass_memory_to_each_other_leave_nothing_behind() {
    const STEPS: usize = if cfg!(miri) { 8 } else { 2000 };
    let total = Arc::new(HeapTotal::default());
    let passed = std::sync::Mutex::new(None::<Piece>);
    std::thread::scope(|threads| {
        let pass = || {
            for step in 0..STEPS {
                let account = HeapAccount::open(&total);
                let mut piece = account.count(|| Piece::new(layout(1 + step % 50, 1)));
                account.cover(10);
                if let Some(earlier) = passed.lock().unwrap().as_mut() {
                    std::mem::swap(earlier, &mut piece);
                }
                match step % 3 {
                    0 => account.count(|| piece.resize(70)),
                    1 => piece.resize(90),
                    _ => drop(passed.lock().unwrap().replace(Piece::new(layout(1, 1)))),
                }
            }
        };
        // Unlike the end of the scope, a join waits for the destructors of thread-locals.
        for thread in [(); 3].map(|()| threads.spawn(pass)) {
            thread.join().unwrap();
        }
    });
    drop(passed);
    assert_eq!((total.bytes(), total.accounts()), (0, 0));
}
