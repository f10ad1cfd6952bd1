//! Loom models of tasks that start and end on credit while another thread recalls it; see
//! [`crate::engine::model`].

use std::future::pending;
use std::sync::Arc;

use crate::engine::cell::Token;
use crate::engine::fixture::{shared, start, start_in_place, submit};
use crate::engine::model::{check, result, spawn};
use crate::engine::shared::SchedulerCore;
use crate::queue::drain::Drain;
use crate::reports::error::TaskError;

/// A scheduler of which the one shard has drawn half of the permits.
fn with_credit(permits: u32) -> Arc<SchedulerCore> {
    let shared = shared(1, permits);
    shared.draw(0);
    shared
}

/// Starts one task as a driver does.
fn drive(shared: &SchedulerCore) -> Option<Token> {
    let mut starts = Vec::new();
    match shared.start_on_credit(0, 1, &mut starts) {
        true => shared.begin(&starts[0], 0),
        false => start(shared),
    }
}

/// Fails if a recall loses the permit of a running task.
#[test]
fn all_permits_are_used_and_no_more_while_a_request_races_with_the_queue() {
    check(3, || {
        let shared = with_credit(2);
        let server = {
            let shared = Arc::clone(&shared);
            spawn(move || start_in_place(&shared))
        };
        let _handles = [(); 2].map(|()| submit(&shared, pending::<()>()));
        shared.change_without_recall(|_, _| {});
        let request = server.join().unwrap();
        let tokens = Vec::from_iter(std::iter::from_fn(|| start(&shared)));
        assert_eq!(tokens.len() + usize::from(request.is_some()), 2);
        assert_eq!(shared.state().queue.running(), 2);
    });
}

/// Fails if the queue does not recall the credit before a task waits.
#[test]
fn no_task_waits_for_a_permit_that_another_thread_draws_and_leaves_unused() {
    check(3, || {
        let shared = shared(1, 2);
        let drawer = {
            let shared = Arc::clone(&shared);
            spawn(move || shared.draw(0))
        };
        let _handles = [(); 2].map(|()| submit(&shared, pending::<()>()));
        let tokens = Vec::from_iter(std::iter::from_fn(|| start(&shared)));
        drawer.join().unwrap();
        assert_eq!(tokens.len(), 2);
    });
}

/// Fails if a driver starts tasks on credit while earlier ones are on their way from the inbox into
/// the queue.
#[test]
fn no_task_starts_on_credit_before_an_earlier_one() {
    check(3, || {
        let shared = with_credit(2);
        let first = submit(&shared, pending::<()>());
        let mover = {
            let shared = Arc::clone(&shared);
            spawn(move || shared.change_without_recall(|_, _| {}))
        };
        let _second = submit(&shared, pending::<()>());
        assert_eq!(drive(&shared).map(|token| token.task().id()), Some(first.task().id()));
        mover.join().unwrap();
    });
}

/// Fails if a recall does not wait for a driver that moves a task from the inbox to its shard.
#[test]
fn a_task_is_found_wherever_it_is_on_its_way() {
    check(3, || {
        let shared = with_credit(2);
        let handle = submit(&shared, async { 7 });
        let driver = {
            let shared = Arc::clone(&shared);
            spawn(move || shared.poll_here(drive(&shared).unwrap(), 0))
        };
        assert!(shared.status(handle.task().id()).is_some());
        driver.join().unwrap();
        assert!(shared.status(handle.task().id()).is_some_and(|status| status.is_final()));
        assert_eq!(shared.tally().0.finished, 1);
    });
}

/// Fails if cancelling does not recall the credit.
#[test]
fn a_task_can_be_cancelled_wherever_it_is_on_its_way() {
    check(3, || {
        let shared = with_credit(2);
        let handle = submit(&shared, pending::<()>());
        let driver = {
            let shared = Arc::clone(&shared);
            spawn(move || drive(&shared))
        };
        assert!(shared.cancel(handle.task().id()));
        driver.join().unwrap();
    });
}

/// Fails if a task can end on credit although the queue has adopted it.
#[test]
fn a_task_that_ends_while_it_is_cancelled_ends_once_and_as_the_canceller_was_told() {
    check(3, || {
        let shared = with_credit(2);
        let mut handle = submit(&shared, async { 7 });
        let token = drive(&shared).unwrap();
        let poller = {
            let shared = Arc::clone(&shared);
            spawn(move || shared.poll_here(token, 0))
        };
        let is_cancelled = shared.cancel(handle.task().id());
        poller.join().unwrap();
        assert_eq!(
            result(&mut handle),
            if is_cancelled { Err(TaskError::Cancelled) } else { Ok(7) }
        );
        let (tally, live) = shared.tally();
        assert_eq!((tally.finished + tally.aborted, live), (1, 0));
    });
}

/// Fails if a shard stays open after a recall.
#[test]
fn a_shutdown_either_refuses_a_request_or_waits_for_it() {
    check(3, || {
        let shared = with_credit(4);
        let server = {
            let shared = Arc::clone(&shared);
            let start = move |_| start_in_place(&shared).is_some();
            spawn(move || [0, 1].map(start))
        };
        let live = shared.close(Drain::Finish, false);
        let started = server.join().unwrap().into_iter().filter(|is_started| *is_started).count();
        assert_eq!((live, shared.termination.is_over()), (Some(started), started == 0));
    });
}

/// Fails if a recall leaves the time of the next recall in place, on which later tasks then rely in
/// vain.
#[test]
fn the_alarm_is_set_for_a_timeout_on_credit_whenever_the_recall_comes() {
    check(3, || {
        let shared = with_credit(4);
        let first = submit(&shared, async {});
        let token = drive(&shared).unwrap();
        shared.limit_run(first.task(), 0);
        shared.poll_here(token, 0);
        let alarm = {
            let shared = Arc::clone(&shared);
            spawn(move || shared.tick())
        };
        let second = start_in_place(&shared);
        second.as_ref().inspect(|handle| shared.limit_run(handle.task(), 1 << 30));
        alarm.join().unwrap();
        let alarm_ns = shared.state_without_recall().alarm_ns;
        assert!(second.is_none() || (1..=2 << 30).contains(&alarm_ns), "{alarm_ns}");
    });
}
