//! What a queue guarantees to its users, also after it is reopened.

use std::assert_matches;
use std::path::Path;
use std::time::Duration;

use tripod_queue::{
    AfterFailure, Durability, DurableQueue, Filter, LeaseRequest, NewTask, QueueError, Refusal,
    TaskState,
};

fn open(directory: &Path) -> DurableQueue {
    DurableQueue::builder(directory).segment_bytes(64 << 10).open().expect("the queue opens")
}

fn task(payload: &str) -> NewTask {
    NewTask::new("default", payload)
}

fn request() -> LeaseRequest {
    LeaseRequest::new(["default"], "worker", Duration::from_secs(60))
}

#[tokio::test]
async fn tasks_and_leases_are_there_after_the_next_opening() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path());
    let done = queue.enqueue(task("a")).await.unwrap().id;
    let held = queue.enqueue(task("b")).await.unwrap().id;
    let waiting = queue.enqueue(task("c")).await.unwrap().id;
    let leases = queue.lease(&request().tasks_max(2)).await.unwrap();
    queue.complete(leases[0].claim, "result").await.unwrap();
    drop(queue);

    let queue = open(directory.path());
    let state = |id| queue.task(id).unwrap().state;
    let states = [done, held, waiting].map(state);
    assert_eq!(states, [TaskState::Succeeded, TaskState::Running, TaskState::Queued]);
    assert_eq!(&*queue.task(done).unwrap().end.unwrap().result, b"result");
    // The worker did not notice.
    assert_eq!(queue.complete(leases[1].claim, "").await.unwrap(), TaskState::Succeeded);
    assert_eq!(queue.lease(&request()).await.unwrap()[0].task.id, waiting);
}

#[tokio::test]
async fn a_closed_queue_opens_from_its_snapshot() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path());
    let tasks = (0..5_000).map(|number| task(&number.to_string())).collect();
    let added = queue.enqueue_all(tasks).await.unwrap();
    queue.close().await;
    assert_matches!(queue.enqueue(task("late")).await, Err(QueueError::Closed));
    drop(queue);

    let queue = open(directory.path());
    let last = queue.task(added[4_999].id).unwrap();
    assert_eq!(&*last.payload, b"4999");
    assert_eq!(queue.enqueue(task("next")).await.unwrap().id.get(), 5_001);
}

#[tokio::test]
async fn a_snapshot_is_enough_where_the_log_was_cut_off() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path());
    let id = queue.enqueue(task("a")).await.unwrap().id;
    queue.close().await;
    drop(queue);
    for entry in std::fs::read_dir(directory.path()).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_some_and(|extension| extension != "tqs") {
            std::fs::remove_file(path).unwrap();
        }
    }
    for expected in 2..4 {
        let queue = open(directory.path());
        assert_eq!(queue.task(id).unwrap().state, TaskState::Queued);
        assert_eq!(queue.enqueue(task("b")).await.unwrap().id.get(), expected);
    }
}

#[tokio::test]
async fn a_worker_that_waits_gets_the_next_task() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path());
    let waiting = tokio::spawn({
        let queue = queue.clone();
        async move { queue.lease(&request()).await }
    });
    assert_eq!(queue.try_lease(&request()).await.unwrap(), []);
    let id = queue.enqueue(task("a").delay(Duration::from_millis(20))).await.unwrap().id;
    assert_eq!(waiting.await.unwrap().unwrap()[0].task.id, id);
}

#[tokio::test]
async fn what_a_worker_did_not_take_goes_back() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path());
    let id = queue.enqueue(task("a")).await.unwrap().id;
    for _ in 0..20 {
        let request = request();
        let mut lease = Box::pin(queue.lease(&request));
        // On a busy machine, the answer can be there before the first poll returns.
        if let Some(leases) = futures_poll(&mut lease).await {
            let claims = Vec::from_iter(leases.unwrap().iter().map(|lease| lease.claim));
            queue.release(&claims).await.unwrap();
        }
        drop(lease);
    }
    let lease = queue.lease(&request()).await.unwrap().remove(0);
    assert_eq!((lease.task.id, lease.task.attempts), (id, 1));
}

