//! Work that its caller polls: `scheduler.run`.

use std::assert_matches;
use std::cell::Cell;
use std::collections::HashSet;
use std::future::pending;
use std::rc::Rc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, sleep};
use tripod_metrics::MetricsCollector;
use tripod_scheduler::{
    Drain, KindLimits, Priority, SubmitError, Task, TaskError, TaskFilter, TaskId, TaskScheduler,
    TaskStatus,
};

use crate::support::{
    Dropped, Log, memory, occupy, on_threads, poll_again, scheduler, scheduler_with_memory, settle,
    soon,
};

const SECOND: Duration = Duration::from_secs(1);

fn unlimited() -> TaskScheduler {
    TaskScheduler::builder().build().unwrap()
}

fn only_live(scheduler: &TaskScheduler) -> TaskId {
    let live = scheduler.tasks(&TaskFilter::new().live(true));
    assert_eq!(live.len(), 1);
    live[0].id
}

#[tokio::test(start_paused = true)]
async fn the_future_may_borrow_and_sees_its_caller_whether_or_not_it_has_to_wait() {
    tokio::task_local!(static USER: u32);
    let scheduler = scheduler(1);
    let sum = Rc::new(Cell::new(0));
    let add = || async {
        sleep(SECOND).await;
        sum.set(sum.get() + USER.get());
    };
    let began = Instant::now();
    let results = USER.scope(7, join_all([(); 3].map(|()| scheduler.run(add())))).await;
    assert!(results.iter().all(Result::is_ok));
    assert_eq!((sum.get(), began.elapsed()), (21, 3 * SECOND));
}

#[tokio::test(start_paused = true)]
async fn work_needs_no_driver_and_is_in_the_metrics() {
    let metrics = MetricsCollector::new();
    let scheduler = TaskScheduler::builder().metrics(&metrics).build().unwrap();
    for text in ["1", "2", "x"] {
        let work = scheduler.run(async { text.parse::<u8>() }).kind("parse");
        assert_eq!(work.now_or_never(), Some(Ok(text.parse())));
    }
    let stats = scheduler.stats();
    assert_eq!((stats.submitted, stats.succeeded, stats.failed, stats.running), (3, 2, 1, 0));
    let page = metrics.encode_text();
    assert!(page.contains("tripod_scheduler_kind_run_seconds_count{kind=\"parse\"} 3\n"), "{page}");
    let history = scheduler.tasks(&TaskFilter::new().kind("parse"));
    let statuses = Vec::from_iter(history.iter().map(|task| task.status.to_string()));
    assert_eq!(statuses, ["failed: the work returned an `Err` to its caller"]);
}

