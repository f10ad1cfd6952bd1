//! The three kinds of shutdown, and the counts in their reports.

use std::assert_matches;
use std::pin::pin;
use std::sync::{Arc, Barrier};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

use tripod_scheduler::{
    Drain, Priority, Retry, ShutdownReport, SubmitError, Task, TaskError, TaskHandle,
    TaskScheduler, TaskStatus, WaitReason,
};

use crate::support::{
    Dropped, Gate, Log, memory, occupy, scheduler, scheduler_with_memory, settle, soon,
};

const SECOND: Duration = Duration::from_secs(1);
const SUBMITTED: u64 = 12;

/// Finished, cancelled, aborted, returned.
fn counts(report: &ShutdownReport) -> [u64; 4] {
    assert_eq!(report.stuck, 0);
    [report.finished, report.cancelled, report.aborted, report.returned]
}

/// One task has succeeded, one was cancelled in the queue, two are running, eight are queued.
async fn twelve_tasks() -> (TaskScheduler, Gate, Vec<TaskHandle<()>>) {
    let scheduler = scheduler(2);
    scheduler.submit(Task::new(async {})).unwrap().await.unwrap();
    let (gate, mut handles) = occupy(&scheduler, 2).await;
    scheduler.submit(gate.task()).unwrap().cancel();
    handles.extend((0..8).map(|_| scheduler.submit(gate.task()).unwrap()));
    assert_eq!(scheduler.stats().submitted, SUBMITTED);
    (scheduler, gate, handles)
}

async fn count_values(handles: Vec<TaskHandle<()>>) -> usize {
    let mut values = 0;
    for handle in handles {
        match soon(handle).await {
            Ok(()) => values += 1,
            Err(error) => assert_eq!(error, TaskError::Cancelled),
        }
    }
    values
}

#[tokio::test(start_paused = true)]
async fn finish_runs_everything_to_its_end() {
    let (scheduler, gate, handles) = twelve_tasks().await;
    gate.open(10);
    let report = soon(scheduler.shutdown(Drain::Finish)).await;
    assert_eq!((counts(&report), report.total()), ([11, 1, 0, 0], SUBMITTED));
    assert_eq!(count_values(handles).await, 10);
}

#[tokio::test(start_paused = true)]
async fn finish_waits_for_delays_retries_and_chains() {
    let scheduler = scheduler(1);
    let log = Log::default();
    let retry = Retry::attempts(3).backoff(60 * SECOND, 60 * SECOND);
    let task = Task::retrying(retry, |context| async move {
        if context.attempt() < 3 { Err("not yet") } else { Ok(()) }
    });
    let retried = scheduler.submit(task).unwrap();
    let chained = scheduler.submit(log.task("chained").after(retried.id())).unwrap();
    let delayed = scheduler.submit(log.task("delayed").run_after(3600 * SECOND)).unwrap();
    let report = soon(scheduler.shutdown(Drain::Finish)).await;
    assert_eq!(counts(&report), [3, 0, 0, 0]);
    assert_eq!(log.entries(), ["chained", "delayed"]);
    assert_eq!(soon(retried).await, Ok(Ok(())));
    assert_eq!(count_values(vec![chained, delayed]).await, 2);
}

#[tokio::test(start_paused = true)]
async fn finish_running_lets_a_task_that_has_started_make_its_further_attempts() {
    let scheduler = scheduler(1);
    let retry = Retry::attempts(3).backoff(60 * SECOND, 60 * SECOND);
    let task = Task::retrying(retry, |context| async move {
        tokio::time::sleep(SECOND).await;
        if context.attempt() < 3 { Err("not yet") } else { Ok(()) }
    });
    let retried = scheduler.submit(task).unwrap();
    settle().await;
    let report = soon(scheduler.shutdown(Drain::FinishRunning)).await;
    assert_eq!((counts(&report), soon(retried).await), ([1, 0, 0, 0], Ok(Ok(()))));
}

#[tokio::test(start_paused = true)]
async fn finish_running_gives_back_what_is_queued() {
    let (scheduler, gate, handles) = twelve_tasks().await;
    gate.open(2);
    let report = soon(scheduler.shutdown(Drain::FinishRunning)).await;
    assert_eq!((counts(&report), report.total()), ([3, 1, 0, 8], SUBMITTED));
    assert_eq!(report.unstarted.len(), 8);
    drop(report);
    assert_eq!(count_values(handles).await, 2, "what nobody runs is cancelled");
}

