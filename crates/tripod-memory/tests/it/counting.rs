//! The heap of tasks, with the counting allocator as the global one of this program.
//!
//! The other tests of this binary use it too, without an account, and so test it with more code.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;

use tripod_memory::CountingAllocator;
use tripod_memory::heap::HeapAccount;

use crate::refused_heap::Stingy;

#[global_allocator]
static ALLOCATOR: CountingAllocator<Stingy> = CountingAllocator::over(Stingy);

/// Requires the alignment of a page.
#[repr(align(4096))]
struct Page([u8; 4096]);

#[test]
fn collections_count_to_the_account_they_were_filled_under() {
    let account = HeapAccount::open(&Arc::default());
    let words = account.count(|| Vec::<u64>::with_capacity(1000));
    assert_eq!(account.usage().bytes, 8000);
    let map: HashMap<u32, String> =
        account.count(|| (0..100).map(|key| (key, key.to_string())).collect());
    let page = account.count(|| Box::new(Page([7; 4096])));
    assert!(std::ptr::from_ref(&*page).addr().is_multiple_of(4096));
    let elsewhere = vec![0_u8; 1 << 20];
    assert!((8000 + 4096..1 << 20).contains(&account.usage().bytes), "{:?}", account.usage());
    assert_eq!((page.0[4095], map[&42].as_str()), (7, "42"));
    drop((words, map, page, elsewhere));
    assert_eq!(account.usage().bytes, 0);
}

#[test]
fn a_thread_may_free_while_it_ends() {
    thread_local! {
        static KEPT: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
    }
    let account = HeapAccount::open(&Arc::default());
    let of_thread = account.clone();
    let thread = std::thread::spawn(move || {
        KEPT.with_borrow_mut(|kept| {
            of_thread.count(|| kept.extend((0..1000).map(|number| number.to_string())));
        });
    });
    thread.join().unwrap();
    assert!(account.usage().peak_bytes >= 24_000);
    assert_eq!(account.usage().bytes, 0);
}

#[test]
fn allocations_that_the_compiler_could_remove_are_counted() {
    // With link-time optimisation, all of this is inlined into one function.
    let account = HeapAccount::open(&Arc::default());
    account.count(|| {
        let address = std::ptr::from_ref(&*Box::new(0_u8)).addr();
        assert_ne!(std::hint::black_box(address), 0);
        let mut bytes = Vec::<u8>::with_capacity(100);
        bytes.reserve_exact(200);
        assert_eq!(account.usage().bytes, 200);
        drop(bytes);
        assert_eq!(account.usage().bytes, 0);
    });
}
