//! The starts of a task: their history, tentative leases, expiry, and delays under a clock that is
//! set back.

use std::assert_matches;

use super::*;
use crate::remark::{Remark, Remarks};
use crate::step::AfterSave;

impl Fixture {
    /// Applies an action by the rules of level 6.
    pub(super) fn remarked(&mut self, action: Action) -> Vec<Effect> {
        self.apply(action.remarked(Remarks::default()))
    }

    fn end_with(&mut self, action: Action, task: TaskId, remark: Remark) {
        let ends = [(task, remark)].into();
        self.apply(action.remarked(Remarks { ends, ..Remarks::default() }));
    }

    fn lease_tentatively(&mut self) -> Claim {
        let request = LeaseRequest::new([DEFAULT_QUEUE], "w", Duration::from_secs(10));
        match self.apply(request.tentative().action())[..] {
            [Effect::Leased(task)] => Claim { task, token: self.index },
            ref other => panic!("not leased: {other:?}"),
        }
    }

    fn begin(&mut self, claim: Claim) -> Vec<Effect> {
        let renew = Action::Heartbeat { held: vec![(claim, None)], duration_ms: 10_000 };
        self.apply(renew.remarked(Remarks { begins: true, ..Remarks::default() }))
    }

    fn starts(&self, id: TaskId) -> Vec<Start> {
        self.table.history(id).expect("the task is there").starts
    }
}

#[test]
fn every_start_is_in_the_history_with_why_it_has_ended() {
    let mut fixture = Fixture::new();
    let id = fixture.add(task().backoff(Duration::ZERO, Duration::ZERO));
    let peak = |mib: u64| Remark::default().memory_peak_bytes(Some(mib << 20));
    type End = fn(Claim) -> Action;
    let ends: [(End, Remark); 5] = [
        (|held| Action::Release { held: vec![held] }, Remark::default().unstarted(true)),
        (|held| Action::Release { held: vec![held] }, peak(1).reason("a deploy")),
        (|held| Action::Fail { held, error: "no".into(), retry: AfterFailure::Backoff }, peak(2)),
        (
            |held| {
                let then = Box::new(AfterSave::Release { delay_ms: 1_000, children: Vec::new() });
                Action::Save { held, results: Vec::new(), then }
            },
            peak(3),
        ),
        (|held| Action::Complete { held: vec![(held, [].into())] }, peak(4)),
    ];
    for (end, remark) in ends {
        fixture.now_ms += 1_000;
        let claim = fixture.lease().expect("it is ready");
        fixture.now_ms += 7;
        fixture.end_with(end(claim), id, remark);
    }
    let starts = fixture.starts(id);
    let told = starts.iter().map(|it| {
        assert_eq!((&*it.worker, it.duration_ms), ("w", 7));
        (it.started_at.as_ms(), it.attempt, it.outcome, &*it.detail, it.memory_peak_bytes)
    });
    let expected = [
        (3_007, 1, StartOutcome::Returned, "a deploy", Some(1 << 20)),
        (4_014, 1, StartOutcome::Failed, "no", Some(2 << 20)),
        (5_021, 2, StartOutcome::Waited, "sleeps for 1.0 s", Some(3 << 20)),
        (6_028, 2, StartOutcome::Succeeded, "", Some(4 << 20)),
    ];
    assert_eq!(Vec::from_iter(told), expected);
    assert_eq!(restored(&image(&mut fixture.table)).history(id).unwrap().starts, starts);
}

#[test]
fn a_long_history_keeps_its_first_start_and_counts_the_others() {
    let mut fixture = Fixture::new();
    let id = fixture.add(task());
    for _ in 0..150 {
        let held = vec![fixture.lease().expect("it is ready")];
        fixture.remarked(Action::Release { held });
        fixture.now_ms += 1;
    }
    let History { starts, omitted, .. } = fixture.table.history(id).unwrap();
    let times = [0, 1, 99].map(|place| starts[place].started_at.as_ms());
    assert_eq!((starts.len(), omitted, times), (100, 50, [1_000, 1_051, 1_149]));
}

