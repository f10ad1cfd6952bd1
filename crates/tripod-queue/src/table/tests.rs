mod family;
mod functions;
mod inspection;
mod interleavings;
mod level_7;
mod level_8;
mod model;
mod needs;
mod notices;
mod random;
mod replay;
mod starts;
mod troubles;
mod turns;

use std::assert_matches;
use std::time::Duration;

use super::*;
use crate::codec::{Decode, DecodeError, Encode};
use crate::command::{AfterFailure, Claim, Rate, Retention};
use crate::policy::{Policy, Recipient, Topic};
use crate::task::NewTask;
use crate::{LeaseRequest, Priority, TaskInfo};

/// A table, the number of the last entry, and the time in milliseconds.
struct Fixture {
    table: Table,
    index: u64,
    now_ms: u64,
}

impl Fixture {
    fn new() -> Self {
        Self { table: Table::default(), index: 0, now_ms: 1_000 }
    }

    fn apply(&mut self, action: Action) -> Vec<Effect> {
        self.index += 1;
        let now = Timestamp::from_ms(self.now_ms);
        self.table.apply(self.index, Command { now, action })
    }

    fn add(&mut self, task: NewTask) -> TaskId {
        match &self.apply(Action::Enqueue { tasks: vec![task] })[..] {
            [Effect::Added(id)] => *id,
            other => panic!("not added: {other:?}"),
        }
    }

    fn lease_all(&mut self, tasks_max: u32) -> Vec<Claim> {
        let queues = self.table.queues().map(|queue| queue.name).collect();
        let lease = Action::Lease { queues, worker: "w".into(), tasks_max, duration_ms: 10_000 };
        let effects = self.apply(lease);
        let claim = |effect| match effect {
            Effect::Leased(task) => Claim { task, token: self.index },
            other => panic!("not leased: {other:?}"),
        };
        effects.into_iter().map(claim).collect()
    }

    fn lease(&mut self) -> Option<Claim> {
        self.lease_all(1).pop()
    }

    fn complete(&mut self, claim: Claim) -> Vec<Effect> {
        self.apply(Action::Complete { held: vec![(claim, [].into())] })
    }

    fn fail(&mut self, claim: Claim) -> Vec<Effect> {
        let error = "it broke".into();
        self.apply(Action::Fail { held: claim, error, retry: AfterFailure::Backoff })
    }

    fn task(&self, id: TaskId) -> TaskInfo {
        self.table.task(id).expect("the task is there")
    }

    fn state(&self, id: TaskId) -> TaskState {
        self.task(id).state
    }

    fn configure(&mut self, settings: QueueSettings) {
        let settings = Box::new(settings);
        self.apply(Action::Configure { queue: DEFAULT_QUEUE.into(), settings });
    }

    fn set_policy(&mut self, policy: Policy) {
        self.apply(Action::SetPolicy { queue: DEFAULT_QUEUE.into(), policy: Box::new(policy) });
    }

    /// Leases and completes all tasks, in order.
    fn drain(&mut self) -> Vec<TaskId> {
        let mut order = Vec::new();
        while let Some(claim) = self.lease() {
            self.complete(claim);
            order.push(claim.task);
        }
        order
    }
}

fn task() -> NewTask {
    NewTask::new(DEFAULT_QUEUE, "payload")
}

/// The snapshot of a table.
fn image(table: &mut Table) -> Vec<Vec<u8>> {
    let mut blocks = vec![table.freeze()];
    while let Some(block) = table.next_block(100) {
        blocks.push(block);
    }
    blocks
}

fn restored(blocks: &[Vec<u8>]) -> Table {
    let mut table = Table::restore(&blocks[0]).expect("the first block is ours");
    blocks[1..].iter().for_each(|block| table.load(block).expect("the block is ours"));
    table
}

#[test]
fn priority_comes_before_time_and_time_before_number() {
    let mut fixture = Fixture::new();
    let low = fixture.add(task().priority(Priority::Low));
    let later = fixture.add(task().delay(Duration::from_millis(5)));
    let first = fixture.add(task());
    let second = fixture.add(task());
    let urgent = fixture.add(task().priority(Priority::Emergency));
    fixture.now_ms += 10;
    assert_eq!(fixture.drain(), [urgent, first, second, later, low]);
}

