//! A paused clock waits for blocking and compute tasks, unless they wait for it.

use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};
use tripod_scheduler::{Task, TaskContext, TaskScheduler};

use crate::support::scheduler;

const MINUTE: Duration = Duration::from_secs(60);

/// Lets the runtime run out of work several times, which is when it would advance the clock.
fn work(_: TaskContext) {
    let runtime = Handle::current();
    for _ in 0..10 {
        runtime.block_on(runtime.spawn(async {})).unwrap();
    }
}

async fn takes_no_time(scheduler: &TaskScheduler, task: fn() -> Task<()>) {
    for _ in 0..5 {
        let began = Instant::now();
        for handle in [(); 3].map(|()| scheduler.submit(task().timeout(MINUTE)).unwrap()) {
            assert_eq!(timeout(MINUTE, handle).await, Ok(Ok(())));
        }
        assert_eq!(began.elapsed(), Duration::ZERO);
        sleep(MINUTE).await;
    }
}

#[tokio::test(start_paused = true)]
async fn work_on_threads_takes_no_time() {
    let scheduler = TaskScheduler::builder().blocking_threads(1).build().unwrap();
    takes_no_time(&scheduler, || Task::blocking(work)).await;
    #[cfg(feature = "rayon")]
    takes_no_time(&scheduler, || Task::compute(work)).await;
    let parent = || {
        Task::blocking(|context| {
            Handle::current().block_on(context.submit(Task::blocking(work)).unwrap()).unwrap();
        })
    };
    takes_no_time(&scheduler, parent).await;
}

#[tokio::test]
async fn a_clock_that_is_paused_later_waits_too() {
    let scheduler = scheduler(1);
    tokio::time::pause();
    takes_no_time(&scheduler, || Task::blocking(work)).await;
}

#[tokio::test(start_paused = true)]
async fn a_task_that_waits_for_the_clock_ends_and_later_work_still_takes_no_time() {
    let scheduler = scheduler(1);
    let sleeper = scheduler.submit(Task::new(sleep(60 * MINUTE))).unwrap();
    let waiter = Task::blocking(|_| Handle::current().block_on(sleeper));
    assert_eq!(scheduler.submit(waiter).unwrap().await, Ok(Ok(())));
    takes_no_time(&scheduler, || Task::blocking(work)).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn tasks_that_follow_each_other_until_a_timer_fires_end() {
    let scheduler = scheduler(1);
    let timer = tokio::spawn(sleep(MINUTE));
    while !timer.is_finished() {
        scheduler.submit(Task::blocking(work)).unwrap().await.unwrap();
    }
}
