//! Tasks that are attempted again.

use std::assert_matches;
use std::collections::HashSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;
use tripod_scheduler::{Retry, Task, TaskError, TaskScheduler, TaskStatus, WaitReason};

use crate::support::{Gate, memory, scheduler, scheduler_with_memory, settle, soon};

const SECOND: Duration = Duration::from_secs(1);
const TICK: Duration = Duration::from_millis(2);

#[tokio::test(start_paused = true)]
async fn the_waits_between_attempts_double_up_to_their_cap() {
    let scheduler = scheduler(1);
    let starts = Arc::new(Mutex::new(Vec::new()));
    let noted = Arc::clone(&starts);
    let retry = Retry::attempts(6).backoff(SECOND, 5 * SECOND).no_jitter();
    let task = Task::retrying(retry, move |context| {
        noted.lock().unwrap().push(Instant::now());
        async move { Err::<(), _>(format!("attempt {}", context.attempt())) }
    });
    let mut handle = scheduler.submit(task).unwrap();
    assert_eq!(soon(&mut handle).await, Ok(Err("attempt 6".to_owned())), "the last error");
    let starts = starts.lock().unwrap();
    for (pair, seconds) in starts.windows(2).zip([1, 2, 4, 5, 5]) {
        let wait = pair[1] - pair[0];
        assert!(wait >= seconds * SECOND && wait < seconds * SECOND + TICK, "{wait:?}");
    }
    assert_eq!(starts.len(), 6);
    let failed = TaskStatus::Failed { error: "attempt 6".into(), attempt: 6 };
    assert_eq!((handle.status(), scheduler.status(handle.id())), (failed.clone(), Some(failed)));
    let stats = scheduler.stats();
    assert_eq!((stats.failed, stats.retries, stats.submitted), (1, 5, 1));
}

