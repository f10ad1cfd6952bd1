//! The behaviour towards callers when the log fails, or at critical moments.

mod clock;
mod gathering;
mod power;

use std::assert_matches;
use std::io;
use std::pin::pin;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::task::{Context, Waker};

use super::*;
use crate::Priority;
use crate::clock::BothClocks;
use crate::disk::simulated::{Faults, SimulatedDisk};
use crate::log::{Batch, Log, LogError};
use crate::room::{DiskNeed, Room};

/// A log in memory; before each sync and append, a test decides the outcome.
struct Staged {
    next: u64,
    stage: Stage,
}

type Stage = Box<dyn FnMut(Step) -> Result<(), LogError> + Send>;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Append,
    Sync,
}

impl Log for Staged {
    fn first(&self) -> u64 {
        1
    }

    fn next(&self) -> u64 {
        self.next
    }

    fn append(&mut self, batch: &mut Batch) -> Result<(), LogError> {
        (self.stage)(Step::Append)?;
        self.next += batch.len() as u64;
        batch.clear();
        Ok(())
    }

    fn sync(&mut self) -> Result<(), LogError> {
        (self.stage)(Step::Sync)
    }

    fn read(
        &mut self,
        _: u64,
        _: &mut dyn FnMut(u64, &[u8]) -> Result<(), LogError>,
    ) -> Result<(), LogError> {
        Ok(())
    }

    fn truncate(&mut self, _: u64) -> Result<(), LogError> {
        Ok(())
    }

    fn release(&mut self, _: u64) -> Result<(), LogError> {
        Ok(())
    }
}

impl QueueLog for Staged {
    fn room(&mut self, _: DiskNeed) -> Room {
        Room::PLENTY
    }
}

fn start(
    directory: &Path,
    stage: impl FnMut(Step) -> Result<(), LogError> + Send + 'static,
) -> DurableQueue {
    let log = Staged { next: 1, stage: Box::new(stage) };
    let queue =
        DurableQueue::builder(directory).start(Box::new(log), Box::<SystemWatch>::default());
    queue.expect("the queue starts")
}

fn task() -> NewTask {
    NewTask::new("default", "payload")
}

fn request() -> LeaseRequest {
    LeaseRequest::new(["default"], "worker", Duration::from_secs(60))
}

/// Polls a future once, with a waker that does nothing.
fn poll<F: Future>(future: std::pin::Pin<&mut F>) -> bool {
    future.poll(&mut Context::from_waker(Waker::noop())).is_ready()
}

/// Makes each sync of a log report itself and wait until the test lets it continue.
fn gate() -> (Sender<()>, Receiver<()>, impl FnMut(Step) -> Result<(), LogError>) {
    let ((open, gate), (tell, told)) = (channel(), channel());
    let stage = move |step| {
        if step == Step::Sync && tell.send(()).is_ok() {
            // When the test has dropped its end, syncs no longer wait.
            let _ = gate.recv();
        }
        Ok(())
    };
    (open, told, stage)
}

#[tokio::test]
async fn a_full_disk_refuses_a_call_and_stops_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let has_room = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&has_room);
    let queue = start(directory.path(), move |step| {
        let is_full = step == Step::Append && !seen.load(SeqCst);
        if is_full { Err(LogError::Full(io::ErrorKind::StorageFull.into())) } else { Ok(()) }
    });
    let queue = queue.with(Durability::None);
    assert_matches!(queue.enqueue(task()).await, Err(QueueError::DiskFull(_)));
    has_room.store(true, SeqCst);
    assert_eq!(queue.enqueue(task()).await.unwrap().id, TaskId::new(1));
}