#[test]
fn a_delayed_task_waits_for_its_time_and_is_in_nobodys_way() {
    let mut fixture = Fixture::new();
    let later = fixture.add(task().priority(Priority::High).run_at(Timestamp::from_ms(2_000)));
    let now = fixture.add(task());
    assert_eq!(fixture.drain(), [now]);
    let queues = [DEFAULT_QUEUE.into()];
    assert_eq!(fixture.table.ready_at(&queues), Ok(Some(Timestamp::from_ms(2_000))));
    fixture.now_ms = 2_000;
    assert_eq!(fixture.drain(), [later]);
}

#[test]
fn who_lost_a_lease_can_neither_complete_nor_fail_nor_renew() {
    let mut fixture = Fixture::new();
    let id = fixture.add(task().backoff(Duration::ZERO, Duration::ZERO));
    let lost = fixture.lease().expect("a task is ready");
    fixture.now_ms += 10_000;
    assert_eq!(fixture.apply(Action::Tick {}), [Effect::Moved(id, TaskState::Queued)]);
    let held = fixture.lease().expect("it is ready again");
    assert!(held.token > lost.token);

    let refused = [Effect::Refused(Refusal::LeaseLost { task: id, token: lost.token })];
    assert_eq!(fixture.complete(lost), refused);
    assert_eq!(fixture.fail(lost), refused);
    let renew = Action::Heartbeat { held: vec![(lost, None)], duration_ms: 1 };
    assert_eq!(fixture.apply(renew), refused);
    assert_eq!(fixture.apply(Action::Release { held: vec![lost] }), refused);
    assert_eq!(fixture.complete(held), [Effect::Done(id, TaskState::Succeeded)]);
    assert_eq!(fixture.complete(lost), refused);
}

#[test]
fn to_complete_twice_counts_once_and_is_answered_the_same() {
    let mut fixture = Fixture::new();
    let id = fixture.add(task());
    let claim = fixture.lease().expect("a task is ready");
    let done = [Effect::Done(id, TaskState::Succeeded)];
    assert_eq!(fixture.complete(claim), done);
    fixture.now_ms += 5;
    let end = fixture.task(id).end;
    assert_eq!(fixture.complete(claim), done);
    assert_eq!(fixture.task(id).end, end);
}

#[test]
fn a_heartbeat_keeps_a_task_for_as_long_as_it_comes() {
    let mut fixture = Fixture::new();
    let id = fixture.add(task());
    let claim = fixture.lease().expect("a task is ready");
    for _ in 0..20 {
        fixture.now_ms += 9_999;
        let held = vec![(claim, Some(b"half"[..].into()))];
        let renewed = fixture.apply(Action::Heartbeat { held, duration_ms: 10_000 });
        assert_eq!(renewed, [Effect::Done(id, TaskState::Running)]);
        assert_eq!(fixture.apply(Action::Tick {}), []);
    }
    assert_eq!(fixture.task(id).attempts, 1);
    assert_eq!(&*fixture.task(id).lease.expect("it is leased").progress, b"half");
}

#[test]
fn a_timeout_ends_an_attempt_however_often_it_is_renewed() {
    let mut fixture = Fixture::new();
    let id = fixture.add(task().timeout(Duration::from_secs(15)));
    let claim = fixture.lease().expect("a task is ready");
    fixture.now_ms += 9_000;
    fixture.apply(Action::Heartbeat { held: vec![(claim, None)], duration_ms: 10_000 });
    fixture.now_ms += 6_000;
    assert_eq!(fixture.apply(Action::Tick {}), [Effect::Moved(id, TaskState::Queued)]);
    let end = fixture.task(id).end.expect("an attempt has ended");
    assert_eq!(&*end.error, "took longer than its timeout of 15s");
}

