//! What keeps the scheduler and its tasks alive, and what does not.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tripod_scheduler::{
    BuildError, Drain, Priority, Recurrence, Task, TaskError, TaskScheduler, TaskStatus,
};

use crate::support::{Dropped, Log, occupy, scheduler, settle, soon};

#[test]
fn outside_of_a_runtime_one_must_be_given() {
    assert_matches!(TaskScheduler::builder().build(), Err(BuildError::NoRuntime));
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let scheduler = TaskScheduler::builder().runtime(runtime.handle().clone()).build().unwrap();
    let handle = scheduler.submit(Task::new(async { 6 * 7 })).unwrap();
    assert_eq!(runtime.block_on(handle), Ok(42));
}

#[test]
fn without_a_time_driver_a_thread_keeps_the_time() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let scheduler = TaskScheduler::builder().runtime(runtime.handle().clone()).build().unwrap();
    let timeout = Duration::from_millis(5);
    for _ in 0..3 {
        let task = Task::new(std::future::pending::<()>()).timeout(timeout);
        let result = runtime.block_on(scheduler.submit(task).unwrap());
        assert_eq!(result, Err(TaskError::TimedOut { timeout: Some(timeout) }));
    }
}

#[tokio::test(start_paused = true)]
async fn dropping_the_last_scheduler_cancels_everything() {
    let scheduler = scheduler(1);
    let (_gate, running) = occupy(&scheduler, 1).await;
    let dropped = Dropped::default();
    let witness = dropped.witness();
    let queued = scheduler.submit(Task::new(async move { drop(witness) })).unwrap();
    let clone = scheduler.clone();
    drop(scheduler);
    settle().await;
    assert_matches!(running[0].status(), TaskStatus::Running { .. }, "a clone is still there");
    drop(clone);
    assert!(dropped.is_dropped());
    assert_eq!(queued.await, Err(TaskError::Cancelled));
    for handle in running {
        assert_eq!(handle.await, Err(TaskError::Cancelled));
    }
}

#[tokio::test(start_paused = true)]
async fn a_dropped_scheduler_leaves_no_task_in_the_runtime() {
    let metrics = tokio::runtime::Handle::current().metrics();
    let before = metrics.num_alive_tasks();
    let scheduler = scheduler(100);
    let idle = metrics.num_alive_tasks();
    let (_gate, _handles) = occupy(&scheduler, 100).await;
    assert_eq!(metrics.num_alive_tasks(), idle, "it polls its tasks itself");
    drop(scheduler);
    settle().await;
    assert_eq!(metrics.num_alive_tasks(), before);
}

#[tokio::test(start_paused = true)]
async fn a_dropped_handle_detaches_its_task() {
    let scheduler = scheduler(1);
    let (gate, handles) = occupy(&scheduler, 1).await;
    drop(handles);
    settle().await;
    assert_eq!(scheduler.stats().running, 1);
    gate.open(1);
    settle().await;
    assert_eq!(scheduler.stats().succeeded, 1);
}

#[tokio::test(start_paused = true)]
async fn the_result_of_a_detached_task_is_dropped() {
    let scheduler = scheduler(1);
    let dropped = Dropped::default();
    let witness = dropped.witness();
    drop(scheduler.submit(Task::new(async move { witness })).unwrap());
    settle().await;
    assert!(dropped.is_dropped());
}

#[test]
fn a_runtime_that_ends_resolves_every_handle() {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let (scheduler, running, queued) = runtime.block_on(async {
        let scheduler = scheduler(1);
        let (gate, mut running) = occupy(&scheduler, 1).await;
        let queued = scheduler.submit(gate.task()).unwrap();
        (scheduler, running.remove(0), queued)
    });
    drop(runtime);
    let stats = scheduler.stats();
    assert_eq!((stats.running, stats.queued, stats.cancelled), (0, 0, 2));
    let elsewhere = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let report = elsewhere.block_on(scheduler.shutdown(Drain::Finish));
    assert_eq!((report.cancelled, report.aborted, report.total()), (1, 1, 2));
    for handle in [running, queued] {
        assert_eq!(elsewhere.block_on(handle), Err(TaskError::Cancelled));
    }
    assert!(scheduler.submit(Task::new(async {})).is_err(), "nothing would ever run it");
}

/// A current-thread runtime that counts how often its thread wakes up.
fn counting_runtime() -> (tokio::runtime::Runtime, Arc<AtomicUsize>) {
    let unparks = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&unparks);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .on_thread_unpark(move || {
            counter.fetch_add(1, Ordering::SeqCst);
        })
        .build()
        .unwrap();
    (runtime, unparks)
}

