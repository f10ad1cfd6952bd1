//! A loom model of an inbox that is emptied while tasks arrive; see [`crate::engine::model`].

use std::sync::Arc;

use tripod_model::Priority;

use super::Inbox;
use crate::engine::model::{check, spawn};
use crate::queue::TaskId;

fn inbox() -> Arc<Inbox<u32>> {
    let inbox = Inbox::default();
    for shard in 0..2 {
        inbox.supply_ids(shard, |ids| ids.extend([TaskId::NONE; 2]));
    }
    Arc::new(inbox)
}

fn take(inbox: &Inbox<u32>) -> Vec<u32> {
    let mut submissions = Vec::new();
    inbox.take_all(&mut submissions, |_, _| {});
    submissions.iter().map(|submission| submission.payload).collect()
}

/// Fails if `take_all` does not check for other shards again after it has locked some.
#[test]
fn who_takes_a_task_takes_all_that_came_before_it() {
    check(3, || {
        let inbox = inbox();
        let leaver = {
            let inbox = Arc::clone(&inbox);
            spawn(move || {
                for (shard, number) in [(1, 1), (0, 2), (1, 3)] {
                    let left = inbox.push(shard, Priority::Normal, number, |_| (number as u32, ()));
                    assert!(left.is_some());
                }
            })
        };
        let mut taken = take(&inbox);
        taken.extend(take(&inbox));
        leaver.join().unwrap();
        taken.extend(take(&inbox));
        assert_eq!(taken, [1, 2, 3]);
    });
}

/// Fails if `announce` is called without the lock of the shard, or if `take_all` clears the bits
/// without that lock.
#[test]
fn for_all_tasks_that_are_taken_together_somebody_was_told_to_wake_a_driver() {
    check(3, || {
        let inbox = inbox();
        let leavers = [0, 1].map(|shard| {
            let inbox = Arc::clone(&inbox);
            spawn(move || {
                let leave = |_| inbox.push(shard, Priority::Normal, 0, |_| (1, ())).unwrap().1;
                (0..2).map(leave).filter(|is_first| *is_first).count()
            })
        });
        let mut batches = usize::from(!take(&inbox).is_empty());
        let told: usize = leavers.into_iter().map(|leaver| leaver.join().unwrap()).sum();
        batches += usize::from(!take(&inbox).is_empty());
        assert_eq!(told, batches);
    });
}