#[test]
fn a_task_is_dead_after_its_last_attempt_and_lives_again_when_asked() {
    let mut fixture = Fixture::new();
    let id = fixture.add(task().attempts(3));
    let mut waits_ms = Vec::new();
    for attempt in 1..=3 {
        let claim = fixture.lease().expect("it is ready");
        let state = if attempt < 3 { TaskState::Queued } else { TaskState::Dead };
        assert_eq!(fixture.fail(claim), [Effect::Done(id, state)]);
        assert_eq!(fixture.fail(claim), [Effect::Done(id, state)], "said again");
        let wait_ms = fixture.task(id).run_at.as_ms().saturating_sub(fixture.now_ms);
        waits_ms.push(wait_ms);
        fixture.now_ms += wait_ms;
    }
    assert!(waits_ms[0] < 1_000 && waits_ms[1] < 2_000, "{waits_ms:?}");
    assert_eq!(fixture.drain(), []);
    assert_eq!(
        fixture.apply(Action::Retry { tasks: vec![id] }),
        [Effect::Done(id, TaskState::Queued)]
    );
    assert_eq!(fixture.drain(), [id]);
    assert_eq!(fixture.task(id).attempts, 1);
}

#[test]
fn tasks_that_fail_together_do_not_come_back_together() {
    let mut fixture = Fixture::new();
    for _ in 0..1_000 {
        fixture.add(task());
    }
    let claims = fixture.lease_all(1_000);
    claims.iter().for_each(|claim| drop(fixture.fail(*claim)));
    let mut tenths = [0; 10];
    for claim in claims {
        let wait_ms = fixture.task(claim.task).run_at.as_ms() - fixture.now_ms;
        tenths[wait_ms as usize / 100] += 1;
    }
    assert!(tenths.iter().all(|count| (50..200).contains(count)), "{tenths:?}");
}

#[test]
fn what_is_handed_back_has_lost_no_attempt_and_no_place() {
    let mut fixture = Fixture::new();
    let first = fixture.add(task().attempts(1));
    let second = fixture.add(task());
    let claim = fixture.lease().expect("it is ready");
    let released = fixture.apply(Action::Release { held: vec![claim] });
    assert_eq!(released, [Effect::Done(first, TaskState::Queued)]);
    assert_eq!(fixture.drain(), [first, second]);
}

#[test]
fn a_running_task_is_cancelled_when_its_worker_has_stopped() {
    let mut fixture = Fixture::new();
    for how in 0..4 {
        let id = fixture.add(task());
        let claim = fixture.lease().expect("it is ready");
        let cancelled = fixture.apply(Action::Cancel { tasks: vec![id] });
        assert_eq!(cancelled, [Effect::Done(id, TaskState::Stopping)]);
        let renewed =
            fixture.apply(Action::Heartbeat { held: vec![(claim, None)], duration_ms: 1 });
        assert_eq!(renewed, [Effect::Done(id, TaskState::Stopping)]);
        match how {
            0 => drop(fixture.fail(claim)),
            1 => drop(fixture.apply(Action::Release { held: vec![claim] })),
            2 => {
                fixture.now_ms += 10_000;
                fixture.apply(Action::Tick {});
            }
            _ => {
                // The task was finished before the cancellation arrived, so it has succeeded.
                fixture.complete(claim);
                assert_eq!(fixture.state(id), TaskState::Succeeded);
                continue;
            }
        }
        assert_eq!(fixture.state(id), TaskState::Cancelled, "{how}");
    }
}

#[test]
fn tasks_come_after_those_they_need() {
    let mut fixture = Fixture::new();
    let tasks =
        vec![task(), task(), task().after_earlier(0).after_earlier(1), task().after_earlier(2)];
    let added = fixture.apply(Action::Enqueue { tasks });
    let ids: Vec<_> = added.iter().filter_map(Effect::task).collect();
    assert_eq!(fixture.state(ids[2]), TaskState::Blocked);
    let claims = fixture.lease_all(10);
    assert_eq!(claims.len(), 2);
    assert_eq!(fixture.complete(claims[0]), [Effect::Done(ids[0], TaskState::Succeeded)]);
    let second = fixture.complete(claims[1]);
    assert_eq!(second[1..], [Effect::Moved(ids[2], TaskState::Queued)]);
    assert_eq!(fixture.drain(), ids[2..]);
}