#[test]
fn a_single_attempt_is_spent_only_once_the_task_has_begun() {
    let losses = [Action::Tick {}, Action::Abandon { worker: "w".into() }];
    for loss in losses {
        let mut fixture = Fixture::new();
        let id = fixture.add(task().attempts(1));
        let lost = fixture.lease_tentatively();
        fixture.now_ms += 10_000;
        fixture.apply(loss.clone());
        assert_eq!((fixture.state(id), fixture.starts(id)), (TaskState::Queued, Vec::new()));

        let claim = fixture.lease_tentatively();
        assert_matches!(fixture.begin(lost)[..], [Effect::Refused(_)], "it has begun twice");
        assert_eq!(fixture.begin(claim), [Effect::Done(id, TaskState::Running)]);
        fixture.now_ms += 10_000;
        fixture.apply(loss);
        assert_eq!((fixture.state(id), fixture.starts(id).len()), (TaskState::Dead, 1));
    }
}

#[test]
fn the_timeout_of_a_tentative_lease_runs_from_the_beginning() {
    let mut fixture = Fixture::new();
    fixture.add(task().attempts(1).timeout(Duration::from_secs(2)));
    let claim = fixture.lease_tentatively();
    fixture.now_ms += 9_000;
    assert_eq!(fixture.apply(Action::Tick {}), []);
    fixture.begin(claim);
    let until = fixture.task(claim.task).lease.expect("it is leased").until;
    assert_eq!(until.as_ms(), fixture.now_ms + 2_000);
}

#[test]
fn a_task_that_has_not_started_in_time_is_cancelled() {
    let expiring = || task().delay(Duration::from_secs(1)).expires(Duration::from_secs(2));
    let mut fixture = Fixture::new();
    let id = fixture.add(expiring());
    let follower = fixture.add(task().after(id));
    assert_eq!(fixture.table.next_tick(), Some(Timestamp::from_ms(4_000)));
    fixture.now_ms = 4_000;
    fixture.apply(Action::Tick {});
    assert_eq!([id, follower].map(|id| fixture.state(id)), [TaskState::Cancelled; 2]);
    let error = fixture.task(id).end.expect("it has ended").error;
    assert_eq!(&*error, "it has expired: it had not started after 3.0 s");

    // A worker that asks before the tick does not get the task either.
    let late = fixture.add(expiring());
    fixture.now_ms += 3_000;
    let request = LeaseRequest::new([DEFAULT_QUEUE], "w", Duration::from_secs(10));
    assert_eq!(fixture.apply(request.action()), [Effect::Moved(late, TaskState::Cancelled)]);
}

#[test]
fn a_task_that_has_started_no_longer_expires() {
    let mut fixture = Fixture::new();
    let id = fixture.add(task().expires(Duration::from_secs(2)));
    let claim = fixture.lease().expect("it is ready");
    fixture.fail(claim);
    fixture.now_ms += 60_000;
    fixture.apply(Action::Tick {});
    assert_eq!(fixture.drain(), [id]);
}

#[test]
fn a_delay_keeps_its_length_when_the_clock_is_set_back_and_a_date_stays() {
    let mut fixture = Fixture::new();
    let hour_ms = 3_600_000;
    fixture.now_ms = 10 * hour_ms;
    let date = Timestamp::from_ms(12 * hour_ms);
    let tasks = vec![task().delay(Duration::from_millis(2 * hour_ms)), task().run_at(date)];
    let ids =
        Vec::from_iter(fixture.remarked(Action::Enqueue { tasks }).iter().filter_map(Effect::task));
    fixture.now_ms += hour_ms;
    fixture.apply(Action::ClockCorrected {
        by_ms: 60_000,
        jumped_at: Timestamp::default(),
        jump_ms: 0,
    });
    assert_eq!([0, 1].map(|place| fixture.task(ids[place]).run_at), [date.minus_ms(60_000), date]);
}

#[test]
fn a_long_traceback_keeps_its_exception_in_the_history() {
    let mut fixture = Fixture::new();
    let id = fixture.add(task());
    let held = fixture.lease().expect("it is ready");
    let frames = "  File \"shop.py\", line 7, in pay\n".repeat(100);
    let error = format!("Traceback (most recent call last):\n{frames}KeyError: 'iban'").into();
    fixture.remarked(Action::Fail { held, error, retry: AfterFailure::Backoff });
    assert_eq!(headline(&fixture.starts(id)[0].detail), "KeyError: 'iban'");
}
