//! A shutdown waits for the callbacks of ended tasks, and no callback makes it hang.

use std::future::pending;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Barrier, Mutex, mpsc};
use std::task::{Context, Waker};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::Instant;
use tripod_scheduler::{Drain, KindLimits, Shutdown, Task, TaskEnd, TaskScheduler};

use crate::support::{on_threads, scheduler, settle, soon, warnings};

const SECOND: Duration = Duration::from_secs(1);

/// A callback that needs the runtime to go on, and the count of its calls.
fn counter() -> (impl Fn(&TaskEnd) + Clone + Send + Sync + 'static, Arc<AtomicUsize>) {
    let (runtime, calls) = (Handle::current(), Arc::<AtomicUsize>::default());
    let count = Arc::clone(&calls);
    let call = move |_: &TaskEnd| {
        runtime.block_on(runtime.spawn(async {})).unwrap();
        count.fetch_add(1, SeqCst);
    };
    (call, calls)
}

/// A task whose callback has begun, and returns when the sender is dropped.
async fn end_with_blocked_callback(scheduler: &TaskScheduler) -> mpsc::Sender<()> {
    let ((go_on, wait), (begin, begun)) = (mpsc::channel(), mpsc::channel());
    let wait = Mutex::new(wait);
    let task = Task::new(async {}).on_complete(move |_| {
        begin.send(()).unwrap();
        wait.lock().unwrap().recv().unwrap_err();
    });
    scheduler.submit(task).unwrap().await.unwrap();
    begun.recv().unwrap();
    go_on
}

#[track_caller]
fn assert_waits(shutdown: Pin<&mut Shutdown>) {
    let polled = shutdown.poll(&mut Context::from_waker(Waker::noop()));
    assert!(polled.is_pending(), "the shutdown has not waited");
}

async fn all_callbacks_have_run() {
    let (call, calls) = counter();
    let scheduler = TaskScheduler::builder().on_complete(call.clone()).build().unwrap();
    scheduler.limit_kind("index", KindLimits::new().on_complete(call.clone()));
    for _ in 0..100 {
        for task in [Task::new(async {}), Task::blocking(|_| {})] {
            drop(scheduler.submit(task.kind("index").on_complete(call.clone())).unwrap());
        }
    }
    let report = soon(scheduler.shutdown(Drain::Finish).within(60 * SECOND)).await;
    assert_eq!((calls.load(SeqCst), report.unfinished_callbacks), (600, 0));
}

#[tokio::test(start_paused = true)]
async fn all_callbacks_have_run_on_a_paused_clock() {
    all_callbacks_have_run().await;
}

#[test]
fn all_callbacks_have_run_on_threads() {
    on_threads(2, all_callbacks_have_run());
}

