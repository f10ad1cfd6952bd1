//! Blocking and compute tasks: their order, their limits, and how they are stopped.

use std::assert_matches;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use tripod_scheduler::{Drain, Priority, Task, TaskError, TaskHandle, TaskScheduler, TaskStatus};

use crate::support::{Log, settle};

const SECOND: Duration = Duration::from_secs(1);

/// A scheduler with `count` threads, and none reserved for emergencies.
fn threads(count: usize) -> TaskScheduler {
    TaskScheduler::builder().blocking_threads(count).emergency_slots(0).build().unwrap()
}

/// A blocking task that reports its start, and then waits for a message.
struct Held {
    handle: TaskHandle<()>,
    begun: mpsc::Receiver<()>,
    go_on: mpsc::Sender<()>,
}

impl Held {
    fn submit(scheduler: &TaskScheduler) -> Self {
        let (begin, begun) = mpsc::channel();
        let (go_on, wait) = mpsc::channel::<()>();
        let task = Task::blocking(move |_| {
            begin.send(()).unwrap();
            // An error means that the test is over.
            let _ = wait.recv();
        });
        Self { handle: scheduler.submit(task).unwrap(), begun, go_on }
    }
}

#[tokio::test(start_paused = true)]
async fn blocking_tasks_run_in_order_and_never_more_than_there_are_threads() {
    let scheduler = threads(2);
    let held = [Held::submit(&scheduler), Held::submit(&scheduler)];
    held.iter().for_each(|held| held.begun.recv().unwrap());
    let log = Log::default();
    let note = |name: String| {
        let log = log.clone();
        Task::blocking(move |_| log.write(name))
    };
    let mut handles = Vec::new();
    for number in 0..3 {
        handles.push(scheduler.submit(note(number.to_string())).unwrap());
    }
    for priority in Priority::ALL {
        handles.push(scheduler.submit(note(priority.to_string()).priority(priority)).unwrap());
    }
    settle().await;
    assert_eq!((scheduler.stats().running, log.entries().len()), (2, 0));
    // Async tasks have separate permits.
    scheduler.submit(Task::new(async {})).unwrap().await.unwrap();
    let [first, second] = held;
    first.go_on.send(()).unwrap();
    for handle in handles {
        handle.await.unwrap();
    }
    let order = ["emergency", "critical", "high", "0", "1", "2", "normal", "low"];
    assert_eq!(log.entries(), order);
    second.go_on.send(()).unwrap();
    second.handle.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_emergency_needs_no_thread_of_others() {
    let builder = TaskScheduler::builder().blocking_threads(1);
    let scheduler = builder.build().unwrap();
    let held = Held::submit(&scheduler);
    held.begun.recv().unwrap();
    let emergency = Task::blocking(|_| 7).priority(Priority::Emergency);
    assert_eq!(scheduler.submit(emergency).unwrap().await, Ok(7));
    drop(held.go_on);
}

#[tokio::test(start_paused = true)]
async fn code_that_ignores_its_cancel_is_cancelling_until_it_returns_and_keeps_its_thread() {
    let scheduler = threads(1);
    let Held { mut handle, begun, go_on } = Held::submit(&scheduler);
    begun.recv().unwrap();
    let next = scheduler.submit(Task::blocking(|_| "next")).unwrap();
    assert!(handle.cancel());
    let told = tokio::time::Instant::now().into_std();
    tokio::time::advance(3600 * SECOND).await;
    let status = handle.status();
    assert_matches!(status, TaskStatus::Cancelling { since } if since == told);
    assert_eq!(next.status(), TaskStatus::Queued { position: 0 });
    assert_eq!((scheduler.stats().running, scheduler.stats().cancelling), (1, 1));
    go_on.send(()).unwrap();
    assert_eq!((&mut handle).await, Err(TaskError::Cancelled));
    assert_eq!(handle.status(), TaskStatus::Cancelled);
    assert_eq!(next.await, Ok("next"));
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_reports_code_that_ignores_it_as_stuck() {
    let scheduler = threads(1);
    let Held { handle, begun, go_on } = Held::submit(&scheduler);
    begun.recv().unwrap();
    let queued = scheduler.submit(Task::blocking(|_| ())).unwrap();
    let report = scheduler.shutdown(Drain::Now).within(SECOND).await;
    assert_eq!((report.stuck, report.returned, report.total()), (1, 1, 2));
    assert_matches!(handle.status(), TaskStatus::Cancelling { .. });
    go_on.send(()).unwrap();
    assert_eq!(handle.await, Err(TaskError::Cancelled));
    let report = scheduler.shutdown(Drain::Now).await;
    assert_eq!((report.stuck, report.aborted, report.total()), (0, 1, 2));
    drop(queued);
}

type SetUp = fn(Task<()>) -> Task<()>;

/// Polls until it is told to stop, or until the test gives up; logs the result.
fn asking(log: &Log, begin: mpsc::Sender<()>, gives_up: &Arc<AtomicBool>) -> Task<()> {
    let log = log.clone();
    let gives_up = Arc::clone(gives_up);
    Task::blocking(move |context| {
        begin.send(()).unwrap();
        while !context.is_cancelled() && !gives_up.load(Ordering::SeqCst) {
            std::thread::yield_now();
        }
        log.write(format!("{:?}", context.stop_reason()));
    })
}

#[tokio::test(start_paused = true)]
async fn code_that_asks_learns_of_its_cancel_and_of_both_its_timeouts() {
    let scheduler = threads(1);
    let set_ups: [(SetUp, &str); 3] = [
        (|task| task, "Some(Cancelled)"),
        (|task| task.total_timeout(SECOND), "Some(TimedOut)"),
        (|task| task.timeout(SECOND), "Some(TimedOut)"),
    ];
    for (number, (set_up, reason)) in set_ups.into_iter().enumerate() {
        let log = Log::default();
        let gives_up = Arc::new(AtomicBool::new(false));
        let (begin, begun) = mpsc::channel();
        let handle = scheduler.submit(set_up(asking(&log, begin, &gives_up))).unwrap();
        begun.recv().unwrap();
        assert!(number > 0 || handle.cancel());
        tokio::time::sleep(2 * SECOND).await;
        gives_up.store(true, Ordering::SeqCst);
        let result = handle.await;
        assert_eq!(log.entries(), [reason], "set-up {number}");
        assert!(result.is_err(), "its value comes too late");
    }
}

#[tokio::test(start_paused = true)]
async fn a_panic_costs_no_thread() {
    let scheduler = threads(1);
    for _ in 0..20 {
        let panics = Task::blocking(|_| -> () { panic!("on purpose") });
        let result = scheduler.submit(panics).unwrap().await;
        assert_matches!(result, Err(TaskError::Panicked { .. }));
    }
    assert_eq!(scheduler.submit(Task::blocking(|_| 7)).unwrap().await, Ok(7));
}

#[tokio::test(start_paused = true)]
async fn many_tasks_that_are_held_back_by_their_key_hide_no_other() {
    let scheduler = threads(2);
    let Held { handle, begun, go_on } = Held::submit(&scheduler);
    begun.recv().unwrap();
    let (begin, has_begun) = mpsc::channel();
    let (free, wait) = mpsc::channel::<()>();
    let first = Task::blocking(move |_| {
        begin.send(()).unwrap();
        let _ = wait.recv();
    });
    let first = scheduler.submit(first.key("a")).unwrap();
    has_begun.recv().unwrap();
    let others: Vec<_> = (0..500)
        .map(|_| {
            let task = Task::blocking(|_| ()).key("a").priority(Priority::High);
            scheduler.submit(task).unwrap()
        })
        .collect();
    let low = scheduler.submit(Task::blocking(|_| ()).priority(Priority::Low)).unwrap();
    go_on.send(()).unwrap();
    low.await.unwrap();
    free.send(()).unwrap();
    for handle in others.into_iter().chain([first, handle]) {
        handle.await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn blocking_code_can_use_the_runtime() {
    let scheduler = threads(1);
    let inner = scheduler.clone();
    let task = Task::blocking(move |context| {
        let child = context.submit(Task::new(async { 6 })).unwrap();
        let other = inner.submit(Task::new(async { 7 })).unwrap();
        tokio::runtime::Handle::current()
            .block_on(async { child.await.unwrap() * other.await.unwrap() })
    });
    assert_eq!(scheduler.submit(task).unwrap().await, Ok(42));
}

#[cfg(feature = "rayon")]
#[tokio::test(start_paused = true)]
async fn computing_tasks_run_in_order_on_the_pool_that_was_given() {
    let pool = rayon::ThreadPoolBuilder::new().num_threads(1);
    let pool = pool.thread_name(|_| "computes".to_owned()).build().unwrap();
    let builder = TaskScheduler::builder().compute_pool(Arc::new(pool)).emergency_slots(0);
    let scheduler = builder.build().unwrap();
    let (begin, begun) = mpsc::channel();
    let (go_on, wait) = mpsc::channel::<()>();
    let first = Task::compute(move |_| {
        begin.send(()).unwrap();
        wait.recv().unwrap();
    });
    let first = scheduler.submit(first).unwrap();
    begun.recv().unwrap();
    let log = Log::default();
    let handles = Priority::ALL.map(|priority| {
        let log = log.clone();
        let task = Task::compute(move |_| {
            log.write(priority.to_string());
            std::thread::current().name().map(str::to_owned)
        });
        scheduler.submit(task.priority(priority)).unwrap()
    });
    go_on.send(()).unwrap();
    first.await.unwrap();
    for handle in handles {
        assert_eq!(handle.await.unwrap().as_deref(), Some("computes"));
    }
    assert_eq!(log.entries(), ["emergency", "critical", "high", "normal", "low"]);
}
