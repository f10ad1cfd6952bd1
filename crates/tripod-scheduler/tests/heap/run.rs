//! The heap of work in place.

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
