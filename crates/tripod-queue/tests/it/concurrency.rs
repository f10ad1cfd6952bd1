//! Many concurrent callers that may give up at any moment: nothing is lost or left behind.

#![allow(
    clippy::unwrap_used,
    reason = "what a test does not expect ends it, in its own functions too"
)]

use std::sync::{Arc, Mutex};
use std::time::Duration;

use fastrand::Rng;
use tripod_queue::{DurableQueue, Filter, QueueInfo, TaskInfo};

use crate::book::{Book, Event};
use crate::load::{self, Tell};

/// Far longer than necessary; only a lost wake-up reaches it.
const PATIENCE: Duration = Duration::from_secs(120);

fn open(directory: &std::path::Path) -> DurableQueue {
    let builder = DurableQueue::builder(directory).segment_bytes(256 << 10);
    builder.snapshot_after_bytes(128 << 10).open().expect("the queue opens")
}

fn everything(queue: &DurableQueue) -> (Vec<QueueInfo>, Vec<TaskInfo>) {
    (queue.queues(), queue.tasks(&Filter::default(), None, usize::MAX).unwrap().tasks)
}

/// One round, or `TRIPOD_QUEUE_ROUNDS`.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn whoever_gives_up_when_all_tasks_end_and_no_lease_is_left() {
    let rounds = std::env::var("TRIPOD_QUEUE_ROUNDS").map_or(1, |rounds| rounds.parse().unwrap());
    for _ in 0..rounds {
        let dice = Rng::new();
        let seed = dice.get_seed();
        eprintln!("seed {seed}");
        let round = tokio::spawn(round(dice));
        let ended = tokio::time::timeout(PATIENCE, round).await;
        ended.unwrap_or_else(|_| panic!("seed {seed}: somebody waits for good")).unwrap();
    }
}

async fn round(mut dice: Rng) {
    let directory = tempfile::tempdir().unwrap();
    let queue = open(directory.path());
    queue.configure("default", load::settings()).await.unwrap();
    let book = Arc::new(Mutex::new(Book::default()));
    let tell: Tell = Arc::new({
        let book = Arc::clone(&book);
        move |event: Event| book.lock().unwrap().record_event(event).unwrap()
    });
    let mut fork = || dice.fork();
    let workers: Vec<_> = (0..8)
        .map(|number| load::work(queue.clone(), tell.clone(), fork(), format!("w{number}")))
        .map(tokio::spawn)
        .collect();
    let producers: Vec<_> = (0..4)
        .map(|_| load::produce(queue.clone(), tell.clone(), fork(), 250))
        .map(tokio::spawn)
        .collect();
    for producer in producers {
        producer.await.unwrap();
    }
    // Includes tasks whose caller gave up before the response.
    for task in everything(&queue).1 {
        assert!(queue.wait(task.id).await.unwrap().state.is_final());
    }
    workers.iter().for_each(|worker| worker.abort());
    for worker in workers {
        // Either it was aborted, or it has found a contradiction.
        assert!(worker.await.unwrap_err().is_cancelled());
    }
    assert_eq!(load::unfinished(&queue), 0);
    load::check(&queue, &book.lock().unwrap()).unwrap();
    assert!(book.lock().unwrap().len() > 500);

    let before = everything(&queue);
    drop((queue, tell));
    assert!(everything(&open(directory.path())) == before, "another table was opened");
}
