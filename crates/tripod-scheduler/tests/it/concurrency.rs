//! How many tasks run: all that wait by default, and exactly as many as the user has set.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};
use tripod_scheduler::{BuildError, Priority, Task, TaskScheduler};
use tripod_testing::{has_run_alone, wait_until};

use crate::support::{Log, memory, occupy, on_threads, poll_again, scheduler, soon};

#[tokio::test(start_paused = true)]
async fn by_default_tasks_that_wait_hold_no_place() {
    // The memory and the spawns of other tests would count too.
    if has_run_alone() {
        return;
    }
    let builder = TaskScheduler::builder();
    for builder in [builder.clone(), builder.memory(memory(256 << 20))] {
        let (scheduler, began) = (builder.build().unwrap(), Instant::now());
        let _polls = Vec::from_iter((0..500).map(|_| scheduler.submit(pending::<()>()).unwrap()));
        let mail = || async { sleep(Duration::from_secs(1)).await };
        soon(join_all((0..500).map(|_| scheduler.submit(mail()).unwrap()))).await;
        assert_eq!((scheduler.stats().succeeded, began.elapsed().as_secs()), (500, 1));
    }
}

#[tokio::test]
async fn by_default_blocking_tasks_that_wait_for_each_other_all_run() {
    const STAGES: usize = 300;
    let scheduler = TaskScheduler::builder().build().unwrap();
    let barrier = std::sync::Arc::new(std::sync::Barrier::new(STAGES));
    let stage = |_| {
        let barrier = std::sync::Arc::clone(&barrier);
        scheduler.submit(Task::blocking(move |_| _ = barrier.wait())).unwrap()
    };
    assert!(soon(join_all((0..STAGES).map(stage))).await.iter().all(Result::is_ok));
}

#[tokio::test]
async fn a_limit_of_zero_is_an_error_that_names_it() {
    let builder = TaskScheduler::builder();
    for (builder, name) in [
        (builder.clone().concurrency(0), "concurrency"),
        (builder.blocking_threads(0), "blocking_threads"),
    ] {
        assert!(matches!(builder.build(), Err(BuildError::ZeroLimit { option }) if option == name));
    }
}

/// Counts the tasks at work, and the most there have been.
#[derive(Clone, Default)]
struct Working(Arc<[AtomicUsize; 2]>);

impl Working {
    fn enter(&self) {
        self.0[1].fetch_max(self.0[0].fetch_add(1, SeqCst) + 1, SeqCst);
    }

    fn leave(&self) {
        self.0[0].fetch_sub(1, SeqCst);
    }

    fn most(&self) -> usize {
        self.0[1].load(SeqCst)
    }

    /// A task of each sort in turn.
    fn task(&self, number: usize) -> Task<()> {
        let working = self.clone();
        let block = move || (working.enter(), std::thread::yield_now(), working.leave()).2;
        let working = self.clone();
        match number % 3 {
            0 => Task::new(async move { (working.enter(), poll_again().await, working.leave()).2 }),
            #[cfg(feature = "rayon")]
            1 => Task::compute(move |_| block()),
            _ => Task::blocking(move |_| block()),
        }
    }
}

#[test]
fn a_concurrency_counts_tasks_of_all_sorts_together() {
    on_threads(2, async {
        for concurrency in [1, 3] {
            let (scheduler, working) = (scheduler(concurrency), Working::default());
            let handles = (0..3000).map(|number| scheduler.submit(working.task(number)).unwrap());
            assert!(join_all(handles).await.iter().all(Result::is_ok));
            assert!(working.most() <= concurrency, "{} of {concurrency}", working.most());
        }
    });
}

#[test]
fn a_high_concurrency_is_reached_by_blocking_tasks() {
    on_threads(2, async {
        let count = (4 * std::thread::available_parallelism().unwrap().get() + 1).min(500);
        let (scheduler, working) = (scheduler(count), Working::default());
        let meet = |working: Working| {
            Task::blocking(move |_| (working.enter(), wait_until(|| working.most() == count)))
        };
        let handles = (0..count).map(|_| scheduler.submit(meet(working.clone())).unwrap());
        assert!(join_all(handles).await.iter().all(Result::is_ok));
    });
}

#[test]
fn parents_that_hold_all_places_await_children_of_any_sort() {
    on_threads(2, async {
        const PARENTS: usize = 6;
        let builder = TaskScheduler::builder().concurrency(PARENTS).blocking_threads(1);
        let (scheduler, working) = (builder.build().unwrap(), Working::default());
        let barrier = Arc::new(tokio::sync::Barrier::new(PARENTS));
        let parent = |_| {
            let (working, barrier) = (working.clone(), Arc::clone(&barrier));
            let task = Task::with_context(async move |context| {
                for number in 0..30 {
                    // No parent ends while another one awaits, so no place becomes free.
                    barrier.wait().await;
                    context.submit(working.task(number)).unwrap().await.unwrap();
                }
                barrier.wait().await;
            });
            scheduler.submit(task).unwrap()
        };
        assert!(join_all((0..PARENTS).map(parent)).await.iter().all(Result::is_ok));
    });
}

#[test]
fn the_last_place_goes_by_priority_and_arrival_whatever_the_sort() {
    on_threads(2, async {
        let (scheduler, log) = (scheduler(1), Log::default());
        let (gate, _holder) = occupy(&scheduler, 1).await;
        let blocking = |name: &'static str| {
            let log = log.clone();
            Task::blocking(move |_| log.write(name))
        };
        let tasks = [
            log.task("low").priority(Priority::Low),
            blocking("first"),
            log.task("second"),
            blocking("third"),
            blocking("high").priority(Priority::High),
        ];
        let handles = tasks.map(|task| {
            let (handle, submitted) = (scheduler.submit(task).unwrap(), std::time::Instant::now());
            wait_until(|| submitted.elapsed() > Duration::from_micros(10));
            handle
        });
        gate.open(1);
        join_all(handles).await;
        assert_eq!(log.entries(), ["high", "first", "second", "third", "low"]);
    });
}