#[tokio::test(start_paused = true)]
async fn now_cancels_what_runs_and_gives_back_the_rest() {
    let (scheduler, _gate, handles) = twelve_tasks().await;
    let report = soon(scheduler.shutdown(Drain::Now)).await;
    assert_eq!((counts(&report), report.total()), ([1, 1, 2, 8], SUBMITTED));
    drop(report);
    assert_eq!(count_values(handles).await, 0);
}

#[tokio::test(start_paused = true)]
async fn tasks_that_were_given_back_run_elsewhere_and_resolve_their_handles() {
    let (scheduler, gate, mut handles) = twelve_tasks().await;
    let high = gate.task().priority(Priority::High).kind("index");
    handles.push(scheduler.submit(high).unwrap());
    let panics = scheduler.submit(Task::<()>::new(async { panic!("elsewhere") })).unwrap();
    gate.open(11);
    let report = soon(scheduler.shutdown(Drain::FinishRunning)).await;
    let known: Vec<_> = report
        .unstarted
        .iter()
        .filter(|task| task.priority() == Priority::High)
        .map(|task| (task.id(), task.kind()))
        .collect();
    assert_eq!(known, [(handles[10].id(), Some("index"))]);
    let other = crate::support::scheduler(1);
    for (number, task) in report.unstarted.into_iter().enumerate() {
        if number % 2 == 0 {
            drop(other.submit(Task::new(task)).unwrap());
        } else {
            tokio::spawn(task);
        }
    }
    assert_eq!(count_values(handles).await, 11);
    let result = soon(panics).await;
    assert_matches!(result, Err(TaskError::Panicked { .. }));
    assert!(soon(scheduler.shutdown(Drain::Now)).await.unstarted.is_empty(), "given back once");
}

#[tokio::test(start_paused = true)]
async fn a_task_that_was_given_back_shows_no_end_before_it_has_one() {
    let scheduler = scheduler(1);
    let gate = Gate::new();
    let mut handle = scheduler.submit(gate.task()).unwrap();
    let report = soon(scheduler.shutdown(Drain::FinishRunning)).await;
    assert!(!handle.status().is_final(), "{}", handle.status());
    report.unstarted.into_iter().for_each(|task| drop(tokio::spawn(task)));
    gate.open(1);
    soon(&mut handle).await.unwrap();
    assert_eq!(handle.status(), TaskStatus::Succeeded);
}

#[tokio::test(start_paused = true)]
async fn a_task_that_was_given_back_is_attempted_again_elsewhere() {
    let scheduler = scheduler(1);
    let task = Task::retrying(Retry::attempts(3), |context| async move {
        if context.attempt() < 3 { Err("not yet") } else { Ok(context.attempt()) }
    });
    let handle = scheduler.submit(task).unwrap();
    let report = soon(scheduler.shutdown(Drain::FinishRunning)).await;
    report.unstarted.into_iter().for_each(|task| drop(tokio::spawn(task)));
    let result = soon(handle).await;
    // The retries may end with the scheduler, but the handle must resolve.
    assert_matches!(result, Ok(Ok(3) | Err("not yet")));
}

#[tokio::test(start_paused = true)]
async fn now_waits_for_graces_and_counts_other_ends_as_finished() {
    let scheduler = scheduler(4);
    let grace = 5 * SECOND;
    let panics = Task::new(async { panic!("by itself") });
    let times_out = Task::new(std::future::pending()).timeout(Duration::ZERO);
    let ignores = Task::new(std::future::pending::<()>()).cancel_grace(grace);
    for handle in [panics, times_out].map(|task| scheduler.submit::<Task<()>>(task).unwrap()) {
        soon(handle).await.unwrap_err();
    }
    let ignoring = scheduler.submit(ignores).unwrap();
    settle().await;
    let began = tokio::time::Instant::now();
    let report = soon(scheduler.shutdown(Drain::Now)).await;
    assert!(began.elapsed() >= grace);
    assert_eq!(counts(&report), [2, 0, 1, 0]);
    assert_eq!(ignoring.status(), TaskStatus::Cancelled);
}