#[tokio::test(start_paused = true)]
async fn no_id_is_given_twice() {
    let scheduler = unlimited();
    let mut ids = HashSet::new();
    for _ in 0..300 {
        for _ in 0..200 {
            unconstrained(scheduler.run(async {})).await.unwrap();
        }
        assert!(ids.insert(scheduler.run(async { only_live(&scheduler) }).await.unwrap()));
        assert!(ids.insert(scheduler.submit(Task::new(async {})).unwrap().id()));
        settle().await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_most_urgent_work_starts_first_and_why_says_what_the_rest_waits_for() {
    let (scheduler, log) = (scheduler(1), Log::default());
    let (gate, _handles) = occupy(&scheduler, 1).await;
    let write = |priority: Priority| {
        let log = &log;
        scheduler.run(async move { log.write(priority.as_str()) }).priority(priority)
    };
    let mut all = join_all([Priority::Low, Priority::Normal, Priority::High].map(write));
    assert!((&mut all).now_or_never().is_none());
    let live = scheduler.tasks(&TaskFilter::new().live(true));
    let low = live.iter().find(|task| task.priority == Priority::Low).unwrap();
    let why = scheduler.why(low.id).unwrap();
    assert_eq!((why.higher, why.location.map(|it| it.file())), (2, Some(file!())));
    gate.open(1);
    soon(all).await;
    assert_eq!(log.entries(), ["high", "normal", "low"]);
}

#[tokio::test(start_paused = true)]
async fn a_timeout_counts_from_the_start_and_drops_the_future() {
    let scheduler = scheduler(1);
    drop(scheduler.submit(sleep(5 * SECOND)).unwrap());
    let dropped = Dropped::default();
    let held = dropped.witness();
    let began = Instant::now();
    let work = async move { (pending::<()>().await, drop(held)) };
    let mut work = Box::pin(scheduler.run(work).timeout(SECOND));
    assert_eq!((&mut work).await, Err(TaskError::TimedOut { timeout: Some(SECOND) }));
    assert_eq!((began.elapsed().as_secs(), dropped.is_dropped()), (6, true));
    // Work that need not queue has its first poll at its start.
    assert_eq!(unlimited().run(async { 7 }).timeout(Duration::ZERO).await, Ok(7));
}

#[tokio::test(start_paused = true)]
async fn work_times_out_although_its_caller_has_not_polled_it_since_its_start() {
    let scheduler = scheduler(1);
    drop(scheduler.submit(sleep(SECOND)).unwrap());
    let mut work = Box::pin(scheduler.run(pending::<()>()).timeout(SECOND));
    assert!((&mut work).now_or_never().is_none());
    sleep(3 * SECOND).await;
    assert_eq!((scheduler.stats().timed_out, scheduler.stats().running), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_raised_priority_reaches_the_task_that_work_awaits() {
    let scheduler = unlimited();
    let child = scheduler.submit(Task::new(pending::<()>()).priority(Priority::Low)).unwrap();
    let (id, inner) = (child.id(), scheduler.clone());
    let parent = Task::new(async move { inner.run(child).priority(Priority::Low).await });
    let parent = scheduler.submit(parent.priority(Priority::Low)).unwrap();
    settle().await;
    drop(scheduler.submit(Task::new(parent).priority(Priority::High)).unwrap());
    settle().await;
    assert_eq!(scheduler.task(id).unwrap().priority, Priority::High);
}

#[tokio::test(start_paused = true)]
async fn a_drop_releases_the_permit_and_the_memory_at_once() {
    let memory = memory(1 << 20);
    let scheduler = scheduler_with_memory(1, &memory);
    let work = || scheduler.run(pending::<()>()).options(|task| task.memory_bytes(1 << 20));
    let (mut running, mut waiting) = (Box::pin(work()), Box::pin(work()));
    for _ in 0..2 {
        assert!((&mut running).now_or_never().is_none() && (&mut waiting).now_or_never().is_none());
        settle().await;
    }
    assert_eq!(memory.root().used_bytes(), 1 << 20);
    drop((waiting, running));
    let stats = scheduler.stats();
    assert_eq!((stats.cancelled, stats.running, memory.root().used_bytes()), (2, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn work_that_is_cancelled_during_its_last_poll_has_no_value() {
    let scheduler = unlimited();
    let work = scheduler.run(async { assert!(scheduler.cancel(only_live(&scheduler))) });
    assert_eq!(work.await, Err(TaskError::Cancelled));
}

#[tokio::test(start_paused = true)]
async fn a_panic_becomes_an_error_and_frees_the_permit() {
    let scheduler = scheduler(1);
    let error = scheduler.run(async { panic!("no such page") }).await.unwrap_err();
    assert_matches!(error, TaskError::Panicked { message, location: Some(_) } if message == "no such page");
    assert_eq!((soon(scheduler.run(async { 7 })).await, scheduler.stats().failed), (Ok(7), 1));
}

#[tokio::test(start_paused = true)]
async fn work_and_tasks_can_await_each_other_with_one_permit() {
    let scheduler = scheduler(1);
    let inner = scheduler.clone();
    let task = async move { inner.run(inner.run(async { 7 })).await };
    let work = scheduler.run(async { scheduler.submit(task).unwrap().await });
    assert_eq!(soon(work).await, Ok(Ok(Ok(Ok(7)))));
}

#[tokio::test(start_paused = true)]
async fn the_options_of_a_task_hold() {
    let scheduler = unlimited();
    scheduler.limit_kind("mail", KindLimits::new().concurrency(2));
    let began = Instant::now();
    let work = || scheduler.run(async { sleep(SECOND).await });
    join_all([(); 4].map(|()| work().options(|it| it.kind("a")).kind("mail"))).await;
    assert_eq!(began.elapsed().as_secs(), 2);
    join_all([(); 3].map(|()| work().options(|task| task.key("a")))).await;
    assert_eq!(began.elapsed().as_secs(), 5);
    work().options(|task| task.run_after(10 * SECOND)).await.unwrap();
    assert_eq!(began.elapsed().as_secs(), 16);
    let late = work().options(|task| task.total_timeout(SECOND / 2)).await;
    assert_eq!(late, Err(TaskError::TimedOut { timeout: None }));
    let refused = work().kind("x".repeat(2000)).await;
    assert_matches!(refused, Err(TaskError::Refused(SubmitError::NameTooLong { .. })));
}

#[tokio::test(start_paused = true)]
async fn work_with_a_grace_goes_on_until_that_has_passed() {
    let scheduler = unlimited();
    let steps = Cell::new(0);
    let work = scheduler.run(async {
        loop {
            sleep(SECOND).await;
            steps.set(steps.get() + 1);
        }
    });
    let work = work.timeout(SECOND / 2).options(|task| task.cancel_grace(3 * SECOND));
    assert_matches!(work.await, Err(TaskError::TimedOut { .. }));
    assert_eq!(steps.get(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_finishes_running_work_with_its_parts_and_cancels_what_waits() {
    let scheduler = scheduler(1);
    let running = scheduler.run(async {
        sleep(SECOND).await;
        scheduler.run(async { 7 }).await
    });
    let shutdown = async {
        sleep(SECOND / 2).await;
        scheduler.shutdown(Drain::FinishRunning).await
    };
    let (running, waiting, report) =
        tokio::join!(biased; running, scheduler.run(async {}), shutdown);
    assert_eq!((running, waiting), (Ok(Ok(7)), Err(TaskError::Cancelled)));
    assert_eq!((report.finished, report.cancelled, report.unstarted.len()), (2, 1, 0));
    assert_eq!(scheduler.run(async {}).await, Err(SubmitError::ShuttingDown.into()));
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_does_not_wait_for_a_caller_that_has_stopped_polling() {
    let scheduler = unlimited();
    let mut work = Box::pin(scheduler.run(pending::<()>()));
    assert!((&mut work).now_or_never().is_none());
    assert_eq!(soon(scheduler.shutdown(Drain::Now)).await.aborted, 1);
    assert_eq!(work.await, Err(TaskError::Cancelled));
}

#[tokio::test(start_paused = true)]
async fn a_task_is_submitted_and_a_drop_cancels_it() {
    let scheduler = unlimited();
    assert_eq!(scheduler.run(Task::blocking(|context| context.attempt())).await, Ok(1));
    let mut work = scheduler.run(Task::new(pending::<()>()));
    assert!((&mut work).now_or_never().is_none());
    let id = only_live(&scheduler);
    drop(work);
    assert_eq!(scheduler.status(id), Some(TaskStatus::Cancelled));
}

#[test]
fn each_piece_of_work_ends_once_while_others_cancel_and_change_the_limit() {
    on_threads(4, async {
        let scheduler = unlimited();
        let call = |scheduler: TaskScheduler| async move {
            let mut values = 0;
            for _ in 0..2000 {
                values += u64::from(scheduler.run(poll_again()).await.is_ok());
            }
            values
        };
        let callers = [(); 8].map(|()| tokio::spawn(call(scheduler.clone())));
        for limit in [2, 1000, usize::MAX].into_iter().cycle() {
            scheduler.set_concurrency(limit);
            scheduler.tasks(&TaskFilter::new().live(true)).pop().map(|it| scheduler.cancel(it.id));
            poll_again().await;
            if callers.iter().all(|caller| caller.is_finished()) {
                break;
            }
        }
        let values: u64 = join_all(callers).await.into_iter().map(Result::unwrap).sum();
        let stats = scheduler.stats();
        assert_eq!((stats.succeeded, stats.cancelled, stats.running), (values, 16_000 - values, 0));
    });
}
