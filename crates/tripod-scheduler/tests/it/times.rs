//! Delayed and recurring tasks.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;
use tripod_scheduler::{
    Drain, MissedRuns, Recurrence, Task, TaskError, TaskFilter, TaskHandle, TaskScheduler,
    TaskStatus, WaitReason,
};

use crate::support::{Gate, Log, is_long, scheduler, settle, soon};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);
/// Timers have a resolution of milliseconds.
const TICK: Duration = Duration::from_millis(2);

/// A task that returns how long it has waited.
fn clock() -> Task<Duration> {
    let began = Instant::now();
    Task::new(async move { began.elapsed() })
}

async fn assert_at(planned: Duration, handle: TaskHandle<Duration>) {
    let started = soon(handle).await.unwrap();
    assert!(started >= planned && started - planned < TICK, "{started:?} instead of {planned:?}");
}

#[tokio::test(start_paused = true)]
async fn a_delayed_task_starts_at_its_time() {
    let scheduler = scheduler(1);
    let handle = scheduler.submit(clock().run_after(90 * SECOND)).unwrap();
    settle().await;
    assert_eq!(handle.status(), TaskStatus::WaitingFor(WaitReason::Delay));
    assert_at(90 * SECOND, handle).await;

    let at = scheduler.submit(clock().run_at(SystemTime::now() + 48 * HOUR)).unwrap();
    let started = soon(at).await.unwrap();
    // The test and the scheduler read their clocks at different moments.
    assert!(started.abs_diff(48 * HOUR) < 120 * SECOND, "{started:?}");
}

#[tokio::test]
async fn a_clock_that_is_paused_after_the_scheduler_was_built_is_followed() {
    let scheduler = scheduler(1);
    tokio::time::pause();
    // The scheduler notices the pause at its first timer, and its own clock has gone on until then.
    let started = soon(scheduler.submit(clock().run_after(HOUR)).unwrap()).await.unwrap();
    assert!((HOUR..HOUR + 60 * SECOND).contains(&started), "{started:?}");
    let endless = Task::new(std::future::pending::<()>()).timeout(HOUR);
    let outcome = soon(scheduler.submit(endless).unwrap()).await;
    assert_eq!(outcome, Err(TaskError::TimedOut { timeout: Some(HOUR) }));
    tokio::time::advance(HOUR).await;
    assert_at(SECOND, scheduler.submit(clock().run_after(SECOND)).unwrap()).await;
}

#[tokio::test(start_paused = true)]
async fn a_delay_may_be_longer_than_any_timer_of_tokio() {
    let scheduler = scheduler(1);
    let delay = 10 * 365 * 24 * HOUR;
    let started = scheduler.submit(clock().run_after(delay)).unwrap().await.unwrap();
    assert!(started >= delay && started - delay < TICK, "{started:?}");
}

#[tokio::test(start_paused = true)]
async fn times_in_the_past_mean_at_once() {
    let scheduler = scheduler(1);
    let past = SystemTime::UNIX_EPOCH;
    assert_at(Duration::ZERO, scheduler.submit(clock().run_at(past)).unwrap()).await;
    assert_at(Duration::ZERO, scheduler.submit(clock().run_after(Duration::ZERO)).unwrap()).await;
    tokio::time::advance(HOUR).await;
    let past = (Instant::now() - HOUR / 2).into_std();
    assert_at(Duration::ZERO, scheduler.submit(clock().deadline(past)).unwrap()).await;
}

