//! Durable tasks have the same limits as others, and appear in the same metrics.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tripod::queue::{NewTask, TaskState};
use tripod::{Drain, Tripod};

#[tokio::test]
async fn the_memory_budget_binds_durable_tasks() {
    let directory = tempfile::tempdir().unwrap();
    let tripod =
        Tripod::builder().memory_budget_bytes(1000).durable(directory.path()).build().unwrap();
    let queue = tripod.queue().unwrap();
    let running = Arc::new(AtomicU64::new(0));
    let most = Arc::new(AtomicU64::new(0));
    let peak = Arc::clone(&most);
    let handler = move |_, ()| {
        let running = Arc::clone(&running);
        let peak = Arc::clone(&peak);
        async move {
            peak.fetch_max(running.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
            for _ in 0..10 {
                tokio::task::yield_now().await;
            }
            running.fetch_sub(1, Ordering::SeqCst);
            Ok(())
        }
    };
    queue.register("large", handler).concurrency(8).memory_bytes(600).await.unwrap();
    queue.register("huge", async |_, ()| Ok(())).memory_bytes(1001).await.unwrap();
    let tasks = vec![NewTask::json("large", &()).unwrap(); 20];
    for task in queue.durable().enqueue_all(tasks).await.unwrap() {
        assert_eq!(queue.durable().wait(task.id).await.unwrap().state, TaskState::Succeeded);
    }
    assert_eq!(most.load(Ordering::SeqCst), 1);
    assert_eq!(tripod.memory().root().peak_bytes(), 600);

    let huge = NewTask::json("huge", &()).unwrap().attempts(1);
    let huge = queue.durable().enqueue(huge).await.unwrap();
    let huge = queue.durable().wait(huge.id).await.unwrap();
    assert_eq!(huge.state, TaskState::Dead);
    let error = huge.end.unwrap().error;
    assert!(error.contains("1001 bytes"), "{error}");

    assert_eq!(tripod.shutdown(Drain::Finish).await.finished, 20);
    let page = tripod.metrics().encode_text();
    let line = r#"tripod_queue_tasks_finished_total{queue="large",outcome="succeeded"} 20"#;
    assert!(page.lines().any(|each| each == line), "{line}\n is missing in\n{page}");
}
