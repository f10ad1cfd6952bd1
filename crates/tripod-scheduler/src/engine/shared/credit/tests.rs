//! Tasks on credit on real threads. These tests also run under Miri, which checks that each task is
//! freed exactly once.

use std::sync::Arc;

use crate::engine::cell::NewTask;
use crate::engine::fixture::{shared, submit};

const ROUNDS: usize = if cfg!(miri) { 6 } else { 2000 };

#[test]
fn tasks_on_credit_are_freed_once_whether_they_end_there_or_are_adopted() {
    let shared = shared(1, 64);
    let held = Arc::new(());
    let task = || {
        let held = Arc::clone(&held);
        async move { held }
    };
    let serve = || {
        for _ in 0..ROUNDS {
            // A recall can come between the draw and the start.
            let (handle, start) = std::iter::repeat_with(|| NewTask::new(task()))
                .find_map(|task| shared.start_in_place(0, task).ok())
                .unwrap();
            shared.begin(&start, 0).into_iter().for_each(|token| shared.poll_here(token, 0));
            drop(handle);
        }
    };
    std::thread::scope(|threads| {
        let servers = [(); 2].map(|()| threads.spawn(serve));
        while !servers.iter().all(|server| server.is_finished()) {
            drop(shared.state());
            std::thread::yield_now();
        }
    });
    assert_eq!((shared.tally().0.finished, Arc::strong_count(&held)), (2 * ROUNDS as u64, 1));
}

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
