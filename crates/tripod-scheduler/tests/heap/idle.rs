//! Tasks that live long, and do not use their forecast.

use std::future::pending;

use super::*;

#[tokio::test(start_paused = true)]
async fn workers_that_free_what_they_needed_to_start_all_start_at_once() {
    let ((scheduler, _memory), gate) = (within(160), Gate::new());
    let worker = |gate: Gate| async move { (drop((rows(40), sleep(MS).await)), gate.pass().await) };
    let submit = |_| scheduler.submit(Task::new(worker(gate.clone())).kind("worker")).unwrap();
    let _workers = Vec::from_iter((0..50).map(submit));
    let began = tokio::time::Instant::now();
    gate.until_arrivals(50).await;
    assert!(began.elapsed() < 50 * MS, "{:?}", began.elapsed());
}

/// Starts blocking workers one after another. Each needs `mib` to start, and may keep it.
fn start_blocking_workers(count: usize, mib: u64, keeps: bool) -> Duration {
    let began = std::time::Instant::now();
    on_threads(2, async {
        let ((scheduler, _memory), mut inboxes) = (within(160), Vec::new());
        for _ in 0..count {
            let ((started, has_started), (inbox, jobs)) = (oneshot::channel(), oneshot::channel());
            let worker = Task::blocking(move |_| {
                let table = rows(mib);
                let _table = keeps.then_some(table);
                started.send(()).unwrap();
                jobs.blocking_recv()
            });
            scheduler.submit(worker).unwrap();
            has_started.await.unwrap();
            inboxes.push(inbox);
        }
        inboxes.into_iter().for_each(|inbox| inbox.send(()).unwrap());
    });
    began.elapsed()
}

#[test]
fn blocking_workers_do_not_wait_for_minutes_beside_idle_ones() {
    run_alone();
    for (count, mib, keeps) in [(6, 40, false), (3, 55, true)] {
        // The long wait for a start would be 20 s.
        assert!(start_blocking_workers(count, mib, keeps) < 19 * SECOND, "{mib} MiB");
    }
}

#[test]
fn small_blocking_tasks_reach_their_barrier_after_a_large_one() {
    run_alone();
    let began = std::time::Instant::now();
    on_threads(2, async {
        let (scheduler, _memory) = within(160);
        for (count, mib) in [(1, 100), (60, 0)] {
            let barrier = Arc::new(std::sync::Barrier::new(count));
            let submit = |barrier: Arc<std::sync::Barrier>| {
                scheduler
                    .submit(Task::blocking(move |_| drop((rows(mib), barrier.wait()))))
                    .unwrap()
            };
            join_all(std::iter::repeat_n(barrier, count).map(submit)).await;
        }
    });
    assert!(began.elapsed() < 40 * SECOND, "one task has started each second");
}

#[test]
fn small_blocking_tasks_after_a_large_one_overlap() {
    run_alone();
    on_threads(2, async {
        let (scheduler, _memory) = within(160);
        let (running, most) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
        for (count, mib, time) in [(1, 100, Duration::ZERO), (40, 0, SECOND / 2)] {
            let submit = |_| {
                let (running, most) = (Arc::clone(&running), Arc::clone(&most));
                let task = Task::blocking(move |_| {
                    most.fetch_max(running.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
                    drop((rows(mib), std::thread::sleep(time)));
                    running.fetch_sub(1, Ordering::SeqCst);
                });
                scheduler.submit(task).unwrap()
            };
            let handles = Vec::from_iter((0..count).map(submit));
            join_all(handles).await;
        }
        // By their forecast alone, no more than 12 would ever overlap.
        assert!(most.load(Ordering::SeqCst) > 12, "{most:?}");
    });
}

#[tokio::test(start_paused = true)]
async fn small_work_after_large_work_is_not_held_back_and_large_work_still_is() {
    for (query, limit) in [(Duration::ZERO, SECOND + 50 * MS), (5 * MS, 4 * SECOND)] {
        let ((scheduler, _memory), peak) = (within(160), Peak::default());
        let work = |mib| {
            let peak = &peak;
            let work = async move {
                if !query.is_zero() {
                    sleep(query).await;
                }
                if mib > 0 { peak.clone().hold(mib).await } else { sleep(SECOND).await }
            };
            scheduler.run(work).kind("export")
        };
        work(100).await.unwrap();
        let began = Instant::now();
        assert!(join_all([0; 100].map(work)).await.iter().all(Result::is_ok));
        assert!(began.elapsed() < limit, "{:?} with a query of {query:?}", began.elapsed());
        work(100).await.unwrap();
        join_all([0, 100, 0, 100, 100, 0, 100].map(work)).await;
        assert_eq!(peak.take(), 100);
    }
}

#[cfg(feature = "tower")]
#[tokio::test(start_paused = true)]
async fn long_polls_are_not_refused_after_a_large_answer_of_their_route() {
    use axum::extract::Request;
    use tower::ServiceExt;

    for snapshot_mib in [0, 60] {
        let (scheduler, _memory) = within(160);
        let (peak, polls) = (Peak::default(), Arc::new(AtomicUsize::new(0)));
        let waiting = Arc::clone(&polls);
        let changes = async move |request: Request| {
            if request.uri().query().is_some() {
                return tokio::spawn(peak.hold(60)).await.unwrap();
            }
            if snapshot_mib > 0 {
                tokio::spawn(peak.hold(snapshot_mib)).await.unwrap();
            }
            waiting.fetch_add(1, Ordering::SeqCst);
            pending::<()>().await;
        };
        let layer = tripod_scheduler::SchedulerLayer::new(&scheduler).http();
        let service = axum::Router::new().fallback(changes).layer(layer);
        let call = |path| {
            let request = Request::get(path).body(axum::body::Body::empty()).unwrap();
            tokio::spawn(service.clone().oneshot(request))
        };
        call("/?all").await.unwrap().unwrap();
        let _polls = Vec::from_iter((0..20).map(|_| call("/")));
        sleep(3 * SECOND).await;
        assert_eq!(polls.load(Ordering::SeqCst), 20, "{snapshot_mib} MiB");
    }
}
