//! A service with a budget of 256 MiB, and the routes that real ones have.

use std::assert_matches;
use std::convert::Infallible;

use axum::Router;
use axum::body::{Body, Bytes, to_bytes};
use axum::extract::{Path, Request};
use axum::response::Response;
use axum::routing::any;
use futures_util::{StreamExt, stream};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tower::ServiceExt;
use tripod_scheduler::SchedulerLayer;

use super::*;

struct Service {
    router: Router,
    scheduler: TaskScheduler,
    memory: MemoryManager,
}

impl Service {
    /// Adds `/health`, and `/work`, which holds 32 MiB for a second.
    async fn of(routes: Router) -> Self {
        let (scheduler, memory) = within(256);
        let work = async || drop((rows(32), sleep(SECOND).await));
        let routes = routes.route("/health", any("ok")).route("/work", any(work));
        let service = Self {
            router: routes.layer(SchedulerLayer::new(&scheduler).http()),
            scheduler,
            memory,
        };
        assert_eq!(service.burst("/work", 1).await, 1);
        service
    }

    fn send(&self, path: &str, body: Body) -> JoinHandle<Response> {
        let response = self.router.clone().oneshot(Request::post(path).body(body).unwrap());
        tokio::spawn(async { response.await.unwrap() })
    }

    /// Sends requests at once, reads all answers, and returns how many have the status 200.
    async fn burst(&self, path: &str, count: usize) -> usize {
        let one = |number: usize| {
            let response = self.send(&path.replace("{}", &"a".repeat(number + 1)), Body::empty());
            tokio::spawn(async {
                let (head, body) = response.await.unwrap().into_parts();
                body.into_data_stream().count().await;
                usize::from(head.status == 200)
            })
        };
        soon(join_all((0..count).map(one))).await.into_iter().map(Result::unwrap).sum()
    }

    async fn answers(&self, path: &str, within: Duration) -> bool {
        timeout(within + MS, self.burst(path, 1)).await == Ok(1)
    }
}

impl Peak {
    /// Waits for a query, and then holds its rows.
    async fn query(self, time: Duration) -> Result<&'static str, Infallible> {
        sleep(time).await;
        self.hold(32).await;
        Ok("page")
    }
}