#[tokio::test]
async fn a_result_is_offered_alone_if_the_disk_has_refused_its_batch() {
    let directory = tempfile::tempdir().unwrap();
    let refuses_next = Arc::new(AtomicBool::new(false));
    let seen = Arc::clone(&refuses_next);
    let queue = start(directory.path(), move |step| {
        let is_full = step == Step::Append && seen.swap(false, SeqCst);
        if is_full { Err(LogError::Full(io::ErrorKind::StorageFull.into())) } else { Ok(()) }
    });
    let id = queue.enqueue(NewTask::json("default", &()).unwrap().attempts(1)).await.unwrap().id;
    let scheduler = tripod_scheduler::TaskScheduler::builder().build().unwrap();
    let tasks = crate::TaskQueue::new(queue.clone(), &scheduler).unwrap();
    let handler = tasks.register("default", move |_, (): ()| {
        refuses_next.store(true, SeqCst);
        async { Ok(()) }
    });
    handler.await.unwrap();
    assert_eq!(queue.wait(id).await.unwrap().state, TaskState::Succeeded);
}

#[tokio::test]
async fn the_time_in_which_the_log_takes_nothing_does_not_count_against_leases() {
    /// Both clocks are ahead by so many seconds.
    struct Hurried(Arc<AtomicU64>, SystemWatch);

    impl ClockSource for Hurried {
        fn read(&self) -> BothClocks {
            let real = self.1.read();
            let ahead = Duration::from_secs(self.0.load(SeqCst));
            BothClocks { wall: real.wall + ahead, steady: real.steady + ahead }
        }
    }

    let directory = tempfile::tempdir().unwrap();
    let is_full = Arc::new(AtomicBool::new(false));
    let passed_s = Arc::new(AtomicU64::new(0));
    let seen = Arc::clone(&is_full);
    let stage = move |step| match step {
        Step::Append if seen.load(SeqCst) => Err(LogError::Full(io::ErrorKind::StorageFull.into())),
        _ => Ok(()),
    };
    let log = Box::new(Staged { next: 1, stage: Box::new(stage) });
    let watch = Box::new(Hurried(Arc::clone(&passed_s), SystemWatch::default()));
    let queue = DurableQueue::builder(directory.path()).start(log, watch).unwrap();
    queue.enqueue(task()).await.unwrap();
    let claim = queue.lease(&request()).await.unwrap()[0].claim;

    is_full.store(true, SeqCst);
    for seconds in [0, 600] {
        passed_s.store(seconds, SeqCst);
        assert_matches!(queue.complete(claim, "").await, Err(QueueError::DiskFull(_)));
    }
    is_full.store(false, SeqCst);
    assert_eq!(queue.complete(claim, "").await.unwrap(), TaskState::Succeeded);
}

#[tokio::test]
async fn nobody_waits_for_a_writer_that_has_panicked() {
    let directory = tempfile::tempdir().unwrap();
    let queue = start(directory.path(), |step| match step {
        Step::Append => panic!("on purpose"),
        Step::Sync => Ok(()),
    });
    for _ in 0..2 {
        assert_matches!(queue.enqueue(task()).await, Err(QueueError::Broken(_)));
    }
}

#[tokio::test]
async fn nobody_waits_for_a_queue_whose_disk_has_failed() {
    let directory = tempfile::tempdir().unwrap();
    let disk = SimulatedDisk::default();
    let queue = power::open(directory.path(), &disk).unwrap();
    queue.configure("other", QueueSettings::default()).await.unwrap();
    let id = queue.enqueue(task()).await.unwrap().id;
    let request = LeaseRequest::new(["other"], "worker", Duration::from_secs(60));
    let mut lease = pin!(queue.lease(&request));
    let mut end = pin!(queue.wait(id));
    assert!(!poll(lease.as_mut()) && !poll(end.as_mut()));

    disk.set_faults(Faults { sync_fails: true, ..Faults::default() });
    assert_matches!(queue.enqueue(task()).await, Err(QueueError::Broken(_)));
    assert_matches!(lease.await, Err(QueueError::Broken(_)));
    assert_eq!(end.await.unwrap().state, TaskState::Queued);
}

