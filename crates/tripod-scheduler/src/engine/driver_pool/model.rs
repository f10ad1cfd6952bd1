//! Loom models of drivers that go to sleep while other threads add work; see
//! [`crate::engine::model`].

use std::sync::Arc;

use super::DriverPool;
use crate::engine::fixture::runtime;
use crate::engine::model::{block_on, check, spawn};
use crate::sync::{AtomicUsize, Ordering};

/// Does the same as a [`Driver`](crate::engine::driver::Driver), with a counter instead of tasks.
fn take_one(drivers: &DriverPool, number: usize, work: &AtomicUsize, searches: bool) {
    loop {
        let taken = work.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1));
        if let Ok(before) = taken {
            // A driver that leaves work wakes the next one.
            if before > 1 {
                drivers.wake_one();
            }
            return;
        }
        if searches && drivers.start_search() {
            let found = work.load(Ordering::Relaxed) != 0;
            drivers.stop_search();
            if found {
                continue;
            }
        }
        drivers.add_sleeper(number);
        if work.load(Ordering::Relaxed) != 0 {
            drivers.remove_sleeper(number);
            continue;
        }
        block_on(drivers.sleep(number));
    }
}

fn submit(drivers: &DriverPool, work: &AtomicUsize) {
    work.fetch_add(1, Ordering::Relaxed);
    drivers.wake_one();
}

fn two_submit_for_two(searches: bool) {
    let pool = Arc::new(DriverPool::new(2, runtime()));
    let work = Arc::new(AtomicUsize::new(0));
    let drivers = [0, 1].map(|number| {
        let pool = Arc::clone(&pool);
        let work = Arc::clone(&work);
        spawn(move || take_one(&pool, number, &work, searches))
    });
    let other = {
        let pool = Arc::clone(&pool);
        let work = Arc::clone(&work);
        spawn(move || submit(&pool, &work))
    };
    submit(&pool, &work);
    other.join().unwrap();
    drivers.into_iter().for_each(|driver| driver.join().unwrap());
}

/// Fails without the fence of `wake_one`, or if `add_sleeper` has no `SeqCst`.
#[test]
fn each_of_two_wakes_a_driver_that_goes_to_sleep() {
    check(2, || two_submit_for_two(false));
}

/// Fails if `stop_search` does nothing. Its ordering has no effect here, because `add_sleeper`
/// follows it.
#[test]
fn work_that_arrives_during_a_search_is_found() {
    check(2, || two_submit_for_two(true));
}
