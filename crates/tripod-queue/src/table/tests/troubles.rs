//! Which queues and schedules are in trouble, and which only look so.

use std::assert_matches;

use super::*;

impl Fixture {
    fn troubles(&self) -> Vec<Trouble> {
        let mut survey = Survey::new(Timestamp::from_ms(self.now_ms), &self.table);
        while survey.advance(&self.table, 7) {}
        survey.finish()
    }

    fn is_failing(&self) -> bool {
        matches!(self.troubles()[..], [Trouble::Failing { .. }])
    }

    fn add_many(&mut self, tasks: usize) {
        self.apply(Action::Enqueue { tasks: vec![task(); tasks] });
    }

    /// Lets attempts fail, each after `step_ms`; their tasks are due again after `delay_ms`.
    fn fail_many(&mut self, attempts: u32, step_ms: u64, delay_ms: u64) {
        for _ in 0..attempts {
            self.now_ms += step_ms;
            let held = self.lease().unwrap();
            let error = format!("order {} refused", held.task).into();
            self.apply(Action::Fail { held, error, retry: AfterFailure::After { delay_ms } });
        }
    }

    fn complete_many(&mut self, tasks: u32) {
        self.lease_all(tasks).into_iter().for_each(|claim| drop(self.complete(claim)));
    }

    /// Adds and completes so many tasks in each second.
    fn flow(&mut self, seconds: u32, added: usize, completed: u32) {
        for _ in 0..seconds {
            self.now_ms += 1_000;
            self.add_many(added);
            self.complete_many(completed);
        }
    }

    fn keep(&mut self, tasks_max: u32) {
        let history = Retention { tasks_max, age_ms: HOUR_MS };
        self.configure(QueueSettings { history, ..QueueSettings::default() });
    }
}

const HOUR_MS: u64 = 3_600_000;

/// A queue that has worked well until now.
fn healthy() -> Fixture {
    let mut fixture = Fixture { now_ms: HOUR_MS, ..Fixture::new() };
    fixture.flow(3, 100, 100);
    fixture
}

impl Fixture {
    /// The hung task, and the numbers of hung, running and waiting ones.
    fn hung(&self) -> Option<(TaskId, [u32; 3])> {
        self.troubles().into_iter().find_map(|trouble| match trouble {
            Trouble::Hung { task, tasks, running, waiting, .. } => {
                Some((task, [tasks, running, waiting]))
            }
            _ => None,
        })
    }

    fn renew_after(&mut self, seconds: u64, claim: Claim, progress: &str) {
        let held = vec![(claim, Some(progress.as_bytes().into()))];
        self.apply(Action::Heartbeat { held, duration_ms: HOUR_MS });
        self.now_ms += seconds * 1_000;
    }
}

#[test]
fn a_worker_hangs_if_it_shows_no_new_progress_while_others_wait() {
    let mut fixture = healthy();
    fixture.add_many(1);
    let claim = fixture.lease().unwrap();
    fixture.renew_after(90, claim, "");
    assert_eq!(fixture.hung(), None, "nobody waits");
    fixture.add_many(5);
    fixture.renew_after(30, claim, "");
    assert_eq!(fixture.hung(), Some((claim.task, [1, 1, 5])));
    fixture.renew_after(59, claim, "1");
    assert_eq!(fixture.hung(), None);
    fixture.renew_after(1, claim, "1");
    assert_eq!(fixture.hung(), Some((claim.task, [1, 1, 5])));
}

#[test]
fn a_kind_that_takes_long_gets_three_times_that_and_an_unknown_one_ten_minutes() {
    let mut fixture = Fixture { now_ms: HOUR_MS, ..Fixture::new() };
    fixture.add_many(5);
    for patience_s in [600, 1_800] {
        let claim = fixture.lease().unwrap();
        fixture.renew_after(patience_s - 1, claim, "");
        assert_eq!(fixture.hung(), None);
        fixture.renew_after(1, claim, "");
        assert!(fixture.hung().is_some());
        fixture.complete(claim);
    }
}

#[test]
fn a_queue_whose_attempts_all_fail_is_named_with_its_error_until_it_is_paused_or_works() {
    let mut fixture = healthy();
    let succeeded_at = Some(fixture.table.now());
    fixture.add_many(20);
    fixture.fail_many(20, 1, HOUR_MS);
    let queue = DEFAULT_QUEUE.into();
    let error = Some("order … refused".into());
    assert_eq!(fixture.troubles(), [Trouble::Failing { queue, tasks: 20, succeeded_at, error }]);
    fixture.now_ms += HOUR_MS / 2;
    assert!(fixture.is_failing(), "a long backoff hides nothing");
    for paused in [true, false] {
        fixture.apply(Action::Pause { queue: DEFAULT_QUEUE.into(), paused });
        assert_eq!(fixture.is_failing(), !paused);
    }
    fixture.flow(1, 1, 1);
    assert_eq!(fixture.troubles(), []);
}

