//! The allocator itself, called as collections would; these tests run under Miri.
#![allow(unsafe_code, reason = "the allocator is called directly")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use super::heap::{HeapAccount, HeapTotal, HeapUsage};
use super::*;

const ALLOCATOR: CountingAllocator = CountingAllocator::new();

/// The distance of the checked bytes; under Miri each of them takes long.
const STEP: usize = if cfg!(miri) { 61 } else { 1 };

/// Compares the numbers of an account.
#[track_caller]
fn check(account: &AllocationAccount, bytes: u64, peak_bytes: u64, allocations: u64) {
    let said = (account.bytes(), account.peak_bytes(), account.allocations());
    assert_eq!(said, (bytes, peak_bytes, allocations), "{account:?}");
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
    static ACCOUNT: AllocationAccount = AllocationAccount::new("any");
    let _scope = ACCOUNT.enter();
    for align in ALIGNMENTS {
        for size in SIZES {
            let before = ACCOUNT.allocations();
            let piece = Piece::new(layout(size, align));
            let zeroed = Piece::zeroed(layout(size, align));
            assert_eq!(ACCOUNT.bytes(), 2 * size as u64);
            assert_eq!(ACCOUNT.allocations(), before + 2);
            piece.check_pattern(size);
            drop((piece, zeroed));
            assert_eq!(ACCOUNT.bytes(), 0);
        }
    }
    check(&ACCOUNT, 0, 10_000, (2 * SIZES.len() * ALIGNMENTS.len()) as u64);
}

#[test]
fn a_resize_keeps_contents_alignment_and_account() {
    static FIRST: AllocationAccount = AllocationAccount::new("first");
    static SECOND: AllocationAccount = AllocationAccount::new("second");
    for align in ALIGNMENTS {
        let first = FIRST.enter();
        let mut piece = Piece::new(layout(10, align));
        let _second = SECOND.enter();
        for size in SIZES.into_iter().chain(SIZES.into_iter().rev()) {
            piece.resize(size);
            assert_eq!(FIRST.bytes(), size as u64);
        }
        drop(piece);
        drop(_second);
        drop(first);
    }
    check(&FIRST, 0, 5000, ALIGNMENTS.len() as u64);
    check(&SECOND, 0, 0, 0);
}

#[test]
fn scopes_nest_and_end_with_a_panic_too() {
    static OUTER: AllocationAccount = AllocationAccount::new("outer");
    static INNER: AllocationAccount = AllocationAccount::new("inner");
    let uncounted = Piece::new(layout(1, 1));
    let outer = OUTER.enter();
    let first = Piece::new(layout(10, 1));
    let panicked = std::panic::catch_unwind(|| {
        let _inner = INNER.enter();
        let _kept_by_nobody = Piece::new(layout(100, 1));
        let _again = OUTER.enter();
        panic!("in both scopes");
    });
    assert!(panicked.is_err());
    let second = Piece::new(layout(20, 1));
    drop(outer);
    let third = Piece::new(layout(40, 1));
    check(&OUTER, 30, 30, 2);
    check(&INNER, 0, 100, 1);
    drop((uncounted, first, second, third));
    check(&OUTER, 0, 30, 2);
}

#[test]
fn frees_and_resizes_on_other_threads_count_for_the_allocating_account() {
    static MINE: AllocationAccount = AllocationAccount::new("mine");
    static THEIRS: AllocationAccount = AllocationAccount::new("theirs");
    let scope = MINE.enter();
    let mut pieces: Vec<Piece> = (0..20).map(|_| Piece::new(layout(300, 8))).collect();
    drop(scope);
    check(&MINE, 6000, 6000, 20);
    std::thread::scope(|threads| {
        // More threads than there are shards.
        for mut piece in pieces.drain(..) {
            threads.spawn(move || {
                let _scope = THEIRS.enter();
                piece.resize(9000);
                piece.check_pattern(300);
            });
        }
    });
    assert_eq!((MINE.bytes(), MINE.allocations()), (0, 20));
    assert!((9000..=20 * 9000).contains(&MINE.peak_bytes()), "{MINE:?}");
    check(&THEIRS, 0, 0, 0);
}