#[tokio::test(start_paused = true)]
async fn between_two_attempts_a_task_holds_neither_permit_nor_memory() {
    let memory = memory(100);
    let scheduler = scheduler_with_memory(1, &memory);
    let retry = Retry::attempts(2).backoff(60 * SECOND, 60 * SECOND).no_jitter();
    let task = Task::retrying(retry, |context| async move {
        let bytes = context.memory().map(|memory| memory.bytes());
        if context.attempt() == 1 { Err("not yet") } else { Ok(bytes) }
    });
    let handle = scheduler.submit(task.memory_bytes(100)).unwrap();
    settle().await;
    assert_eq!(handle.status(), TaskStatus::WaitingFor(WaitReason::Delay));
    assert_eq!((memory.root().used_bytes(), scheduler.stats().running), (0, 0));
    soon(scheduler.submit(Task::new(async {}).memory_bytes(100)).unwrap()).await.unwrap();
    assert_eq!(soon(handle).await, Ok(Ok(Some(100))), "the next attempt has its memory again");
    assert_eq!(memory.root().used_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn tasks_that_fail_together_do_not_come_back_together() {
    let scheduler = scheduler(1000);
    let times = Arc::new(Mutex::new(HashSet::new()));
    let handles: Vec<_> = (0..1000)
        .map(|_| {
            let times = Arc::clone(&times);
            let retry = Retry::attempts(2).backoff(100 * SECOND, 100 * SECOND);
            let task = Task::retrying(retry, move |context| {
                let times = Arc::clone(&times);
                async move {
                    if context.attempt() == 1 {
                        return Err("all at once");
                    }
                    times.lock().unwrap().insert(Instant::now());
                    Ok(())
                }
            });
            scheduler.submit(task).unwrap()
        })
        .collect();
    for handle in handles {
        soon(handle).await.unwrap().unwrap();
    }
    let moments = times.lock().unwrap().len();
    assert!(moments > 900, "1000 tasks came back at {moments} moments");
}

#[tokio::test(start_paused = true)]
async fn only_errors_that_are_worth_it_are_retried_and_panics_never() {
    let scheduler = scheduler(1);
    let retry = Retry::attempts(10);
    let attempts = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&attempts);
    let task = Task::retrying_if(
        retry,
        |error: &&str| *error == "busy",
        move |context| {
            counted.fetch_add(1, Ordering::SeqCst);
            let error = if context.attempt() < 3 { "busy" } else { "wrong password" };
            async move { Err::<(), _>(error) }
        },
    );
    assert_eq!(soon(scheduler.submit(task).unwrap()).await, Ok(Err("wrong password")));
    assert_eq!(attempts.swap(0, Ordering::SeqCst), 3);

    let counted = Arc::clone(&attempts);
    let panics = Task::<Result<(), &str>>::retrying(retry, move |_| {
        counted.fetch_add(1, Ordering::SeqCst);
        async { panic!("on purpose") }
    });
    let result = soon(scheduler.submit(panics).unwrap()).await;
    assert_matches!(result, Err(TaskError::Panicked { .. }));
    assert_eq!(attempts.load(Ordering::SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn blocking_work_is_retried_and_holds_no_thread_meanwhile() {
    let builder = TaskScheduler::builder().blocking_threads(1).emergency_slots(0);
    let scheduler = builder.build().unwrap();
    let retry = Retry::attempts(3).backoff(SECOND, SECOND).no_jitter();
    let (failed, has_failed) = std::sync::mpsc::channel();
    let task = Task::retrying_blocking(retry, move |context| {
        failed.send(context.attempt()).unwrap();
        if context.attempt() < 3 { Err("the file is locked") } else { Ok("done") }
    });
    let handle = scheduler.submit(task).unwrap();
    assert_eq!(has_failed.recv(), Ok(1));
    let other = scheduler.submit(Task::blocking(|_| "other")).unwrap();
    assert_eq!(other.await, Ok("other"));
    assert_eq!(handle.await, Ok(Ok("done")));
    assert_eq!(has_failed.iter().collect::<Vec<_>>(), [2, 3]);
}

#[tokio::test(start_paused = true)]
async fn a_cancel_between_two_attempts_is_the_end() {
    let scheduler = scheduler(1);
    let attempts = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&attempts);
    let task = Task::retrying(Retry::attempts(10).backoff(SECOND, SECOND), move |_| {
        counted.fetch_add(1, Ordering::SeqCst);
        async { Err::<(), _>("no") }
    });
    let handle = scheduler.submit(task).unwrap();
    settle().await;
    assert!(handle.cancel());
    assert_eq!(soon(handle).await, Err(TaskError::Cancelled));
    tokio::time::sleep(60 * SECOND).await;
    assert_eq!(attempts.load(Ordering::SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn a_timeout_counts_anew_for_each_attempt_and_the_total_one_for_all() {
    let scheduler = scheduler(1);
    let slow = |attempts| {
        let retry = Retry::attempts(attempts).backoff(SECOND, SECOND).no_jitter();
        Task::retrying(retry, |context| async move {
            tokio::time::sleep(3 * SECOND).await;
            if context.attempt() < 4 { Err("not yet") } else { Ok(()) }
        })
    };
    let handle = scheduler.submit(slow(4).timeout(5 * SECOND)).unwrap();
    assert_eq!(soon(handle).await, Ok(Ok(())), "15 seconds in all");
    let began = Instant::now();
    let total = slow(4).timeout(5 * SECOND).total_timeout(10 * SECOND);
    let result = soon(scheduler.submit(total).unwrap()).await;
    assert_eq!(result, Err(TaskError::TimedOut { timeout: None }));
    assert!(began.elapsed() - 10 * SECOND < TICK);
    for (total, said) in [(1, ""), (9, " of 5s per attempt")] {
        let task = Task::new(std::future::pending::<()>()).timeout(5 * SECOND);
        let result = soon(scheduler.submit(task.total_timeout(total * SECOND)).unwrap()).await;
        assert_eq!(
            result.unwrap_err().to_string(),
            format!("the task exceeded its time limit{said}")
        );
    }
    let gate = Gate::new();
    drop(scheduler.submit(gate.task()).unwrap());
    soon(gate.until_arrivals(1)).await;
}
