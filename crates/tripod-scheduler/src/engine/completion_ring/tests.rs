use super::*;
use crate::engine::cell::PollOutcome;
use crate::engine::fixture::{shared, start, submit};

#[test]
fn a_full_ring_is_reused_from_its_first_slot() {
    let shared = shared(1, BATCH_MAX as u32);
    let completed = CompletionRing::default();
    let mut times = Vec::new();
    for round in 1..=3 {
        // Fewer than there are slots, so that each round begins at a different slot.
        for each in 0..BATCH_MAX as u64 - round {
            drop(submit(&shared, async {}));
            let PollOutcome::Ended(ended, _) = start(&shared).unwrap().run(|_, _| {}) else {
                panic!("it ends at once")
            };
            assert!(!completed.is_full());
            completed.put(ended, round * 100 + each);
        }
        completed.take_all(|ended, at| {
            shared.finalize_one(ended, 0);
            times.push(at);
        });
        assert!(completed.is_empty());
    }
    assert_eq!(times.len(), 3 * BATCH_MAX - 6);
    assert!(times.is_sorted());
}
