//! Calls that wait for those of the other tasks on their thread.

use std::future::poll_fn;
use std::task::Poll;

use tokio::task::{JoinSet, block_in_place};

use super::*;

const DEADLINE: Duration = Duration::from_secs(5);

/// A queue that gathers calls, and a message for each write of its log. Its writer is past its
/// first round, which takes all calls unasked.
async fn open(directory: &Path) -> (DurableQueue, Receiver<()>) {
    let (tell, writes) = channel();
    let stage = move |step| {
        if step == Step::Append {
            let _ = tell.send(());
        }
        Ok(())
    };
    let log = Box::new(Staged { next: 1, stage: Box::new(stage) });
    let builder = DurableQueue::builder(directory).gather_calls(true);
    let queue = builder.start(log, Box::<SystemWatch>::default()).expect("the queue starts");
    for _ in 0..2 {
        queue.enqueue(task()).await.expect("the task is added");
    }
    writes.try_iter().for_each(drop);
    (queue, writes)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn tasks_that_are_ready_together_share_one_write() {
    let directory = tempfile::tempdir().unwrap();
    let (queue, writes) = open(directory.path()).await;
    let add = |queue: DurableQueue| async move {
        // A writer that an earlier call has woken would run now.
        thread::yield_now();
        queue.enqueue(task()).await.unwrap().id.get()
    };
    // They are spawned by the only worker, so none runs before all are ready.
    let all =
        async move { JoinSet::from_iter((0..20).map(|_| add(queue.clone()))).join_all().await };
    let mut ids = tokio::spawn(all).await.unwrap();
    ids.sort_unstable();
    assert_eq!(ids, Vec::from_iter(3..=22));
    assert_eq!(writes.try_iter().count(), 1);
}

#[tokio::test]
async fn a_call_that_is_polled_only_once_takes_effect() {
    let directory = tempfile::tempdir().unwrap();
    let (queue, writes) = open(directory.path()).await;
    let mut neglected = pin!(queue.enqueue(task()));
    poll(neglected.as_mut());
    let written = tokio::task::spawn_blocking(move || writes.recv_timeout(DEADLINE));
    written.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_task_that_is_always_ready_delays_a_call_by_one_turn() {
    let directory = tempfile::tempdir().unwrap();
    let (queue, writes) = open(directory.path()).await;
    let mut turns = 0;
    let busy = poll_fn(move |context| {
        turns += 1;
        match turns {
            1 => _ = poll(pin!(queue.enqueue(task()))),
            2 => {}
            _ => return Poll::Ready(writes.recv_timeout(DEADLINE)),
        }
        context.waker().wake_by_ref();
        Poll::Pending
    });
    tokio::spawn(busy).await.unwrap().unwrap();
}

#[test]
fn a_runtime_that_ends_leaves_no_call_behind() {
    let directory = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let (queue, writes) = runtime.block_on(open(directory.path()));
    runtime.block_on(async { poll(pin!(queue.enqueue(task()))) });
    drop(runtime);
    writes.recv_timeout(DEADLINE).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_caller_may_block_outside_the_runtime_and_in_place() {
    let directory = tempfile::tempdir().unwrap();
    let (queue, writes) = open(directory.path()).await;
    let add = |queue: &DurableQueue| poll(pin!(queue.enqueue(task())));
    thread::scope(|scope| _ = scope.spawn(|| add(&queue)));
    writes.recv_timeout(DEADLINE).unwrap();
    let in_place = tokio::spawn(async move {
        add(&queue);
        block_in_place(|| writes.recv_timeout(DEADLINE))
    });
    in_place.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_queue_that_is_dropped_completes_the_gathered_calls() {
    let directory = tempfile::tempdir().unwrap();
    let (queue, writes) = open(directory.path()).await;
    poll(pin!(queue.enqueue(task())));
    drop(queue);
    assert_eq!(writes.try_iter().count(), 1);
}