#[test]
fn few_failures_are_trouble_only_if_they_last_or_outnumber_the_successes() {
    let mut fixture = healthy();
    fixture.add_many(5);
    fixture.fail_many(10, 1, 0);
    assert_eq!(fixture.troubles(), []);
    fixture.fail_many(5, 15_000, 0);
    assert!(fixture.is_failing());

    let mut fixture = Fixture::new();
    fixture.add_many(100);
    fixture.fail_many(2, 1, HOUR_MS);
    assert_eq!(fixture.troubles(), []);
    fixture.fail_many(7, 1, HOUR_MS);
    fixture.complete_many(1);
    assert!(fixture.is_failing());
    fixture.complete_many(90);
    assert_eq!(fixture.troubles(), []);
}

#[test]
fn a_queue_that_keeps_no_successes_fails_only_if_a_task_does_so_again_and_again() {
    let mut fixture = healthy();
    fixture.keep(0);
    fixture.flow(1, 1, 1);
    fixture.add_many(5);
    fixture.fail_many(5, 1, 0);
    assert_eq!(fixture.troubles(), []);
    fixture.fail_many(10, 1, 0);
    assert!(fixture.is_failing());
}

#[test]
fn a_backlog_is_trouble_only_while_it_grows() {
    for kept in [10_000, 100] {
        let mut fixture = healthy();
        fixture.keep(kept);
        fixture.flow(20, 20, 5);
        assert_eq!(fixture.troubles(), [], "it is a burst so far");
        fixture.flow(30, 20, 5);
        let troubles = fixture.troubles();
        assert_matches!(troubles[..], [Trouble::Growing { tasks: 750, .. }], "{troubles:?}");
        fixture.flow(25, 5, 5);
        fixture.flow(15, 5, 10);
        assert_eq!(fixture.troubles(), [], "it shrinks");
    }
    let mut fixture = healthy();
    fixture.add_many(1_000);
    fixture.flow(100, 0, 1);
    assert_eq!(fixture.troubles(), [], "a batch takes its time");
}

#[test]
fn a_backlog_grows_behind_a_limit_but_not_in_a_pause() {
    let mut fixture = healthy();
    fixture.configure(QueueSettings { concurrency: Some(1), ..QueueSettings::default() });
    fixture.flow(60, 3, 3);
    assert_matches!(fixture.troubles()[..], [Trouble::Growing { .. }]);
    fixture.apply(Action::Pause { queue: DEFAULT_QUEUE.into(), paused: true });
    assert_eq!(fixture.troubles(), []);
}

#[test]
fn a_schedule_is_in_trouble_if_its_task_is_refused_or_its_last_one_has_died() {
    let mut fixture = Fixture::new();
    let name = Arc::<str>::from("night");
    let own = task().kind("backup").attempts(1);
    let cron = "0 3 * * *".into();
    let zone = "UTC".into();
    let next = Timestamp::MAX;
    let schedule = Box::new(Schedule { cron, zone, task: own.clone(), next });
    fixture.apply(Action::Schedule { name: Arc::clone(&name), schedule });
    fixture.add(task().attempts(1));
    fixture.fail_many(1, 1, 0);
    assert_eq!(fixture.troubles(), [], "that task is not of the schedule");
    let task = fixture.add(own.clone());
    fixture.fail_many(1, 1, 0);
    fixture.add(own.clone());
    let schedule = Arc::clone(&name);
    let error = Some("order 2 refused".into());
    assert_eq!(fixture.troubles(), [Trouble::ScheduleFails { schedule, task, error }]);
    fixture.drain();
    assert_eq!(fixture.troubles(), []);

    fixture.configure(QueueSettings { tasks_max: 1, ..QueueSettings::default() });
    fixture.add(own);
    let full = || Trouble::QueueFull { queue: DEFAULT_QUEUE.into(), tasks_max: 1 };
    let refusal = Refusal::QueueFull { queue: DEFAULT_QUEUE.into(), tasks_max: 1 };
    let schedule = Arc::clone(&name);
    assert_eq!(fixture.troubles(), [full(), Trouble::ScheduleRefused { schedule, refusal }]);
    fixture.apply(Action::PauseSchedule { name, paused: true });
    assert_eq!(fixture.troubles(), [full()]);
}