#[test]
fn what_needs_a_cancelled_task_is_cancelled_and_what_needs_a_dead_one_waits() {
    let mut fixture = Fixture::new();
    let needed = fixture.add(task().attempts(1));
    let child = fixture.add(task().after(needed));
    let grandchild = fixture.add(task().after(child));
    let claim = fixture.lease().expect("it is ready");
    fixture.fail(claim);
    assert_eq!(fixture.state(child), TaskState::Blocked);
    let cancelled = fixture.apply(Action::Cancel { tasks: vec![needed] });
    assert_eq!(cancelled[0], Effect::Done(needed, TaskState::Cancelled));
    assert_eq!([child, grandchild].map(|id| fixture.state(id)), [TaskState::Cancelled; 2]);
    let refused = fixture.apply(Action::Enqueue { tasks: vec![task().after(child)] });
    assert_eq!(refused, [Effect::Refused(Refusal::NeedsCancelled { task: child })]);

    // All can run again, in the order of their dependencies.
    fixture.apply(Action::Retry { tasks: vec![needed, child, grandchild] });
    assert_eq!(fixture.drain(), [needed, child, grandchild]);
}

#[test]
fn a_unique_task_is_there_once() {
    let mut fixture = Fixture::new();
    let window = Duration::from_secs(60);
    let once = || task().unique("invoice 7", window);
    let id = fixture.add(once());
    let again = |fixture: &mut Fixture| fixture.apply(Action::Enqueue { tasks: vec![once()] });
    assert_eq!(again(&mut fixture), [Effect::Existing(id)]);
    fixture.drain();
    assert_eq!(again(&mut fixture), [Effect::Existing(id)], "the window is not over");
    fixture.now_ms += 60_000;
    let second = again(&mut fixture);
    assert_matches!(second[..], [Effect::Added(new)] if new != id);
}

#[test]
fn a_unique_key_outlives_the_history() {
    let mut fixture = Fixture::new();
    let history = Retention { tasks_max: 0, age_ms: 1_000 };
    fixture.configure(QueueSettings { history, ..QueueSettings::default() });
    let id = fixture.add(task().unique("a", Duration::from_secs(60)));
    fixture.drain();
    assert!(fixture.task(id).payload.is_empty(), "only its number is kept");
    let tasks = vec![task().unique("a", Duration::ZERO)];
    assert_eq!(fixture.apply(Action::Enqueue { tasks }), [Effect::Existing(id)]);
    fixture.now_ms += 60_000;
    assert_eq!(fixture.apply(Action::Tick {}), [Effect::Forgotten(id)]);
    assert!(fixture.table.is_empty());
}

#[test]
fn a_key_at_its_limit_is_in_nobodys_way() {
    let mut fixture = Fixture::new();
    fixture.configure(QueueSettings { key_concurrency: Some(1), ..QueueSettings::default() });
    let of_a: Vec<_> = (0..100).map(|_| fixture.add(task().key("a"))).collect();
    let of_b = fixture.add(task().key("b").priority(Priority::Low));
    let claims = fixture.lease_all(10);
    assert_eq!(claims.iter().map(|claim| claim.task).collect::<Vec<_>>(), [of_a[0], of_b]);
    fixture.complete(claims[0]);
    assert_eq!(fixture.drain(), of_a[1..]);
}

#[test]
fn a_rate_of_a_key_lets_others_pass_and_opens_by_itself() {
    let mut fixture = Fixture::new();
    let key_rate = Some(Rate::new(2, Duration::from_secs(1)));
    fixture.configure(QueueSettings { key_rate, ..QueueSettings::default() });
    let of_a: Vec<_> = (0..4).map(|_| fixture.add(task().key("a"))).collect();
    let plain = fixture.add(task());
    assert_eq!(fixture.drain(), [of_a[0], of_a[1], plain]);
    let queues = [DEFAULT_QUEUE.into()];
    assert_eq!(fixture.table.ready_at(&queues), Ok(Some(Timestamp::from_ms(1_500))));
    fixture.now_ms = 1_500;
    assert_eq!(fixture.drain(), [of_a[2]]);
    fixture.now_ms = 10_000;
    assert_eq!(fixture.drain(), [of_a[3]]);
    assert_eq!(fixture.table.ready_at(&queues), Ok(None));
}