#[tokio::test(start_paused = true)]
async fn the_callbacks_of_tasks_that_the_shutdown_cancels_have_run() {
    for drain in [Drain::Now, Drain::Finish] {
        let (call, calls) = counter();
        let builder = TaskScheduler::builder().concurrency(10).on_failure(call);
        let scheduler = builder.build().unwrap();
        (0..10).for_each(|_| drop(scheduler.submit(Task::new(pending::<()>())).unwrap()));
        settle().await;
        let report = soon(scheduler.shutdown(drain).within(SECOND)).await;
        assert_eq!((report.aborted, calls.load(SeqCst)), (10, 10), "{drain:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_running_callback_is_waited_for_while_the_paused_clock_stands_still() {
    let (scheduler, begin) = (scheduler(1), Instant::now());
    let go_on = end_with_blocked_callback(&scheduler).await;
    let mut shutdown = pin!(scheduler.shutdown(Drain::Finish).within(SECOND));
    assert_waits(shutdown.as_mut());
    drop(go_on);
    assert_eq!(soon(shutdown).await.unfinished_callbacks, 0);
    assert_eq!(begin.elapsed(), Duration::ZERO);
}

/// Meets another thread twice when it is dropped.
struct SlowDrop(Arc<Barrier>);

impl Drop for SlowDrop {
    fn drop(&mut self) {
        self.0.wait();
        self.0.wait();
    }
}

#[tokio::test]
async fn an_end_whose_callback_is_not_queued_yet_is_waited_for() {
    let (scheduler, (call, calls)) = (scheduler(1), counter());
    let barrier = Arc::new(Barrier::new(2));
    let slow = SlowDrop(Arc::clone(&barrier));
    let task = Task::new(async move { drop(slow) }).run_after(3600 * SECOND).on_complete(call);
    let handle = scheduler.submit(task).unwrap();
    // This thread records the end, drops the task, and only then queues the callback.
    let cancelling = std::thread::spawn(move || handle.cancel());
    barrier.wait();
    let mut shutdown = pin!(scheduler.shutdown(Drain::Finish));
    assert_waits(shutdown.as_mut());
    barrier.wait();
    assert_eq!((shutdown.await.cancelled, calls.load(SeqCst)), (1, 1));
    assert!(cancelling.join().unwrap());
}

#[tokio::test]
async fn the_time_limit_ends_the_wait_and_the_report_and_the_log_count_what_is_left() {
    let ((_guard, warnings), scheduler) = (warnings(), scheduler(1));
    let _go_on = end_with_blocked_callback(&scheduler).await;
    let report = scheduler.shutdown(Drain::Finish).within(Duration::ZERO).await;
    assert_eq!((report.finished, report.stuck, report.unfinished_callbacks), (1, 0, 1));
    assert!(warnings.try_iter().any(|line| line.contains("unfinished_callbacks=1 ")));
}

#[tokio::test(start_paused = true)]
async fn a_callback_that_waits_for_the_paused_clock_is_reported_and_gets_its_time() {
    let ((_guard, warnings), scheduler) = (warnings(), scheduler(1));
    let runtime = Handle::current();
    let task = Task::new(async {}).on_complete(move |_| {
        runtime.block_on(async { tokio::time::sleep(3600 * SECOND).await });
    });
    let id = scheduler.submit(task).unwrap().id();
    assert_eq!(scheduler.shutdown(Drain::Finish).await.unfinished_callbacks, 0);
    let expected = format!("running_for_tasks=\"{id}\"");
    assert!(warnings.try_iter().any(|line| line.contains(&expected)));
}

#[test]
fn callbacks_that_shut_down_wait_neither_for_themselves_nor_for_each_other() {
    on_threads(2, async {
        for is_spawned in [false, true] {
            let (scheduler, runtime) = (scheduler(1), Handle::current());
            let (inner, (tell, told)) = (scheduler.clone(), mpsc::channel());
            let pair = Arc::new(Barrier::new(2));
            let call = move |_: &TaskEnd| {
                pair.wait();
                // With a time limit, a shutdown that waits for its own callback outlasts the test.
                let shutdown = inner.shutdown(Drain::Finish).within(3600 * SECOND);
                let report = if is_spawned {
                    runtime.block_on(runtime.spawn(shutdown)).unwrap()
                } else {
                    runtime.block_on(shutdown)
                };
                tell.send(report.finished).unwrap();
            };
            // More callbacks than there are threads for them.
            let task = (0..10).fold(Task::new(async {}), |task, _| task.on_complete(call.clone()));
            drop(scheduler.submit(task).unwrap());
            scheduler.shutdown(Drain::Finish).await;
            assert_eq!(told.try_iter().collect::<Vec<_>>(), [1; 10]);
        }
    });
}

#[test]
fn a_callback_may_await_a_shutdown_that_was_created_elsewhere() {
    on_threads(2, async {
        let (scheduler, runtime) = (scheduler(1), Handle::current());
        let shutdown = Mutex::new(Some(scheduler.shutdown(Drain::Now).within(3600 * SECOND)));
        let (tell, told) = mpsc::channel();
        let task = Task::new(async {}).on_complete(move |_| {
            let shutdown = shutdown.lock().unwrap().take().unwrap();
            tell.send(runtime.block_on(shutdown).unfinished_callbacks).unwrap();
        });
        drop(scheduler.submit(task).unwrap());
        assert_eq!(told.recv(), Ok(1));
    });
}