#[test]
fn impossible_sizes_are_refused_and_not_counted() {
    static ACCOUNT: AllocationAccount = AllocationAccount::new("too much");
    let _scope = ACCOUNT.enter();
    let largest = isize::MAX as usize;
    for (size, align) in [(largest, 1), (largest - 15, 16), (largest - 4095, 4096)] {
        // SAFETY: the layout has a size.
        assert!(unsafe { ALLOCATOR.alloc(layout(size, align)) }.is_null());
        // SAFETY: the layout has a size.
        assert!(unsafe { ALLOCATOR.alloc_zeroed(layout(size, align)) }.is_null());
    }
    check(&ACCOUNT, 0, 0, 0);
    let piece = Piece::new(layout(64, 8));
    // SAFETY: the allocation has this layout; a failure leaves it unchanged.
    let refused = unsafe { ALLOCATOR.realloc(piece.contents, piece.layout, largest - 7) };
    assert!(refused.is_null());
    piece.check_pattern(64);
    check(&ACCOUNT, 64, 64, 1);
}

/// Provides memory for a few allocations, and then none.
struct Scarce(AtomicUsize);

impl Scarce {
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
}

#[test]
fn failures_of_the_inner_allocator_are_not_counted() {
    static ACCOUNT: AllocationAccount = AllocationAccount::new("scarce");
    let scarce = CountingAllocator::over(Scarce(AtomicUsize::new(1)));
    let _scope = ACCOUNT.enter();
    let small = layout(24, 8);
    // SAFETY: the layout has a size.
    let contents = unsafe { scarce.alloc(small) };
    assert!(!contents.is_null());
    // SAFETY: the layout has a size.
    assert!(unsafe { scarce.alloc(small) }.is_null());
    // SAFETY: the layout has a size.
    assert!(unsafe { scarce.alloc_zeroed(small) }.is_null());
    // SAFETY: the memory has this layout; a failure leaves it unchanged.
    assert!(unsafe { scarce.realloc(contents, small, 5000) }.is_null());
    check(&ACCOUNT, 24, 24, 1);
    // SAFETY: the memory still has this layout.
    unsafe { scarce.dealloc(contents, small) };
    check(&ACCOUNT, 0, 24, 1);
}

#[test]
fn a_block_that_moves_without_its_pages_keeps_its_contents() {
    let (old, new) = (layout(20_000, 8), layout(40_000, 8));
    // SAFETY: `System` is the allocator below, each block is used within its layout, and only the
    // moved one is freed.
    unsafe {
        let memory = System.alloc(old);
        memory.write_bytes(7, old.size());
        let moved = ALLOCATOR.move_and_discard(memory, old, new);
        assert_eq!(std::slice::from_raw_parts(moved, old.size()), vec![7; old.size()]);
        System.dealloc(moved, new);
    }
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
    assert_eq!(total.bytes(), 350);
    other.count(|| pieces[1].resize(1000));
    assert_eq!((total.bytes(), other_total.bytes(), total.accounts()), (250, 1000, 1));
    // The thread reports so few bytes only when it ends.
    std::thread::spawn(move || drop(pieces)).join().unwrap();
    assert_eq!((total.bytes(), other_total.bytes(), total.accounts()), (0, 0, 0));
}

#[test]
fn a_static_account_within_a_task_takes_the_memory_and_the_task_comes_back_after_a_panic() {
    static ACCOUNT: AllocationAccount = AllocationAccount::new("within");
    let total = Arc::new(HeapTotal::default());
    let outer = HeapAccount::open(&total);
    let inner = HeapAccount::open(&total);
    let _pieces = outer.count(|| {
        let scope = ACCOUNT.enter();
        let mut first = Piece::new(layout(10, 1));
        drop(scope);
        first.resize(20);
        assert!(std::panic::catch_unwind(|| inner.count(|| panic!("within both"))).is_err());
        [first, Piece::new(layout(300, 1)), heap::uncounted(|| Piece::new(layout(4000, 1)))]
    });
    assert_eq!((ACCOUNT.bytes(), outer.usage().bytes, inner.usage().bytes), (20, 300, 0));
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
