//! Statistics and metrics, which must always agree, and spans.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};
use tracing_core::span::Current;
use tripod_metrics::MetricsCollector;
use tripod_scheduler::{
    Drain, Priority, Retry, SchedulerStats, Task, TaskScheduler, TelemetryError,
};
use tripod_testing::wait_until;

use crate::support::{Log, occupy, scheduler, settle, soon};

#[tokio::test(start_paused = true)]
async fn the_page_and_the_statistics_show_the_same_numbers() {
    let metrics = MetricsCollector::new();
    let scheduler = TaskScheduler::builder().concurrency(1).metrics(&metrics).build().unwrap();
    scheduler.submit(Task::new(async {})).unwrap().await.unwrap();
    let panics = Task::<()>::new(async { panic!("on purpose") });
    scheduler.submit(panics).unwrap().await.unwrap_err();
    let endless = || Task::new(std::future::pending::<()>());
    scheduler.submit(endless().timeout(Duration::from_secs(3))).unwrap().await.unwrap_err();
    let (gate, _running) = occupy(&scheduler, 1).await;
    let low = scheduler.submit(endless().priority(Priority::Low)).unwrap();
    let _high = scheduler.submit(gate.task().priority(Priority::High)).unwrap();
    let _other = scheduler.submit(gate.task().priority(Priority::High)).unwrap();
    low.cancel();

    let page = metrics.encode_text();
    for line in [
        r#"tripod_scheduler_tasks_submitted_total{priority="normal"} 4"#,
        r#"tripod_scheduler_tasks_submitted_total{priority="high"} 2"#,
        r#"tripod_scheduler_tasks_finished_total{priority="normal",outcome="succeeded"} 1"#,
        r#"tripod_scheduler_tasks_finished_total{priority="normal",outcome="failed"} 1"#,
        r#"tripod_scheduler_tasks_finished_total{priority="normal",outcome="timed_out"} 1"#,
        r#"tripod_scheduler_tasks_finished_total{priority="low",outcome="cancelled"} 1"#,
        r#"tripod_scheduler_queued{priority="high"} 2"#,
        r#"tripod_scheduler_queued{priority="low"} 0"#,
        "tripod_scheduler_running 1",
        "tripod_scheduler_memory_waits_total 0",
        r#"tripod_scheduler_wait_seconds_count{priority="normal"} 4"#,
        r#"tripod_scheduler_run_seconds_count{priority="normal"} 3"#,
        r#"tripod_scheduler_run_seconds_bucket{priority="normal",le="1"} 2"#,
    ] {
        assert!(page.lines().any(|each| each == line), "{line}\n is missing in\n{page}");
    }
    let stats = scheduler.stats();
    assert_eq!((stats.submitted, stats.queued, stats.running), (7, 2, 1));
    assert_eq!(stats.queued_by_priority, [0, 0, 2, 0, 0]);
    assert_eq!((stats.succeeded, stats.failed, stats.cancelled, stats.timed_out), (1, 1, 1, 1));
}

