//! Loom models of drivers, submitters and waiting handles on threads of their own; see
//! [`crate::engine::model`].

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use crate::engine::fixture::{driver, shared, start, submit};
use crate::engine::model::{TestWaker, block_on, check, check_for, result, spawn};
use crate::engine::shared::SchedulerCore;
use crate::queue::drain::Drain;
use crate::reports::error::TaskError;

/// Fails if a driver checks for a waiter before it puts the ended task into its ring, or if a
/// handle looks for ended tasks before it has set `WAITER`.
#[test]
fn a_handle_polled_while_its_task_ends_gets_the_result_from_either_side() {
    check(3, || {
        let shared = shared(1, 2);
        let mut handle = submit(&shared, async { 7 });
        let token = start(&shared).unwrap();
        let awaiter = spawn(move || {
            let (test_waker, waker) = TestWaker::new();
            let now = handle.poll(&Context::from_waker(&waker));
            (handle, test_waker, now)
        });
        let mut driver = driver(&shared, 0);
        // The driver then continues with a long poll, so no other thread reads the ring.
        driver.run(token);
        let (mut handle, test_waker, now) = awaiter.join().unwrap();
        let result = match now {
            Poll::Ready(result) => result,
            Poll::Pending => {
                assert!(test_waker.is_woken(), "a lost wake-up");
                match handle.poll(&Context::from_waker(Waker::noop())) {
                    Poll::Ready(result) => result,
                    Poll::Pending => panic!("woken for nothing"),
                }
            }
        };
        assert_eq!(result, Ok(7));
    });
}

/// Fails if a driver checks `is_scarce` before it puts the ended task into its ring, or if `apply`
/// does not read the rings when permits are scarce.
#[test]
fn a_permit_is_never_left_in_a_completion_ring_while_a_task_waits_for_it() {
    check(3, || {
        let shared = shared(1, 1);
        let first = submit(&shared, async { 7 });
        let token = start(&shared).unwrap();
        let submitter = {
            let shared = Arc::clone(&shared);
            spawn(move || {
                let second = submit(&shared, async { 8 });
                // The next thread that locks the state adds the task to the queue.
                shared.change(|_, _| {});
                second
            })
        };
        let mut driver = driver(&shared, 0);
        driver.run(token);
        let second = submitter.join().unwrap();
        assert_ne!(shared.pending(), 0, "the permit is free, but nobody is told");
        drop((first, second));
    });
}

/// Fails if `wake` does not check for the end of the runtime after it has queued the task.
#[test]
fn a_task_that_is_woken_while_its_runtime_ends_ends_with_it() {
    check(3, || {
        let shared = shared(1, 1);
        let mut handle = submit(&shared, std::future::pending::<()>());
        let mut driver = driver(&shared, 0);
        driver.run(start(&shared).unwrap());
        let task = handle.task().clone();
        let waker = spawn(move || {
            if let Some(token) = task.wake() {
                task.shared().wake(token);
            }
        });
        drop(driver);
        waker.join().unwrap();
        let now = handle.poll(&Context::from_waker(Waker::noop()));
        assert_eq!(now, Poll::Ready(Err(TaskError::Cancelled)));
    });
}

/// Fails if only the first driver to shut down drops the tasks.
#[test]
fn a_task_that_is_polled_while_another_driver_goes_ends_with_its_own() {
    check(2, || {
        let shared = shared(2, 1);
        let mut handle = submit(&shared, std::future::pending::<()>());
        let [mut polling, idle] = [0, 1].map(|number| driver(&shared, number));
        let token = start(&shared).unwrap();
        let other = spawn(move || drop(idle));
        polling.run(token);
        drop(polling);
        other.join().unwrap();
        let now = handle.poll(&Context::from_waker(Waker::noop()));
        assert_eq!(now, Poll::Ready(Err(TaskError::Cancelled)));
    });
}

/// Runs `code` while drivers on threads of their own do the work, and then ends the drivers.
fn with_drivers(drivers: usize, code: impl FnOnce(&Arc<SchedulerCore>)) {
    let shared = shared(drivers, 2);
    let threads: Vec<_> = (0..drivers)
        .map(|number| {
            let driver = driver(&shared, number);
            spawn(move || block_on(driver.drive()))
        })
        .collect();
    code(&shared);
    shared.close(Drain::Finish, false);
    threads.into_iter().for_each(|thread| thread.join().unwrap());
}

/// Fails if a driver does not check for work again after it has registered as a sleeper, or if
/// `submit` wakes one before the work is visible.
#[test]
fn a_task_submitted_while_its_driver_goes_to_sleep_is_run() {
    check(2, || {
        with_drivers(1, |shared| {
            assert_eq!(result(&mut submit(shared, async { 7 })), Ok(7));
        });
    });
}

/// Fails if a driver does not check for work again after it has registered as a sleeper.
#[test]
#[ignore = "searches for five minutes"]
fn a_task_that_wakes_another_one_is_followed_by_it() {
    check_for(Duration::from_secs(300), 1, || {
        with_drivers(2, |shared| {
            let mut first = submit(shared, async { 7 });
            let second = poll_fn(move |cx| first.poll(cx));
            assert_eq!(result(&mut submit(shared, second)), Ok(Ok(7)));
        });
    });
}
