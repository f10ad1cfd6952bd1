//! Tasks that depend on others, and tasks that are cancelled with others.

use std::time::Duration;

use tripod_scheduler::{
    Drain, Priority, SubmitError, Task, TaskError, TaskScheduler, TaskStatus, WaitReason,
};

use crate::support::{Dropped, Gate, Log, occupy, scheduler, settle, soon};

#[tokio::test(start_paused = true)]
async fn a_task_starts_when_all_that_it_comes_after_have_succeeded() {
    let scheduler = scheduler(10);
    let left = Gate::new();
    let right = Gate::new();
    let log = Log::default();
    let first = scheduler.submit(left.task()).unwrap();
    let second = scheduler.submit(right.task()).unwrap();
    let join = log.task("join").after(first.id()).after(second.id());
    let join = scheduler.submit(join.priority(Priority::Emergency)).unwrap();
    let last = scheduler.submit(log.task("last").after(join.id())).unwrap();
    left.open(1);
    soon(first).await.unwrap();
    settle().await;
    assert_eq!(join.status(), TaskStatus::WaitingFor(WaitReason::Dependency));
    assert_eq!(log.entries(), [""; 0]);
    right.open(1);
    soon(last).await.unwrap();
    soon(second).await.unwrap();
    assert_eq!(log.entries(), ["join", "last"]);
    let late = scheduler.submit(log.task("late").after(join.id())).unwrap();
    soon(late).await.unwrap();
    soon(join).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn whatever_ends_a_task_without_success_ends_those_that_come_after_it() {
    let scheduler = scheduler(1);
    let (gate, _running) = occupy(&scheduler, 1).await;
    let failures: [Task<()>; 4] = [
        Task::new(async { panic!("on purpose") }),
        Task::new(std::future::pending()).timeout(Duration::from_secs(1)),
        gate.task().expires_in(Duration::ZERO),
        gate.task(),
    ];
    let first = failures.map(|task| scheduler.submit(task).unwrap());
    let log = Log::default();
    let chains = first.each_ref().map(|first| {
        let next = scheduler.submit(log.task("next").after(first.id())).unwrap();
        let last = scheduler.submit(log.task("last").after(next.id())).unwrap();
        let tidy = log.task("tidy").after(first.id()).run_anyway();
        (next, last, scheduler.submit(tidy).unwrap())
    });
    assert!(first[3].cancel());
    gate.open(1);
    for (first, (next, last, tidy)) in first.iter().zip(chains) {
        let next_id = next.id();
        assert_eq!(soon(next).await, Err(TaskError::DependencyFailed { task: first.id() }));
        assert_eq!(soon(last).await, Err(TaskError::DependencyFailed { task: next_id }));
        soon(tidy).await.unwrap();
    }
    assert_eq!(log.entries(), ["tidy"; 4]);
    let late = scheduler.submit(log.task("late").after(first[0].id())).unwrap();
    let failed = Err(TaskError::DependencyFailed { task: first[0].id() });
    assert_eq!(soon(late).await, failed, "it had failed before");
}

#[tokio::test(start_paused = true)]
async fn a_chain_of_ten_thousand_tasks_ends_with_its_first() {
    let scheduler = scheduler(1);
    let (_gate, _running) = occupy(&scheduler, 1).await;
    let first = scheduler.submit(Task::new(async {})).unwrap();
    let mut last = first.id();
    for _ in 0..10_000 {
        last = scheduler.submit(Task::new(async {}).after(last)).unwrap().id();
    }
    assert!(first.cancel());
    assert_eq!(scheduler.status(last), Some(TaskStatus::Cancelled));
    assert_eq!(scheduler.stats().queued, 0);
}

#[tokio::test(start_paused = true)]
async fn an_unknown_or_forgotten_task_cannot_be_waited_for() {
    let other = scheduler(1);
    let foreign = [(); 100].map(|()| other.submit(Task::new(async {})).unwrap().id())[99];
    let builder = TaskScheduler::builder().concurrency(1).history(0, Duration::ZERO);
    let scheduler = builder.build().unwrap();
    let refused = scheduler.submit(Task::new(async {}).after(foreign)).unwrap_err();
    assert_eq!(refused, SubmitError::UnknownDependency { task: foreign });
    let mut ended = scheduler.submit(Task::new(async {})).unwrap();
    soon(&mut ended).await.unwrap();
    let refused = scheduler.submit(Task::new(async {}).after(ended.id())).unwrap_err();
    assert_eq!(refused, SubmitError::UnknownDependency { task: ended.id() });
    assert_eq!(scheduler.stats().submitted, 1);
}

#[tokio::test(start_paused = true)]
async fn a_group_is_cancelled_in_every_state_and_others_go_on() {
    let scheduler = scheduler(2);
    let group = scheduler.group();
    let gate = Gate::new();
    let dropped = Dropped::default();
    let witness = dropped.witness();
    let running = Task::new(async move {
        let _witness = witness;
        std::future::pending().await
    });
    let running = scheduler.submit(running.group(&group)).unwrap();
    let other = scheduler.submit(gate.task()).unwrap();
    gate.until_arrivals(1).await;
    let queued = scheduler.submit(gate.task().group(&group)).unwrap();
    let delayed = gate.task().group(&group).run_after(Duration::from_secs(60));
    let delayed = scheduler.submit(delayed).unwrap();
    let ended = [running, queued, delayed];
    assert_eq!((group.cancel(), group.cancel()), (3, 0));
    for handle in ended {
        assert_eq!(soon(handle).await, Err(TaskError::Cancelled));
    }
    assert!(dropped.is_dropped());
    gate.open(1);
    soon(other).await.unwrap();
}

/// A parent that submits a child at the gate, and then ends or waits.
fn parent(gate: &Gate, ends: bool) -> Task<()> {
    let gate = gate.clone();
    Task::with_context(move |context| async move {
        let inner = gate.clone();
        let child = Task::with_context(|context| async move {
            drop(context.submit(inner.task()).unwrap());
            inner.pass().await;
        });
        drop(context.submit(child).unwrap());
        if !ends {
            std::future::pending::<()>().await;
        }
    })
}

#[tokio::test(start_paused = true)]
async fn children_and_grandchildren_are_cancelled_with_their_parent() {
    let scheduler = scheduler(10);
    for is_cancelled in [true, false] {
        let gate = Gate::new();
        let timeout = Duration::from_secs(1);
        let handle = scheduler.submit(parent(&gate, false).timeout(timeout)).unwrap();
        soon(gate.until_arrivals(2)).await;
        assert!(!is_cancelled || handle.cancel());
        soon(handle).await.unwrap_err();
        settle().await;
        assert_eq!(scheduler.stats().running, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn children_go_on_when_their_parent_ends_by_itself() {
    let scheduler = scheduler(10);
    let gate = Gate::new();
    let handle = scheduler.submit(parent(&gate, true)).unwrap();
    soon(handle).await.unwrap();
    soon(gate.until_arrivals(2)).await;
    gate.open(2);
    let report = soon(scheduler.shutdown(Drain::Finish)).await;
    assert_eq!((report.finished, report.total()), (3, 3));
}
