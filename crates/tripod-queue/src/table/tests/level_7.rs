//! Timeouts that leave time to stop, numbered calls, hooks, and the snapshots that hold their
//! state.

use std::collections::BTreeMap;

use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::numbered_key::NumberedKey;
use crate::step::AfterSave;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);

fn raised() -> Fixture {
    let mut fixture = Fixture::new();
    fixture.apply(Action::Enqueue { tasks: Vec::new() }.raising());
    fixture
}

/// Task `index` of a call of client 1.
fn numbered(oldest: u64, call: u64, index: u64) -> NewTask {
    task().unique(NumberedKey { client: 1, oldest, call, salt: 0, index }.to_string(), HOUR)
}

fn hooked() -> NewTask {
    NewTask::new(DEFAULT_QUEUE, r#"{"order": 12345678901234567890123}"#)
        .kind("pay")
        .label("tripod.on_end.pay", "default/report")
}

fn without_history() -> QueueSettings {
    QueueSettings { history: Retention { tasks_max: 0, age_ms: 0 }, ..QueueSettings::default() }
}

fn heartbeat(claim: Claim, duration_ms: u64) -> Action {
    Action::Heartbeat { held: vec![(claim, None)], duration_ms }
}

/// A task that has just timed out, and another that waits for its place.
fn timed_out() -> (Fixture, Claim) {
    let mut fixture = raised();
    fixture.configure(QueueSettings { concurrency: Some(1), ..QueueSettings::default() });
    fixture.add(task().timeout(SECOND).backoff(Duration::ZERO, Duration::ZERO));
    fixture.add(task());
    let claim = fixture.lease().unwrap();
    fixture.now_ms += 1_000;
    fixture.apply(Action::Tick {});
    (fixture, claim)
}

#[test]
fn a_timed_out_attempt_keeps_its_place_until_its_worker_reports() {
    let save = |held, then| Action::Save {
        held,
        results: vec![("step".into(), [].into())],
        then: Box::new(then),
    };
    let reports: [&dyn Fn(Claim) -> Action; 5] = [
        &|claim| Action::Complete { held: vec![(claim, [].into())] },
        &|held| Action::Fail { held, error: "stopped".into(), retry: AfterFailure::Never },
        &|claim| Action::Release { held: vec![claim] },
        &|claim| Action::Decline { held: vec![claim] },
        &|held| save(held, AfterSave::Release { delay_ms: 1, children: Vec::new() }),
    ];
    for report in reports {
        let (mut fixture, claim) = timed_out();
        let lost = [Effect::Refused(Refusal::LeaseLost { task: claim.task, token: claim.token })];
        assert_eq!(fixture.apply(heartbeat(claim, 10_000)), lost);
        assert_eq!(
            fixture.apply(save(claim, AfterSave::Renew { duration_ms: 1, progress: None })),
            lost
        );
        assert_eq!(fixture.lease(), None);
        assert_eq!(fixture.table.why(claim.task, fixture.table.now()).unwrap(), [Reason::TimedOut]);
        fixture.apply(report(claim));
        let task = fixture.task(claim.task);
        assert_eq!((task.state, task.attempts), (TaskState::Queued, 1));
        assert_eq!(&*task.end.unwrap().error, "took longer than its timeout of 1s");
        assert_eq!(fixture.table.steps(claim.task), Some(&[][..]));
        assert!(fixture.lease().is_some());
    }
}

#[test]
fn a_worker_that_never_stops_has_five_seconds() {
    let (mut fixture, claim) = timed_out();
    for (pass_ms, state) in [(4_999, TaskState::Running), (1, TaskState::Queued)] {
        fixture.apply(heartbeat(claim, 60_000));
        fixture.now_ms += pass_ms;
        fixture.apply(Action::Tick {});
        assert_eq!(fixture.state(claim.task), state);
    }
    assert_eq!(&*fixture.task(claim.task).end.unwrap().error, "took longer than its timeout of 1s");
}

#[test]
fn a_cancel_frees_the_unique_key_but_not_the_place() {
    let mut fixture = raised();
    fixture.configure(QueueSettings { concurrency: Some(1), ..QueueSettings::default() });
    let first = fixture.add(task().unique("report", Duration::ZERO));
    let claim = fixture.lease().unwrap();
    fixture.apply(Action::Cancel { tasks: vec![first] });
    let second = fixture.add(task().unique("report", Duration::ZERO));
    assert_eq!(fixture.lease(), None);
    fixture.fail(claim);
    let again = Action::Enqueue { tasks: vec![task().unique("report", Duration::ZERO)] };
    assert_eq!(fixture.apply(again), [Effect::Existing(second)]);
    assert_eq!(fixture.drain(), [second]);
}

#[test]
fn numbered_calls_take_memory_only_while_they_are_in_flight() {
    let mut fixture = raised();
    fixture.configure(without_history());
    let call = |number| Action::Enqueue {
        tasks: (0..100).map(|at| numbered(number, number, at)).collect(),
    };
    for number in 0..50 {
        fixture.apply(call(number));
        fixture.drain();
        assert!(fixture.table.bytes() < 300);
    }
    let existing = Vec::from_iter((4_901..=5_000).map(|id| Effect::Existing(TaskId::new(id))));
    assert_eq!(fixture.apply(call(49)), existing);
    assert_eq!(fixture.apply(call(48)), [Effect::Refused(Refusal::OutdatedCall)]);
    fixture.now_ms += 3_600_000;
    assert_eq!(
        fixture.table.next_tick().map(Timestamp::as_ms).map(|at| at <= fixture.now_ms),
        Some(true)
    );
    fixture.apply(Action::Tick {});
    assert_eq!(fixture.table.bytes(), 0);
}

#[test]
fn a_call_that_was_added_before_level_7_is_not_added_again() {
    let mut fixture = Fixture::new();
    let id = fixture.add(numbered(0, 0, 0));
    let again = Action::Enqueue { tasks: vec![numbered(0, 0, 0)] }.raising();
    assert_eq!(fixture.apply(again), [Effect::Existing(id)]);
}

#[test]
fn a_task_can_depend_on_a_numbered_one_that_is_no_longer_kept() {
    let mut fixture = raised();
    fixture.configure(without_history());
    let [succeeded, cancelled] = [0, 1].map(|index| fixture.add(numbered(0, 0, index)));
    fixture.apply(Action::Cancel { tasks: vec![cancelled] });
    fixture.drain();
    assert_eq!(fixture.table.task(succeeded), None);
    assert_eq!(fixture.table.state_of_forgotten(succeeded), Some(TaskState::Succeeded));
    let refused = fixture.apply(Action::Enqueue { tasks: vec![task().after(cancelled)] });
    assert_eq!(refused, [Effect::Refused(Refusal::NeedsCancelled { task: cancelled })]);
    let next = fixture.add(task().after(succeeded));
    assert_eq!(fixture.drain(), [next]);
}

#[test]
fn a_hook_gets_the_outcome_of_a_task_whose_worker_is_gone() {
    let mut fixture = raised();
    let id = fixture.add(hooked().attempts(2).label("tripod.trace", "7"));
    for _ in 0..2 {
        assert_eq!(fixture.lease().map(|claim| claim.task), Some(id));
        fixture.apply(Action::Abandon { worker: "w".into() });
        fixture.now_ms += 10_000;
    }
    // To cancel a dead task is no second end.
    fixture.apply(Action::Cancel { tasks: vec![id] });
    let [hook] = fixture.drain()[..] else { panic!("not one hook") };
    let hook = fixture.task(hook);
    let text = str::from_utf8(&hook.payload).unwrap();
    assert!(text.contains(r#""arguments":{"order": 12345678901234567890123}"#), "{text}");
    let mut outcome = serde_json::from_str::<Value>(text).unwrap()["outcome"].take();
    outcome["arguments"].take();
    let error = r#"worker "w" has ended in the middle of it"#;
    let expected = json!({
        "task": 1, "queue": "default", "kind": "pay", "state": "dead", "attempts": 2,
        "arguments": null, "result": null, "error": error,
    });
    assert_eq!((&*hook.kind, outcome), ("report", expected));
    assert!(hook.labels.contains(&("tripod.trace".into(), "7".into())));
}

#[test]
fn a_hook_that_names_itself_runs_once() {
    let mut fixture = raised();
    let own = hooked().kind("report").label("tripod.on_end.report", "default/report");
    let function = crate::Function::new(own.clone()).declaration(Timestamp::default()).unwrap();
    fixture.apply(Action::Declare { declarations: vec![function] });
    fixture.add(own);
    assert_eq!(fixture.drain().len(), 2);
}

#[test]
fn an_entry_of_level_7_is_read_back_unless_it_is_nested() {
    let decode = |action: &Action| {
        let mut bytes = Vec::new();
        action.encode(&mut bytes);
        Action::decode(&mut &bytes[..])
    };
    let lease = LeaseRequest::new([DEFAULT_QUEUE], "w", SECOND).tentative().action().raising();
    assert_eq!(decode(&lease).as_ref(), Ok(&lease));
    assert!(decode(&lease.clone().remarked(Default::default())).is_err());
    assert!(decode(&lease.raising()).is_err());
}

/// Makes an action from random numbers. `claims` are all leases so far.
fn random_action(choice: u8, number: u64, call: &mut u64, claims: &[Claim]) -> Action {
    let claim = claims.iter().rev().nth(number as usize % 3).copied();
    let claim = claim.unwrap_or(Claim { task: TaskId::new(1), token: 0 });
    match choice {
        0..=2 => {
            *call += u64::from(choice > 0);
            let own = call.saturating_sub(if choice == 0 { number % 4 } else { 0 });
            let unique = numbered(own.saturating_sub(2), own, 0).unique;
            let task = hooked().key(format!("{}", own % 2)).attempts(2).timeout(SECOND);
            Action::Enqueue {
                tasks: vec![NewTask {
                    unique,
                    payload: own.to_string().into_bytes().into(),
                    ..task
                }],
            }
        }
        3 | 4 => LeaseRequest::new([DEFAULT_QUEUE], "w", 3 * SECOND).tasks_max(2).action(),
        5 => heartbeat(claim, 3_000),
        6 => Action::Complete { held: vec![(claim, [].into())] },
        7 => Action::Decline { held: vec![claim] },
        8 => Action::Cancel { tasks: vec![claim.task] },
        _ => Action::Tick {},
    }
}

proptest! {
    #[test]
    fn a_restored_table_goes_on_alike_and_nothing_is_added_twice(
        steps in proptest::collection::vec((0..11u8, 0..12u64, 0..700u64), 0..150),
    ) {
        let rate = |tasks| Some(Rate::new(tasks, 4 * SECOND));
        let [mut whole, mut twin] = [raised(), raised()];
        for fixture in [&mut whole, &mut twin] {
            fixture.configure(QueueSettings { rate: rate(5), key_rate: rate(2), ..without_history() });
        }
        let (mut call, mut claims) = (0, Vec::new());
        let mut payloads = BTreeMap::new();
        for (choice, number, pass_ms) in steps {
            let action = random_action(choice, number, &mut call, &claims);
            whole.now_ms += pass_ms;
            twin.now_ms += pass_ms;
            twin.table = restored(&image(&mut twin.table));
            let effects = whole.apply(action.clone());
            prop_assert_eq!(&twin.apply(action), &effects);
            prop_assert_eq!(image(&mut twin.table), image(&mut whole.table));
            for effect in effects {
                match effect {
                    Effect::Leased(task) => claims.push(Claim { task, token: whole.index }),
                    // A task's payload names its call, and a hook's payload its task.
                    Effect::Added(id) => prop_assert_eq!(payloads.insert(whole.task(id).payload, id), None, "added twice"),
                    _ => {}
                }
            }
        }
    }
}
