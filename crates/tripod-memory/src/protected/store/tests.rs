//! A store with real threads, small enough for Miri, which checks each access to its memory.

use std::thread;

use super::*;

fn place(lane: usize) -> BlockPosition {
    BlockPosition { stripe: 0, lane }
}

#[test]
fn a_writer_readers_and_the_scrubber_share_a_stripe() {
    let store = Store::new(Shape { data: 2, parity: 2 }, 1, 7, false).unwrap();
    let [mut written, mut read] = [0, 1].map(|lane| Slot::new(place(lane)));
    store.commit(&mut read, &[5; BLOCK_BYTES]);
    for byte in 1..=if cfg!(miri) { 1 } else { 3 } {
        // SAFETY: no other thread accesses the store.
        unsafe { *store.pages.block(0, 1).cast::<u8>().as_mut() ^= 4 };
        thread::scope(|scope| {
            scope.spawn(|| store.commit(&mut written, &[byte; BLOCK_BYTES]));
            for _ in 0..2 {
                scope.spawn(|| {
                    let bytes = store.read(&read).map(|bytes| *bytes);
                    let bytes = bytes.unwrap_or_else(|| store.repair(0).0.blocks[1]);
                    assert!(bytes == [5; BLOCK_BYTES]);
                });
            }
            store.repair(0);
        });
        // A block that could not be repaired while it was read is repaired now.
        store.repair(0);
        let (stripe, outcome) = store.repair(0);
        assert_eq!(outcome, RepairOutcome::default());
        assert!(stripe.blocks[..2] == [[byte; BLOCK_BYTES], [5; BLOCK_BYTES]]);
    }
}
