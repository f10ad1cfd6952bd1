//! The heap of work in place.

use tokio::task::coop::unconstrained;

use super::*;

#[tokio::test(start_paused = true)]
async fn a_crowd_of_work_keeps_the_budget_with_and_without_a_kind() {
    for has_kind in [false, true] {
        let ((scheduler, _memory), peak) = (within(100), Peak::default());
        let run = |_| {
            let work = scheduler.run(async { (sleep(MS).await, peak.clone().hold(30).await) });
            if has_kind { work.kind("export") } else { work }
        };
        assert!(soon(join_all((0..40).map(run))).await.iter().all(Result::is_ok));
        assert_eq!(peak.take(), 90, "{has_kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_paused_task_does_not_wait_for_the_work_that_it_polls_itself() {
    let (scheduler, _memory) = within(100);
    let inner = scheduler.clone();
    let task = async move {
        let work = inner.run(async { drop((rows(80), sleep(10 * MS).await)) });
        let grow = async { drop((sleep(MS).await, rows(80), sleep(20 * MS).await)) };
        tokio::join!(work, grow).0
    };
    let began = Instant::now();
    soon(scheduler.submit(Task::new(task).kind("outer")).unwrap()).await.unwrap().unwrap();
    assert!(began.elapsed() < 100 * MS, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_crowd_of_new_work_that_only_waits_takes_little_memory() {
    for (earlier_mib, later_mib) in [(0, 0), (70, 0), (0, 110)] {
        let ((scheduler, _memory), _earlier) = (within(100), rows(earlier_mib));
        scheduler.set_concurrency(usize::MAX);
        let heap_bytes = || tripod_memory::heap::outside_bytes() + heap_mib(&scheduler) * MIB;
        let (before_bytes, began) = (heap_bytes(), Instant::now());
        let wait = || async { (sleep(SECOND).await, sleep(SECOND).await) };
        let crowd = join_all((0..5000).map(|_| scheduler.run(wait())));
        let measure = async {
            sleep(SECOND / 2).await;
            let _later = (rows(later_mib), sleep(SECOND).await);
            (heap_bytes() - before_bytes - later_mib * MIB) / 5000
        };
        let (ends, each_bytes) = tokio::join!(crowd, measure);
        assert!(each_bytes < 1000, "{each_bytes} bytes, {earlier_mib}, {later_mib}");
        assert_eq!((ends.iter().flatten().count(), began.elapsed()), (5000, 2 * SECOND));
    }
}

#[tokio::test(start_paused = true)]
async fn a_crowd_that_has_only_waited_keeps_the_budget_once_it_allocates_or_spawns() {
    for spawns in [false, true] {
        let ((scheduler, _memory), peak) = (within(100), Peak::default());
        let work = async |peak: Peak| {
            sleep(SECOND).await;
            if spawns { tokio::spawn(peak.hold(10)).await.unwrap() } else { peak.hold(10).await }
        };
        let run = |_| unconstrained(scheduler.run(work(peak.clone())).kind("late"));
        assert!(soon(join_all((0..400).map(run))).await.iter().all(Result::is_ok));
        let mib = peak.take();
        assert!(mib <= 100, "{spawns}: {mib} MiB");
    }
}

#[tokio::test(start_paused = true)]
async fn work_does_not_wait_long_for_work_that_its_caller_has_stopped_polling() {
    let (scheduler, _memory) = within(200);
    let run = |mib| scheduler.run(Peak::default().hold(mib)).kind("job");
    let (mut large, began) = (Box::pin(run(150)), Instant::now());
    assert!(tokio::time::timeout(MS, &mut large).await.is_err());
    soon(run(1)).await.unwrap();
    assert!(began.elapsed() < SECOND, "{:?}", began.elapsed());
    large.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_new_kind_that_awaits_itself_does_not_wait_for_its_own_trials() {
    async fn node(scheduler: &TaskScheduler, depth: u32) {
        let work = async {
            let _rows = (rows(5), sleep(MS).await);
            let children = (0..if depth == 0 { 0 } else { 2 }).map(|_| node(scheduler, depth - 1));
            Box::pin(join_all(children)).await;
        };
        scheduler.run(work).kind("node").await.unwrap();
    }
    let began = Instant::now();
    soon(node(&within(200).0, 4)).await;
    assert!(began.elapsed() < 400 * MS, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_cancels_work_that_waits_for_the_trial_of_its_kind() {
    let (scheduler, _memory) = within(200);
    let run = |_| scheduler.run(async { tokio::spawn(sleep(SECOND)).await }).kind("job");
    let shutdown = async { (sleep(MS).await, scheduler.shutdown(Drain::FinishRunning).await).1 };
    let (ends, report) = tokio::join!(join_all((0..20).map(run)), shutdown);
    assert_eq!((ends.iter().flatten().count(), report.finished, report.cancelled), (1, 1, 19));
}
