//! Small tasks and requests that start without asking for memory, and what happens when they or the
//! memory change.

use std::assert_matches;
use std::future::pending;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::routing::any;
use futures_util::{FutureExt, stream};
use tokio::task::coop::unconstrained;
use tower::ServiceExt;
use tripod_scheduler::{SchedulerLayer, TaskHandle};

use super::*;
use support::poll_again;

const KIB: u64 = 1 << 10;

/// Runs `once` so often that the next runs are light, as long as the paused clock does not move by
/// 10 ms.
async fn warm_up(once: impl AsyncFn()) {
    for _ in 0..3 {
        sleep(20 * MS).await;
        once().await;
        once().await;
    }
}

fn block(bytes: u64) -> Vec<u8> {
    black_box(Vec::with_capacity(bytes as usize))
}

/// A task of the kind `job` that holds `bytes` until `until` has ended.
fn job(
    scheduler: &TaskScheduler,
    bytes: u64,
    until: impl Future<Output = ()> + Send + 'static,
) -> TaskHandle<()> {
    let work = async move {
        let _block = block(bytes);
        until.await;
    };
    scheduler.submit(Task::new(work).kind("job")).unwrap()
}

fn call(service: &Router, path: &str, body: Body) -> impl Future<Output = u16> + use<> {
    let response = service.clone().oneshot(Request::get(path).body(body).unwrap());
    response.map(|response| response.unwrap().status().as_u16())
}

fn learned_mib(scheduler: &TaskScheduler) -> u64 {
    scheduler.stats().heap.unwrap().by_kind[0].learned_bytes.unwrap() / MIB
}

#[tokio::test(start_paused = true)]
async fn by_default_a_request_starts_in_place_beside_tasks_that_wait() {
    run_alone();
    let scheduler = TaskScheduler::builder().memory(support::memory(256 * MIB)).build().unwrap();
    let service = Router::new().route("/", any("ok")).layer(SchedulerLayer::new(&scheduler).http());
    let processors = std::thread::available_parallelism().unwrap().get();
    let _tasks =
        Vec::from_iter((0..=processors).map(|_| scheduler.submit(Task::new(pending::<()>()))));
    warm_up(async || _ = call(&service, "/", Body::empty()).await).await;
    for _ in 0..300 {
        assert_eq!(unconstrained(call(&service, "/", Body::empty())).now_or_never(), Some(200));
    }
    let stats = scheduler.stats();
    assert_eq!((stats.succeeded, stats.running, stats.queued), (306, processors + 1, 0));
}

