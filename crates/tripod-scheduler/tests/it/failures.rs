//! Tasks that count as failed because they return an `Err`.

use std::fmt;
use std::sync::mpsc;
use std::time::Duration;

use tripod_scheduler::{Drain, Task, TaskError, TaskStatus};

use crate::support::{scheduler, settle, soon};

type Parsed = Result<u32, &'static str>;

fn failed(error: &str) -> TaskStatus {
    TaskStatus::Failed { error: error.into(), attempt: 1 }
}

#[tokio::test(start_paused = true)]
async fn an_err_is_a_failure_for_the_status_the_counts_the_callbacks_and_the_dependents() {
    let sorts: [fn(Parsed) -> Task<Parsed>; 3] = [
        |value| Task::new(async move { value }),
        |value| Task::with_context(move |_| async move { value }),
        |value| Task::blocking(move |_| value),
    ];
    for make in sorts {
        let (scheduler, (tell, told)) = (scheduler(1), mpsc::channel());
        let tasks = [make(Err("no")).fail_on_err(), make(Ok(7)).fail_on_err(), make(Err("plain"))];
        let [bad, good, plain] = tasks.map(|task| {
            let tell = tell.clone();
            scheduler
                .submit(task.on_failure(move |end| tell.send(end.status.clone()).unwrap()))
                .unwrap()
        });
        let ids = [bad.id(), plain.id()];
        let dependents = ids.map(|id| scheduler.submit(Task::new(async {}).after(id)).unwrap());
        assert_eq!(
            [bad.await, good.await, plain.await],
            [Ok(Err("no")), Ok(Ok(7)), Ok(Err("plain"))]
        );
        for (dependent, task) in dependents.into_iter().zip(ids) {
            assert_eq!(dependent.await, Err(TaskError::DependencyFailed { task }));
        }
        let statuses = ids.map(|id| scheduler.status(id).unwrap());
        assert_eq!(statuses[0], failed("no"));
        assert!(statuses[1].to_string().contains("returned an `Err`"));
        soon(scheduler.shutdown(Drain::Finish)).await;
        assert_eq!((scheduler.stats().failed, scheduler.stats().succeeded), (2, 1));
        let told = Vec::from_iter(told.try_iter());
        assert!(told.len() == 2 && statuses.iter().all(|status| told.contains(status)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_task_that_returns_an_err_stays_cancelled() {
    let scheduler = scheduler(1);
    let task = Task::with_context(|context| async move {
        context.cancelled().await;
        Parsed::Err("interrupted")
    });
    let handle = scheduler.submit(task.fail_on_err().cancel_grace(Duration::MAX)).unwrap();
    settle().await;
    assert!(handle.cancel());
    assert_eq!((soon(handle).await, scheduler.stats().failed), (Err(TaskError::Cancelled), 0));
}

#[tokio::test(start_paused = true)]
async fn a_task_that_a_shutdown_gave_back_fails_by_its_err_too() {
    let scheduler = scheduler(1);
    let handle = scheduler.submit(Task::new(async { Parsed::Err("no") }).fail_on_err()).unwrap();
    scheduler.shutdown(Drain::FinishRunning).await.unstarted.pop().unwrap().await;
    assert_eq!(handle.status(), failed("no"));
    assert_eq!(handle.await, Ok(Err("no")));
}

struct Unprintable;

impl fmt::Display for Unprintable {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        panic!("on purpose")
    }
}

#[tokio::test(start_paused = true)]
async fn an_error_that_panics_when_it_is_printed_affects_only_its_task() {
    let scheduler = scheduler(1);
    let task = Task::new(async { Err::<(), _>(Unprintable) }).fail_on_err();
    let handle = scheduler.submit(task).unwrap();
    let id = handle.id();
    assert!(matches!(soon(handle).await, Ok(Err(Unprintable))));
    assert_eq!(scheduler.status(id), Some(failed("on purpose")));
}

#[tokio::test(start_paused = true)]
async fn a_callback_may_use_up_its_values_and_learns_the_error_and_the_duration() {
    let (scheduler, second) = (scheduler(9), Duration::from_secs(1));
    let after = move |seconds: u32, value: Parsed| {
        Task::new(async move { (tokio::time::sleep(seconds * second).await, value).1 })
    };
    let tasks = [
        (after(1, Ok(1)), None, 1),
        (after(2, Err("no")).fail_on_err(), Some("no"), 2),
        (
            after(9, Ok(1)).timeout(3 * second),
            Some("the task exceeded its time limit of 3s per attempt"),
            3,
        ),
        (
            after(1, Ok(1)).run_after(9 * second).expires_in(second),
            Some("the task did not start in time"),
            0,
        ),
    ];
    for (task, error, seconds) in tasks {
        let (tell, told) = tokio::sync::oneshot::channel();
        _ = scheduler.submit(task.on_complete(|end| _ = tell.send(end.clone()))).unwrap().await;
        let end = told.await.unwrap();
        assert_eq!((end.error.as_deref(), end.duration.as_secs()), (error, seconds));
    }
}
