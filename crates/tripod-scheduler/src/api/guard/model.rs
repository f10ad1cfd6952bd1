//! Loom models of work in place while another thread starts or stops it; see
//! [`crate::engine::model`].

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tripod_model::Priority;

use super::Guard;
use crate::api::task::Task;
use crate::engine::fixture::{shared, site, start};
use crate::engine::model::{block_on, check, spawn};
use crate::engine::shared::SchedulerCore;
use crate::reports::error::TaskError;
use crate::sync::UnsafeCell;

fn guard(shared: &Arc<SchedulerCore>, task: Task<()>) -> Guard {
    Guard::new(task, site(shared)).unwrap()
}

/// Work that has to queue.
fn keyed() -> Task<()> {
    Task::of_options().key("a")
}

/// Does what a driver would do with the woken tasks.
fn drive_woken(shared: &SchedulerCore) {
    let mut tokens = Vec::new();
    shared.woken.take(Priority::Normal.index(), 1, |token| tokens.push(token));
    tokens.into_iter().for_each(|token| shared.poll_here(token, 0));
}

fn assert_one_has_ended(shared: &SchedulerCore) {
    let (tally, live) = shared.tally();
    assert_eq!((tally.finished + tally.aborted + tally.cancelled, live), (1, 0));
}

/// Fails if work can end on credit although the queue has adopted it.
#[test]
fn work_that_ends_while_it_is_cancelled_ends_once_and_as_the_canceller_was_told() {
    check(3, || {
        let shared = shared(1, 4);
        let mut guard = guard(&shared, Task::of_options());
        let id = guard.task().id();
        let caller = spawn(move || {
            block_on(poll_fn(|cx| guard.poll(cx, |_| Poll::Ready(()))))?;
            guard.finish(Ok(false))
        });
        let is_cancelled = shared.cancel(id);
        drive_woken(&shared);
        let expected = if is_cancelled { Err(TaskError::Cancelled) } else { Ok(()) };
        assert_eq!(caller.join().unwrap(), expected);
        assert_one_has_ended(&shared);
    });
}

/// Fails if a driver can end work during a poll, or if its end does not wake the caller.
#[test]
#[allow(unsafe_code, reason = "loom checks the accesses to the cell")]
fn work_that_waits_is_stopped_only_between_its_polls_and_its_caller_is_woken() {
    struct Shared(UnsafeCell<()>);
    // SAFETY: the model fails if two threads access the cell at once.
    unsafe impl Sync for Shared {}
    for grace in [Duration::ZERO, Duration::MAX] {
        check(2, move || {
            let shared = shared(1, 4);
            let mut guard = guard(&shared, Task::of_options().cancel_grace(grace));
            let task = guard.task().clone();
            // The queue adopts the work, which leaves the model far fewer steps.
            drop(shared.state());
            let touched = Arc::new(Shared(UnsafeCell::new(())));
            let in_poll = Arc::clone(&touched);
            let poll = move |_: &mut Context<'_>| (in_poll.0.get(), Poll::<()>::Pending).1;
            let caller = spawn(move || block_on(poll_fn(|cx| guard.poll(cx, &poll))));
            shared.cancel(task.id());
            task.abort().into_iter().for_each(|token| shared.poll_here(token, 0));
            drive_woken(&shared);
            if task.has_ended() {
                touched.0.get();
            }
            assert_eq!(caller.join().unwrap(), Err(TaskError::Cancelled));
            assert_one_has_ended(&shared);
        });
    }
}

/// Fails if the caller does not look for the start again after it has left its waker.
#[test]
fn the_start_of_queued_work_wakes_its_caller() {
    check(3, || {
        let shared = shared(1, 4);
        let mut guard = guard(&shared, keyed());
        let caller = spawn(move || {
            block_on(poll_fn(|cx| guard.poll_start(cx)))?;
            guard.finish(Ok(false))
        });
        shared.poll_here(start(&shared).unwrap(), 0);
        assert_eq!(caller.join().unwrap(), Ok(()));
        assert_one_has_ended(&shared);
    });
}

/// Fails if a driver hands over work that was told to stop.
#[test]
fn work_that_is_dropped_while_it_starts_ends_once() {
    check(3, || {
        let shared = shared(1, 4);
        let mut guard = guard(&shared, keyed());
        assert!(guard.poll_start(&mut Context::from_waker(Waker::noop())).is_pending());
        let caller = spawn(move || drop(guard));
        start(&shared).into_iter().for_each(|token| shared.poll_here(token, 0));
        caller.join().unwrap();
        drive_woken(&shared);
        assert_one_has_ended(&shared);
    });
}
