//! A task on credit, also under Miri, which checks that it is freed exactly once.

use std::sync::Arc;

use crate::engine::fixture::{shared, submit};

#[test]
fn a_task_that_a_driver_has_started_on_credit_can_be_cancelled_before_its_poll() {
    let shared = shared(1, 64);
    let held = Arc::new(());
    // The first submission reserves the IDs for the inbox.
    let first = submit(&shared, async {});
    shared.poll_here(crate::engine::fixture::start(&shared).unwrap(), 0);
    shared.draw(super::Credits::own_shard());
    let handles = [(); 2].map(|()| submit(&shared, std::future::ready(Arc::clone(&held))));
    let mut starts = Vec::new();
    assert!(shared.start_on_credit(0, 2, &mut starts));
    let tokens = Vec::from_iter(starts.iter().filter_map(|start| shared.begin(start, 0)));
    assert!(shared.cancel(handles[0].task().id()));
    tokens.into_iter().for_each(|token| shared.poll_here(token, 0));
    drop((first, handles));
    let (tally, live) = shared.tally();
    assert_eq!((tally.finished, tally.aborted, live, Arc::strong_count(&held)), (2, 1, 0, 1));
}
