//! A loom model of a task whose waker, handle and canceller race with its poll; see
//! [`crate::engine::model`].

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use loom::sync::atomic::AtomicBool;

use super::{PollOutcome, TaskRef, Token, waker};
use crate::engine::fixture::{shared, start, submit};
use crate::engine::model::{TestWaker, check, spawn};
use crate::engine::shared::SchedulerCore;
use crate::reports::error::TaskError;

/// Takes the task from the woken tasks, as a driver does.
fn woken(shared: &SchedulerCore, task: &TaskRef) -> Option<Token> {
    shared.woken.take_task(task.priority().index(), task.ptr())
}

/// Polls until the task is not woken any more; true once it has ended.
fn drive(shared: &SchedulerCore, task: &TaskRef, first: Option<Token>) -> bool {
    let mut next = first;
    while let Some(token) = next {
        next = match token.run(|_, _| {}) {
            PollOutcome::Pending => woken(shared, task),
            PollOutcome::Woken(token) => Some(token),
            PollOutcome::Postponed(..) => unreachable!("it never asks for that"),
            PollOutcome::Ended(ended, _) => {
                shared.finalize_one(ended, 0);
                return true;
            }
        };
    }
    false
}

/// Fails if `pause` ignores `SCHEDULED`, if `pause` or `begin` is `Relaxed`, or if `schedule` does
/// not write when it changes nothing.
#[test]
fn a_waker_that_races_with_the_end_of_a_poll_is_heard_and_nobody_polls_twice_at_once() {
    check(3, || {
        let shared = shared(1, 1);
        let is_due = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&is_due);
        let future = std::future::poll_fn(move |_| {
            if seen.load(Ordering::Relaxed) { Poll::Ready(7) } else { Poll::Pending }
        });
        let mut handle = submit(&shared, future);
        let task = handle.task().clone();
        let first = start(&shared).unwrap();
        let other = {
            let shared = Arc::clone(&shared);
            let task = task.clone();
            spawn(move || {
                is_due.store(true, Ordering::Relaxed);
                // SAFETY: the clone has a reference of its own.
                let waker = unsafe { waker::borrowed(&task) };
                std::task::Waker::clone(&waker).wake();
                // This thread is a driver, too.
                drive(&shared, &task, woken(&shared, &task))
            })
        };
        let has_ended = drive(&shared, &task, Some(first)) | other.join().unwrap();
        assert!(has_ended || drive(&shared, &task, woken(&shared, &task)), "a lost wake-up");
        assert_eq!(poll(&mut handle), Poll::Ready(Ok(7)));
    });
}

fn poll<T>(handle: &mut super::HandleRef<T>) -> Poll<Result<T, TaskError>> {
    handle.poll(&Context::from_waker(std::task::Waker::noop()))
}

/// Fails if `request_stop` returns true for an ended task, or if `end` reads `STOP` before the step
/// that sets `ENDED`.
#[test]
fn a_cancel_that_races_with_the_end_says_what_came_of_it() {
    check(3, || {
        let shared = shared(1, 1);
        let mut handle = submit(&shared, async { 7 });
        let task = handle.task().clone();
        let token = start(&shared);
        let canceller = {
            let shared = Arc::clone(&shared);
            let id = task.id();
            spawn(move || shared.cancel(id))
        };
        let has_ended = drive(&shared, &task, token);
        let is_cancelled = canceller.join().unwrap();
        assert!(has_ended);
        let result = if is_cancelled { Err(TaskError::Cancelled) } else { Ok(7) };
        assert_eq!(poll(&mut handle), Poll::Ready(result));
        assert!(!shared.cancel(task.id()));
    });
}

/// Counts how often it was dropped.
struct Counted(Arc<AtomicUsize>);

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

/// Fails if `detach` ignores `FINALIZED`.
#[test]
fn a_handle_dropped_while_its_task_ends_leaves_nothing_behind() {
    check(3, || {
        let drops = Arc::new(AtomicUsize::new(0));
        let output = Counted(Arc::clone(&drops));
        let shared = shared(1, 1);
        let handle = submit(&shared, async move { output });
        let token = start(&shared).unwrap();
        let dropper = spawn(move || drop(handle));
        let PollOutcome::Ended(ended, watch) = token.run(|_, _| {}) else {
            panic!("it ends at once")
        };
        drop(watch);
        shared.finalize_one(ended, 0);
        dropper.join().unwrap();
        assert_eq!(drops.load(Ordering::SeqCst), 1);
        assert_eq!(Arc::strong_count(&shared), 1, "the cell is still there");
    });
}

/// Fails if `poll` writes a new waker without clearing `WAITER`, or if `finalize` reads that flag
/// before the step that sets `FINALIZED`.
#[test]
fn a_handle_that_moves_to_another_waker_while_its_task_ends_is_woken_there() {
    check(3, || {
        let shared = shared(1, 1);
        let mut handle = submit(&shared, async { 7 });
        let token = start(&shared).unwrap();
        let awaiter = spawn(move || {
            let (_, first) = TestWaker::new();
            let ((test_waker, second), mut cx) = (TestWaker::new(), Context::from_waker(&first));
            let mut now = handle.poll(&mut cx);
            if now.is_pending() {
                now = handle.poll(&Context::from_waker(&second));
            }
            (handle, test_waker, now)
        });
        let PollOutcome::Ended(ended, _) = token.run(|_, _| {}) else { panic!("it ends at once") };
        shared.finalize_one(ended, 0);
        let (mut handle, test_waker, now) = awaiter.join().unwrap();
        if now.is_pending() {
            assert!(test_waker.is_woken(), "a lost wake-up");
            assert_eq!(poll(&mut handle), Poll::Ready(Ok(7)));
        }
    });
}
