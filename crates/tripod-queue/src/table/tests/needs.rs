//! Tasks that others come after: they stay while they are needed, and none is skipped.

use super::*;

const NONE_KEPT: Retention = Retention { tasks_max: 0, age_ms: 1_000 };

/// A table with this history. `page` has succeeded, and `merge` waits for it and for `slow`.
struct FanIn {
    fixture: Fixture,
    page: TaskId,
    slow: Claim,
    merge: TaskId,
}

fn fan_in(history: Retention) -> FanIn {
    let mut fixture = Fixture::new();
    fixture.configure(QueueSettings { history, ..QueueSettings::default() });
    let [page, slow] = [(); 2].map(|()| fixture.add(task()));
    let merge = fixture.add(task().attempts(1).after(page).after(slow));
    let claims = fixture.lease_all(2);
    fixture.complete(claims[0]);
    FanIn { fixture, page, slow: claims[1], merge }
}

/// A table in which `ship`, the second task, waits for `charge`, which is dead.
fn declined() -> (Fixture, [TaskId; 2]) {
    let mut fixture = Fixture::new();
    let charge = fixture.add(task().attempts(1));
    let ship = fixture.add(task().after(charge));
    let claim = fixture.lease().unwrap();
    fixture.fail(claim);
    (fixture, [charge, ship])
}

impl Fixture {
    fn restart(&mut self) {
        self.table = restored(&image(&mut self.table));
    }

    fn has(&self, id: TaskId) -> bool {
        self.table.task(id).is_some()
    }

    /// Applies the action that has these bytes in a log.
    fn replay(&mut self, entry: &[u8]) -> Vec<Effect> {
        self.apply(Action::decode_all(entry).unwrap())
    }
}

#[test]
fn a_result_outlasts_count_age_and_restart_until_its_reader_has_ended() {
    let FanIn { mut fixture, page, slow, merge } = fan_in(Retention { tasks_max: 1, age_ms: 100 });
    let others = [(); 3].map(|()| fixture.add(task()));
    fixture.drain();
    assert_eq!(others.map(|id| fixture.has(id)), [false, false, true], "it takes nobody's place");
    fixture.restart();
    fixture.complete(slow);
    fixture.now_ms += 200;
    assert_eq!(fixture.apply(Action::Tick {}), [Effect::Forgotten(others[2])]);
    assert_eq!((fixture.table.next_tick(), fixture.table.overdue()), (None, Duration::ZERO));
    assert_eq!((fixture.table.history_bytes(), fixture.table.oldest_history(1)), (0, vec![]));
    let claim = fixture.lease().unwrap();
    assert!(fixture.has(page) && fixture.has(slow.task));
    fixture.complete(claim);
    assert_eq!([page, slow.task, merge].map(|id| fixture.has(id)), [false, false, true]);
}

#[test]
fn a_dead_task_keeps_its_inputs_for_a_retry() {
    let FanIn { mut fixture, page, slow, merge } = fan_in(NONE_KEPT);
    fixture.complete(slow);
    let claim = fixture.lease().unwrap();
    fixture.fail(claim);
    fixture.restart();
    assert!(fixture.has(page));
    fixture.apply(Action::Prune { tasks: vec![merge] });
    assert!(fixture.table.is_empty());
}

#[test]
fn a_result_that_a_dead_task_needs_is_deleted_only_with_it() {
    let FanIn { mut fixture, page, slow, merge } = fan_in(QueueSettings::default().history);
    fixture.complete(slow);
    let claim = fixture.lease().unwrap();
    fixture.fail(claim);
    let refused = [Effect::Refused(Refusal::StillNeeded { task: page, by: merge })];
    assert_eq!(fixture.apply(Action::Prune { tasks: vec![page] }), refused);
    fixture.apply(Action::Prune { tasks: vec![page, merge] });
    assert!(!fixture.has(page) && !fixture.has(merge));
}

#[test]
fn a_result_is_deleted_only_while_no_unfinished_task_comes_after_it() {
    let FanIn { mut fixture, page, merge, .. } = fan_in(QueueSettings::default().history);
    let prune = || Action::Prune { tasks: vec![page] };
    let refused = [Effect::Refused(Refusal::StillNeeded { task: page, by: merge })];
    assert_eq!(fixture.apply(prune()), refused);
    fixture.apply(Action::Cancel { tasks: vec![merge] });
    fixture.apply(Action::Retry { tasks: vec![merge] });
    assert_eq!(fixture.apply(prune()), refused);
    fixture.apply(Action::Cancel { tasks: vec![merge] });
    assert_eq!(fixture.apply(prune())[1], Effect::Forgotten(page));
    let retried = fixture.apply(Action::Retry { tasks: vec![merge] });
    assert_eq!(retried, [Effect::Done(merge, TaskState::Blocked)], "it had succeeded");
}

#[test]
fn a_task_is_not_retried_after_one_that_died_and_is_gone() {
    let (mut fixture, [charge, ship]) = declined();
    fixture.apply(Action::Prune { tasks: vec![charge] });
    fixture.restart();
    let lost = Refusal::NeedsLost { task: ship, needed: charge };
    assert_eq!(fixture.apply(Action::Retry { tasks: vec![ship] }), [Effect::Refused(lost)]);
    assert_eq!(fixture.drain(), []);
}

#[test]
fn tasks_are_retried_together_in_any_order() {
    let (mut fixture, [charge, ship]) = declined();
    fixture.apply(Action::Cancel { tasks: vec![charge] });
    fixture.apply(Action::Retry { tasks: vec![ship, charge] });
    assert_eq!(fixture.drain(), [charge, ship]);
}

#[test]
fn a_cancelled_task_remembers_that_its_dependency_succeeded_later() {
    let (mut fixture, [charge, ship]) = declined();
    fixture.apply(Action::Cancel { tasks: vec![charge] });
    fixture.apply(Action::Retry { tasks: vec![charge] });
    assert_eq!(fixture.drain(), [charge]);
    fixture.apply(Action::Prune { tasks: vec![charge] });
    fixture.apply(Action::Retry { tasks: vec![ship] });
    assert_eq!(fixture.drain(), [ship]);
}

#[test]
fn entries_of_a_released_log_mean_what_they_meant() {
    let tick = [13];
    let retry_2 = [7, 1, 2];
    let prune_1 = [9, 1, 1];
    let (mut fixture, [_, ship]) = declined();
    fixture.replay(&prune_1);
    assert_eq!(fixture.replay(&retry_2), [Effect::Done(ship, TaskState::Queued)]);
    for entry in [&tick[..], &prune_1] {
        let FanIn { mut fixture, page, .. } = fan_in(NONE_KEPT);
        fixture.now_ms += 1_000;
        assert!(!fixture.replay(&[&[25], entry].concat()).contains(&Effect::Forgotten(page)));
        assert!(fixture.replay(entry).contains(&Effect::Forgotten(page)));
    }
}

#[test]
fn only_actions_of_level_2_have_its_mark() {
    let bytes = |action: Action| {
        let mut out = Vec::new();
        action.encode(&mut out);
        out
    };
    assert_eq!([bytes(Action::Tick {}), bytes(Action::Tick {}.lowered())], [&[25, 13][..], &[13]]);
    assert_eq!(bytes(Action::Tick {}.lowered().lowered()), [13]);
    assert_eq!(bytes(Action::Resumed { after_ms: 1 }), [21, 1]);
    for entry in [[25, 21, 1], [25, 25, 13]] {
        assert_eq!(Action::decode_all(&entry), Err(DecodeError::Invalid("Action")));
    }
}
