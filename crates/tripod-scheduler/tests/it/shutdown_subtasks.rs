//! Tasks that submit tasks during a shutdown: accepted by default, and refused and counted on
//! request.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::task::JoinHandle;
use tripod_scheduler::{
    BatchExt, Drain, Shutdown, ShutdownReport, SubmitError, Task, TaskContext, TaskHandle,
    TaskScheduler,
};

use crate::support::{Gate, occupy, on_threads, scheduler, settle, soon, warnings};

const SECOND: Duration = Duration::from_secs(1);

fn nothing() -> Task<()> {
    Task::new(async {})
}

/// Begins a shutdown, and lets it go on in the background.
async fn begin(mut shutdown: Shutdown) -> JoinHandle<ShutdownReport> {
    let polled =
        std::future::poll_fn(|cx| std::pin::Pin::new(&mut shutdown).poll(cx).is_pending().into());
    assert!(polled.await);
    tokio::spawn(shutdown)
}

/// Starts a task that makes 50 pages in a batch once the gate is open, and returns how many it has
/// made.
async fn export(scheduler: &TaskScheduler, gate: &Gate) -> TaskHandle<usize> {
    let (inner, passed) = (scheduler.clone(), gate.clone());
    let handle = scheduler.submit(Task::new(async move {
        passed.pass().await;
        let pages = stream::iter(0..50).map(|_| nothing()).buffer_within(&inner);
        pages.filter(|page| std::future::ready(page.is_ok())).count().await
    }));
    gate.until_arrivals(1).await;
    handle.unwrap()
}

#[tokio::test(start_paused = true)]
async fn the_report_and_the_log_count_refused_subtasks() {
    let ((_guard, warnings), scheduler, gate) = (warnings(), scheduler(2), Gate::new());
    let pages = export(&scheduler, &gate).await;
    let shutdown = begin(scheduler.shutdown(Drain::Finish).refuse_subtasks()).await;
    assert_eq!(scheduler.submit(nothing()).unwrap_err(), SubmitError::ShuttingDown);
    gate.open(1);
    let report = soon(shutdown).await.unwrap();
    assert_eq!((pages.await, report.total(), report.refused), (Ok(0), 1, 51));
    let [first, sum] = &warnings.try_iter().collect::<Vec<_>>()[..] else { panic!("two warnings") };
    assert!(first.contains("a running task") && first.contains(file!()), "{first}");
    assert!(sum.contains("refused=51 of_tasks=50 ") && sum.contains(file!()), "{sum}");
}

#[tokio::test(start_paused = true)]
async fn a_batch_within_a_task_makes_all_its_pages() {
    let ((_guard, warnings), scheduler, gate) = (warnings(), scheduler(2), Gate::new());
    let pages = export(&scheduler, &gate).await;
    let shutdown = begin(scheduler.shutdown(Drain::Finish)).await;
    gate.open(1);
    let report = soon(shutdown).await.unwrap();
    assert_eq!((pages.await, report.finished, report.refused), (Ok(50), 51, 0));
    assert_eq!(warnings.try_iter().count(), 0);
}

/// Submits a task in each of four ways without awaiting it, and each of them does the same, `depth`
/// times.
fn branch(scheduler: &TaskScheduler, context: &TaskContext, depth: u32) {
    let Some(depth) = depth.checked_sub(1) else { return };
    let task = || {
        let scheduler = scheduler.clone();
        Task::with_context(move |context| async move { branch(&scheduler, &context, depth) })
    };
    let inner = scheduler.clone();
    drop(context.submit(task()).unwrap());
    drop(scheduler.submit(task()).unwrap());
    drop(scheduler.submit(Task::blocking(move |context| branch(&inner, &context, depth))).unwrap());
    std::thread::scope(|scope| drop(scope.spawn(|| context.submit(task()).unwrap())));
}

#[test]
fn subtasks_of_every_sort_and_their_own_run_to_their_end() {
    on_threads(2, async {
        let (scheduler, gate) = (scheduler(2), Gate::new());
        let (inner, passed) = (scheduler.clone(), gate.clone());
        let root = scheduler.submit(Task::with_context(|context| async move {
            passed.pass().await;
            branch(&inner, &context, 3);
        }));
        let shutdown = begin(scheduler.shutdown(Drain::Finish)).await;
        gate.open(1);
        let report = shutdown.await.unwrap();
        assert_eq!((report.finished, report.refused), (1 + 4 + 16 + 64, 0));
        assert_eq!((root.unwrap().await, scheduler.stats().failed), (Ok(()), 0));
    });
}

#[tokio::test(start_paused = true)]
async fn all_other_submitters_are_still_refused() {
    let [scheduler, other] = [scheduler(2), scheduler(2)];
    // The first tasks of two schedulers have the same ID.
    let (gate, _running) = occupy(&scheduler, 1).await;
    let ended = Task::with_context(|context| async move { context });
    let ended = scheduler.submit(ended).unwrap().await.unwrap();
    let shutdown = begin(scheduler.shutdown(Drain::Finish)).await;

    let inner = scheduler.clone();
    let foreign = other.submit(Task::new(async move { inner.submit(nothing()).err() })).unwrap();
    let refused = Some(SubmitError::ShuttingDown);
    assert_eq!(foreign.await.unwrap(), refused, "a task of another scheduler");
    assert_eq!(ended.submit(nothing()).err(), refused, "the context of an ended task");
    assert_eq!(scheduler.submit(nothing()).err(), refused, "no task");
    gate.open(1);
    let report = soon(shutdown).await.unwrap();
    assert_eq!((report.total(), report.refused), (2, 3));
}

