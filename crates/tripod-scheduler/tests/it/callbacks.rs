//! Callbacks for the end of tasks, which must not affect other tasks.

use std::sync::mpsc;
use std::time::Duration;

use tripod_scheduler::{Drain, KindLimits, Task, TaskEnd, TaskId, TaskScheduler, TaskStatus};

use crate::support::{Log, scheduler, settle, soon};

/// A callback that sends its argument, and the receiver.
fn listener() -> (impl Fn(&TaskEnd) + Clone + Send + Sync + 'static, mpsc::Receiver<TaskEnd>) {
    let (tell, told) = mpsc::channel();
    (move |end: &TaskEnd| tell.send(end.clone()).unwrap(), told)
}

#[tokio::test(start_paused = true)]
async fn every_end_is_told_once_to_those_who_want_to_know() {
    let ((of_all, all), (of_failures, failures)) = (listener(), listener());
    let builder = TaskScheduler::builder().on_complete(of_all).on_failure(of_failures);
    let scheduler = builder.build().unwrap();
    let (of_kind, kind) = listener();
    scheduler.limit_kind("index", KindLimits::new().on_complete(of_kind));
    let (own, one) = listener();
    let second = Duration::from_secs(1);
    let ends: [Task<()>; 5] = [
        Task::new(async {}).kind("index"),
        Task::new(async { panic!("on purpose") }).kind("index").on_complete(own.clone()),
        Task::new(std::future::pending()).timeout(second).on_failure(own.clone()),
        Task::new(async {}).run_after(2 * second).expires_in(second),
        Task::new(async {}).on_failure(own),
    ];
    let handles = ends.map(|task| scheduler.submit(task).unwrap());
    let cancelled = scheduler.submit(Task::new(async {}).run_after(second)).unwrap();
    assert!(cancelled.cancel());
    let ids = handles.each_ref().map(|handle| handle.id());
    for handle in handles {
        let _ = soon(handle).await;
    }
    let mut ends: Vec<_> = (0..6).map(|_| all.recv().unwrap()).collect();
    ends.sort_by_key(|end| end.id);
    let failed = TaskStatus::Failed { error: "on purpose".into(), attempt: 1 };
    let mut expected = [
        (ids[0], TaskStatus::Succeeded),
        (ids[1], failed.clone()),
        (ids[2], TaskStatus::TimedOut),
        (ids[3], TaskStatus::Expired),
        (ids[4], TaskStatus::Succeeded),
        (cancelled.id(), TaskStatus::Cancelled),
    ];
    expected.sort_by_key(|end| end.0);
    assert_eq!(ends.into_iter().map(|end| (end.id, end.status)).collect::<Vec<_>>(), expected);
    let told = |ends: &mpsc::Receiver<TaskEnd>, count: usize| {
        let mut ids: Vec<_> = (0..count).map(|_| ends.recv().unwrap().id).collect();
        ids.sort();
        ids
    };
    let sorted = |mut ids: Vec<TaskId>| {
        ids.sort();
        ids
    };
    let failed = sorted(vec![ids[1], ids[2], ids[3], cancelled.id()]);
    assert_eq!(told(&failures, 4), failed);
    assert_eq!(told(&kind, 2), sorted(ids[..2].to_vec()));
    assert_eq!(told(&one, 2), sorted(ids[1..3].to_vec()));
    soon(scheduler.shutdown(Drain::Finish)).await;
    assert!([all, failures, kind, one].iter().all(|ends| ends.try_recv().is_err()), "told twice");
}

#[tokio::test(start_paused = true)]
async fn a_callback_may_block_panic_submit_cancel_and_ask_while_tasks_go_on() {
    let scheduler = scheduler(1);
    let log = Log::default();
    let (go_on, wait) = mpsc::channel::<()>();
    let wait = std::sync::Mutex::new(wait);
    let inner = scheduler.clone();
    let noted = log.clone();
    let (tell, told) = mpsc::channel();
    let first = Task::new(async {})
        .on_complete(|_| panic!("on purpose"))
        .on_complete(move |_| wait.lock().unwrap().recv().unwrap())
        .on_complete(move |end| {
            assert!(!inner.cancel(end.id), "it has ended");
            assert_eq!(inner.status(end.id), Some(TaskStatus::Succeeded));
            assert_eq!(inner.stats().succeeded, 1);
            tell.send(inner.submit(noted.task("from a callback")).unwrap()).unwrap();
        });
    soon(scheduler.submit(first).unwrap()).await.unwrap();
    told.recv().unwrap().await.unwrap();
    for _ in 0..100 {
        scheduler.submit(log.task("meanwhile")).unwrap().await.unwrap();
    }
    assert_eq!(log.entries().len(), 101);
    go_on.send(()).unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_last_ends_are_told_after_a_shutdown_and_after_a_drop() {
    // A task that a shutdown gives back has not ended.
    for (is_dropped, ends) in [(false, 2), (true, 100)] {
        let (tell, told) = listener();
        let builder = TaskScheduler::builder().concurrency(2).on_complete(tell);
        let scheduler = builder.build().unwrap();
        let endless = || Task::new(std::future::pending::<()>());
        let handles: Vec<_> = (0..100).map(|_| scheduler.submit(endless()).unwrap()).collect();
        settle().await;
        if !is_dropped {
            soon(scheduler.shutdown(Drain::Now)).await;
        }
        drop(scheduler);
        for handle in handles {
            soon(handle).await.unwrap_err();
        }
        // Until all senders are dropped.
        assert_eq!(told.iter().count(), ends, "dropped: {is_dropped}");
    }
}
