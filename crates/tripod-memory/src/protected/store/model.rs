//! A store under loom: a reader, a writer and the scrubber at the same stripe.
//!
//! `xtask/loom` says how to run it; it needs the feature `protected`. The bytes are in real memory,
//! which loom does not track, so the store reports each access to loom. `claims.toml` lists bugs
//! that the models must detect.

use loom::sync::Arc;
use loom::thread;

use super::*;

const OLD: Block = [1; BLOCK_BYTES];
const NEW: Block = [2; BLOCK_BYTES];
const HOME: BlockPosition = BlockPosition { stripe: 0, lane: 0 };

/// Creates a store with one stripe of two data blocks and P. The first block holds [`OLD`], and its
/// slot is returned too.
fn store() -> (Arc<Store>, Slot) {
    let store = Store::new(Shape { data: 2, parity: 1 }, 1, 7, false).unwrap();
    let mut slot = Slot::new(HOME);
    store.commit(&mut slot, &OLD);
    (Arc::new(store), slot)
}

/// Flips a bit of a block without using the store.
fn damage(store: &Store, place: BlockPosition) {
    // SAFETY: loom runs one thread at a time, and no reference to the block is held across its
    // steps here.
    let byte = unsafe { store.pages.block(place.stripe, place.lane).cast::<u8>().as_mut() };
    *byte ^= 4;
}

/// Checks that both blocks and P are correct and match.
#[track_caller]
fn check(store: &Store, first: &Block) {
    let (stripe, outcome) = store.repair(0);
    assert_eq!(outcome, RepairOutcome::default(), "somebody left damage");
    assert!(stripe.blocks[0] == *first, "the commit was undone");
    assert!(stripe.blocks[2].iter().zip(first).all(|(sum, byte)| sum == byte), "parity is stale");
}

#[test]
fn the_scrubber_never_undoes_a_commit() {
    loom::model(|| {
        let (store, mut slot) = store();
        damage(&store, HOME);
        let scrubber = thread::spawn({
            let store = Arc::clone(&store);
            move || drop(store.repair(0))
        });
        store.commit(&mut slot, &NEW);
        scrubber.join().unwrap();
        check(&store, &NEW);
    });
}

#[test]
fn a_reader_never_sees_a_change() {
    loom::model(|| {
        let (store, slot) = store();
        let scrubber = thread::spawn({
            let store = Arc::clone(&store);
            move || drop(store.repair(0))
        });
        let bytes = store.read(&slot).unwrap();
        // Damage the block only after the read has checked it, so that the scrubber has something
        // to repair while it is being read.
        damage(&store, HOME);
        let seen = *bytes;
        thread::yield_now();
        assert!(*bytes == seen, "it was changed while it was read");
        drop(bytes);
        scrubber.join().unwrap();
        store.repair(0);
        check(&store, &OLD);
    });
}

#[test]
fn a_reader_that_finds_damage_gets_the_right_bytes() {
    loom::model(|| {
        let (store, slot) = store();
        damage(&store, HOME);
        let scrubber = thread::spawn({
            let store = Arc::clone(&store);
            move || drop(store.repair(0))
        });
        let read = store.read(&slot).map(|bytes| *bytes);
        assert!(read.unwrap_or_else(|| store.repair(0).0.blocks[0]) == OLD);
        scrubber.join().unwrap();
        check(&store, &OLD);
    });
}

#[test]
fn two_commits_to_a_stripe_both_count_in_parity() {
    loom::model(|| {
        let (store, mut slot) = store();
        let other = thread::spawn({
            let store = Arc::clone(&store);
            move || store.commit(&mut Slot::new(BlockPosition { lane: 1, ..HOME }), &OLD)
        });
        store.commit(&mut slot, &NEW);
        other.join().unwrap();
        let (stripe, outcome) = store.repair(0);
        assert_eq!(outcome, RepairOutcome::default());
        assert!(stripe.blocks[2].iter().all(|&sum| sum == 1 ^ 2));
    });
}