/// Polls once.
async fn futures_poll<F: Future + Unpin>(future: &mut F) -> Option<F::Output> {
    std::future::poll_fn(|context| {
        std::task::Poll::Ready(match std::pin::Pin::new(&mut *future).poll(context) {
            std::task::Poll::Ready(output) => Some(output),
            std::task::Poll::Pending => None,
        })
    })
    .await
}

#[tokio::test]
async fn who_waits_for_a_task_hears_of_its_end() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path());
    let id = queue.enqueue(task("a").attempts(1)).await.unwrap().id;
    let waiting = tokio::spawn({
        let queue = queue.clone();
        async move { queue.wait(id).await }
    });
    let mut changes = queue.changes();
    let lease = queue.lease(&request()).await.unwrap().remove(0);
    queue.fail(lease.claim, "no such file", AfterFailure::Backoff).await.unwrap();
    let ended = waiting.await.unwrap().unwrap();
    assert_eq!((ended.state, &*ended.end.unwrap().error), (TaskState::Dead, "no such file"));
    let states = [changes.recv().await.unwrap().state, changes.recv().await.unwrap().state];
    assert_eq!(states, [TaskState::Running, TaskState::Dead]);
}

#[tokio::test]
async fn a_second_opener_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let _queue = open(directory.path());
    let error = DurableQueue::open(directory.path()).unwrap_err().to_string();
    assert!(error.contains("in use by"), "{error}");
}

#[tokio::test]
async fn each_durability_is_answered() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path());
    for durability in [Durability::Fsync, Durability::Written, Durability::None] {
        queue.with(durability).enqueue(task("a")).await.unwrap();
    }
    drop(queue);
    assert_eq!(open(directory.path()).look(|table| table.len()), 3);
}

#[tokio::test]
async fn mistakes_are_named() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path());
    let unknown = queue.enqueue(NewTask::new("imges", "")).await.unwrap_err();
    assert_matches!(unknown, QueueError::Refused(Refusal::UnknownQueue { .. }));
    let large = queue.enqueue(NewTask::new("default", vec![0; (1 << 20) + 1])).await.unwrap_err();
    assert_eq!(large.to_string(), "payload has 1048577 bytes, and the limit is 1048576");
    assert!(queue.lease(&LeaseRequest::new(["imges"], "w", Duration::MAX)).await.is_err());
    assert!(queue.configure("a/b", Default::default()).await.is_err());
    assert!(queue.schedule("s", "61 * * * *", "UTC", task("")).await.is_err());
}

#[tokio::test]
async fn a_summary_counts_what_matches() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path());
    for error in ["refused", "no route", "refused"] {
        queue.enqueue(task("a").attempts(1)).await.unwrap();
        let lease = queue.lease(&request()).await.unwrap().remove(0);
        queue.fail(lease.claim, error, AfterFailure::Backoff).await.unwrap();
    }
    // More than are looked at with one lock.
    let waiting = vec![task("b").kind("bulk"); 5_000];
    queue.enqueue_all(waiting).await.unwrap();

    let all = queue.summary(&Filter::default().into(), 1).unwrap();
    assert_eq!((all.count(TaskState::Dead), all.count(TaskState::Queued)), (3, 5_000));
    let errors: Vec<_> = all.errors.iter().map(|count| (&*count.error, count.tasks)).collect();
    assert_eq!(errors, [("refused", 2)]);
    assert_eq!(all.errors[0].latest.get(), 3);
    let bulk = Filter { kind: Some("bulk".into()), ..Filter::default() };
    let bulk = queue.summary(&bulk.into(), 1).unwrap();
    assert_eq!((bulk.count(TaskState::Dead), bulk.errors.len()), (0, 0));
    let nowhere = Filter { queue: Some("x".into()), ..Filter::default() };
    assert!(queue.summary(&nowhere.into(), 1).is_err());
}
