//! Notices of dead and late tasks.

use serde_json::{Value, json};

use super::*;
use crate::step::AfterSave;

/// A queue that gets its own notices.
fn watched() -> Fixture {
    let mut fixture = Fixture::new();
    let own = Recipient::new(DEFAULT_QUEUE);
    fixture.set_policy(Policy::default().on_dead(own.clone()).on_late(own));
    fixture
}

impl Fixture {
    /// Lets time pass and restarts from a snapshot. Adds the notices that are due, and returns
    /// their payloads.
    fn notices_after(&mut self, ms: u64) -> Vec<Value> {
        self.now_ms += ms;
        self.table = restored(&image(&mut self.table));
        let now = Timestamp::from_ms(self.now_ms);
        let due = Vec::from_iter(self.table.notices(now));
        assert_eq!(self.table.next_notice().is_some_and(|at| at <= now), !due.is_empty());
        let add = |action| {
            let id = self.apply(action)[0].task().unwrap();
            serde_json::from_slice(&self.task(id).payload).unwrap()
        };
        due.into_iter().map(add).collect()
    }

    fn kill(&mut self, held: Claim, error: &str) {
        self.apply(Action::Fail { held, error: error.into(), retry: AfterFailure::Never });
    }

    /// Lets the next task wait for a child, and leases that.
    fn lease_child(&mut self) -> Claim {
        let held = self.lease().unwrap();
        let children = vec![("step".into(), vec![task()])];
        let then = Box::new(AfterSave::Release { delay_ms: 0, children });
        self.apply(Action::Save { held, results: Vec::new(), then });
        self.lease().unwrap()
    }
}

#[test]
fn deaths_within_a_minute_are_in_the_next_notice() {
    let mut fixture = watched();
    fixture.apply(Action::Enqueue { tasks: vec![task(); 4] });
    let held = fixture.lease_all(4);
    fixture.kill(held[0], "");
    assert_eq!(fixture.notices_after(0)[0]["text"], "1 task of queue \"default\" died");
    fixture.drain();
    for (held, error) in held[1..].iter().zip(["no order 17", "no order 18", "no \"disk\""]) {
        fixture.kill(*held, error);
    }
    assert!(fixture.notices_after(59_999).is_empty());
    let notice = json!({
        "queue": "default", "count": 3, "tasks": [2, 3, 4],
        "errors": [{ "error": "no order …", "count": 2 }, { "error": "no \"disk\"", "count": 1 }],
        "text": "3 tasks of queue \"default\" died: no order …",
    });
    assert_eq!(fixture.notices_after(1), [notice]);
}

#[test]
fn a_full_queue_that_keeps_nothing_hears_of_all_deaths_and_has_one_notice_at_a_time() {
    let mut fixture = watched();
    fixture.apply(Action::Enqueue { tasks: vec![task().attempts(1); 151] });
    let dead = Retention { tasks_max: 0, age_ms: 0 };
    fixture.configure(QueueSettings { tasks_max: 0, dead, ..QueueSettings::default() });
    fixture.apply(Action::Close { queue: DEFAULT_QUEUE.into(), closed: true });
    let held = fixture.lease_all(151);
    fixture.kill(held[0], "");
    assert_eq!(fixture.notices_after(10_000)[0]["count"], 1);
    fixture.apply(Action::Tick {});
    assert!(fixture.notices_after(1_000_000).is_empty());
    fixture.drain();
    let notice = fixture.notices_after(0).remove(0);
    assert_eq!((&notice["count"], &notice["tasks"]), (&json!(150), &Value::from_iter(2..102)));
}

#[test]
fn a_notice_and_its_children_cause_no_notices() {
    let mut fixture = watched();
    let late = fixture.add(task());
    assert_eq!(fixture.notices_after(300_000).len(), 1);
    fixture.apply(Action::Cancel { tasks: vec![late] });
    let child = fixture.lease_child();
    fixture.kill(child, "");
    assert!(fixture.notices_after(1_000_000).is_empty());
    let notice = fixture.lease().unwrap();
    fixture.kill(notice, "");
    assert!(fixture.notices_after(1_000_000).is_empty());
}

#[test]
fn a_parent_is_late_only_by_the_time_since_its_children_ended() {
    let mut fixture = watched();
    fixture.add(task());
    let child = fixture.lease_child();
    fixture.now_ms += 1_000_000;
    fixture.complete(child);
    assert!(fixture.notices_after(299_999).is_empty());
    assert_eq!(
        fixture.notices_after(1)[0]["text"],
        "1 task of queue \"default\" waited for up to 300.0 s"
    );
}

#[test]
fn a_declined_lease_counts_as_waiting_and_not_as_work() {
    for is_parent in [false, true] {
        let mut fixture = watched();
        fixture.add(task());
        if is_parent {
            let child = fixture.lease_child();
            fixture.now_ms += 1_000_000;
            fixture.complete(child);
        }
        fixture.now_ms += 299_000;
        let held = fixture.lease_all(1);
        assert!(fixture.notices_after(500).is_empty());
        fixture.apply(Action::Decline { held });
        assert!(fixture.table.ended_leases().is_empty());
        assert_eq!([499, 1].map(|ms| fixture.notices_after(ms).len()), [0, 1]);
    }
}

#[cfg(feature = "cluster")]
#[test]
fn notices_follow_a_queue_that_is_renamed() {
    let mut fixture = watched();
    fixture.add(task());
    fixture.table.rename_queue(DEFAULT_QUEUE, "new");
    assert_eq!(fixture.notices_after(300_000)[0]["queue"], "new");
}
