//! The metrics of a queue.

use std::assert_matches;
use std::time::Duration;

use tripod_metrics::MetricsCollector;
use tripod_queue::{
    AfterFailure, DurableQueue, LeaseRequest, NewTask, OpenError, QueueSettings, Retention,
};

#[track_caller]
fn assert_shown(metrics: &MetricsCollector, lines: &[&str]) {
    let page = metrics.encode_text();
    for line in lines {
        assert!(page.lines().any(|each| each == *line), "{line}\n is missing in\n{page}");
    }
}

#[tokio::test]
async fn the_page_shows_what_is_there_and_what_was() {
    let directory = tempfile::tempdir().unwrap();
    let metrics = MetricsCollector::new();
    let queue = DurableQueue::builder(directory.path()).metrics(&metrics).open().unwrap();
    queue.configure("mail", QueueSettings::default()).await.unwrap();
    for attempts in [1, 2, 2, 2] {
        let task = NewTask::new("mail", "").attempts(attempts);
        queue.enqueue(task).await.unwrap();
    }
    let request = LeaseRequest::new(["mail"], "worker", Duration::from_secs(60)).tasks_max(3);
    let leases = queue.lease(&request).await.unwrap();
    let later = AfterFailure::After { delay_ms: 3_600_000 };
    queue.fail(leases[0].claim, "no such user", later).await.unwrap();
    queue.fail(leases[1].claim, "", later).await.unwrap();
    queue.complete(leases[2].claim, "").await.unwrap();
    queue.configure("other", QueueSettings::default()).await.unwrap();
    assert_shown(
        &metrics,
        &[
            r#"tripod_queue_tasks{queue="mail",state="queued"} 2"#,
            r#"tripod_queue_tasks{queue="mail",state="dead"} 1"#,
            r#"tripod_queue_tasks{queue="other",state="queued"} 0"#,
            r#"tripod_queue_oldest_ready_seconds{queue="other"} 0"#,
            r#"tripod_queue_tasks_added_total{queue="other"} 0"#,
            r#"tripod_queue_attempts_failed_total{queue="other"} 0"#,
            r#"tripod_queue_tasks_finished_total{queue="other",outcome="dead"} 0"#,
            r#"tripod_queue_tasks_finished_total{queue="default",outcome="cancelled"} 0"#,
            r#"tripod_queue_tasks_added_total{queue="mail"} 4"#,
            r#"tripod_queue_attempts_failed_total{queue="mail"} 2"#,
            r#"tripod_queue_tasks_finished_total{queue="mail",outcome="succeeded"} 1"#,
            r#"tripod_queue_tasks_finished_total{queue="mail",outcome="dead"} 1"#,
        ],
    );
    let page = metrics.encode_text();
    assert!(!page.contains("tripod_queue_sync_seconds_count 0\n"));
    assert!(page.contains("tripod_queue_memory_bytes ") && !page.contains("memory_bytes 0\n"));
}

#[tokio::test]
async fn a_queue_that_keeps_no_dead_task_still_counts_it() {
    let directory = tempfile::tempdir().unwrap();
    let metrics = MetricsCollector::new();
    let queue = DurableQueue::builder(directory.path()).metrics(&metrics).open().unwrap();
    let dead = Retention { tasks_max: 0, age_ms: 0 };
    queue.configure("mail", QueueSettings { dead, ..QueueSettings::default() }).await.unwrap();
    queue.enqueue(NewTask::new("mail", "")).await.unwrap();
    let request = LeaseRequest::new(["mail"], "worker", Duration::from_secs(60));
    let claim = queue.lease(&request).await.unwrap()[0].claim;
    queue.fail(claim, "no such user", AfterFailure::Never).await.unwrap();
    assert_shown(
        &metrics,
        &[
            r#"tripod_queue_attempts_failed_total{queue="mail"} 1"#,
            r#"tripod_queue_tasks_finished_total{queue="mail",outcome="dead"} 1"#,
        ],
    );
}

#[tokio::test]
async fn queues_of_an_earlier_process_are_shown_from_the_opening_on() {
    let directory = tempfile::tempdir().unwrap();
    let queue = DurableQueue::open(directory.path()).unwrap();
    queue.enqueue(NewTask::new("default", "")).await.unwrap();
    drop(queue);
    let metrics = MetricsCollector::new();
    let queue = DurableQueue::builder(directory.path()).metrics(&metrics).open().unwrap();
    assert_shown(&metrics, &[r#"tripod_queue_tasks{queue="default",state="queued"} 1"#]);
    drop(queue);
    assert!(!metrics.encode_text().contains("tripod_queue_tasks{"));
}

#[test]
fn a_collector_with_other_metrics_of_these_names_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let metrics = MetricsCollector::new();
    metrics.gauge("tripod_queue_sync_seconds", "Something else.").register().unwrap();
    let refused = DurableQueue::builder(directory.path()).metrics(&metrics).open();
    assert_matches!(refused, Err(OpenError::Telemetry(_)));
}
