use super::*;
use crate::engine::cell::PollOutcome;
use crate::engine::fixture::{shared, start, submit};

#[test]
fn a_thief_takes_from_the_highest_row_and_the_owner_continues_after_it() {
    let shared = shared(1, 9);
    let tasks: Vec<_> = (0..5).map(|each| submit(&shared, async move { each })).collect();
    let run_queue = RunQueue::default();
    let mut cursor = RunQueueCursor::default();
    for row in [1, 3, 3, 3, OVERDUE] {
        run_queue.put(&mut cursor, row, start(&shared).unwrap());
    }
    let number =
        |token: &Token| tasks.iter().position(|task| task.task().ptr() == token.task().ptr());
    let mut taken = Vec::new();
    taken.extend(run_queue.steal().map(|(_, token)| token));
    taken.extend(run_queue.steal().map(|(_, token)| token));
    taken.extend(run_queue.take_task(tasks[3].task().ptr()));
    taken.extend(run_queue.next(&mut cursor, 3));
    assert!(run_queue.next(&mut cursor, 3).is_none());
    assert!(run_queue.next(&mut cursor, OVERDUE).is_none());
    taken.extend(run_queue.next(&mut cursor, 1));
    assert!(run_queue.is_empty() && cursor.rows == 0);
    let order: Vec<_> = taken.iter().map(|token| number(token).unwrap()).collect();
    assert_eq!(order, [4, 1, 3, 2, 0]);
    for token in taken {
        let PollOutcome::Ended(ended, _) = token.run(|_, _| {}) else { panic!("it ends at once") };
        shared.finalize_one(ended, 0);
    }
}