#[tokio::test(start_paused = true)]
async fn thousands_of_timers_go_off_at_their_times() {
    let count = if is_long() { 1_000_000 } else { 5_000 };
    let scheduler = scheduler(1000);
    let handles: Vec<_> = (0..count)
        .map(|number| {
            // Spread over a day, in an irregular order.
            let delay = Duration::from_millis(number * 7_919_777 % 86_400_000);
            (delay, scheduler.submit(clock().run_after(delay)).unwrap())
        })
        .collect();
    for (delay, handle) in handles {
        assert_at(delay, handle).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_delayed_task_can_be_cancelled_expire_and_run_out_of_time() {
    let scheduler = scheduler(1);
    let delayed = || clock().run_after(HOUR);
    let cancelled = scheduler.submit(delayed()).unwrap();
    assert!(cancelled.cancel());
    assert_eq!(soon(cancelled).await, Err(TaskError::Cancelled));
    let began = Instant::now();
    let expires = scheduler.submit(delayed().expires_in(SECOND)).unwrap();
    assert_eq!(soon(expires).await, Err(TaskError::Expired));
    let times_out = scheduler.submit(delayed().total_timeout(SECOND)).unwrap();
    assert_eq!(soon(times_out).await, Err(TaskError::TimedOut { timeout: None }));
    assert!(began.elapsed() < 2 * (SECOND + TICK));
}

/// Logs the seconds since the test began.
fn beat(log: &Log, began: Instant) -> Task<()> {
    let log = log.clone();
    Task::new(async move { log.write(began.elapsed().as_secs().to_string()) })
}

#[tokio::test(start_paused = true)]
async fn a_recurring_task_keeps_its_pace_until_it_is_cancelled() {
    let scheduler = scheduler(1);
    let log = Log::default();
    let began = Instant::now();
    let every = Recurrence::every(10 * SECOND).unwrap();
    let inner = log.clone();
    let recurring = scheduler.repeat(every, move || beat(&inner, began)).unwrap();
    tokio::time::sleep(55 * SECOND).await;
    assert_eq!(log.entries(), ["10", "20", "30", "40", "50"]);
    assert!(!recurring.has_ended());
    recurring.cancel();
    tokio::time::sleep(HOUR).await;
    assert_eq!(log.entries().len(), 5);
}

#[tokio::test(start_paused = true)]
#[cfg(feature = "cron")]
async fn a_cron_expression_runs_by_the_clocks_of_its_zone() {
    let scheduler = scheduler(1);
    let cron = Recurrence::cron("0 9 * * *", "America/New_York").unwrap();
    let began = SystemTime::now();
    let day = Instant::now();
    let planned = cron.next_after(began).unwrap().duration_since(began).unwrap();
    let (tell, mut told) = tokio::sync::mpsc::unbounded_channel();
    let repeat = move || {
        let tell = tell.clone();
        Task::new(async move { tell.send(day.elapsed()).unwrap() })
    };
    let _recurring = scheduler.repeat(cron, repeat).unwrap();
    let first = soon(told.recv()).await.unwrap();
    // The test and the scheduler read their clocks at different moments.
    assert!(first.abs_diff(planned) < 120 * SECOND, "{first:?} instead of {planned:?}");
    let second = soon(told.recv()).await.unwrap() - first;
    // Twice a year, a day is an hour shorter or longer.
    assert!([23, 24, 25].iter().any(|hours| second.abs_diff(*hours * HOUR) < TICK), "{second:?}");
}

#[tokio::test(start_paused = true)]
async fn missed_runs_are_made_up_for_as_the_policy_says() {
    // Five and a half hours pass at once, as when the machine sleeps.
    for (missed, runs) in
        [(MissedRuns::Skip, 0), (MissedRuns::RunOnce, 1), (MissedRuns::RunAll { max: 3 }, 3)]
    {
        let scheduler = scheduler(1);
        let log = Log::default();
        let began = Instant::now();
        let hourly = Recurrence::every(HOUR).unwrap().missed(missed);
        let inner = log.clone();
        let _recurring = scheduler.repeat(hourly, move || beat(&inner, began)).unwrap();
        settle().await;
        tokio::time::advance(11 * HOUR / 2).await;
        settle().await;
        assert_eq!(log.entries(), vec!["19800"; runs], "{missed:?}");
        tokio::time::sleep(HOUR).await;
        assert_eq!(log.entries().len(), runs + 1, "{missed:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_run_does_not_hold_up_the_next_ones() {
    let scheduler = scheduler(1);
    let gate = Gate::new();
    let waits = gate.clone();
    let every = Recurrence::every(10 * SECOND).unwrap();
    let _recurring = scheduler.repeat(every, move || waits.task().kind("run")).unwrap();
    tokio::time::sleep(55 * SECOND).await;
    assert_eq!(gate.arrivals(), 1, "it has the only permit");
    let runs = scheduler.tasks(&TaskFilter::new().kind("run"));
    assert_eq!(runs.len(), 5, "each run is submitted at its time");
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_ends_recurring_tasks_and_runs_delayed_ones() {
    let scheduler = scheduler(1);
    let log = Log::default();
    let inner = log.clone();
    let every = Recurrence::every(SECOND).unwrap();
    let recurring = scheduler.repeat(every, move || inner.task("again")).unwrap();
    let later = scheduler.submit(log.task("later").run_after(HOUR)).unwrap();
    settle().await;
    let report = soon(scheduler.shutdown(Drain::Finish)).await;
    assert_eq!((report.finished, report.total()), (1, 1));
    assert_eq!(log.entries(), ["later"]);
    assert!(recurring.has_ended());
    soon(later).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_run_that_is_refused_is_left_out_and_the_next_one_comes() {
    let builder = TaskScheduler::builder().concurrency(1);
    let scheduler = builder.queue_limit(1).build().unwrap();
    let log = Log::default();
    let inner = log.clone();
    let crowded = scheduler.clone();
    let mut is_first = true;
    let make = move || {
        if std::mem::take(&mut is_first) {
            // Takes the only place in the queue.
            drop(crowded.submit(inner.task("other")).unwrap());
        }
        inner.task("run")
    };
    let _recurring = scheduler.repeat(Recurrence::every(10 * SECOND).unwrap(), make).unwrap();
    tokio::time::sleep(35 * SECOND).await;
    assert_eq!(log.entries(), ["other", "run", "run"]);
}

#[tokio::test(start_paused = true)]
async fn a_recurring_task_that_cannot_be_made_once_goes_on_or_says_that_it_has_ended() {
    let scheduler = scheduler(1);
    let log = Log::default();
    let inner = log.clone();
    let mut is_first = true;
    let make = move || {
        assert!(!std::mem::take(&mut is_first), "on purpose");
        inner.task("run")
    };
    let recurring = scheduler.repeat(Recurrence::every(SECOND).unwrap(), make).unwrap();
    tokio::time::sleep(5 * SECOND / 2).await;
    assert!(recurring.has_ended() || !log.entries().is_empty());
}
