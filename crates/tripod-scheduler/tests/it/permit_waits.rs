//! The warning that the line for the permits of `concurrency` stands still.

use std::future::pending;
use std::time::Duration;

use tokio::time::sleep;
use tripod_scheduler::{Priority, Task};

use crate::support::{scheduler, warnings};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn a_standstill_is_reported_once_even_while_emergencies_pass() {
    let ((_guard, warnings), scheduler) = (warnings(), scheduler(2));
    for kind in ["read", "parse", "write"] {
        drop(scheduler.submit(Task::new(pending::<()>()).kind(kind)).unwrap());
    }
    sleep(4 * SECOND).await;
    scheduler.submit(Task::new(async {}).priority(Priority::Emergency)).unwrap().await.unwrap();
    warnings.try_recv().unwrap_err();
    sleep(2 * SECOND).await;
    let warning = warnings.try_recv().unwrap();
    for part in ["5 s", "`concurrency` of 2", "`read`", "`parse`", file!(), "raise"] {
        assert!(warning.contains(part) && !warning.contains("`write`"), "{warning}");
    }
    sleep(3600 * SECOND).await;
    warnings.try_recv().unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn a_line_that_moves_causes_no_warning_and_long_tasks_cause_few() {
    for (count, seconds, expected) in [(1, 3600, 0), (100, 4, 0), (100, 30, 3)] {
        let ((_guard, warnings), scheduler) = (warnings(), scheduler(1));
        for _ in 0..count {
            drop(
                scheduler.submit(Task::new(async move { sleep(seconds * SECOND).await })).unwrap(),
            );
        }
        sleep(7200 * SECOND).await;
        assert_eq!(warnings.try_iter().count(), expected);
    }
}

#[cfg(feature = "tower")]
#[tokio::test(start_paused = true)]
async fn requests_that_wait_for_a_permit_are_reported() {
    use tower::ServiceExt;
    let ((_guard, warnings), scheduler) = (warnings(), scheduler(1));
    let layer = tripod_scheduler::SchedulerLayer::new(&scheduler).http();
    let service = axum::Router::new().fallback(pending::<()>).layer(layer);
    for _ in 0..2 {
        tokio::spawn(service.clone().oneshot(http::Request::new(axum::body::Body::empty())));
    }
    sleep(6 * SECOND).await;
    assert!(warnings.try_recv().unwrap().contains("`concurrency` of 1"));
}
