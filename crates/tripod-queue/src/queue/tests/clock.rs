//! A clock that is briefly wrong, such as before the first time synchronisation after boot.

use std::time::SystemTime;

use super::*;
use crate::TaskState;
use crate::clock::{BothClocks, ClockSource};
use crate::time::Timestamp;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// A clock that is ahead by this duration.
struct Ahead(Duration, SystemWatch);

impl ClockSource for Ahead {
    fn read(&self) -> BothClocks {
        let reading = self.1.read();
        BothClocks { wall: reading.wall + self.0, ..reading }
    }
}

fn open(directory: &Path, ahead: Duration) -> DurableQueue {
    let watch = Box::new(Ahead(ahead, SystemWatch::default()));
    DurableQueue::builder(directory).open_at(watch).expect("the queue opens")
}

#[tokio::test]
async fn a_clock_that_is_a_year_ahead_for_a_moment_does_no_lasting_harm() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path(), Duration::ZERO);
    let ended = queue.enqueue(task()).await.unwrap().id;
    let claim = queue.try_lease(&request()).await.unwrap()[0].claim;
    queue.complete(claim, "done").await.unwrap();
    queue.configure("later", crate::QueueSettings::default()).await.unwrap();
    let tomorrow = NewTask::new("later", "payload").run_at(SystemTime::now() + DAY);
    let tomorrow = queue.enqueue(tomorrow).await.unwrap().id;
    queue.schedule("daily", "@daily", "UTC", task()).await.unwrap();
    let next = queue.schedules()[0].next;
    queue.close().await;

    let queue = open(directory.path(), 365 * DAY);
    // The schedule fires, since the clock seems to be right.
    let soon = queue.enqueue(task().delay(Duration::from_secs(3))).await.unwrap().id;
    let claim = queue.try_lease(&request()).await.unwrap()[0].claim;
    assert_eq!(queue.schedules()[0].next, next + 365 * DAY);
    queue.close().await;

    let queue = open(directory.path(), Duration::ZERO);
    // Waits until the writer has read the clock.
    let last = queue.enqueue(task()).await.unwrap().id;
    let now = Timestamp::from(SystemTime::now());
    assert_eq!(queue.task(ended).expect("it is kept").state, TaskState::Succeeded);
    assert_eq!(queue.schedules()[0].next, next);
    let due = |id| queue.task(id).unwrap().run_at;
    assert!(due(tomorrow) > now + DAY / 2, "{:?} at {now:?}", due(tomorrow));
    assert!(due(soon) < now + Duration::from_secs(4), "{:?} at {now:?}", due(soon));
    assert!(due(last) <= now);
    let until = queue.task(claim.task).unwrap().lease.expect("it is leased").until;
    assert!(until > now && until < now + Duration::from_secs(61), "{until:?} at {now:?}");
    queue.close().await;
}

#[tokio::test]
async fn restarts_with_a_wrong_clock_remove_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path(), Duration::ZERO);
    let ended = queue.enqueue(task()).await.unwrap().id;
    let claim = queue.try_lease(&request()).await.unwrap()[0].claim;
    queue.complete(claim, "done").await.unwrap();
    queue.close().await;

    for _ in 0..3 {
        let queue = open(directory.path(), 365 * DAY);
        // Logs the time, and waits until the writer has checked for old tasks.
        for _ in 0..2 {
            queue.enqueue(task()).await.unwrap();
        }
        assert_eq!(queue.task(ended).expect("it is kept").state, TaskState::Succeeded);
        queue.close().await;
    }
}