#[tokio::test(start_paused = true)]
async fn the_heap_of_a_light_task_is_shown_like_any_other() {
    let (scheduler, memory) = within(256);
    warm_up(async || job(&scheduler, 300 * KIB, poll_again()).await.unwrap()).await;
    let gate = Gate::new();
    let held = job(&scheduler, 200 * KIB, {
        let gate = gate.clone();
        async move { gate.pass().await }
    });
    settle().await;
    let heap = scheduler.stats().heap.unwrap();
    let figures = [
        heap.bytes,
        heap.by_kind[0].bytes,
        heap.largest[0].bytes,
        scheduler.task(held.id()).unwrap().heap_bytes.unwrap(),
    ];
    assert_eq!((figures.map(|bytes| bytes / (10 * KIB)), heap.largest[0].id), ([20; 4], held.id()));
    assert!(memory.stats().reserved_bytes < 256 * KIB, "the task is not light");
    gate.open(1);
    held.await.unwrap();
    assert_eq!(scheduler.stats().heap.unwrap().largest.len(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_light_task_that_outgrows_its_kind_teaches_it_at_once() {
    let (scheduler, _memory) = within(100);
    warm_up(async || job(&scheduler, KIB, poll_again()).await.unwrap()).await;
    let _first = job(&scheduler, 30 * MIB, pending());
    settle().await;
    assert_eq!(learned_mib(&scheduler), 30);
    let _later = Vec::from_iter((0..4).map(|_| job(&scheduler, 30 * MIB, pending())));
    settle().await;
    assert_eq!(heap_mib(&scheduler), 90);
}

#[tokio::test(start_paused = true)]
async fn light_tasks_that_have_started_are_paused_once_their_kind_needs_more() {
    let (scheduler, _memory) = within(100);
    warm_up(async || job(&scheduler, KIB, poll_again()).await.unwrap()).await;
    let grow = async || {
        sleep(MS).await;
        let _rows = rows(40);
        pending::<()>().await;
    };
    let _started = Vec::from_iter((0..5).map(|_| job(&scheduler, KIB, grow())));
    sleep(2 * MS).await;
    assert_eq!((heap_mib(&scheduler), scheduler.stats().heap.unwrap().paused), (80, 3));
}

#[tokio::test(start_paused = true)]
async fn many_light_tasks_that_each_keep_a_little_end_the_calm() {
    let (scheduler, _memory) = within(32);
    warm_up(async || job(&scheduler, 60 * KIB, poll_again()).await.unwrap()).await;
    let _many = Vec::from_iter((0..900).map(|_| job(&scheduler, 60 * KIB, pending())));
    settle().await;
    // They might be results, which get the headroom of a fifth at once.
    assert!((30..=38).contains(&heap_mib(&scheduler)), "{} MiB", heap_mib(&scheduler));
}

#[tokio::test(start_paused = true)]
async fn unknown_tasks_behind_light_ones_start_one_by_one_and_in_order() {
    let (scheduler, _memory) = within(100);
    let small = || scheduler.submit(Task::new(async {})).unwrap();
    warm_up(async || _ = join_all((0..200).map(|_| small())).await).await;
    let log = Log::default();
    let large = |number: u32| {
        let log = log.clone();
        let work = async move {
            let _rows = rows(30);
            log.write(number.to_string());
            sleep(SECOND).await;
        };
        scheduler.submit(Task::new(work)).unwrap()
    };
    let handles = Vec::from_iter([small()].into_iter().chain((0..10).map(large)));
    settle().await;
    assert!(heap_mib(&scheduler) <= 120, "{} MiB", heap_mib(&scheduler));
    join_all(handles).await;
    assert_eq!(log.entries(), Vec::from_iter((0..10).map(|number| number.to_string())));
}

#[tokio::test(start_paused = true)]
async fn light_tasks_that_have_not_begun_ask_for_room_once_the_calm_is_over() {
    let (scheduler, _memory) = within(100);
    let submit = |mib: u64| {
        let work = async move {
            let _rows = rows(mib);
            sleep(SECOND * mib as u32).await;
        };
        scheduler.submit(Task::new(work)).unwrap()
    };
    warm_up(async || _ = join_all((0..200).map(|_| submit(0))).await).await;
    let handles = Vec::from_iter((0..40).map(|_| submit(30)));
    settle().await;
    assert!(heap_mib(&scheduler) <= 120, "{} MiB", heap_mib(&scheduler));
    assert!(join_all(handles).await.iter().all(Result::is_ok));
}

#[tokio::test(start_paused = true)]
async fn a_closed_budget_holds_back_the_very_next_task() {
    let (scheduler, memory) = within(256);
    warm_up(async || job(&scheduler, MIB, poll_again()).await.unwrap()).await;
    memory.root().set_limit_bytes(0);
    let next = soon(job(&scheduler, MIB, poll_again())).await;
    assert_matches!(next, Err(TaskError::Unsatisfiable { .. }));
}

#[tokio::test(start_paused = true)]
async fn light_tasks_take_only_a_little_of_the_budget_without_a_reservation() {
    let (scheduler, _memory) = within(256);
    let started = Arc::new(AtomicUsize::new(0));
    let holding = |wait| {
        let started = Arc::clone(&started);
        job(&scheduler, 0, async move {
            started.fetch_add(1, Ordering::Relaxed);
            drop((block(192 * KIB), sleep(wait).await));
        })
    };
    warm_up(async || holding(MS).await.unwrap()).await;
    scheduler.set_concurrency(5000);
    started.store(0, Ordering::Relaxed);
    let _many = Vec::from_iter((0..3000).map(|_| holding(SECOND)));
    settle().await;
    let held_kib = started.load(Ordering::Relaxed) as u64 * 192;
    assert!((240..=256).contains(&(held_kib / KIB)), "{held_kib} KiB");
}

#[tokio::test(start_paused = true)]
async fn a_light_route_that_hands_off_work_has_that_work_measured_by_its_next_sample() {
    let (scheduler, _memory) = within(256);
    let handler = async |request: Request| match request.uri().query() {
        Some(_) => {
            let (awaited, is_awaited) = oneshot::channel();
            let job =
                tokio::task::spawn_blocking(|| is_awaited.blocking_recv().map(|()| drop(rows(40))));
            _ = tokio::join!(biased; job, async { awaited.send(()) });
        }
        None => poll_again().await,
    };
    let service =
        Router::new().route("/", any(handler)).layer(SchedulerLayer::new(&scheduler).http());
    warm_up(async || _ = call(&service, "/", Body::empty()).await).await;
    for _ in 0..2 {
        call(&service, "/?miss", Body::empty()).await;
        sleep(10 * MS).await;
    }
    assert_eq!(learned_mib(&scheduler), 40);
}

#[tokio::test(start_paused = true)]
async fn a_burst_that_hands_off_work_waits_for_a_measured_trial_although_its_kind_was_light() {
    let (scheduler, _memory) = within(100);
    warm_up(async || job(&scheduler, KIB, async {}).await.unwrap()).await;
    let (running, most) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let hand_off = || {
        let (running, most) = (Arc::clone(&running), Arc::clone(&most));
        let work = async move {
            let _rows = rows(10);
            most.fetch_max(running.fetch_add(1, Ordering::Relaxed) + 1, Ordering::Relaxed);
            sleep(50 * MS).await;
            running.fetch_sub(1, Ordering::Relaxed);
        };
        job(&scheduler, KIB, async { tokio::spawn(work).await.unwrap() })
    };
    assert!(join_all((0..60).map(|_| hand_off())).await.iter().all(Result::is_ok));
    assert!((8..=10).contains(&most.load(Ordering::Relaxed)), "{most:?} at once");
}

/// A body that announces two bytes, and sends them only if it `arrives`.
struct Upload {
    arrives: bool,
    data: Option<Bytes>,
}

impl http_body::Body for Upload {
    type Data = Bytes;
    type Error = std::io::Error;

    fn poll_frame(
        mut self: std::pin::Pin<&mut Self>,
        _: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<std::io::Result<http_body::Frame<Bytes>>>> {
        match self.arrives {
            true => std::task::Poll::Ready(
                self.data.take().map(|data| Ok(http_body::Frame::data(data))),
            ),
            false => std::task::Poll::Pending,
        }
    }

    fn size_hint(&self) -> http_body::SizeHint {
        http_body::SizeHint::with_exact(2)
    }
}

#[tokio::test(start_paused = true)]
async fn light_requests_give_up_their_permits_for_slow_uploads_and_for_streams() {
    run_alone();
    let scheduler = scheduler_with_memory(8, &support::memory(256 * MIB));
    let events = async || Body::from_stream(stream::pending::<std::io::Result<Bytes>>());
    let routes =
        Router::new().route("/upload", any(async |_: Bytes| {})).route("/events", any(events));
    let service = routes.layer(SchedulerLayer::new(&scheduler).http());
    let upload =
        |arrives| call(&service, "/upload", Body::new(Upload { arrives, data: Some("ab".into()) }));
    let listen = async || {
        let response =
            service.clone().oneshot(Request::get("/events").body(Body::empty()).unwrap());
        let body = response.await.unwrap().into_body();
        tokio::spawn(axum::body::to_bytes(body, usize::MAX)).abort_handle()
    };
    warm_up(async || {
        upload(true).await;
        listen().await.abort();
    })
    .await;
    for _ in 0..20 {
        soon(listen()).await;
    }
    let _slow = Vec::from_iter((0..8).map(|_| tokio::spawn(upload(false))));
    sleep(3 * SECOND).await;
    let stats = scheduler.stats();
    assert_eq!((stats.running, stats.saturation), (28, 0.0));
}

#[test]
fn on_threads_nothing_is_left_of_tasks_that_are_promoted_and_cancelled_at_any_time() {
    run_alone();
    on_threads(4, async {
        let memory = support::memory(64 * MIB);
        let scheduler = scheduler_with_memory(1000, &memory);
        let handler = async || {
            let _block = block(100 * KIB);
            poll_again().await;
            poll_again().await;
        };
        let service =
            Router::new().route("/", any(handler)).layer(SchedulerLayer::new(&scheduler).http());
        let client = |number| {
            let (scheduler, service, memory) = (scheduler.clone(), service.clone(), memory.clone());
            tokio::spawn(async move {
                for round in 0..3000 {
                    match (number, round % 500) {
                        // A task that waits for room recalls the credit of all others.
                        (0, 0) => {
                            let reservation = memory.try_reserve(63 * MIB);
                            let large =
                                scheduler.submit(Task::new(async { drop(rows(2)) })).unwrap();
                            tokio::task::yield_now().await;
                            drop(reservation);
                            _ = large.await;
                        }
                        (1, 0) => {
                            let live =
                                scheduler.tasks(&tripod_scheduler::TaskFilter::new().live(true));
                            live.iter().for_each(|task| _ = scheduler.cancel(task.id));
                        }
                        (2, _) => _ = job(&scheduler, 100 * KIB, poll_again()).await,
                        _ => _ = call(&service, "/", Body::empty()).await,
                    }
                }
            })
        };
        soon(join_all((0..6).map(client))).await.into_iter().for_each(Result::unwrap);
        soon(scheduler.shutdown(Drain::Finish).into_future()).await;
        let (stats, heap) = (scheduler.stats(), scheduler.stats().heap.unwrap());
        assert_eq!(stats.submitted, stats.succeeded + stats.cancelled);
        assert_eq!((heap.largest.len(), heap.paused, heap.bytes / MIB), (0, 0, 0));
        assert!(memory.stats().reserved_bytes < heap.outside_bytes + heap.charged_bytes + 64 * KIB);
    });
}