#[tokio::test(start_paused = true)]
async fn a_stricter_shutdown_refuses_subtasks_whether_it_comes_first_or_last() {
    for refusals in [[false, true], [true, false]] {
        let (scheduler, gate) = (scheduler(2), Gate::new());
        let pages = export(&scheduler, &gate).await;
        for refuses in refusals {
            let shutdown = scheduler.shutdown(Drain::Finish);
            drop(begin(if refuses { shutdown.refuse_subtasks() } else { shutdown }).await);
        }
        gate.open(1);
        assert_eq!(soon(pages).await, Ok(0), "{refusals:?}");
    }
}

/// A task that submits its successor after a second.
fn endless_chain(scheduler: TaskScheduler) -> Task<()> {
    Task::new(async move {
        tokio::time::sleep(SECOND).await;
        drop(scheduler.submit(endless_chain(scheduler.clone())));
    })
}

#[tokio::test(start_paused = true)]
async fn a_chain_of_tasks_ends_at_the_refusal_or_at_the_time_limit() {
    let [refusing, allowing] = [scheduler(1), scheduler(1)];
    drop(refusing.submit(endless_chain(refusing.clone())).unwrap());
    let report = soon(refusing.shutdown(Drain::Finish).refuse_subtasks()).await;
    assert_eq!((report.finished, report.refused), (1, 1));

    drop(allowing.submit(endless_chain(allowing.clone())).unwrap());
    let report = soon(allowing.shutdown(Drain::Finish).within(SECOND * 7 / 2)).await;
    assert_eq!((report.finished, report.aborted, report.stuck), (3, 1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_task_waits_for_room_in_a_full_queue_while_other_waiters_are_refused() {
    let scheduler = TaskScheduler::builder().concurrency(2).queue_limit(1).build().unwrap();
    let (inner, gate) = (scheduler.clone(), Gate::new());
    let passed = gate.clone();
    let submitter = scheduler.submit(Task::new(async move {
        passed.pass().await;
        for _ in 0..10 {
            drop(inner.submit_when_free(nothing()).await.unwrap());
        }
    }));
    gate.until_arrivals(1).await;
    let (holder, _running) = occupy(&scheduler, 1).await;
    drop(scheduler.submit(nothing()).unwrap());
    let outer = scheduler.clone();
    let outsider = tokio::spawn(async move { outer.submit_when_free(nothing()).await.err() });
    settle().await;

    let shutdown = begin(scheduler.shutdown(Drain::Finish)).await;
    gate.open(1);
    assert_eq!(soon(outsider).await.unwrap(), Some(SubmitError::ShuttingDown));
    holder.open(1);
    let report = soon(shutdown).await.unwrap();
    assert_eq!((submitter.unwrap().await, report.finished, report.refused), (Ok(()), 13, 1));
}

#[tokio::test(start_paused = true)]
async fn a_submitter_that_would_wait_for_a_nearly_full_queue_is_refused_at_once() {
    let scheduler = TaskScheduler::builder().queue_limit(8).build().unwrap();
    (0..8).for_each(|_| drop(scheduler.submit(nothing()).unwrap()));
    let shutdown = begin(scheduler.shutdown(Drain::Finish)).await;
    assert_eq!(scheduler.submit_when_free(nothing()).await.err(), Some(SubmitError::ShuttingDown));
    assert_eq!(soon(shutdown).await.unwrap().finished, 8);
}

#[tokio::test(start_paused = true)]
async fn finishing_only_the_running_tasks_finishes_their_earlier_and_later_subtasks() {
    let (scheduler, gate) = (scheduler(1), Gate::new());
    let (inner, passed) = (scheduler.clone(), gate.clone());
    let parent = scheduler.submit(async move {
        let [queued, cancelled] = [(); 2].map(|()| inner.submit(async { 1 }).unwrap());
        passed.pass().await;
        assert!(cancelled.cancel() && cancelled.await.is_err());
        queued.await.unwrap() + inner.submit(async { 2 }).unwrap().await.unwrap()
    });
    gate.until_arrivals(1).await;
    let _other = scheduler.submit(nothing()).unwrap();
    let shutdown = begin(scheduler.shutdown(Drain::FinishRunning)).await;
    gate.open(1);
    let report = soon(shutdown).await.unwrap();
    assert_eq!((parent.unwrap().await, report.finished, report.returned), (Ok(3), 3, 1));
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_that_waits_long_says_for_which_tasks() {
    let ((_guard, warnings), scheduler) = (warnings(), scheduler(2));
    drop(scheduler.submit(nothing().kind("reminder").run_after(10 * SECOND)).unwrap());
    assert_eq!(soon(scheduler.shutdown(Drain::Finish)).await.finished, 1);
    let [warning] = &Vec::from_iter(warnings.try_iter())[..] else { panic!("one warning") };
    for part in ["1 waiting", "`reminder`", file!(), "waiting for its time", "`within`"] {
        assert!(warning.contains(part), "{warning}");
    }
}
