use tripod_model::Priority::{High, Low, Normal};

use super::*;

/// An inbox with `count` IDs in each of two shards.
fn inbox(count: usize) -> Inbox<u32> {
    let inbox = Inbox::default();
    for shard in 0..2 {
        inbox.supply_ids(shard, |ids| ids.extend(std::iter::repeat_n(TaskId::NONE, count)));
    }
    inbox
}

fn leave(inbox: &Inbox<u32>, shard: usize, priority: Priority, at_ns: u64) -> Option<bool> {
    inbox.push(shard, priority, at_ns, |_| (at_ns as u32, ())).map(|left| left.1)
}

#[test]
fn tasks_come_out_in_the_order_in_which_they_came_whatever_their_shards() {
    let inbox = inbox(3);
    for (shard, at_ns) in [(0, 1), (1, 2), (1, 3), (0, 4)] {
        leave(&inbox, shard, Normal, at_ns).unwrap();
    }
    let mut submissions = Vec::new();
    let mut left = 0;
    inbox.take_all(&mut submissions, |_, missing| left += IDS_PER_SHARD - missing);
    assert_eq!(
        submissions.iter().map(|submission| submission.payload).collect::<Vec<_>>(),
        [1, 2, 3, 4]
    );
    assert_eq!((left, inbox.arrived(Ordering::Relaxed)), (2, 0));
}

#[test]
fn a_driver_takes_the_oldest_tasks_of_all_shards_unless_a_later_one_is_more_urgent() {
    let inbox = inbox(9);
    let next = |room| {
        let mut taken = Vec::new();
        inbox.take_next(room, || true, |submission| taken.push(submission.payload));
        taken
    };
    for (shard, at_ns) in [(0, 1), (1, 2), (1, 3), (0, 4), (0, 5), (0, 6), (0, 7)] {
        leave(&inbox, shard, Normal, at_ns).unwrap();
    }
    assert_eq!([next(2), next(2), next(1)], [vec![1, 2], vec![3, 4], vec![5]]);
    leave(&inbox, 1, High, 8).unwrap();
    assert_eq!([next(2), next(3)], [vec![], vec![6, 7, 8]]);
    assert_eq!(inbox.arrived(Ordering::Relaxed), 0);
}

#[test]
fn a_driver_is_to_be_woken_for_what_is_more_urgent_than_all_that_is_there() {
    let inbox = inbox(9);
    let told = [(0, Normal), (0, Normal), (1, Low), (1, High), (0, Normal)]
        .map(|(shard, priority)| leave(&inbox, shard, priority, 0).unwrap());
    assert_eq!(told, [true, false, false, true, false]);
    inbox.take_all(&mut Vec::new(), |_, _| {});
    assert_eq!(leave(&inbox, 1, Low, 0), Some(true));
}

#[test]
fn without_an_id_nothing_is_left() {
    let inbox = inbox(1);
    assert!(leave(&inbox, 0, Normal, 0).is_some());
    assert!(leave(&inbox, 0, Normal, 0).is_none());
    let mut recalled = 0;
    inbox.take_ids(|_| recalled += 1);
    assert_eq!(recalled, 1);
    assert!(leave(&inbox, 1, Normal, 0).is_none());
    let mut submissions = Vec::new();
    inbox.take_all(&mut submissions, |_, _| {});
    assert_eq!(submissions.len(), 1, "what was left before the recall is still there");
}
