//! Tasks and requests that start while permits are plentiful, and the moment at which that ends.

use std::assert_matches;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use axum::routing::any;
use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::task::coop::unconstrained;
use tokio::time::sleep;
use tower::ServiceExt;
use tripod_metrics::MetricsCollector;
use tripod_scheduler::{
    Drain, KindLimits, Priority, SchedulerLayer, Task, TaskError, TaskScheduler, TaskStatus,
};

use crate::support::{Gate, Log, on_threads, poll_again, scheduler, settle, soon};

fn service(scheduler: &TaskScheduler, routes: Router) -> Router {
    let priority = |request: &Request| match request.uri().query() {
        Some("high") => Priority::High,
        _ => Priority::Normal,
    };
    routes.route("/", any("ok")).layer(SchedulerLayer::new(scheduler).priority(priority).http())
}

fn behind(gate: &Gate) -> Router {
    let gate = gate.clone();
    Router::new().route("/gate", any(async move || gate.pass().await))
}

fn call(service: &Router, path: &str) -> impl Future<Output = u16> + use<> {
    let response = service.clone().oneshot(Request::get(path).body(Body::empty()).unwrap());
    response.map(|response| response.map(|it: Response| it.status().as_u16()).unwrap())
}

/// Lets the driver draw credit, which it does when it starts a task.
async fn draw_credit(scheduler: &TaskScheduler) {
    scheduler.submit(Task::new(async {})).unwrap().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn requests_need_no_driver_and_all_are_in_the_statistics() {
    let metrics = MetricsCollector::new();
    let scheduler = TaskScheduler::builder().concurrency(100).metrics(&metrics).build().unwrap();
    let service = service(&scheduler, Router::new());
    for _ in 0..300 {
        assert_eq!(unconstrained(call(&service, "/")).now_or_never(), Some(200));
    }
    let stats = scheduler.stats();
    assert_eq!(
        (stats.submitted, stats.succeeded, stats.running, stats.saturation),
        (300, 300, 0, 0.0)
    );
    assert!(metrics.encode_text().contains("tripod_scheduler_dispatches_total 300\n"));
    assert_eq!(scheduler.shutdown(Drain::Finish).await.finished, 300);
}

#[tokio::test(start_paused = true)]
async fn a_loop_of_requests_leaves_other_tasks_their_turn() {
    let scheduler = scheduler(100);
    let service = service(&scheduler, Router::new());
    let other = tokio::spawn(async {});
    for _ in 0..1000 {
        call(&service, "/").await;
    }
    assert!(other.is_finished());
}

#[tokio::test(start_paused = true)]
async fn every_permit_is_used_and_then_the_most_urgent_request_goes_first() {
    let (scheduler, gate, log) = (scheduler(8), Gate::new(), Log::default());
    let writer = log.clone();
    let write = async move |request: Request| writer.write(request.uri().to_string());
    let service = service(&scheduler, behind(&gate).route("/log", any(write)));
    let _held = Vec::from_iter((0..8).map(|_| tokio::spawn(call(&service, "/gate"))));
    gate.until_arrivals(8).await;
    let waiting = ["/log", "/log?high"].map(|path| tokio::spawn(call(&service, path)));
    settle().await;
    assert_eq!((scheduler.stats().queued, log.entries().len()), (2, 0));
    gate.open(1);
    soon(join_all(waiting)).await;
    assert_eq!(log.entries(), ["/log?high", "/log"]);
}

#[tokio::test(start_paused = true)]
async fn a_request_does_not_take_the_permit_of_a_task_that_was_submitted_before() {
    let (scheduler, gate) = (scheduler(4), Gate::new());
    let service = service(&scheduler, Router::new());
    call(&service, "/").await;
    let _tasks = Vec::from_iter((0..4).map(|_| scheduler.submit(gate.task()).unwrap()));
    let mut request = Box::pin(call(&service, "/"));
    assert_eq!((&mut request).now_or_never(), None);
    gate.until_arrivals(4).await;
    gate.open(1);
    assert_eq!(soon(request).await, 200);
}

#[tokio::test(start_paused = true)]
async fn limits_that_are_set_later_count_the_requests_that_run() {
    for is_of_kind in [true, false] {
        let (scheduler, gate) = (scheduler(100), Gate::new());
        let service = service(&scheduler, behind(&gate));
        let send = || tokio::spawn(call(&service, "/gate"));
        let _first = [(); 3].map(|()| send());
        settle().await;
        match is_of_kind {
            true => scheduler.limit_kind("request", KindLimits::new().concurrency(4)),
            false => scheduler.set_concurrency(4),
        }
        let _later = [(); 3].map(|()| send());
        settle().await;
        assert_eq!(gate.arrivals(), 4, "{is_of_kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_on_credit_can_be_depended_on_watched_and_cancelled() {
    let (scheduler, gate) = (scheduler(100), Gate::new());
    let start = async |task| {
        draw_credit(&scheduler).await;
        let submitted = scheduler.submit(task);
        settle().await;
        submitted
    };
    let first = start(gate.task()).await.unwrap();
    let dependent = scheduler.submit(Task::new(async {}).after(first.id())).unwrap();
    gate.open(1);
    soon(dependent).await.unwrap();

    let cancelled = start(Task::new(pending())).await.unwrap();
    assert!(scheduler.cancel(cancelled.id()));
    assert_eq!(soon(cancelled).await, Err(TaskError::Cancelled));

    let watched = start(gate.task()).await.unwrap();
    let mut events = scheduler.events();
    gate.open(1);
    let event = soon(events.next()).await.unwrap();
    assert_eq!((event.id, event.status), (watched.id(), TaskStatus::Succeeded));
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_for_a_request_on_credit_and_refuses_the_next() {
    let (scheduler, gate) = (scheduler(100), Gate::new());
    let service = service(&scheduler, behind(&gate));
    let running = tokio::spawn(call(&service, "/gate"));
    settle().await;
    let shutdown = tokio::spawn(scheduler.shutdown(Drain::Finish).into_future());
    settle().await;
    assert_eq!((call(&service, "/").await, shutdown.is_finished()), (503, false));
    gate.open(1);
    assert_eq!((running.await.unwrap(), soon(shutdown).await.unwrap().finished), (200, 1));
}

/// On a paused clock, each timeout has its timer at once.
#[tokio::test]
async fn timeouts_on_credit_pass_on_the_real_clock_even_if_a_longer_one_came_first() {
    let scheduler = scheduler(100);
    draw_credit(&scheduler).await;
    let never = |timeout| scheduler.submit(Task::new(pending::<()>()).timeout(timeout)).unwrap();
    let _long = never(Duration::from_secs(3600));
    assert_matches!(soon(never(Duration::from_millis(5))).await, Err(TaskError::TimedOut { .. }));
    let layer = SchedulerLayer::new(&scheduler).timeout(Duration::from_millis(5)).http();
    let service = Router::new().route("/", any(pending::<()>)).layer(layer);
    assert_eq!(soon(call(&service, "/")).await, 503);
}

#[tokio::test(start_paused = true)]
async fn the_ids_of_requests_leave_the_whole_queue_to_tasks() {
    let scheduler = TaskScheduler::builder().concurrency(100).queue_limit(10).build().unwrap();
    call(&service(&scheduler, Router::new()), "/").await;
    let submit = |_| scheduler.submit(Task::new(async {}).run_after(Duration::from_secs(1))).ok();
    assert_eq!((0..20).map_while(submit).count(), 10);
}

#[tokio::test]
async fn a_task_that_keeps_waking_itself_still_gets_turns_beside_a_more_urgent_one() {
    let max_wait = |_| Duration::from_millis(1);
    let scheduler = Priority::ALL
        .into_iter()
        .fold(TaskScheduler::builder(), |it, priority| it.max_wait(priority, max_wait(priority)));
    let scheduler = scheduler.concurrency(100).build().unwrap();
    let [has_begun, has_had_turn] = [(); 2].map(|()| Arc::new(AtomicBool::new(false)));
    let spin = |sets: &Arc<AtomicBool>, until: &Arc<AtomicBool>, is_first: bool| {
        let (sets, until) = (Arc::clone(sets), Arc::clone(until));
        Task::new(async move {
            sets.store(!is_first, SeqCst);
            while !until.load(SeqCst) {
                poll_again().await;
            }
            sets.store(true, SeqCst);
        })
    };
    let _low =
        scheduler.submit(spin(&has_had_turn, &has_begun, true).priority(Priority::Low)).unwrap();
    sleep(Duration::from_millis(1)).await;
    let high =
        scheduler.submit(spin(&has_begun, &has_had_turn, false).priority(Priority::High)).unwrap();
    soon(high).await.unwrap();
}

#[test]
fn on_threads_the_limit_holds_and_every_end_is_counted_while_the_credit_comes_and_goes() {
    const LIMIT: usize = 6;
    const CLIENTS: u64 = 8;
    const ROUNDS: u64 = 300;
    on_threads(4, async {
        let scheduler = scheduler(LIMIT);
        let running = Arc::new(AtomicUsize::new(0));
        let work = move || {
            let running = Arc::clone(&running);
            async move {
                assert!(running.fetch_add(1, SeqCst) < LIMIT);
                poll_again().await;
                running.fetch_sub(1, SeqCst);
            }
        };
        let service = service(&scheduler, Router::new().route("/work", any(work.clone())));
        let client = |number| {
            let (scheduler, service, work) = (scheduler.clone(), service.clone(), work.clone());
            tokio::spawn(async move {
                // The clients end one after the other, so that permits are scarce only at first.
                for round in 0..ROUNDS * number {
                    match round % 3 {
                        0 => scheduler.submit(Task::new(work())).unwrap().await.unwrap(),
                        _ => assert_eq!(call(&service, "/work").await, 200),
                    }
                    if round % 50 == 0 {
                        let stats = scheduler.stats();
                        assert_eq!(
                            stats.submitted,
                            stats.succeeded + (stats.running + stats.queued) as u64
                        );
                    }
                }
            })
        };
        soon(join_all((1..=CLIENTS).map(client))).await.into_iter().for_each(Result::unwrap);
        let report = soon(scheduler.shutdown(Drain::Finish).into_future()).await;
        assert_eq!(report.finished, ROUNDS * CLIENTS * (CLIENTS + 1) / 2);
    });
}
