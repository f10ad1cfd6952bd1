//! Idempotency keys, skipped times of schedules, outages, and the upgrade of an older table.

use serde_json::{Value, json};

use super::*;
use crate::command::Schedule;

const SECOND: Duration = Duration::from_secs(1);

fn upgraded() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.apply(Action::Upgrade { seed: 0xab });
    fixture
}

fn through_a_snapshot(fixture: &mut Fixture) {
    fixture.table = restored(&image(&mut fixture.table));
}

#[test]
fn new_tasks_get_keys_of_their_table_and_older_ones_keep_theirs() {
    let mut fixture = Fixture::new();
    let old = fixture.add(task());
    fixture.apply(Action::Upgrade { seed: 0xab });
    fixture.apply(Action::Upgrade { seed: 0xcd });
    let new = fixture.add(task());
    through_a_snapshot(&mut fixture);
    assert_eq!([old, new].map(|id| fixture.table.idempotency_key(id)), ["1", "00000000000000ab-2"]);
    assert_eq!(fixture.table.upgrade_action(), None);
    assert_ne!(Table::default().upgrade_action(), Table::default().upgrade_action());
}

#[test]
fn the_upgrade_lifts_only_the_default_counts() {
    let mut fixture = Fixture::new();
    let mut settings = QueueSettings::initial();
    settings.dead.tasks_max = 77;
    fixture.configure(settings);
    fixture.apply(Action::Upgrade { seed: 1 });
    let QueueSettings { history, dead, .. } = fixture.table.queues[0].settings;
    assert_eq!((history.tasks_max, dead.tasks_max), (u32::MAX, 77));
    assert_eq!(upgraded().table.queues[0].settings, QueueSettings::default());
}

#[test]
fn a_schedule_skips_its_times_until_its_last_task_has_begun() {
    let mut fixture = upgraded();
    let at = Timestamp::default();
    let schedule =
        Schedule { cron: "* * * * *".into(), zone: "UTC".into(), task: task(), next: at };
    fixture.apply(Action::Schedule { name: "s".into(), schedule: Box::new(schedule) });
    let fire = |fixture: &mut Fixture| {
        fixture.apply(Action::Fire { name: "s".into(), at, next: at });
        through_a_snapshot(fixture);
        (fixture.table.len(), fixture.table.schedules().next().unwrap().skipped)
    };
    assert_eq!([(); 3].map(|()| fire(&mut fixture)), [(1, 0), (1, 1), (1, 2)]);
    let claim = fixture.lease().unwrap();
    fixture.fail(claim);
    assert_eq!([(); 2].map(|()| fire(&mut fixture)), [(2, 2), (2, 3)]);
}

#[test]
fn after_an_outage_the_timeout_waits_for_the_worker() {
    let mut fixture = upgraded();
    fixture.add(task().timeout(SECOND));
    fixture.add(task().timeout(SECOND));
    let [finished, hung] = fixture.lease_all(2)[..] else { panic!() };
    let started_at = |fixture: &Fixture| fixture.task(hung.task).lease.as_ref().unwrap().started_at;
    let start = started_at(&fixture);
    fixture.now_ms += 60_000;
    fixture.apply(Action::Resumed { after_ms: 60_000 });
    through_a_snapshot(&mut fixture);
    // The workers need a moment to find the server again.
    fixture.now_ms += 3_000;
    let renewal =
        || Action::Heartbeat { held: vec![(finished, None), (hung, None)], duration_ms: 9_000 };
    fixture.apply(renewal());
    fixture.complete(finished);
    assert_eq!(fixture.state(finished.task), TaskState::Succeeded);
    through_a_snapshot(&mut fixture);
    fixture.now_ms += 999;
    assert!(matches!(fixture.apply(renewal())[1], Effect::Done(..)));
    fixture.now_ms += 1;
    assert!(matches!(fixture.apply(renewal())[1], Effect::Refused(_)));
    assert_eq!(started_at(&fixture), start);
}

#[test]
fn the_hook_of_a_command_gets_the_names_of_its_variables_without_their_values() {
    let mut fixture = upgraded();
    fixture.apply(Action::Configure { queue: "commands@a".into(), settings: Box::default() });
    let payload =
        json!({ "command": { "argv": ["dump"], "environment": { "PASSWORD": "secret" } } });
    let command = NewTask::new("commands@a", payload.to_string()).kind("dump");
    let id = fixture.add(command.label("tripod.on_end.dump", "default/notify"));
    fixture.apply(Action::Cancel { tasks: vec![id] });
    let hook = fixture.lease().unwrap().task;
    let payload: Value = serde_json::from_slice(&fixture.task(hook).payload).unwrap();
    let expected = json!({ "argv": ["dump"], "environment": { "PASSWORD": "" } });
    assert_eq!(payload["outcome"]["arguments"]["command"], expected);
}

#[test]
fn the_retry_waits_while_the_worker_of_a_timed_out_attempt_renews() {
    let mut fixture = upgraded();
    fixture.add(task().timeout(SECOND));
    let claim = fixture.lease().unwrap();
    fixture.now_ms += 1_000;
    for _ in 0..3 {
        let renewal = Action::Heartbeat { held: vec![(claim, None)], duration_ms: 9_000 };
        assert!(matches!(fixture.apply(renewal)[0], Effect::Refused(_)));
        fixture.now_ms += 8_999;
        fixture.apply(Action::Tick {});
        assert_eq!(fixture.state(claim.task), TaskState::Running);
    }
    fixture.now_ms += 1;
    fixture.apply(Action::Tick {});
    assert_eq!(&*fixture.task(claim.task).end.unwrap().error, "took longer than its timeout of 1s");
}
