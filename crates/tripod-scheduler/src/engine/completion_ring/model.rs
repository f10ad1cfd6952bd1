//! A loom model of a completion ring that another thread empties; see [`crate::engine::model`].

use std::sync::Arc;

use super::CompletionRing;
use crate::engine::cell::PollOutcome;
use crate::engine::fixture::{shared, start, submit};
use crate::engine::model::{check, spawn};
use crate::sync::{Mutex, lock};

/// Fails if `put` counts before it writes, or is `Relaxed`.
#[test]
fn completed_tasks_are_taken_once_and_in_order() {
    check(3, || {
        let shared = shared(1, 4);
        let tasks = [1, 2, 3, 4].map(|each| submit(&shared, async move { each }));
        let completed = Arc::new(CompletionRing::default());
        let taken = Arc::new(Mutex::new(Vec::new()));
        let take = |completed: &CompletionRing, taken: &Mutex<Vec<_>>| {
            let mut taken = lock(taken);
            completed.take_all(|ended, at| taken.push((ended, at)));
        };
        let other = {
            let completed = Arc::clone(&completed);
            let taken = Arc::clone(&taken);
            spawn(move || {
                take(&completed, &taken);
                take(&completed, &taken);
            })
        };
        for at in 0..4 {
            let token = start(&shared).unwrap();
            let PollOutcome::Ended(ended, _) = token.run(|_, _| {}) else {
                panic!("it ends at once")
            };
            if completed.is_full() {
                take(&completed, &taken);
            }
            completed.put(ended, at);
        }
        other.join().unwrap();
        take(&completed, &taken);
        assert!(completed.is_empty());
        let taken = std::mem::take(&mut *lock(&taken));
        let found = taken.iter().map(|(ended, at)| (ended.task().ptr(), *at));
        let wanted = tasks.iter().zip(0..).map(|(task, at)| (task.task().ptr(), at));
        assert!(found.eq(wanted));
        for (ended, _) in taken {
            shared.finalize_one(ended, 0);
        }
    });
}