#[test]
fn a_queue_keeps_to_its_concurrency_and_its_rate() {
    let mut fixture = Fixture::new();
    let rate = Some(Rate::new(3, Duration::from_secs(1)));
    fixture.configure(QueueSettings { concurrency: Some(2), rate, ..QueueSettings::default() });
    for _ in 0..10 {
        fixture.add(task());
    }
    let claims = fixture.lease_all(10);
    assert_eq!(claims.len(), 2);
    claims.into_iter().for_each(|claim| drop(fixture.complete(claim)));
    assert_eq!(fixture.drain().len(), 1, "three a second");
}

#[test]
fn a_paused_queue_takes_tasks_and_a_closed_one_gives_them() {
    let mut fixture = Fixture::new();
    let queue: Arc<str> = DEFAULT_QUEUE.into();
    fixture.apply(Action::Pause { queue: Arc::clone(&queue), paused: true });
    let id = fixture.add(task());
    assert_eq!(fixture.drain(), []);
    fixture.apply(Action::Pause { queue: Arc::clone(&queue), paused: false });
    fixture.apply(Action::Close { queue: Arc::clone(&queue), closed: true });
    let refused = fixture.apply(Action::Enqueue { tasks: vec![task()] });
    assert_eq!(refused, [Effect::Refused(Refusal::QueueClosed { queue })]);
    assert_eq!(fixture.drain(), [id]);
}

#[test]
fn one_bad_task_keeps_all_out_that_come_with_it() {
    let mut fixture = Fixture::new();
    let unknown = TaskId::new(77);
    let bad = [
        (NewTask::new("imges", ""), Refusal::UnknownQueue { queue: "imges".into() }),
        (task().after(unknown), Refusal::UnknownTask { task: unknown }),
        (task().after_earlier(1), Refusal::NeedsLater { place: 1 }),
    ];
    for (bad, refusal) in bad {
        let effects = fixture.apply(Action::Enqueue { tasks: vec![task(), bad] });
        assert_eq!(effects, [Effect::Refused(refusal)]);
    }
    fixture.configure(QueueSettings { tasks_max: 1, ..QueueSettings::default() });
    let effects = fixture.apply(Action::Enqueue { tasks: vec![task(), task()] });
    assert_matches!(effects[..], [Effect::Refused(Refusal::QueueFull { .. })]);
    assert!(fixture.table.is_empty());
}

#[test]
fn no_more_is_kept_than_the_queue_says() {
    let mut fixture = Fixture::new();
    let history = Retention { tasks_max: 3, age_ms: 1_000 };
    fixture.configure(QueueSettings { history, dead: history, ..QueueSettings::default() });
    for _ in 0..10 {
        fixture.add(task());
        fixture.add(task().attempts(1).priority(Priority::Low));
    }
    for claim in fixture.lease_all(10) {
        fixture.complete(claim);
    }
    for claim in fixture.lease_all(10) {
        fixture.fail(claim);
    }
    assert_eq!(fixture.table.len(), 6);
    assert_eq!(fixture.apply(Action::Tick {}), []);
    fixture.now_ms += 1_000;
    assert_eq!(fixture.table.next_tick(), Some(Timestamp::from_ms(2_000)));
    assert_eq!(fixture.apply(Action::Tick {}).len(), 6);
    assert!(fixture.table.is_empty());
    assert_eq!(fixture.table.next_tick(), None);
}

#[test]
fn a_schedule_adds_its_task_once_for_each_time() {
    let mut fixture = Fixture::new();
    let next = Timestamp::from_ms(5_000);
    let schedule = Schedule { cron: "@hourly".into(), zone: "UTC".into(), task: task(), next };
    let name: Arc<str> = "hourly".into();
    let schedule = Box::new(schedule);
    fixture.apply(Action::Schedule { name: Arc::clone(&name), schedule });
    assert_eq!(fixture.table.fires(Timestamp::from_ms(4_999)), []);
    let fires = fixture.table.fires(next);
    assert_matches!(fixture.apply(fires[0].clone())[..], [Effect::Added(_)]);
    let again = fixture.apply(fires[0].clone());
    assert_eq!(again, [Effect::Refused(Refusal::UnknownSchedule { name })]);
    assert_eq!(fixture.table.next_fire(), Some(Timestamp::from_ms(3_600_000)));
}

