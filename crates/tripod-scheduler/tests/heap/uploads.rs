//! Requests with a body.

use axum::body::{Body, Bytes};
use futures_util::{StreamExt, stream};
use tower::ServiceExt;

use super::*;

#[tokio::test(start_paused = true)]
async fn an_upload_counts_for_its_request_and_a_stream_keeps_no_learned_reservation() {
    let (scheduler, memory) = within(64);
    let endless = |first: Vec<u8>| {
        Body::from_stream(stream::iter([Ok::<_, std::io::Error>(first)]).chain(stream::pending()))
    };
    let routes = axum::Router::new()
        .route("/upload", axum::routing::get(async |_: Bytes| {}))
        .route("/report", axum::routing::get(async || drop(rows(40))))
        .route("/events", axum::routing::get(async move || endless(Vec::new())));
    let service = routes.layer(tripod_scheduler::SchedulerLayer::new(&scheduler).http());
    let call =
        |path, body| service.clone().oneshot(axum::extract::Request::get(path).body(body).unwrap());

    let upload = tokio::spawn(call("/upload", endless(vec![0; MIB as usize])));
    sleep(MS).await;
    assert_eq!(heap_mib(&scheduler), 1);
    upload.abort();
    assert!(upload.await.is_err());
    sleep(MS).await;
    drop(call("/report", Body::empty()).await);
    let streams =
        tokio::time::timeout(MS, join_all((0..5).map(|_| call("/events", Body::empty()))))
            .await
            .unwrap();
    assert!(memory.stats().reserved_bytes < MIB && streams.len() == 5);
}

/// The most requests that are past the end of their upload at once. Each then allocates 40 MiB in
/// one poll.
async fn most_at_once(
    scheduler: TaskScheduler,
    has_length: bool,
    stall: Duration,
    is_warm: bool,
) -> usize {
    let peak = Peak::default();
    let counts = Arc::clone(&peak.0);
    let handler = async move |upload: Bytes| {
        if !upload.is_empty() {
            counts.1.fetch_max(counts.0.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
            // Other threads would do the same meanwhile.
            sleep(MS).await;
            let _rows = rows(40);
            sleep(100 * MS).await;
            counts.0.fetch_sub(1, Ordering::SeqCst);
        }
    };
    let layer = tripod_scheduler::SchedulerLayer::new(&scheduler).options(
        move |request: &axum::extract::Request, task| {
            let is_sized = has_length && request.method() == "POST";
            if is_sized { task.profile(TaskProfile::default().size_bytes(MIB / 2)) } else { task }
        },
    );
    let service = axum::Router::new().route("/", axum::routing::any(handler)).layer(layer.http());
    let call = async |method: &str, body| {
        let request = axum::extract::Request::builder().method(method).body(body).unwrap();
        assert_eq!(service.clone().oneshot(request).await.unwrap().status(), 200);
    };
    let upload = |at: Instant| {
        let data = stream::once(tokio::time::sleep_until(at))
            .map(|()| Ok::<_, std::io::Error>(vec![0; MIB as usize / 2]));
        call("POST", Body::from_stream(data))
    };
    if is_warm {
        upload(Instant::now()).await;
        for _ in 0..200 {
            call("GET", Body::empty()).await;
        }
    }
    // The last to start is the first to arrive.
    let at = Instant::now() + stall;
    soon(join_all((0..8).map(|number| upload(at - number * MS)))).await;
    peak.0.1.load(Ordering::SeqCst)
}

#[tokio::test(start_paused = true)]
async fn uploads_are_parsed_within_the_budget_if_they_stall_or_have_no_length() {
    for has_length in [true, false] {
        for stall in [10 * MS, 15_000 * MS] {
            for is_warm in [true, false] {
                assert_eq!(
                    most_at_once(within(64).0, has_length, stall, is_warm).await,
                    1,
                    "{has_length} {stall:?} {is_warm}"
                );
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn stalled_uploads_are_parsed_within_the_room_of_the_control_group() {
    let (container, scheduler) = Container::new();
    // There is room for one reservation, and later only for a request that runs alone.
    container.set_resident_mib(50);
    let fill = async {
        sleep(14_000 * MS).await;
        container.set_resident_mib(100);
    };
    assert_eq!(tokio::join!(most_at_once(scheduler, true, 15_000 * MS, true), fill).0, 1);
}

/// Sends uploads of 2 MiB without a length, and returns the time until all are answered. A frame
/// can be sent only while few are unread, as on one HTTP/2 connection.
async fn time_of_uploads(budget_mib: u64, count: usize) -> Duration {
    let layer = tripod_scheduler::SchedulerLayer::new(&within(budget_mib).0).http();
    let handler = async |upload: Bytes| {
        sleep(100 * MS).await;
        upload.len().to_string()
    };
    let service = axum::Router::new()
        .route("/", axum::routing::post(handler))
        .layer(layer.read_ahead_bytes(64 * MIB));
    let window = Arc::new(tokio::sync::Semaphore::new(2));
    let begun = Instant::now();
    let upload = |_| {
        let ((send, mut frames), window) = (mpsc::unbounded_channel(), Arc::clone(&window));
        tokio::spawn(async move {
            for _ in 0..16 {
                sleep(MS).await;
                send.send(Arc::clone(&window).acquire_owned().await.unwrap()).unwrap();
            }
        });
        let data = stream::poll_fn(move |cx| frames.poll_recv(cx))
            .map(|_permit| Ok::<_, std::io::Error>(&[0_u8; 128 << 10][..]));
        let request = axum::extract::Request::post("/").version(axum::http::Version::HTTP_2);
        let response = service.clone().oneshot(request.body(Body::from_stream(data)).unwrap());
        tokio::spawn(async { axum::body::to_bytes(response.await.unwrap().into_body(), 100).await })
    };
    for body in soon(join_all((0..count).map(upload))).await {
        assert_eq!(body.unwrap().unwrap(), (2 * MIB).to_string());
    }
    begun.elapsed()
}

#[tokio::test(start_paused = true)]
async fn paused_uploads_do_not_block_their_connection() {
    let time = time_of_uploads(8, 8).await;
    assert!(time < 1000 * MS, "{time:?}");
}

#[tokio::test(start_paused = true)]
async fn collected_uploads_go_on_together_once_the_first_has_shown_their_need() {
    let time = time_of_uploads(128, 12).await;
    assert!(time < 300 * MS, "{time:?}");
}
