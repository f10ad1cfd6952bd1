//! Work in place on real threads. This also runs under Miri, which checks that each cell is freed
//! exactly once.

use std::task::{Context, Poll, Waker};

use super::Guard;
use crate::api::task::Task;
use crate::engine::fixture::{shared, site, start};

const ROUNDS: u64 = if cfg!(miri) { 6 } else { 2000 };

#[test]
fn work_ends_once_whether_it_stays_on_credit_is_adopted_or_is_dropped() {
    let shared = shared(1, 64);
    let serve = || {
        let cx = &mut Context::from_waker(Waker::noop());
        for round in 0..ROUNDS {
            let mut guard = Guard::new(Task::of_options(), site(&shared)).unwrap();
            // A recall can come between the draw and the start, which sends the work to the queue.
            while guard.poll_start(cx).is_pending() {
                std::thread::yield_now();
            }
            assert!(guard.poll(cx, |_| Poll::<()>::Pending).is_pending());
            if round % 2 == 0 {
                assert_eq!(guard.poll(cx, |_| Poll::Ready(7)), Poll::Ready(Ok(7)));
                assert_eq!(guard.finish(Ok(false)), Ok(()));
            }
        }
    };
    std::thread::scope(|threads| {
        let servers = [(); 2].map(|()| threads.spawn(serve));
        while !servers.iter().all(|server| server.is_finished()) {
            drop(shared.state());
            start(&shared).into_iter().for_each(|token| shared.poll_here(token, 0));
            std::thread::yield_now();
        }
    });
    let (tally, live) = shared.tally();
    assert_eq!((tally.finished, tally.aborted, live), (ROUNDS, ROUNDS, 0));
}