#[test]
fn why_a_task_does_not_run_is_said() {
    let mut fixture = Fixture::new();
    let settings = QueueSettings { key_concurrency: Some(1), ..QueueSettings::default() };
    fixture.configure(settings);
    let why = |fixture: &Fixture, id| {
        let now = Timestamp::from_ms(fixture.now_ms);
        let reasons = fixture.table.why(id, now).expect("the task is there");
        reasons.iter().map(Reason::to_string).collect::<Vec<_>>()
    };
    let running = fixture.add(task().key("a"));
    fixture.lease();
    assert_eq!(why(&fixture, running), [""; 0]);
    let same_key = fixture.add(task().key("a"));
    assert_eq!(
        why(&fixture, same_key),
        [r#"queue "default" with the key "a" is at its limit of 1 running task"#]
    );
    let later = fixture.add(task().delay(Duration::from_millis(1_500)));
    assert_eq!(why(&fixture, later), ["starts in 1.5 s"]);
    let child = fixture.add(task().after(running));
    assert_eq!(why(&fixture, child), ["depends on task 1, which is running"]);
    let next = fixture.add(task());
    let last = fixture.add(task().priority(Priority::Low));
    assert_eq!(why(&fixture, next), ["is next and waits for a worker"]);
    assert_eq!(why(&fixture, last), ["waits for a worker, with 1 task ahead of it"]);
}

#[test]
fn a_clock_that_is_set_forward_ends_no_lease() {
    let mut fixture = Fixture::new();
    let id = fixture.add(task().timeout(Duration::from_secs(60)));
    let claim = fixture.lease().expect("it is ready");
    fixture.now_ms += 3_600_000;
    fixture.apply(Action::ClockSet { forward_ms: 3_600_000 });
    assert_eq!(fixture.apply(Action::Tick {}), []);
    assert_eq!(fixture.complete(claim), [Effect::Done(id, TaskState::Succeeded)]);
}

#[test]
fn a_snapshot_is_of_one_moment_whatever_happens_meanwhile() {
    let mut fixture = Fixture::new();
    let ids: Vec<_> = (0..500).map(|_| fixture.add(task().label("a", "b"))).collect();
    let whole = image(&mut fixture.table).concat();
    let mut blocks = vec![fixture.table.freeze()];
    while let Some(block) = fixture.table.next_block(100) {
        blocks.push(block);
        fixture.add(task());
        if let Some(claim) = fixture.lease() {
            fixture.complete(claim);
        }
        let last = ids[ids.len() - blocks.len().min(ids.len())];
        fixture.apply(Action::Cancel { tasks: vec![last] });
        fixture.apply(Action::Prune { tasks: vec![last] });
    }
    assert!(blocks.len() > 100);
    assert_eq!(blocks.concat(), whole);
    assert_eq!(image(&mut restored(&blocks)).concat(), whole);
}

#[test]
fn a_chain_of_any_length_is_cancelled_with_its_first() {
    let mut fixture = Fixture::new();
    let chain = (0..20_000).map(|place| match place {
        0 => task(),
        _ => task().after_earlier(place - 1),
    });
    fixture.apply(Action::Enqueue { tasks: chain.collect() });
    let first = TaskId::new(1);
    assert_eq!(fixture.apply(Action::Cancel { tasks: vec![first] }).len(), 30_000);
    assert_eq!(fixture.table.len(), 10_000, "as many as the history keeps");
}

#[test]
fn nobody_had_a_task_that_was_never_leased() {
    let mut fixture = Fixture::new();
    let task = fixture.add(task());
    fixture.apply(Action::Cancel { tasks: vec![task] });
    let refused = [Effect::Refused(Refusal::LeaseLost { task, token: 0 })];
    assert_eq!(fixture.fail(Claim { task, token: 0 }), refused);
}

#[test]
fn a_lease_has_its_owner_until_it_ends_and_so_has_a_restored_one() {
    let mut fixture = Fixture::new();
    let id = fixture.add(task());
    let request = LeaseRequest::new([DEFAULT_QUEUE], "one", Duration::from_secs(10)).owner(7);
    fixture.apply(request.action());
    let claim = Claim { task: id, token: fixture.index };
    let holder = |table: &Table, claim| {
        table.lease_of(claim).map(|lease| (lease.worker.to_string(), lease.owner))
    };
    let expected = Some(("one".to_owned(), Some(7)));
    assert_eq!(holder(&fixture.table, claim), expected);
    let restored = restored(&image(&mut fixture.table));
    assert_eq!(holder(&restored, claim), expected);
    assert_eq!(holder(&restored, Claim { token: claim.token + 1, ..claim }), None);

    fixture.now_ms += 10_000;
    fixture.apply(Action::Tick {});
    assert_eq!((holder(&fixture.table, claim), fixture.table.has_ended(claim)), (None, true));
    let error = fixture.task(id).end.expect("its attempt has ended").error;
    assert_eq!(&*error, "worker \"one\" was not heard of until its lease ended");
}

#[test]
fn a_key_without_a_task_that_may_start_wakes_nobody() {
    let mut fixture = Fixture::new();
    let key_rate = Some(Rate::new(1, Duration::from_secs(1)));
    let settings = QueueSettings { key_rate, key_concurrency: Some(1), ..QueueSettings::default() };
    fixture.configure(settings);
    let queues = [DEFAULT_QUEUE.into()];
    fixture.add(task().key("a"));
    let claim = fixture.lease().expect("it is ready");
    assert_eq!(fixture.table.ready_at(&queues), Ok(None), "nothing waits");
    fixture.add(task().key("a").delay(Duration::from_secs(5)));
    assert_eq!(fixture.table.ready_at(&queues), Ok(None), "the key has no room");
    fixture.complete(claim);
    assert_eq!(fixture.table.ready_at(&queues), Ok(Some(Timestamp::from_ms(6_000))));
}

#[test]
fn a_full_queue_keeps_out_only_what_is_new_to_it() {
    let mut fixture = Fixture::new();
    let settings = Box::new(QueueSettings { tasks_max: 1, ..QueueSettings::default() });
    fixture.apply(Action::Configure { queue: "small".into(), settings });
    let once = || NewTask::new("small", "").unique("a", Duration::ZERO);
    let tasks = vec![once(), task(), once(), task()];
    let added = fixture.apply(Action::Enqueue { tasks: tasks.clone() });
    assert_eq!(added[2], Effect::Existing(TaskId::new(1)));
    // Repeated, for example after a lost response.
    assert_eq!(fixture.apply(Action::Enqueue { tasks })[0], Effect::Existing(TaskId::new(1)));
    let tasks = vec![task(), NewTask::new("small", "")];
    let refusal = Refusal::QueueFull { queue: "small".into(), tasks_max: 1 };
    assert_eq!(fixture.apply(Action::Enqueue { tasks }), [Effect::Refused(refusal)]);
}

#[test]
fn nothing_comes_after_a_cancelled_task_that_was_there_already() {
    let mut fixture = Fixture::new();
    let once = || task().unique("a", Duration::from_secs(60));
    let id = fixture.add(once());
    fixture.apply(Action::Cancel { tasks: vec![id] });
    let refused = fixture.apply(Action::Enqueue { tasks: vec![once(), task().after_earlier(0)] });
    assert_eq!(refused, [Effect::Refused(Refusal::NeedsCancelled { task: id })]);
}

#[test]
fn a_task_is_not_tried_again_beside_another_with_its_unique_key() {
    let mut fixture = Fixture::new();
    let once = || task().unique("a", Duration::ZERO);
    let first = fixture.add(once());
    fixture.apply(Action::Cancel { tasks: vec![first] });
    let second = fixture.add(once());
    let retried = fixture.apply(Action::Retry { tasks: vec![first] });
    assert_eq!(retried, [Effect::Refused(Refusal::KeyTaken { task: second })]);
    assert_eq!(fixture.drain(), [second]);
    fixture.apply(Action::Retry { tasks: vec![first] });
    for mut table in [restored(&image(&mut fixture.table)), fixture.table] {
        let action = Action::Enqueue { tasks: vec![once()] };
        let now = table.now();
        assert_eq!(table.apply(100, Command { now, action }), [Effect::Existing(first)]);
    }
}

#[test]
fn a_dead_task_of_which_only_the_key_is_kept_is_never_run_again() {
    let mut fixture = Fixture::new();
    let dead = Retention { tasks_max: 0, age_ms: 1_000 };
    fixture.configure(QueueSettings { dead, ..QueueSettings::default() });
    let id = fixture.add(task().attempts(1).unique("a", Duration::from_secs(60)));
    let waiting = fixture.add(task().after(id));
    let claim = fixture.lease().expect("it is ready");
    fixture.fail(claim);
    fixture.apply(Action::Cancel { tasks: vec![waiting] });
    let lost = Refusal::NeedsLost { task: waiting, needed: id };
    assert_eq!(fixture.apply(Action::Retry { tasks: vec![waiting] }), [Effect::Refused(lost)]);
    let refused = [Effect::Refused(Refusal::UnknownTask { task: id })];
    assert_eq!(fixture.apply(Action::Cancel { tasks: vec![id] }), refused);
    assert_eq!(fixture.apply(Action::Retry { tasks: vec![id] }), refused);
    assert_eq!(fixture.apply(Action::Enqueue { tasks: vec![task().after(id)] }), refused);
}

#[test]
fn no_more_workers_are_asked_than_a_rate_lets_start() {
    let mut fixture = Fixture::new();
    let rate = Some(Rate::new(3, Duration::from_secs(1)));
    fixture.configure(QueueSettings { rate, ..QueueSettings::default() });
    for _ in 0..10 {
        fixture.add(task());
    }
    let ready = |fixture: &Fixture| {
        let wanted = LeaseFilter { queues: vec![DEFAULT_QUEUE.into()], kinds: None };
        fixture.table.count_ready(&wanted, Timestamp::from_ms(fixture.now_ms), 10)
    };
    assert_eq!(ready(&fixture), 3);
    assert_eq!(fixture.lease_all(10).len(), 3);
    fixture.now_ms += 334;
    assert_eq!(ready(&fixture), 1);
}

#[test]
fn a_task_that_cannot_be_is_not_loaded() {
    let mut fixture = Fixture::new();
    fixture.add(task());
    fixture.lease();
    let blocks = image(&mut fixture.table);
    let mut decoded = &blocks[1][1..];
    let leased = record::Task::decode(&mut decoded).unwrap();
    let load = |task: &record::Task| {
        let mut block = vec![1];
        task.encode(&mut block);
        Table::restore(&blocks[0]).unwrap().load(&block)
    };
    assert_eq!(load(&leased), Ok(()));
    let never_started = record::Task { attempts: 0, ..leased.clone() };
    let blocked = record::Task { state: TaskState::Blocked, lease: None, ..leased.clone() };
    let ended = record::Task { state: TaskState::Dead, lease: None, ..leased };
    for task in [never_started, blocked, ended] {
        assert_eq!(load(&task), Err(DecodeError::Invalid("task")), "{task:?}");
    }
}

#[test]
fn a_paused_schedule_skips_its_times_even_after_a_snapshot() {
    let mut fixture = Fixture::new();
    let name = || Arc::from("s");
    let at = Timestamp::from_ms;
    let schedule =
        Schedule { cron: "@daily".into(), zone: "UTC".into(), task: task(), next: at(1) };
    fixture.apply(Action::Schedule { name: name(), schedule: Box::new(schedule) });
    fixture.apply(Action::PauseSchedule { name: name(), paused: true });
    fixture.table = restored(&image(&mut fixture.table));
    fixture.apply(Action::Fire { name: name(), at: at(1), next: at(2) });
    fixture.apply(Action::PauseSchedule { name: name(), paused: false });
    assert_eq!((fixture.table.len(), fixture.table.next_fire()), (0, Some(at(2))));
    fixture.apply(Action::Fire { name: name(), at: at(2), next: at(3) });
    assert_eq!(fixture.table.len(), 1);
}
