//! Threads without a runtime wait for reservations.

use std::assert_matches;
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use tripod_memory::{MemoryManager, ReserveError};
use tripod_testing::wait_until;

use crate::collected_by_hand;

#[test]
fn threads_are_served_in_their_order() {
    let memory = &collected_by_hand(1000);
    let held = memory.root().reserve_blocking(1000).unwrap();
    let (serve, served) = &channel();
    thread::scope(|scope| {
        for number in 0..3 {
            scope.spawn(move || {
                let _reservation = memory.reserve_blocking(600).unwrap();
                serve.send(number).unwrap();
            });
            wait_until(|| memory.stats().waiting > number);
        }
        drop(held);
    });
    assert_eq!(Vec::from_iter(served.try_iter()), [0, 1, 2]);
}

#[test]
#[cfg_attr(miri, ignore = "Miri gets no thread for this")]
fn a_wait_that_cannot_end_fails() {
    for collects in [false, true] {
        let builder = MemoryManager::builder().budget_bytes(1000).background_collection(collects);
        let memory = builder.stall_timeout(Duration::from_millis(1)).build().unwrap();
        let _held = memory.reserve_blocking(600).unwrap();
        assert_matches!(memory.reserve_blocking(600), Err(ReserveError::Stalled { .. }));
        assert_matches!(memory.reserve_blocking(1001), Err(ReserveError::Unsatisfiable { .. }));
    }
}