#[tokio::test]
async fn the_page_counts_tasks_that_no_driver_has_seen() {
    let metrics = MetricsCollector::new();
    let scheduler = TaskScheduler::builder().metrics(&metrics).build().unwrap();
    (0..9).for_each(|_| drop(scheduler.submit(Task::new(async {})).unwrap()));
    let page = metrics.encode_text();
    assert!(page.contains(r#"tripod_scheduler_queued{priority="normal"} 9"#), "{page}");
}

#[tokio::test(start_paused = true)]
async fn the_wait_of_a_task_is_measured_from_its_submission_to_its_start() {
    let metrics = MetricsCollector::new();
    let scheduler = TaskScheduler::builder().concurrency(1).metrics(&metrics).build().unwrap();
    let (gate, _running) = occupy(&scheduler, 1).await;
    let late = Task::new(async { tokio::time::sleep(Duration::from_secs(20)).await })
        .priority(Priority::Low);
    let late = scheduler.submit(late).unwrap();
    tokio::time::advance(Duration::from_secs(30)).await;
    gate.open(1);
    late.await.unwrap();
    let page = metrics.encode_text();
    for line in [
        r#"tripod_scheduler_wait_seconds_sum{priority="low"} 30"#,
        r#"tripod_scheduler_run_seconds_bucket{priority="low",le="10"} 0"#,
        r#"tripod_scheduler_run_seconds_bucket{priority="low",le="60"} 1"#,
    ] {
        assert!(page.contains(line), "{line}\n is missing in\n{page}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_metrics_do_not_keep_the_scheduler_alive() {
    let metrics = MetricsCollector::new();
    let scheduler = TaskScheduler::builder().metrics(&metrics).build().unwrap();
    assert!(metrics.encode_text().contains("tripod_scheduler_running 0"));
    drop(scheduler);
    settle().await;
    assert!(!metrics.encode_text().contains("tripod_scheduler_running"));
}

#[tokio::test(start_paused = true)]
async fn a_name_that_means_something_else_is_an_error() {
    let metrics = MetricsCollector::new();
    metrics.gauge("tripod_scheduler_running", "Runners of a race.").register().unwrap();
    let error = TaskScheduler::builder().metrics(&metrics).build().unwrap_err();
    let tripod_scheduler::BuildError::Telemetry(TelemetryError::Register(conflict)) = error else {
        panic!("{error}");
    };
    assert!(conflict.to_string().contains("tripod_scheduler_running"));
}

fn assert_adds_up(stats: &SchedulerStats) {
    let SchedulerStats { succeeded, failed, cancelled, timed_out, expired, .. } = stats;
    let ended = succeeded + failed + cancelled + timed_out + expired;
    let live = (stats.queued + stats.running) as u64;
    assert_eq!(stats.submitted, live + ended, "{stats:?}");
}

/// Reads the statistics when it is dropped.
struct Auditor(TaskScheduler, Arc<Mutex<Vec<SchedulerStats>>>);

impl Drop for Auditor {
    fn drop(&mut self) {
        self.1.lock().unwrap().push(self.0.stats());
    }
}

#[tokio::test(start_paused = true)]
async fn the_statistics_add_up_even_while_a_cancelled_group_is_dropped() {
    let scheduler = scheduler(1);
    let (_gate, _running) = occupy(&scheduler, 1).await;
    let group = scheduler.group();
    let seen = Arc::default();
    for _ in 0..10 {
        let auditor = Auditor(scheduler.clone(), Arc::clone(&seen));
        let task = Task::new(async move { drop(auditor) });
        drop(scheduler.submit(task.group(&group)).unwrap());
    }
    assert_eq!(group.cancel(), 10);
    let seen = seen.lock().unwrap();
    assert_eq!(seen.len(), 10);
    seen.iter().for_each(assert_adds_up);
}

#[tokio::test(start_paused = true)]
async fn the_oldest_wait_and_the_saturation_tell_of_an_overload() {
    let metrics = MetricsCollector::new();
    let builder = TaskScheduler::builder().concurrency(4).metrics(&metrics);
    let scheduler = builder.build().unwrap();
    let (gate, _running) = occupy(&scheduler, 3).await;
    assert_eq!(scheduler.stats().saturation, 0.75);
    let (_last, _) = occupy(&scheduler, 1).await;
    let _waits = scheduler.submit(gate.task().priority(Priority::Low)).unwrap();
    tokio::time::advance(Duration::from_secs(7)).await;
    let _later = scheduler.submit(gate.task().priority(Priority::Low)).unwrap();
    assert_eq!(scheduler.stats().saturation, 1.0);
    let page = metrics.encode_text();
    let line = r#"tripod_scheduler_oldest_wait_seconds{priority="low"} 7"#;
    assert!(page.lines().any(|each| each == line), "{page}");
}

#[tokio::test(start_paused = true)]
async fn wait_and_run_time_are_shown_by_kind() {
    let metrics = MetricsCollector::new();
    let builder = TaskScheduler::builder().concurrency(1).metrics(&metrics);
    let scheduler = builder.build().unwrap();
    let nap = || {
        let nap = async { tokio::time::sleep(Duration::from_secs(30)).await };
        Task::new(nap).kind("nap")
    };
    for handle in [(); 2].map(|()| scheduler.submit(nap()).unwrap()) {
        soon(handle).await.unwrap();
    }
    let page = metrics.encode_text();
    for line in [
        r#"tripod_scheduler_kind_wait_seconds_bucket{kind="nap",le="10"} 1"#,
        r#"tripod_scheduler_kind_wait_seconds_bucket{kind="nap",le="60"} 2"#,
        r#"tripod_scheduler_kind_run_seconds_bucket{kind="nap",le="10"} 0"#,
        r#"tripod_scheduler_kind_run_seconds_bucket{kind="nap",le="60"} 2"#,
    ] {
        assert!(page.lines().any(|each| each == line), "{line}\n is missing in\n{page}");
    }
}

/// Records the names of spans with their parents, and the levels of events.
#[derive(Clone, Default)]
struct Recorder {
    log: Log,
    spans: Arc<Mutex<Vec<(String, &'static Metadata<'static>)>>>,
    entered: Arc<Mutex<Vec<usize>>>,
}

impl Recorder {
    fn path(&self, id: &Id) -> String {
        self.spans.lock().unwrap()[id.into_u64() as usize - 1].0.clone()
    }

    fn here(&self) -> String {
        let entered = self.entered.lock().unwrap().last().copied();
        entered.map_or_else(String::new, |span| self.path(&Id::from_u64(span as u64)))
    }
}

impl Subscriber for Recorder {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        let parent = span.parent().map_or_else(|| self.here(), |parent| self.path(parent));
        let mut spans = self.spans.lock().unwrap();
        spans.push((format!("{parent}/{}", span.metadata().name()), span.metadata()));
        Id::from_u64(spans.len() as u64)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        self.log.write(format!("{} {}", event.metadata().level(), self.here()));
    }

    fn enter(&self, span: &Id) {
        self.entered.lock().unwrap().push(span.into_u64() as usize);
    }

    fn exit(&self, _: &Id) {
        self.entered.lock().unwrap().pop();
    }

    fn current_span(&self) -> Current {
        let entered = self.entered.lock().unwrap().last().copied();
        entered.map_or_else(Current::none, |span| {
            Current::new(Id::from_u64(span as u64), self.spans.lock().unwrap()[span - 1].1)
        })
    }
}

#[tokio::test(start_paused = true)]
async fn each_attempt_has_a_span_within_that_of_who_submitted_the_task() {
    let recorder = Recorder::default();
    let _guard = tracing::subscriber::set_default(recorder.clone());
    let scheduler = scheduler(1);
    let retry = Retry::attempts(2).no_jitter();
    let task = Task::retrying(retry, |context| async move {
        tokio::task::yield_now().await;
        tracing::info!("in an attempt");
        if context.attempt() == 1 { Err("not yet") } else { Ok(()) }
    });
    let handle = tracing::info_span!("request").in_scope(|| scheduler.submit(task)).unwrap();
    soon(handle).await.unwrap().unwrap();
    assert_eq!(recorder.log.entries(), ["INFO /request/task"; 2]);
    let spans = recorder.spans.lock().unwrap();
    let spans: Vec<_> = spans.iter().map(|span| span.0.as_str()).collect();
    assert_eq!(spans, ["/request", "/request/task", "/request/task"]);
}

#[tokio::test(start_paused = true)]
async fn a_scheduler_that_is_dropped_with_tasks_in_it_says_so_in_the_log() {
    let recorder = Recorder::default();
    let _guard = tracing::subscriber::set_default(recorder.clone());
    let quiet = scheduler(1);
    soon(quiet.shutdown(Drain::Finish)).await;
    drop(quiet);
    drop(scheduler(1));
    assert_eq!(recorder.log.entries(), [""; 0]);
    let loud = scheduler(1);
    let _handle = loud.submit(Task::new(async {})).unwrap();
    drop(loud);
    assert_eq!(recorder.log.entries(), ["WARN "]);
}

#[test]
fn a_task_that_blocks_its_thread_is_named_while_it_does() {
    let (warn, warnings) = std::sync::mpsc::channel();
    // The watchdog has a thread of its own, so this is the subscriber of the whole process.
    tracing::subscriber::set_global_default(crate::support::Warnings(warn)).unwrap();
    crate::support::on_threads(2, async move {
        let metrics = MetricsCollector::new();
        let builder = TaskScheduler::builder()
            .metrics(&metrics)
            .report_blocking_after(Duration::from_millis(20));
        let scheduler = builder.build().unwrap();
        let (mut events, (end, ended)) = (scheduler.events(), std::sync::mpsc::channel::<()>());
        let blocker = Task::new(async move { ended.recv() }).kind("bad");
        let line = line!() + 1;
        let blocker = scheduler.submit(blocker).unwrap();
        let poll = loop {
            if let Some(poll) = events.next().await.unwrap().blocking {
                break poll;
            }
        };
        assert_eq!(
            (poll.id, poll.kind.as_deref(), poll.location.line()),
            (blocker.id(), Some("bad"), line)
        );
        assert!(poll.duration >= Duration::from_millis(20));
        let logged = format!("task={} kind=\"bad\" location={} duration=", poll.id, poll.location);
        assert!(warnings.try_iter().any(|line| line.contains(&logged)));
        let why = scheduler.why(poll.id).unwrap().to_string();
        assert!(
            why.contains("has blocked its thread for") && why.ends_with(&poll.location.to_string()),
            "{why}"
        );
        assert_eq!(scheduler.stats().blocking[0].id, poll.id);
        let series =
            format!("tripod_scheduler_task_blocking_seconds{{task=\"{}\",kind=\"bad\",", poll.id);
        wait_until(|| metrics.encode_text().contains(&series));
        drop(end);
        blocker.await.unwrap().unwrap_err();
        let stats = scheduler.stats();
        assert_eq!((stats.blocking, stats.longest_poll.unwrap().id), (vec![], poll.id));
        assert!(!metrics.encode_text().contains(&series));
    });
}