#[tokio::test(start_paused = true)]
async fn a_deadline_ends_graces_and_everything_else() {
    let (scheduler, gate, mut handles) = twelve_tasks().await;
    let endless = Task::new(std::future::pending::<()>()).cancel_grace(Duration::MAX);
    handles.push(scheduler.submit(endless.priority(Priority::Emergency)).unwrap());
    gate.open(1);
    settle().await;
    let began = tokio::time::Instant::now();
    let report = soon(scheduler.shutdown(Drain::Finish).within(10 * SECOND)).await;
    assert!(began.elapsed() < 11 * SECOND, "{:?}", began.elapsed());
    assert_eq!((counts(&report), report.total()), ([2, 1, 3, 7], SUBMITTED + 1));
    drop(report);
    assert_eq!(count_values(handles).await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_second_shutdown_waits_for_the_same_report() {
    let (scheduler, gate, _handles) = twelve_tasks().await;
    let begin = || {
        let scheduler = scheduler.clone();
        tokio::spawn(async move { scheduler.shutdown(Drain::Finish).await })
    };
    let first = begin();
    let second = begin();
    settle().await;
    assert!(!first.is_finished() && !second.is_finished());
    gate.open(10);
    let report = soon(first).await.unwrap();
    assert_eq!(counts(&soon(second).await.unwrap()), counts(&report));
    let again = soon(scheduler.shutdown(Drain::Now)).await;
    assert_eq!(counts(&again), counts(&report), "and long after");
}

#[tokio::test(start_paused = true)]
async fn a_stricter_shutdown_takes_over_a_milder_one() {
    let (scheduler, _gate, _handles) = twelve_tasks().await;
    let mild = tokio::spawn({
        let scheduler = scheduler.clone();
        async move { scheduler.shutdown(Drain::Finish).await }
    });
    settle().await;
    assert!(!mild.is_finished(), "the gate is closed");
    let report = soon(scheduler.shutdown(Drain::Now)).await;
    let mild = soon(mild).await.unwrap();
    assert_eq!((counts(&report), counts(&mild)), ([1, 1, 2, 8], [1, 1, 2, 8]));
    assert_eq!(report.unstarted.len() + mild.unstarted.len(), 8, "each is given to one of them");
}

#[tokio::test(start_paused = true)]
async fn nothing_is_accepted_after_a_shutdown_began() {
    let (scheduler, gate, _handles) = twelve_tasks().await;
    let shutdown = scheduler.shutdown(Drain::Finish);
    assert!(scheduler.submit(gate.task()).is_ok(), "it begins when it is first polled");
    let mut shutdown = Box::pin(shutdown);
    assert!(tokio::time::timeout(Duration::ZERO, &mut shutdown).await.is_err());
    assert_eq!(scheduler.submit(gate.task()).unwrap_err(), SubmitError::ShuttingDown);
    gate.open(11);
    assert_eq!(soon(shutdown).await.total(), SUBMITTED + 1);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_goes_on_when_its_future_is_dropped() {
    let (scheduler, gate, handles) = twelve_tasks().await;
    let given_up = tokio::time::timeout(SECOND, scheduler.shutdown(Drain::FinishRunning)).await;
    assert!(given_up.is_err(), "the gate is closed");
    assert_eq!(scheduler.submit(gate.task()).unwrap_err(), SubmitError::ShuttingDown);
    gate.open(2);
    let report = soon(scheduler.shutdown(Drain::Finish)).await;
    assert_eq!((counts(&report), report.unstarted.len()), ([3, 1, 0, 8], 8));
    drop(report);
    assert_eq!(count_values(handles).await, 2);
}

#[tokio::test(start_paused = true)]
async fn an_empty_scheduler_shuts_down_at_once() {
    for drain in [Drain::Finish, Drain::FinishRunning, Drain::Now] {
        let report = soon(scheduler(1).shutdown(drain)).await;
        assert_eq!(report.total(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn tasks_that_wait_for_something_are_given_back_too() {
    let memory = memory(10);
    let scheduler = scheduler_with_memory(1, &memory);
    let _taken = memory.try_reserve(10).unwrap();
    let dropped = Dropped::default();
    let witness = dropped.witness();
    let short = Task::new(async move { drop(witness) }).memory_bytes(10);
    let short = scheduler.submit(short).unwrap();
    let later = scheduler.submit(Task::new(async {}).run_after(SECOND)).unwrap();
    let next = scheduler.submit(Task::new(async {}).after(later.id())).unwrap();
    settle().await;
    let waits = [&short, &later, &next].map(|handle| handle.status());
    let reasons = [WaitReason::Memory, WaitReason::Delay, WaitReason::Dependency];
    assert_eq!(waits, reasons.map(TaskStatus::WaitingFor));
    let report = soon(scheduler.shutdown(Drain::FinishRunning)).await;
    assert_eq!(counts(&report), [0, 0, 0, 3]);
    drop(report);
    assert!(dropped.is_dropped());
    assert_eq!(count_values(vec![short, later, next]).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_task_that_was_given_back_holds_no_memory_that_it_got_before() {
    let memory = memory(100);
    let scheduler = scheduler_with_memory(1, &memory);
    let taken = memory.try_reserve(60).unwrap();
    let big = scheduler.submit(Task::new(async {}).memory_bytes(80)).unwrap();
    settle().await;
    assert_eq!(big.status(), TaskStatus::WaitingFor(WaitReason::Memory));
    let (gate, _running) = occupy(&scheduler, 1).await;
    drop(taken);
    settle().await;
    assert_eq!(
        (big.status(), memory.root().used_bytes()),
        (TaskStatus::Queued { position: 0 }, 80)
    );
    gate.open(1);
    // The gate lets the running task continue after the shutdown has begun.
    let report = soon(scheduler.shutdown(Drain::FinishRunning)).await;
    assert_eq!((counts(&report), memory.root().used_bytes()), ([1, 0, 0, 1], 0));
}

/// Begins a shutdown when it is dropped.
struct Closes(TaskScheduler);

impl Drop for Closes {
    fn drop(&mut self) {
        let shutdown = pin!(self.0.shutdown(Drain::FinishRunning));
        assert!(shutdown.poll(&mut Context::from_waker(Waker::noop())).is_pending());
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_whose_start_fails_for_want_of_memory_after_a_shutdown_began_is_given_back() {
    let memory = memory(100);
    let scheduler = scheduler_with_memory(2, &memory);
    let _taken = memory.try_reserve(60).unwrap();
    let inner = scheduler.clone();
    let first = Task::new(async move {
        drop(inner.submit(Task::new(async {}).memory_bytes(80)).unwrap());
        // The unused result is dropped when the next task is about to start.
        Closes(inner)
    });
    drop(scheduler.submit(first).unwrap());
    settle().await;
    let report = soon(scheduler.shutdown(Drain::FinishRunning)).await;
    assert_eq!(counts(&report), [1, 0, 0, 1]);
}

/// Submitted tasks may still be in the inbox when a shutdown begins.
#[tokio::test]
async fn nothing_is_accepted_after_a_shutdown_that_meets_tasks_on_their_way() {
    let scheduler = scheduler(2);
    let gate = Gate::new();
    let handles: Vec<_> = (0..9).map(|_| scheduler.submit(gate.task()).unwrap()).collect();
    let mut shutdown = Box::pin(scheduler.shutdown(Drain::Finish));
    assert!(shutdown.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    for _ in 0..9 {
        assert_eq!(scheduler.submit(gate.task()).unwrap_err(), SubmitError::ShuttingDown);
    }
    gate.open(9);
    assert_eq!(soon(shutdown).await.total(), 9);
    assert_eq!(count_values(handles).await, 9);
}

/// Meets another thread twice when it is woken.
struct SlowWaker(Barrier);

impl Wake for SlowWaker {
    fn wake(self: Arc<Self>) {
        self.0.wait();
        self.0.wait();
    }
}

#[tokio::test]
async fn a_shutdown_waits_for_the_tasks_that_another_thread_is_giving_back() {
    let scheduler = scheduler(1);
    let handle = scheduler.submit(Task::new(async {}).run_after(3600 * SECOND)).unwrap();
    let mut watch = handle.watch();
    watch.next().await;
    let slow = Arc::new(SlowWaker(Barrier::new(2)));
    let mut next = pin!(watch.next());
    assert!(next.as_mut().poll(&mut Context::from_waker(&Arc::clone(&slow).into())).is_pending());

    // This thread takes the task out of the queue, wakes the watch, and only then gives the task
    // back.
    let (first, runtime) = (scheduler.shutdown(Drain::Now), tokio::runtime::Handle::current());
    let first = std::thread::spawn(move || runtime.block_on(first));
    slow.0.wait();
    let mut second = pin!(scheduler.shutdown(Drain::Now));
    let polled = second.as_mut().poll(&mut Context::from_waker(Waker::noop()));
    slow.0.wait();
    assert!(polled.is_pending(), "the report lacks a task");
    assert_eq!(second.await.unstarted.len() + first.join().unwrap().unstarted.len(), 1);
}
