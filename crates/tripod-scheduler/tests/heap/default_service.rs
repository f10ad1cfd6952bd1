//! A service for which the user has set only a budget.

use std::future::pending;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use axum::routing::any;
use futures_util::FutureExt;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tower::{Layer, ServiceExt, service_fn};
use tripod_scheduler::{KindLimits, SchedulerLayer};

use super::*;

fn with_defaults(memory: &MemoryManager) -> TaskScheduler {
    run_alone();
    TaskScheduler::builder().memory(memory).build().unwrap()
}

fn scheduled(scheduler: &TaskScheduler, routes: Router) -> Router {
    routes.route("/health", any("ok")).layer(SchedulerLayer::new(scheduler).http())
}

fn send(service: &Router, path: &str) -> JoinHandle<Response<()>> {
    let response = service.clone().oneshot(Request::get(path).body(Body::empty()).unwrap());
    tokio::spawn(async { response.await.unwrap().map(drop) })
}

/// Sends requests at once, and returns how many get the status 200, and when the last has its
/// answer.
async fn burst(service: &Router, path: &str, count: usize) -> (usize, Duration) {
    let began = Instant::now();
    let answers = soon(join_all((0..count).map(|_| send(service, path)))).await;
    (answers.into_iter().flatten().filter(|it| it.status() == 200).count(), began.elapsed())
}

fn waiting_routes() -> Router {
    Router::new()
        .route("/query", any(async || sleep(100 * MS).await))
        .route("/poll", any(pending::<()>))
}

#[tokio::test(start_paused = true)]
async fn requests_that_only_wait_all_run_at_once_beside_long_polls() {
    let scheduler = with_defaults(&support::memory(256 * MIB));
    let service = scheduled(&scheduler, waiting_routes());
    assert_eq!(burst(&service, "/query", 500).await, (500, 100 * MS));
    let _tasks =
        Vec::from_iter((0..=processors()).map(|_| scheduler.submit(Task::new(pending::<()>()))));
    let _polls = Vec::from_iter((0..500).map(|_| send(&service, "/poll")));
    sleep(SECOND).await;
    assert_eq!(burst(&service, "/query", 500).await, (500, 100 * MS));
}

#[tokio::test(start_paused = true)]
async fn so_do_the_requests_of_any_tower_service() {
    let scheduler = with_defaults(&support::memory(256 * MIB));
    let query = service_fn(|()| sleep(SECOND).map(Ok::<_, std::io::Error>));
    let (service, began) = (SchedulerLayer::new(&scheduler).layer(query), Instant::now());
    let answers = soon(join_all((0..500).map(|_| service.clone().oneshot(())))).await;
    assert_eq!((answers.into_iter().flatten().count(), began.elapsed()), (500, SECOND));
}

#[tokio::test(start_paused = true)]
async fn limits_that_the_user_has_set_stay_exact() {
    let limits: [fn(&TaskScheduler); 2] = [
        |scheduler| scheduler.set_concurrency(5),
        |scheduler| scheduler.limit_kind("request", KindLimits::new().concurrency(5)),
    ];
    for limit in limits {
        let scheduler = with_defaults(&support::memory(256 * MIB));
        let service = scheduled(&scheduler, waiting_routes());
        limit(&scheduler);
        assert_eq!(burst(&service, "/query", 50).await, (50, SECOND));
    }
}

#[tokio::test(start_paused = true)]
async fn spawned_work_that_outgrows_its_forecast_stops_further_requests_at_the_budget() {
    let (scheduler, peak) = (with_defaults(&support::memory(100 * MIB)), Peak::default());
    let of_route = peak.clone();
    let handler = async move |request: Request| {
        let mib = if request.uri().query().is_some() { 1 } else { 0 };
        tokio::spawn(async move { drop((of_route.rows(mib), sleep(SECOND).await)) }).await.unwrap();
    };
    let service = scheduled(&scheduler, Router::new().route("/work", any(handler)));
    burst(&service, "/work", 3).await;
    assert_eq!(burst(&service, "/work", 500).await, (500, SECOND));
    let mut answers = Vec::new();
    for _ in 0..500 {
        answers.push(send(&service, "/work?large"));
        sleep(MS).await;
    }
    assert!(soon(join_all(answers)).await.into_iter().all(|it| it.unwrap().status() == 200));
    let peak_mib = peak.take();
    // Small requests may use the headroom of a fifth of the budget.
    assert!(peak_mib <= 120 + 2 * processors() as u64, "{peak_mib} MiB");
}

/// A route like one for websockets: each request leaves a task behind, which holds 1 MiB.
fn sockets(container: &Container) -> Router {
    let container = container.clone();
    let connect = async move || {
        drop(tokio::spawn(async move { (rows(1), container.malloc(1), pending::<()>().await) }));
    };
    Router::new().route("/connect", any(connect))
}

#[tokio::test(start_paused = true)]
async fn a_route_that_leaves_memory_behind_gets_no_exemption_and_prompt_refusals() {
    let container = Container::with_limit(100);
    container.set_resident_mib(0);
    let scheduler = with_defaults(&container.memory(80));
    let service = scheduled(&scheduler, sockets(&container));
    let mut answers = Vec::new();
    for _ in 0..120 {
        answers.push(timeout(101 * MS, send(&service, "/connect")).await.unwrap().unwrap());
        sleep(MS).await;
    }
    assert!((78..=83).contains(&container.take_peak_mib()));
    assert_eq!(
        (answers[119].status().as_u16(), &answers[119].headers()["connection"]),
        (503, &"close".parse().unwrap())
    );
    assert_eq!(burst(&service, "/health", 1).await, (1, Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn at_the_safe_limit_long_polls_are_refused_and_health_checks_answered() {
    let container = Container::with_limit(100);
    container.set_resident_mib(0);
    let scheduler = with_defaults(&container.memory(80));
    let service = scheduled(&scheduler, waiting_routes());
    assert_eq!(burst(&service, "/health", 1).await.0, 1);
    container.set_resident_mib(90);
    assert_eq!(burst(&service, "/query", 50).await, (50, 100 * MS));
    container.set_resident_mib(95);
    sleep(SECOND).await;
    let polls = Vec::from_iter((0..50).map(|_| send(&service, "/poll")));
    sleep(101 * MS).await;
    assert!(polls.iter().filter(|poll| !poll.is_finished()).count() <= 1);
    assert_eq!(burst(&service, "/health", 1).await, (1, Duration::ZERO));
}