#[tokio::test(start_paused = true)]
async fn smaller_requests_pass_an_export_that_waits_and_that_is_refused_with_the_cause() {
    let export = async || drop((rows(150), sleep(60 * SECOND).await));
    let service = Service::of(Router::new().route("/export", any(export))).await;
    let (began, [_first, second]) =
        (Instant::now(), [(); 2].map(|()| service.send("/export", Body::empty())));
    sleep(MS).await;
    assert!(
        service.answers("/health", Duration::ZERO).await && service.answers("/work", SECOND).await
    );
    let (head, body) = second.await.unwrap().into_parts();
    assert_eq!((head.status.as_u16(), began.elapsed().as_secs()), (503, 5));
    assert_eq!(head.headers["retry-after"], "1");
    let text = String::from_utf8(to_bytes(body, 1000).await.unwrap().into()).unwrap();
    assert!(
        text.contains(
            "needs about 150 MiB of memory; of a budget of 256 MiB, tasks and buffers hold 150"
        ),
        "{text}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_line_that_moves_may_be_long() {
    let service = Service::of(Router::new()).await;
    let began = Instant::now();
    assert_eq!(service.burst("/work", 140).await, 140);
    assert!((18..=20).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn work_after_a_query_stays_within_the_budget_wherever_it_is_done() {
    for (path, query) in
        [("/handler/{}", 3 * SECOND), ("/stream", 3 * SECOND), ("/spawned", 300 * MS)]
    {
        let peak = Peak::default();
        let [a, b, c] = [(); 3].map(|()| peak.clone());
        let routes = Router::new()
            .route("/handler/{name}", any(async move || a.query(query).await))
            .route("/stream", any(async move || Body::from_stream(stream::once(b.query(query)))))
            .route("/spawned", any(async move || tokio::spawn(c.query(query)).await.unwrap()));
        let service = Service::of(routes).await;
        for round in ["cold", "warm"] {
            assert_eq!(service.burst(path, 40).await, 40, "{path}, {round}");
            let mib = peak.0.1.swap(0, Ordering::SeqCst);
            assert!((224..=256).contains(&mib), "{path}, {round}: {mib} MiB");
        }
    }
}

#[tokio::test]
async fn the_work_of_a_blocking_thread_is_learned_for_its_route() {
    let (scheduler, _memory) = within(256);
    let resize = async || tokio::task::spawn_blocking(|| drop(rows(32))).await.unwrap();
    let service =
        Router::new().route("/", any(resize)).layer(SchedulerLayer::new(&scheduler).http());
    let learned_mib =
        || Some(scheduler.stats().heap?.by_kind.first()?.learned_bytes?.div_ceil(MIB));
    // Work that is done before the handler awaits it wakes nobody.
    for _ in 0..1000 {
        drop(service.clone().oneshot(Request::new(Body::empty())).await);
        if matches!(learned_mib(), Some(32 | 33)) {
            return;
        }
    }
    panic!("it has learned {:?} MiB", learned_mib());
}

#[tokio::test(start_paused = true)]
async fn work_that_a_handler_leaves_behind_holds_back_its_route() {
    let start = async || drop(tokio::spawn(async { drop((rows(32), sleep(600 * SECOND).await)) }));
    let service = Service::of(Router::new().route("/start", any(start))).await;
    let mut started = 0;
    for _ in 0..20 {
        started += service.burst("/start", 1).await;
    }
    assert_eq!(started, 9);
    assert!(service.answers("/health", Duration::ZERO).await);
}

#[tokio::test(start_paused = true)]
async fn heap_outside_of_tasks_counts() {
    let service = Service::of(Router::new()).await;
    let cache = rows(300);
    assert!(service.memory.root().used_bytes() >= 297 * MIB);
    assert!(service.answers("/health", Duration::ZERO).await);
    assert_eq!(service.burst("/work", 2).await, 0);
    assert!(service.memory.acquire(MIB as usize).is_ok(), "running code gets its buffers");
    drop(cache);
    assert_eq!(service.burst("/work", 2).await, 2);
}

#[tokio::test(start_paused = true)]
async fn data_beyond_the_budget_that_was_loaded_first_lets_requests_run_one_by_one() {
    run_alone();
    let _model = rows(1000);
    let service = Service::of(Router::new()).await;
    let began = Instant::now();
    assert_eq!((service.burst("/work", 7).await, began.elapsed().as_secs()), (7, 7));
}

#[tokio::test(start_paused = true)]
async fn idle_pooled_objects_make_room_for_a_request() {
    let service = Service::of(Router::new()).await;
    let pool = service.memory.object_pool(|| rows(30)).build().unwrap();
    drop([(); 10].map(|()| pool.take()));
    assert!(service.answers("/work", SECOND).await);
    assert_eq!(pool.stats().idle, 0);
}

#[tokio::test(start_paused = true)]
async fn idle_streams_and_slow_senders_leave_permits_and_memory_to_others() {
    let one_byte =
        || Body::from_stream(stream::iter([Ok::<_, Infallible>("x")]).chain(stream::pending()));
    let upload = async |_: Bytes| drop(rows(40));
    let service = Service::of(
        Router::new().route("/events", any(async move || one_byte())).route("/upload", any(upload)),
    )
    .await;
    service.scheduler.set_concurrency(50);
    assert!(service.answers("/upload", Duration::ZERO).await);
    for _ in 0..100 {
        let events = timeout(MS, service.send("/events", Body::empty())).await.unwrap().unwrap();
        tokio::spawn(events.into_body().into_data_stream().count());
    }
    let _senders = [(); 50].map(|()| service.send("/upload", one_byte()));
    sleep(2 * SECOND).await;
    assert_eq!(service.scheduler.stats().running, 150);
    assert!(
        service.answers("/health", Duration::ZERO).await
            && service.answers("/upload", Duration::ZERO).await
    );
}

#[tokio::test(start_paused = true)]
async fn stalled_downloads_get_half_of_the_budget() {
    let service =
        Service::of(Router::new().route("/download", any(async || vec![0_u8; 20 << 20]))).await;
    let mut stalled = Vec::new();
    for _ in 0..16 {
        let mut frames =
            service.send("/download", Body::empty()).await.unwrap().into_body().into_data_stream();
        stalled.push((frames.next().await, frames));
    }
    assert_matches!(&stalled[15].0, Some(Ok(text)) if text.ends_with(b"half of the memory budget\n"));
    assert_eq!(heap_mib(&service.scheduler), 140);
    assert!(
        service.answers("/health", Duration::ZERO).await && service.answers("/work", SECOND).await
    );
}

#[tokio::test(start_paused = true)]
async fn downloads_that_begin_together_and_then_stall_leave_room_for_other_routes() {
    let download = async || (sleep(SECOND).await, vec![0_u8; 20 << 20]).1;
    let service = Service::of(Router::new().route("/download", any(download))).await;
    assert!(service.answers("/download", SECOND).await);
    let stall = async |_| {
        let response = service.send("/download", Body::empty()).await.unwrap();
        let mut frames = response.into_body().into_data_stream();
        (frames.next().await, frames)
    };
    let _stalled = soon(join_all((0..16).map(stall))).await;
    assert_eq!(heap_mib(&service.scheduler), 180);
    assert!(service.answers("/work", SECOND).await);
}

#[tokio::test]
#[cfg(target_os = "linux")]
async fn a_thread_waits_in_the_allocator_while_the_control_group_of_a_service_is_full() {
    let (_container, scheduler) = Container::new();
    let router = Router::new().route("/", any("ok")).layer(SchedulerLayer::new(&scheduler).http());
    router.oneshot(Request::new(Body::empty())).await.unwrap();
    let held = black_box(vec![1_u8; 100 << 20]);
    let job = std::thread::spawn(|| drop(rows(70)));
    tripod_testing::wait_until(|| {
        assert!(!job.is_finished(), "the thread has not waited");
        tripod_memory::heap::waiting_threads() > 0
    });
    // This thread polls requests, and so goes on.
    drop(rows(70));
    assert!(!job.is_finished());
    drop(held);
    job.join().unwrap();
}

#[tokio::test]
async fn no_thread_waits_in_the_allocator_within_the_budget_or_without_the_brake() {
    for (has_brake, job_mib) in [(false, 70), (true, 55)] {
        let (_container, builder) = Container::of(160, 160);
        let scheduler = builder.allocator_brake(has_brake).build().unwrap();
        let router =
            Router::new().route("/", any("ok")).layer(SchedulerLayer::new(&scheduler).http());
        router.oneshot(Request::new(Body::empty())).await.unwrap();
        let _held = black_box(vec![1_u8; 100 << 20]);
        let job = std::thread::spawn(move || drop(rows(job_mib)));
        // A pause between the looks could miss a short wait.
        while !job.is_finished() {
            assert_eq!(tripod_memory::heap::waiting_threads(), 0, "a thread waits");
            std::thread::yield_now();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_thread_that_has_built_the_layer_never_waits_in_the_allocator() {
    let (_container, scheduler) = Container::new();
    let router = Router::new().route("/", any("ok")).layer(SchedulerLayer::new(&scheduler).http());
    router.oneshot(Request::new(Body::empty())).await.unwrap();
    let _held = black_box(vec![1_u8; 100 << 20]);
    // Like the thread of `main`, which accepts connections and polls no request.
    let acceptor = std::thread::spawn(move || {
        let _layer = SchedulerLayer::<Request<Body>>::new(&scheduler).http();
        drop(rows(70));
    });
    // A pause between the looks could miss a short wait.
    while !acceptor.is_finished() {
        assert_eq!(tripod_memory::heap::waiting_threads(), 0);
        std::thread::yield_now();
    }
}

#[tokio::test(start_paused = true)]
async fn small_requests_behind_an_outlier_wait_for_one_second_and_not_for_one_each() {
    let lookup = async |uri: axum::http::Uri| {
        drop((rows(if uri.query().is_some() { 80 } else { 0 }), sleep(MS).await));
    };
    let export = async || drop((rows(200), sleep(60 * SECOND).await));
    let routes = Router::new().route("/lookup", any(lookup)).route("/large", any(export));
    let service = Service::of(routes).await;
    for path in ["/lookup"; 8].into_iter().chain(["/lookup?reload"]) {
        assert_eq!(service.send(path, Body::empty()).await.unwrap().status(), 200);
    }
    let _export = service.send("/large", Body::empty());
    sleep(SECOND).await;
    let lookups = [(); 10].map(|()| service.send("/lookup", Body::empty()));
    sleep(2 * SECOND).await;
    for lookup in lookups {
        assert!(lookup.is_finished() && lookup.await.unwrap().status() == 200);
    }
}

#[tokio::test(start_paused = true)]
async fn a_refusal_says_that_a_cache_has_the_memory() {
    let cache = Arc::new(Mutex::new(Vec::new()));
    let fill = move || async move { cache.lock().unwrap().push(rows(240)) };
    let large = async || drop((rows(100), sleep(MS).await));
    let routes = Router::new().route("/fill", any(fill)).route("/large", any(large));
    let service = Service::of(routes).await;
    for path in ["/large", "/fill"] {
        assert_eq!(service.send(path, Body::empty()).await.unwrap().status(), 200);
    }
    let refused = service.send("/large", Body::empty()).await.unwrap();
    let Some(SubmitError::Overloaded { cause }) = refused.extensions().get() else {
        panic!("{refused:?}");
    };
    assert!(cause.contains("tasks that have ended have left 240"), "{cause}");
}

#[tokio::test(start_paused = true)]
async fn with_a_stall_timeout_a_line_for_permits_refuses_but_lets_health_checks_by() {
    let (scheduler, memory) = within(256);
    let routes =
        Router::new().route("/never", any(std::future::pending::<()>)).route("/health", any("ok"));
    let router = routes.layer(SchedulerLayer::new(&scheduler).http().stall_timeout(5 * SECOND));
    let service = Service { router, scheduler, memory };
    service.scheduler.set_concurrency(1);
    assert!(service.answers("/health", Duration::ZERO).await);
    let [_first, second] = [(); 2].map(|()| service.send("/never", Body::empty()));
    for _ in 0..6 {
        sleep(SECOND).await;
        assert!(service.answers("/health", Duration::ZERO).await);
    }
    let refused = timeout(MS, second).await.unwrap().unwrap();
    assert_matches!(refused.extensions().get(), Some(SubmitError::Overloaded { cause }) if cause.contains("concurrent"));
}

#[tokio::test(start_paused = true)]
async fn small_uploads_that_pass_do_not_keep_a_large_one_waiting_in_silence() {
    let parse = async |upload: Bytes| drop((rows(upload.len() as u64 >> 10), sleep(SECOND).await));
    let service = Service::of(Router::new().route("/parse", any(parse))).await;
    let send = |kib: usize| service.send("/parse", vec![0; kib << 10].into());
    assert_eq!(send(200).await.unwrap().status(), 200);
    let _cache = rows(200);
    let large = send(200);
    for _ in 0..7 {
        assert_eq!(send(10).await.unwrap().status(), 200);
    }
    assert!(large.is_finished() && large.await.unwrap().status() == 503);
}

struct Cache(Mutex<Vec<Vec<u8>>>);

impl Cache {
    fn of(mib: usize) -> Arc<Self> {
        Arc::new(Self(Mutex::new(Vec::from_iter((0..mib).map(|_| rows(1))))))
    }

    fn mib(&self) -> u64 {
        self.0.lock().unwrap().len() as u64
    }
}

impl tripod_memory::Spill for Cache {
    fn spillable_bytes(&self) -> u64 {
        self.mib() * MIB
    }

    fn spill(&self, wanted_bytes: u64) -> u64 {
        self.0.lock().unwrap().drain(..wanted_bytes.div_ceil(MIB) as usize).count() as u64 * MIB
    }
}

#[tokio::test(start_paused = true)]
async fn a_cache_is_asked_to_shrink_if_the_container_is_full_before_the_budget() {
    run_alone();
    let container = Container::with_limit(320);
    container.write("proc/meminfo", "MemTotal: 9000000 kB\nMemAvailable: 9000000 kB\n");
    let memory = container.memory(256);
    let (scheduler, peak) = (builder(&memory).build().unwrap(), Peak::default());
    peak.of(&scheduler, [peak.task(32).kind("work")].into_iter()).await;
    let cache = Cache::of(200);
    let _registration = memory.register_spiller(&cache);
    container.set_resident_mib(290);
    sleep(2 * SECOND).await;
    let _work = scheduler.submit(peak.task(32).kind("work")).unwrap();
    sleep(MS).await;
    memory.collect(std::time::Instant::now(), SECOND);
    assert!((160..=170).contains(&cache.mib()), "{} MiB", cache.mib());
}

#[tokio::test(start_paused = true)]
async fn one_large_job_on_a_thread_does_not_close_its_route() {
    let job = async |Path(mib)| {
        let (done, mut is_done) = oneshot::channel();
        let work = move || {
            drop(rows(mib));
            done.send(()).unwrap();
        };
        // The thread begins once the handler waits, and ends before the clock can advance.
        let run = async { std::thread::spawn(work).join().unwrap() };
        tokio::join!(biased; &mut is_done, run).0.unwrap();
    };
    let service = Service::of(Router::new().route("/job/{mib}", any(job))).await;
    for path in ["/job/1"; 8].into_iter().chain(["/job/250"]) {
        assert!(service.answers(path, SECOND).await);
    }
    let _cache = rows(100);
    assert!(service.answers("/job/1", 2 * SECOND).await);
}

#[tokio::test(start_paused = true)]
async fn a_cache_is_asked_to_shrink_for_a_request() {
    let service = Service::of(Router::new()).await;
    let cache = Cache::of(300);
    let _registration = service.memory.register_spiller(&cache);
    let work = service.send("/work", Body::empty());
    sleep(MS).await;
    service.memory.collect(std::time::Instant::now(), SECOND);
    assert_eq!(work.await.unwrap().status(), 200);
    assert!((220..=226).contains(&cache.mib()));
}

#[tokio::test(start_paused = true)]
async fn hits_in_a_cache_say_nothing_about_the_spawned_work_of_a_miss() {
    let peak = Peak::default();
    let of_route = peak.clone();
    let item = async move |Path(is_miss): Path<bool>| {
        if is_miss {
            tokio::spawn(of_route.hold(60)).await.unwrap()
        }
    };
    let service = Service::of(Router::new().route("/item/{is_miss}", any(item))).await;
    for hits in [1, 100] {
        assert_eq!(
            (service.burst("/item/false", hits).await, service.burst("/item/true", 40).await),
            (hits, 40)
        );
        assert_eq!(peak.0.1.load(Ordering::SeqCst), 240);
    }
}

#[tokio::test(start_paused = true)]
async fn neither_a_first_outlier_nor_the_requests_after_it_are_refused_beside_an_export() {
    let page = async |Path(mib): Path<u64>| drop((rows(mib), sleep(10 * MS).await));
    let export = async || drop((rows(150), sleep(600 * SECOND).await));
    let service =
        Service::of(Router::new().route("/page/{mib}", any(page)).route("/export", any(export)))
            .await;
    let _export = service.send("/export", Body::empty());
    assert_eq!(service.burst("/page/0", 10).await, 10);
    assert!(service.answers("/page/150", 10 * MS).await);
    assert_eq!(service.burst("/page/0", 20).await, 20);
}
