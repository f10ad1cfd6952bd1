//! Events about the changes of tasks.

use std::assert_matches;
use std::time::Duration;

use tripod_scheduler::{
    Drain, EventsError, Priority, Retry, Task, TaskEvents, TaskScheduler, TaskStatus, WaitReason,
};

use crate::support::{Gate, occupy, scheduler, settle, soon};

/// The name of a status, without its variable parts.
fn name(status: &TaskStatus) -> String {
    match status {
        TaskStatus::Queued { .. } => "queued".to_owned(),
        TaskStatus::Running { attempt, .. } => format!("running {attempt}"),
        other => other.to_string(),
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_shows_each_status_until_the_last_and_then_nothing() {
    let scheduler = scheduler(1);
    let (gate, _running) = occupy(&scheduler, 1).await;
    let next = Gate::new();
    let handle = scheduler.submit(next.task()).unwrap();
    let mut watch = handle.watch();
    let mut other = handle.watch();
    assert_eq!(soon(watch.next()).await, Some(TaskStatus::Queued { position: 0 }));
    gate.open(1);
    assert_matches!(soon(watch.next()).await, Some(TaskStatus::Running { attempt: 1, .. }));
    let waits = tokio::time::timeout(Duration::from_secs(60), watch.next()).await;
    assert!(waits.is_err(), "nothing has changed");
    drop(other.next());
    next.open(1);
    for watch in [&mut watch, &mut other] {
        assert_eq!(soon(watch.next()).await, Some(TaskStatus::Succeeded));
        assert_eq!(soon(watch.next()).await, None);
    }
    assert_eq!(soon(handle.watch().next()).await, Some(TaskStatus::Succeeded), "also afterwards");
}

#[tokio::test(start_paused = true)]
async fn a_watch_shows_progress() {
    let scheduler = scheduler(1);
    let gate = Gate::new();
    let inner = gate.clone();
    let task = Task::with_context(move |context| async move {
        inner.pass().await;
        context.set_progress(0.5, "halfway");
        inner.pass().await;
    });
    let handle = scheduler.submit(task).unwrap();
    gate.until_arrivals(1).await;
    let mut watch = handle.watch();
    assert_matches!(soon(watch.next()).await, Some(TaskStatus::Running { .. }));
    gate.open(1);
    let Some(TaskStatus::Running { progress, .. }) = soon(watch.next()).await else {
        panic!("{:?}", handle.status());
    };
    assert_eq!(progress.note.as_deref(), Some("halfway"));
}

/// All events until the scheduler ends.
async fn all(mut events: TaskEvents) -> Vec<String> {
    let mut seen = Vec::new();
    loop {
        match soon(events.next()).await {
            Ok(event) => {
                let kind = event.kind.as_deref().unwrap_or("task").to_owned();
                seen.push(format!("{kind} {}", name(&event.status)));
            }
            Err(error) => {
                assert_eq!(error, EventsError::Ended);
                return seen;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn events_tell_of_every_change_of_every_task_in_order() {
    let scheduler = scheduler(1);
    let events = scheduler.events();
    let second = Duration::from_secs(1);
    let retry = Retry::attempts(2).backoff(second, second).no_jitter();
    let task = Task::retrying(retry, |context| async move {
        tokio::time::sleep(Duration::from_secs(1)).await;
        if context.attempt() == 1 { Err("not yet") } else { Ok(()) }
    });
    let handle = scheduler.submit(task.kind("a")).unwrap();
    settle().await;
    soon(handle).await.unwrap().unwrap();
    let endless = Task::new(std::future::pending::<()>()).kind("b").cancel_grace(second);
    let handle = scheduler.submit(endless.priority(Priority::High)).unwrap();
    settle().await;
    assert!(handle.cancel());
    soon(handle).await.unwrap_err();
    soon(scheduler.shutdown(Drain::Finish)).await;
    drop(scheduler);
    let waiting = TaskStatus::WaitingFor(WaitReason::Delay);
    let expected = [
        "a queued",
        "a running 1",
        &format!("a {waiting}"),
        "a running 2",
        "a succeeded",
        "b queued",
        "b running 1",
        "b cancelling",
        "b cancelled",
    ];
    assert_eq!(all(events).await, expected);
}

#[tokio::test(start_paused = true)]
async fn who_is_too_slow_for_the_events_is_told_and_holds_nobody_up() {
    let scheduler = scheduler(10);
    let mut events = scheduler.events();
    for _ in 0..3_000 {
        scheduler.submit(Task::new(async {})).unwrap().await.unwrap();
    }
    let missed = soon(events.next()).await.unwrap_err();
    assert_matches!(missed, EventsError::Missed { events } if events >= 3 * 3_000 - 4_096);
    soon(events.next()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_watch_of_a_task_that_is_forgotten_ends() {
    let builder = TaskScheduler::builder().history(0, Duration::ZERO);
    let scheduler = builder.build().unwrap();
    let handle = scheduler.submit(Task::new(async {})).unwrap();
    let mut watch = handle.watch();
    soon(handle).await.unwrap();
    let mut last = None;
    while let Some(status) = soon(watch.next()).await {
        last = Some(status);
    }
    assert!(last.is_none_or(|status| status == TaskStatus::Succeeded));
}

#[tokio::test(start_paused = true)]
async fn a_watch_ends_if_its_task_is_given_back_or_forgotten() {
    for is_given_back in [true, false] {
        let history = if is_given_back { 100 } else { 0 };
        let builder = TaskScheduler::builder().concurrency(1);
        let scheduler = builder.history(history, Duration::from_secs(60)).build().unwrap();
        let (gate, _running) = occupy(&scheduler, 1).await;
        let queued = scheduler.submit(gate.task()).unwrap();
        let mut watch = queued.watch();
        let watching = tokio::spawn(async move { while watch.next().await.is_some() {} });
        settle().await;
        if is_given_back {
            drop(scheduler.shutdown(Drain::Now).await);
        } else {
            queued.cancel();
        }
        soon(watching).await.unwrap();
    }
}
