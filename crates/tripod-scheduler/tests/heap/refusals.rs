//! Which requests get a 503 from a service with a budget of 256 MiB, and which never do.

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, Request};
use axum::routing::any;
use tokio::time::timeout;
use tower::ServiceExt;
use tripod_scheduler::SchedulerLayer;

use super::*;

const PATIENT: Duration = Duration::from_secs(3600);

fn routes(peak: &Peak) -> Router {
    let peak = peak.clone();
    let fetch = async move |Path(mib)| {
        sleep(100 * MS).await;
        peak.fetch(mib, 100 * MS).await;
    };
    let hold = async |Path((mib, ms)): Path<(u64, u32)>| drop((rows(mib), sleep(ms * MS).await));
    Router::new().route("/fetch/{mib}", any(fetch)).route("/hold/{mib}/{ms}", any(hold))
}

fn service(scheduler: &TaskScheduler) -> Router {
    routes(&Peak::default()).layer(SchedulerLayer::new(scheduler).http())
}

/// The status and the time of each answer. The status is 0 if the client has left.
struct Answers(Vec<(u16, Duration)>);

impl Answers {
    fn count(&self, status: u16) -> usize {
        self.0.iter().filter(|answer| answer.0 == status).count()
    }

    fn longest(&self, status: u16) -> Duration {
        self.0.iter().filter(|answer| answer.0 == status).map(|answer| answer.1).max().unwrap()
    }
}

/// Sends a request such as `GET /` for each client, which leaves after its time.
async fn traffic(service: &Router, request: &str, gap: Duration, clients: &[Duration]) -> Answers {
    let (method, path) = request.split_once(' ').unwrap();
    let mut calls = Vec::new();
    for patience in clients {
        let request = Request::builder().method(method).uri(path).body(Body::empty()).unwrap();
        let (answer, began) =
            (timeout(*patience, service.clone().oneshot(request)), Instant::now());
        calls.push(tokio::spawn(async move {
            (answer.await.map_or(0, |it| it.unwrap().status().as_u16()), began.elapsed())
        }));
        sleep(gap).await;
    }
    Answers(join_all(calls).await.into_iter().map(Result::unwrap).collect())
}

#[tokio::test(start_paused = true)]
async fn by_default_a_wait_for_a_permit_gives_no_refusal() {
    let (scheduler, _memory) = within(256);
    scheduler.set_concurrency(2);
    let answers = traffic(&service(&scheduler), "GET /hold/0/8000", MS, &[PATIENT; 6]).await;
    assert_eq!(answers.count(200), 6);
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_may_have_written_is_never_dropped() {
    for (method, container_mib) in [("POST", 9000), ("PUT", 320), ("DELETE", 320)] {
        let ((_container, builder), peak) = (Container::of(container_mib, 256), Peak::default());
        let layer = SchedulerLayer::new(&builder.build().unwrap()).http();
        let service = routes(&peak).layer(layer.stall_timeout(SECOND));
        traffic(&service, &format!("{method} /fetch/1"), 300 * MS, &[PATIENT; 10]).await;
        let answers = traffic(&service, &format!("{method} /fetch/100"), MS, &[PATIENT; 12]).await;
        assert_eq!(answers.count(200), 12, "{method}: a handler was dropped");
        assert!(peak.take() <= container_mib.min(370), "{method}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_handler_that_barely_fits_the_container_finishes() {
    let (_container, builder) = Container::of(320, 256);
    let service = service(&builder.build().unwrap());
    assert_eq!(traffic(&service, "POST /fetch/310", MS, &[41 * SECOND]).await.count(200), 1);
}

#[tokio::test(start_paused = true)]
async fn a_handler_at_the_safe_limit_fails_no_task_that_holds_nothing() {
    let (_container, builder) = Container::of(320, 256);
    let scheduler = builder.build().unwrap();
    let service = service(&scheduler);
    let task = async {
        sleep(40 * SECOND).await;
        scheduler.submit(Task::new(async {}).memory_bytes(50 * MIB)).unwrap().await
    };
    let clients = [120 * SECOND];
    let (_, end) = tokio::join!(traffic(&service, "POST /fetch/1000", MS, &clients), task);
    assert_eq!(end, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn the_timeout_of_a_request_includes_its_pauses() {
    let layer = SchedulerLayer::new(&within(256).0).timeout(11 * SECOND).http();
    let service = routes(&Peak::default()).layer(layer);
    traffic(&service, "POST /fetch/1", MS, &[PATIENT]).await;
    let answers = traffic(&service, "POST /fetch/100", MS, &[PATIENT; 12]).await;
    assert_eq!(answers.longest(503).as_secs(), 11);
}

#[tokio::test(start_paused = true)]
async fn large_requests_do_not_stall_the_small_ones_of_their_route() {
    for (small, large, count) in [
        ("GET /fetch/0", "GET /fetch/150", 1),
        ("GET /fetch/0", "GET /fetch/290", 1),
        ("GET /fetch/2", "GET /fetch/100", 2),
        ("GET /hold/1/300", "GET /hold/150/9000", 1),
    ] {
        let service = service(&within(256).0);
        traffic(&service, small, 100 * MS, &[PATIENT; 20]).await;
        let (of_large, of_small) = tokio::join!(
            traffic(&service, large, SECOND, &[PATIENT; 2][..count]),
            traffic(&service, small, 100 * MS, &[PATIENT; 300])
        );
        assert_eq!((of_large.count(200), of_small.count(200)), (count, 300), "{large}");
        assert!(of_small.longest(200) < 400 * MS, "{large}: {:?}", of_small.longest(200));
    }
}

#[tokio::test(start_paused = true)]
async fn a_model_that_the_first_request_loads_does_not_close_its_route() {
    let model = Arc::new(std::sync::OnceLock::new());
    let predict = async move || drop((model.get_or_init(|| rows(200)), rows(10), sleep(MS).await));
    let service =
        Router::new().route("/", any(predict)).layer(SchedulerLayer::new(&within(256).0).http());
    let answers = traffic(&service, "GET /", 2 * SECOND, &[PATIENT; 20]).await;
    assert_eq!((answers.count(200), answers.longest(200)), (20, MS));
}

#[tokio::test(start_paused = true)]
async fn lasting_overload_gets_prompt_refusals_until_it_ends() {
    let service = service(&within(256).0);
    let answers = traffic(&service, "GET /hold/30/1000", 62 * MS, &[10 * SECOND; 1920]).await;
    assert!(answers.count(200) >= 900, "only {} of 960 are answered", answers.count(200));
    let later = Answers(answers.0[500..].to_vec());
    assert!(later.count(0) == 0 && later.longest(503) <= 1200 * MS);
    sleep(3 * SECOND).await;
    assert_eq!(traffic(&service, "GET /hold/30/1000", MS, &[PATIENT; 140]).await.count(200), 140);
}

#[tokio::test(start_paused = true)]
async fn patient_clients_are_answered_beside_clients_that_leave() {
    let service = service(&within(256).0);
    let clients = [2 * SECOND, PATIENT, 2 * SECOND].repeat(200);
    let answers = traffic(&service, "GET /hold/30/1000", 20 * MS, &clients).await;
    assert!(answers.count(503) == 0 && answers.count(200) >= 200 && answers.count(0) > 100);
}