#[test]
fn an_idle_scheduler_makes_no_wakeups() {
    let wakeups_in_an_hour = |build: fn() -> Option<TaskScheduler>| {
        let (runtime, unparks) = counting_runtime();
        runtime.block_on(async {
            let scheduler = build();
            if let Some(scheduler) = &scheduler {
                scheduler.submit(Task::new(async {})).unwrap().await.unwrap();
            }
            settle().await;
            let before = unparks.load(Ordering::SeqCst);
            tokio::time::sleep(Duration::from_secs(3600)).await;
            unparks.load(Ordering::SeqCst) - before
        })
    };
    // A timer of the scheduler would end the paused sleep early and cause another wake-up.
    assert_eq!(wakeups_in_an_hour(|| Some(scheduler(4))), wakeups_in_an_hour(|| None));
}

#[tokio::test(start_paused = true)]
async fn a_dropped_scheduler_frees_everything_that_it_held() {
    let state = Arc::new(());
    let builder = TaskScheduler::builder().concurrency(2).state(Arc::clone(&state));
    let scheduler = builder.build().unwrap();
    let (gate, running) = occupy(&scheduler, 2).await;
    let second = Duration::from_secs(1);
    let mut handles: Vec<_> = (0..10).map(|_| scheduler.submit(gate.task()).unwrap()).collect();
    handles.push(scheduler.submit(gate.task().key("a").kind("b").tenant("c")).unwrap());
    handles.push(scheduler.submit(gate.task().after(handles[0].id()).run_after(second)).unwrap());
    let every = Recurrence::every(second).unwrap();
    drop(scheduler.repeat(every, || Task::new(async {})).unwrap());
    drop((scheduler, running, handles));
    settle().await;
    assert_eq!(Arc::strong_count(&state), 1);
}

#[tokio::test(start_paused = true)]
async fn the_last_scheduler_may_be_dropped_by_one_of_its_tasks() {
    let scheduler = scheduler(1);
    let last = scheduler.clone();
    let other = scheduler.submit(Task::new(async {}).priority(Priority::Low)).unwrap();
    let drops = Task::new(async move {
        tokio::task::yield_now().await;
        drop(last);
        std::future::pending::<()>().await;
    });
    let drops = scheduler.submit(drops).unwrap();
    drop(scheduler);
    assert_eq!(soon(drops).await, Err(TaskError::Cancelled));
    assert_eq!(soon(other).await, Err(TaskError::Cancelled));
}

/// Submits another task when it is dropped.
struct Heir(TaskScheduler, Log);

impl Drop for Heir {
    fn drop(&mut self) {
        drop(self.0.submit(self.1.task("submitted by a destructor")).unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn a_destructor_of_a_task_may_use_the_scheduler() {
    let scheduler = scheduler(1);
    let log = Log::default();
    let task = |ends: bool| {
        let heir = Heir(scheduler.clone(), log.clone());
        Task::new(async move {
            if !ends {
                std::future::pending::<()>().await;
            }
            heir
        })
    };
    let queued = scheduler.submit(task(true)).unwrap();
    assert!(queued.cancel());
    let running = scheduler.submit(task(false)).unwrap();
    settle().await;
    assert!(running.cancel());
    drop(scheduler.submit(task(true)).unwrap());
    drop(soon(scheduler.submit(task(true)).unwrap()).await.unwrap());
    settle().await;
    assert_eq!(log.entries().len(), 4);
}

#[test]
fn one_submit_wakes_one_thread_and_not_all() {
    const THREADS: usize = 16;
    const SUBMITS: usize = 300;
    let unparks = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&unparks);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(THREADS)
        .enable_time()
        .on_thread_unpark(move || {
            counter.fetch_add(1, Ordering::SeqCst);
        })
        .build()
        .unwrap();
    let _runtime = runtime.enter();
    let scheduler = scheduler(THREADS);
    for _ in 0..SUBMITS {
        runtime.block_on(scheduler.submit(Task::new(async {})).unwrap()).unwrap();
    }
    let unparks = unparks.load(Ordering::SeqCst);
    assert!(unparks < SUBMITS * THREADS / 4, "{unparks} for {SUBMITS} tasks");
}

#[tokio::test(start_paused = true)]
async fn what_the_builder_does_not_say_is_as_its_table_has_it() {
    let scheduler = TaskScheduler::builder().build().unwrap();
    let processors = std::thread::available_parallelism().unwrap().get();
    let (gate, _running) = occupy(&scheduler, processors).await;
    let waits = scheduler.submit(gate.task().run_after(Duration::MAX)).unwrap();
    let why = scheduler.why(waits.id()).unwrap();
    assert_eq!((why.running as usize, why.concurrency), (processors, u32::MAX));
    let later = Duration::from_secs(1);
    let blocks = scheduler.submit(Task::blocking(|_| ()).run_after(later)).unwrap();
    assert_eq!(scheduler.why(blocks.id()).unwrap().concurrency, u32::MAX);
    // The slot for emergencies is beside a concurrency that is set.
    scheduler.set_concurrency(processors);
    let emergencies =
        [(); 2].map(|()| scheduler.submit(gate.task().priority(Priority::Emergency)).unwrap());
    settle().await;
    let runs =
        emergencies.each_ref().map(|task| matches!(task.status(), TaskStatus::Running { .. }));
    assert_eq!(runs, [true, false]);
}
