//! Invalid input: each is a typed error, or has a documented result.
//!
//! Zero concurrency is excluded by the type of the argument.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use tokio::time::Instant;
use tripod_scheduler::{
    Drain, Recurrence, RecurrenceError, Retry, SubmitError, Task, TaskError, TaskScheduler,
};

use crate::support::{Log, is_long, occupy, scheduler, soon};

#[tokio::test(start_paused = true)]
async fn with_a_timeout_of_zero_a_task_succeeds_at_its_first_poll_or_not_at_all() {
    let scheduler = scheduler(1);
    let at_once = Task::new(async { 7 }).timeout(Duration::ZERO);
    assert_eq!(soon(scheduler.submit(at_once).unwrap()).await, Ok(7));
    let began = Instant::now();
    let timeout = Some(Duration::ZERO);
    let never = Task::new(std::future::pending::<()>()).timeout(Duration::ZERO);
    assert_eq!(soon(scheduler.submit(never).unwrap()).await, Err(TaskError::TimedOut { timeout }));
    assert!(began.elapsed() < Duration::from_millis(3));
}

#[tokio::test(start_paused = true)]
async fn a_deadline_in_the_past_means_before_all_others_of_its_priority() {
    let scheduler = scheduler(1);
    let (gate, _running) = occupy(&scheduler, 1).await;
    let log = Log::default();
    let past = Instant::now().into_std() - Duration::from_millis(1);
    let handles = [
        scheduler.submit(log.task("first")).unwrap(),
        scheduler.submit(log.task("late").deadline(past)).unwrap(),
    ];
    gate.open(1);
    for handle in handles {
        soon(handle).await.unwrap();
    }
    assert_eq!(log.entries(), ["late", "first"]);
}

#[test]
fn an_interval_of_zero_is_refused() {
    assert_eq!(Recurrence::every(Duration::ZERO).unwrap_err(), RecurrenceError::ZeroInterval);
}

#[test]
#[cfg(feature = "cron")]
fn a_cron_expression_that_never_fires_is_refused() {
    let refused = Recurrence::cron("0 0 31 2 *", "UTC").unwrap_err();
    std::assert_matches!(refused, RecurrenceError::NeverFires { .. });
    let refused = Recurrence::cron("@daily", "Mars/Olympus").unwrap_err();
    std::assert_matches!(refused, RecurrenceError::UnknownZone { .. });
}

type Named = fn(Task<()>, String) -> Task<()>;

#[tokio::test(start_paused = true)]
async fn a_name_may_have_a_kibibyte_and_no_more() {
    let scheduler = scheduler(1);
    let terms: [(&str, Named); 4] = [
        ("key", |task, name| task.key(name)),
        ("kind", |task, name| task.kind(name)),
        ("tenant", |task, name| task.tenant(name)),
        ("label", |task, name| task.label(name)),
    ];
    for (what, with) in terms {
        let longest = with(Task::new(async {}), "ä".repeat(512));
        soon(scheduler.submit(longest).unwrap()).await.unwrap();
        let refused = scheduler.submit(with(Task::new(async {}), "x".repeat(1025))).unwrap_err();
        assert_eq!(refused, SubmitError::NameTooLong { what, bytes: 1025, limit: 1024 });
    }
    assert_eq!(scheduler.stats().submitted, 4);
}

#[tokio::test(start_paused = true)]
async fn submitting_after_a_shutdown_is_an_error_and_drops_the_task() {
    let scheduler = scheduler(1);
    soon(scheduler.shutdown(Drain::Finish)).await;
    let dropped = crate::support::Dropped::default();
    let witness = dropped.witness();
    let late = Task::new(async move { drop(witness) });
    assert_eq!(scheduler.submit(late).unwrap_err(), SubmitError::ShuttingDown);
    assert!(dropped.is_dropped());
    let every = Recurrence::every(Duration::from_secs(1)).unwrap();
    let refused = scheduler.repeat(every, || Task::new(async {})).unwrap_err();
    assert_eq!(refused, SubmitError::ShuttingDown);
}

#[tokio::test(start_paused = true)]
async fn millions_of_submits_to_a_full_queue_keep_nothing() {
    let submits = if is_long() { 10_000_000 } else { 100_000 };
    let builder = TaskScheduler::builder().concurrency(1).queue_limit(1000);
    let scheduler = builder.build().unwrap();
    let (gate, _running) = occupy(&scheduler, 1).await;
    let alive = Arc::new(());
    let mut refused = 0;
    for _ in 0..submits {
        let alive = Arc::clone(&alive);
        match scheduler.submit(Task::new(async move { drop(alive) })) {
            Ok(handle) => drop(handle),
            Err(error) => {
                assert_eq!(error, SubmitError::QueueFull { limit: 1000 });
                refused += 1;
            }
        }
    }
    assert_eq!((refused, Arc::strong_count(&alive)), (submits - 1000, 1001));
    gate.open(1);
    let report = soon(scheduler.shutdown(Drain::Finish)).await;
    assert_eq!((report.finished, Arc::strong_count(&alive)), (1001, 1));
}

#[tokio::test(start_paused = true)]
async fn zero_attempts_zero_cost_and_a_zero_key_limit_count_as_one() {
    let scheduler = scheduler(1);
    let task =
        Task::retrying(
            Retry::attempts(0),
            |context| async move { Err::<(), _>(context.attempt()) },
        );
    let task = task.tenant("a").cost(0).key("b").key_limit(0);
    assert_eq!(soon(scheduler.submit(task).unwrap()).await, Ok(Err(1)));
}

#[tokio::test(start_paused = true)]
async fn times_beyond_the_end_of_time_never_come() {
    let scheduler = scheduler(1);
    let task = Task::new(tokio::time::sleep(Duration::from_secs(1)));
    let task = task.timeout(Duration::MAX).total_timeout(Duration::MAX).expires_in(Duration::MAX);
    soon(scheduler.submit(task.cancel_grace(Duration::MAX)).unwrap()).await.unwrap();
    let never = scheduler.submit(Task::new(async {}).run_after(Duration::MAX)).unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(!never.status().is_final() && never.cancel());
}

#[test]
fn a_scheduler_may_be_used_by_threads_without_a_runtime() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let scheduler = TaskScheduler::builder().runtime(runtime.handle().clone()).build().unwrap();
    let (tell, told) = mpsc::channel();
    let submit = |number: u32| {
        let tell = tell.clone();
        scheduler.submit(Task::new(async move { tell.send(number).unwrap() })).map(drop).unwrap();
    };
    std::thread::scope(|scope| drop(scope.spawn(|| (0..100).for_each(submit))));
    assert_eq!(runtime.block_on(scheduler.shutdown(Drain::Finish)).finished, 100);
    assert!(told.try_iter().eq(0..100));
}
