//! The options and schedules that workers declare.

use std::assert_matches;

use super::*;
use crate::command::Schedule;
use crate::function::Function;

const MINUTE: Duration = Duration::from_secs(60);

fn payout() -> NewTask {
    task().kind("payout")
}

/// A function whose schedule fires at this hour, in a file that was written at this time.
fn nightly(hour: u8, written_ms: u64) -> Function {
    let function = Function::new(payout()).code(hour.to_string(), Timestamp::from_ms(written_ms));
    function.schedule("nightly", &format!("0 {hour} * * *"), "UTC", payout())
}

impl Fixture {
    fn declare(&mut self, function: Function) -> Vec<Effect> {
        let declaration =
            function.declaration(Timestamp::from_ms(self.now_ms)).expect("it is valid");
        self.apply(Action::Declare { declarations: vec![declaration] })
    }

    fn crons(&self) -> Vec<Arc<str>> {
        self.table.schedules().map(|schedule| schedule.cron).collect()
    }

    fn options(&self, id: TaskId) -> (u32, Option<Duration>) {
        let task = self.task(id);
        (task.attempts_max, task.timeout)
    }
}

#[test]
fn the_options_of_a_function_apply_however_its_task_is_added() {
    let mut fixture = Fixture::new();
    let earlier = fixture.add(payout());
    fixture.declare(Function::new(payout().attempts(1).timeout(MINUTE)));
    let later = fixture.add(payout());
    let at = Timestamp::from_ms(fixture.now_ms);
    let schedule = Schedule { cron: "@daily".into(), zone: "UTC".into(), task: payout(), next: at };
    fixture.apply(Action::Schedule { name: "s".into(), schedule: Box::new(schedule) });
    let fired = fixture.apply(Action::Fire { name: "s".into(), at, next: Timestamp::MAX });
    let fired = fired.iter().find_map(Effect::task).expect("it has added a task");
    for id in [earlier, later, fired] {
        assert_eq!(fixture.options(id), (1, Some(MINUTE)), "{id}");
    }
    let other = fixture.add(task().kind("mail"));
    assert_eq!(fixture.options(other), (10, None));
}

#[test]
fn an_option_of_the_caller_wins_even_if_it_is_the_default() {
    let mut fixture = Fixture::new();
    fixture.declare(Function::new(payout().attempts(1).timeout(MINUTE)));
    let id = fixture.add(payout().attempts(10).without_timeout());
    assert_eq!(fixture.options(id), (10, None));
    let id = fixture.add(payout().attempts(3));
    assert_eq!(fixture.options(id), (3, Some(MINUTE)));
}

#[test]
fn an_old_worker_does_not_undo_the_schedule_of_a_new_one() {
    let mut fixture = Fixture::new();
    fixture.declare(nightly(1, 100));
    for _ in 0..20 {
        fixture.declare(nightly(2, 200));
        fixture.now_ms += 15_000;
        fixture.declare(nightly(1, 100));
        // Older code that the server has never seen.
        fixture.declare(nightly(0, 50));
        assert_eq!(fixture.crons(), ["0 2 * * *".into()]);
    }
}

#[test]
fn after_a_rollback_the_old_schedule_returns() {
    let mut fixture = Fixture::new();
    fixture.declare(nightly(1, 100));
    fixture.declare(nightly(2, 200));
    fixture.declare(nightly(1, 100));
    fixture.now_ms += 60_000;
    fixture.declare(nightly(1, 100));
    assert_eq!(fixture.crons(), ["0 1 * * *".into()]);
}

#[test]
fn a_schedule_goes_with_its_line_of_code_and_never_replaces_that_of_an_operator() {
    let mut fixture = Fixture::new();
    fixture.declare(nightly(1, 100));
    fixture.declare(Function::new(payout()).code("none", Timestamp::from_ms(200)));
    assert_eq!(fixture.crons(), []);

    let own =
        Schedule { cron: "@daily".into(), zone: "UTC".into(), task: task(), next: Timestamp::MAX };
    fixture.apply(Action::Schedule { name: "nightly".into(), schedule: Box::new(own) });
    assert_matches!(
        fixture.declare(nightly(3, 300))[..],
        [Effect::Refused(Refusal::Function { .. })]
    );
    assert_eq!(fixture.crons(), ["@daily".into()]);
}

#[test]
fn a_deploy_does_not_skip_a_time_that_has_just_come() {
    let mut fixture = Fixture::new();
    fixture.declare(nightly(1, 100));
    fixture.now_ms = 3_600_001;
    fixture.declare(nightly(1, 100).code("changed", Timestamp::from_ms(200)));
    let next = Vec::from_iter(fixture.table.schedules().map(|schedule| schedule.next.as_ms()));
    assert_eq!(next, [3_600_000]);
}