#[tokio::test]
async fn changes_are_told_in_order_whatever_was_waited_for() {
    let directory = tempfile::tempdir().unwrap();
    let queue = power::open(directory.path(), &SimulatedDisk::default()).unwrap();
    let mut changes = queue.changes();
    let hasty = queue.with(Durability::None);
    for _ in 0..20 {
        let (one, other) = tokio::join!(queue.enqueue(task()), hasty.enqueue(task()));
        assert!(one.unwrap().id != other.unwrap().id);
    }
    let mut last = 0;
    for _ in 0..40 {
        let index = changes.recv().await.unwrap().index;
        assert!(index > last, "{index} after {last}");
        last = index;
    }
}

#[tokio::test]
async fn who_waits_for_a_task_is_let_go_when_the_queue_is_closed() {
    let directory = tempfile::tempdir().unwrap();
    let queue = start(directory.path(), |_| Ok(()));
    let id = queue.enqueue(task()).await.unwrap().id;
    let mut waiting = pin!(queue.wait(id));
    assert!(!poll(waiting.as_mut()));
    queue.close().await;
    assert_eq!(waiting.await.unwrap().state, TaskState::Queued);
    assert_eq!(queue.wait(id).await.unwrap().state, TaskState::Queued);
}

#[tokio::test]
async fn no_snapshot_is_written_of_what_may_not_be_in_the_log() {
    let directory = tempfile::tempdir().unwrap();
    let queue = start(directory.path(), |step| match step {
        Step::Append => Ok(()),
        Step::Sync => Err(LogError::Io(io::Error::other("the disk is gone"))),
    });
    assert_matches!(queue.enqueue(task()).await, Err(QueueError::Broken(_)));
    queue.close().await;
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn a_lease_that_nobody_takes_goes_back_while_the_queue_is_closed() {
    let directory = tempfile::tempdir().unwrap();
    let (open, told, stage) = gate();
    let queue = start(directory.path(), stage);
    let id = {
        let mut adding = pin!(queue.enqueue(task()));
        assert!(!poll(adding.as_mut()));
        told.recv().unwrap();
        open.send(()).unwrap();
        adding.await.unwrap().id
    };
    let request = request();
    let mut lease = Box::pin(queue.lease(&request));
    assert!(!poll(lease.as_mut()));
    // The task is leased, and the response waits for the disk.
    told.recv().unwrap();
    drop(lease);
    queue.inner.engine.close();
    drop(open);
    queue.close().await;
    assert_eq!(queue.task(id).unwrap().state, TaskState::Queued);
}

#[tokio::test]
async fn who_got_nothing_keeps_the_place_in_line() {
    let directory = tempfile::tempdir().unwrap();
    let queue = start(directory.path(), |_| Ok(()));
    let settings = QueueSettings { key_concurrency: Some(1), ..QueueSettings::default() };
    queue.configure("default", settings).await.unwrap();
    let request = request();
    let mut workers: Vec<_> = (0..3).map(|_| Box::pin(queue.lease(&request))).collect();
    workers.iter_mut().for_each(|worker| assert!(!poll(worker.as_mut())));
    // All three seem ready, but only one with the same key may start.
    let priorities = [Priority::Low, Priority::Normal, Priority::High];
    let tasks = priorities.map(|priority| task().key("a").priority(priority));
    queue.enqueue_all(tasks.into()).await.unwrap();
    for worker in workers {
        let lease = worker.await.unwrap().remove(0);
        queue.complete(lease.claim, "").await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_that_is_closed_twice_at_once_has_a_whole_snapshot() {
    let directory = tempfile::tempdir().unwrap();
    let payload = vec![0; 10_000];
    for round in 1..=5 {
        let queue = DurableQueue::builder(directory.path()).segment_bytes(1 << 20).open().unwrap();
        assert_eq!(queue.look(Table::len), (round - 1) * 200);
        let tasks = (0..200).map(|_| NewTask::new("default", &payload)).collect();
        queue.enqueue_all(tasks).await.unwrap();
        let closing = [queue.clone(), queue.clone(), queue]
            .map(|queue| tokio::spawn(async move { queue.close().await }));
        for closing in closing {
            closing.await.unwrap();
        }
    }
}
