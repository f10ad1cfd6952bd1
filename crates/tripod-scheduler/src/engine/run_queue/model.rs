//! A loom model of a run queue from which another thread steals; see [`crate::engine::model`].

use std::sync::Arc;

use super::{RunQueue, RunQueueCursor};
use crate::engine::cell::{PollOutcome, Token};
use crate::engine::fixture::{shared, start, submit};
use crate::engine::model::{check, spawn};

/// Fails if `take` reads a slot and empties it in two steps.
#[test]
fn owner_and_thief_take_each_token_once() {
    check(3, || {
        let shared = shared(1, 3);
        let tasks = [1, 2, 3].map(|each| submit(&shared, async move { each }));
        let run_queue = Arc::new(RunQueue::default());
        let mut cursor = RunQueueCursor::default();
        run_queue.put(&mut cursor, 2, start(&shared).unwrap());
        run_queue.put(&mut cursor, 2, start(&shared).unwrap());
        let thief = {
            let run_queue = Arc::clone(&run_queue);
            let wanted = tasks[0].task().ptr();
            spawn(move || {
                let stolen = run_queue.steal().map(|(_, token)| token);
                [stolen, run_queue.take_task(wanted)]
            })
        };
        let mut taken = vec![run_queue.next(&mut cursor, 2)];
        // The first slot is reused only after the row is empty.
        taken.push(run_queue.next(&mut cursor, 2));
        run_queue.put(&mut cursor, 2, start(&shared).unwrap());
        taken.push(run_queue.next(&mut cursor, 2));
        taken.extend(thief.join().unwrap());
        let taken: Vec<Token> = taken.into_iter().flatten().collect();
        assert!(run_queue.is_empty());
        for task in &tasks {
            let count = taken.iter().filter(|token| token.task().ptr() == task.task().ptr());
            assert_eq!(count.count(), 1);
        }
        for token in taken {
            let PollOutcome::Ended(ended, _) = token.run(|_, _| {}) else {
                panic!("it ends at once")
            };
            shared.finalize_one(ended, 0);
        }
    });
}
