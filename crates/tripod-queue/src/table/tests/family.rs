//! Steps, children, sleep and kinds.

use proptest::prelude::*;

use super::random::{History, config, family_steps};
use super::*;
use crate::TaskState::{Blocked, Cancelled, Dead, Queued, Running, Stopping, Succeeded};
use crate::step::{AfterSave, Step};

const RENEW: AfterSave = AfterSave::Renew { duration_ms: 1, progress: None };

fn wait_for(name: &str, children: Vec<NewTask>) -> AfterSave {
    AfterSave::Release { delay_ms: 0, children: vec![(name.into(), children)] }
}

fn sleep(delay_ms: u64) -> AfterSave {
    AfterSave::Release { delay_ms, children: Vec::new() }
}

impl Fixture {
    /// The answer for the first task of an action, with a refusal as text.
    fn answer(&mut self, action: Action) -> Result<TaskState, String> {
        match self.apply(action).remove(0) {
            Effect::Done(_, state) => Ok(state),
            Effect::Refused(refusal) => Err(refusal.to_string()),
            other => panic!("no answer: {other:?}"),
        }
    }

    fn save(
        &mut self,
        held: Claim,
        steps: &[(&str, &str)],
        then: AfterSave,
    ) -> Result<TaskState, String> {
        let results = steps.iter().map(|&(name, text)| (name.into(), text.as_bytes().into()));
        self.answer(Action::Save { held, results: results.collect(), then: Box::new(then) })
    }

    /// Leases the next task, and lets it wait for children that have one attempt each.
    fn fan_out<const N: usize>(&mut self) -> [TaskId; N] {
        let held = self.lease().unwrap();
        let first = self.table.last_id + 1;
        assert_eq!(
            self.save(held, &[], wait_for("pages", vec![task().attempts(1); N])),
            Ok(Blocked)
        );
        std::array::from_fn(|place| TaskId::new(first + place as u64))
    }

    fn end_next(&mut self, end: fn(&mut Self, Claim) -> Vec<Effect>) {
        let held = self.lease().unwrap();
        end(self, held);
    }

    fn step_names(&self, id: TaskId) -> Vec<&str> {
        self.table.steps(id).unwrap().iter().map(|step| &*step.name).collect()
    }

    fn keep_nothing(&mut self) {
        let history = Retention { tasks_max: 0, age_ms: 0 };
        self.configure(QueueSettings { history, ..QueueSettings::default() });
    }
}

#[test]
fn a_step_is_saved_once_and_only_by_the_worker_with_the_lease() {
    let mut fixture = Fixture::new();
    let id = fixture.add(task().backoff(Duration::ZERO, Duration::ZERO));
    let lost = fixture.lease().unwrap();
    for _ in 0..2 {
        assert_eq!(fixture.save(lost, &[("fetch", "1")], RENEW), Ok(Running));
    }
    for (steps, then) in [
        (&[("new", ""), ("fetch", "2")][..], RENEW),
        (&[("new", ""), ("new", "")], RENEW),
        (&[], wait_for("fetch", vec![task()])),
    ] {
        assert!(fixture.save(lost, steps, then).unwrap_err().contains("another step"));
    }
    fixture.fail(lost);
    fixture.lease().unwrap();
    for then in [RENEW, sleep(1), wait_for("pages", vec![task()])] {
        assert!(fixture.save(lost, &[("late", "")], then).unwrap_err().contains("not valid"));
    }
    assert_eq!(
        (fixture.step_names(id), fixture.table.len()),
        (vec!["fetch"], 1),
        "a lost lease has saved"
    );
}

#[test]
fn attempts_count_from_the_last_new_step() {
    let mut fixture = Fixture::new();
    fixture.add(task().attempts(2));
    let fail = AfterSave::Fail { error: "no".into(), retry: AfterFailure::After { delay_ms: 0 } };
    for (name, state) in [("a", Queued), ("b", Queued), ("c", Queued), ("c", Dead)] {
        let held = fixture.lease().unwrap();
        for _repeated in 0..2 {
            assert_eq!(fixture.save(held, &[(name, "")], fail.clone()), Ok(state));
        }
    }
}

#[test]
fn a_sleep_uses_no_attempt_and_keeps_its_length_when_the_clock_is_set_back() {
    let mut fixture = Fixture::new();
    let id = fixture.add(task().attempts(1));
    fixture.now_ms += 1_000_000;
    let held = fixture.lease().unwrap();
    assert_eq!(fixture.save(held, &[], sleep(500)), Ok(Queued));
    let parent = fixture.add(task());
    let [child] = fixture.fan_out();
    fixture.apply(Action::ClockSetBack { by_ms: 1_000_000 });
    fixture.now_ms = 1_499;
    assert_eq!(fixture.drain(), [child, parent]);
    fixture.now_ms = 1_500;
    assert_eq!((fixture.drain(), fixture.task(id).attempts), (vec![id], 1));
}

#[test]
fn a_parent_wakes_however_its_children_end_and_a_retry_repeats_no_success() {
    let mut fixture = Fixture::new();
    fixture.keep_nothing();
    let parent = fixture.add(task().attempts(1));
    let [good, bad, unwanted] = fixture.fan_out();
    fixture.end_next(Fixture::complete);
    fixture.end_next(Fixture::fail);
    let why = fixture.table.why(parent, fixture.table.now).unwrap();
    assert_eq!(why[0].to_string(), "waits for 1 of its 3 children");
    fixture.apply(Action::Cancel { tasks: vec![unwanted] });
    let held = fixture.lease().expect("the parent has not woken");
    assert!(fixture.answer(Action::Retry { tasks: vec![bad] }).unwrap_err().contains("is running"));
    fixture.fail(held);
    for child in [good, bad, unwanted] {
        let refusal = fixture.answer(Action::Prune { tasks: vec![child] }).unwrap_err();
        assert!(refusal.contains("kept for its parent"), "{refusal}");
    }
    let effects = fixture.apply(Action::Retry { tasks: vec![parent, bad] });
    assert_eq!(effects[..2], [Effect::Done(parent, Blocked), Effect::Done(bad, Queued)]);
    assert_eq!(fixture.drain(), [bad, unwanted, parent]);
    assert!(fixture.table.is_empty());
}

#[test]
fn a_retry_repeats_no_child_that_was_made_up_for_and_shortens_no_sleep() {
    let mut fixture = Fixture::new();
    let parent = fixture.add(task());
    let [card] = fixture.fan_out();
    fixture.end_next(Fixture::fail);
    let held = fixture.lease().unwrap();
    fixture.save(held, &[("invoice", "")], sleep(500)).unwrap();
    fixture.apply(Action::Cancel { tasks: vec![parent] });
    assert_eq!(fixture.answer(Action::Retry { tasks: vec![parent] }), Ok(Queued));
    fixture.now_ms += 499;
    assert_eq!(fixture.drain(), []);
    fixture.now_ms += 1;
    assert_eq!((fixture.drain(), fixture.state(card)), (vec![parent], Dead));
}

#[test]
fn a_release_counts_in_whole_even_if_the_task_was_just_cancelled() {
    let mut fixture = Fixture::new();
    let parent = fixture.add(task());
    let held = fixture.lease().unwrap();
    fixture.apply(Action::Cancel { tasks: vec![parent] });
    let wait = AfterSave::Release { delay_ms: 500, children: vec![("pages".into(), vec![task()])] };
    assert_eq!(fixture.save(held, &[("waited", "")], wait), Ok(Cancelled));
    assert_eq!(fixture.drain(), []);
    fixture.apply(Action::Retry { tasks: vec![parent] });
    assert_eq!(fixture.drain(), [TaskId::new(2)]);
    fixture.now_ms += 500;
    assert_eq!(fixture.drain(), [parent]);
}

#[test]
fn cancelling_reaches_all_descendants_and_a_retry_needs_them() {
    let mut fixture = Fixture::new();
    let parent = fixture.add(task());
    let [child] = fixture.fan_out();
    let [running, waiting] = fixture.fan_out();
    let held = fixture.lease().unwrap();
    fixture.apply(Action::Cancel { tasks: vec![parent] });
    assert_eq!(
        [child, running, waiting].map(|id| fixture.state(id)),
        [Cancelled, Stopping, Cancelled]
    );
    let retry = || Action::Retry { tasks: vec![parent] };
    assert!(fixture.answer(retry()).unwrap_err().contains("is still stopping"));
    assert_eq!(fixture.save(held, &[], wait_for("more", vec![task()])), Ok(Cancelled));
    assert_eq!((fixture.table.len(), fixture.state(TaskId::new(5))), (5, Cancelled));
    fixture.apply(Action::Prune { tasks: vec![waiting] });
    assert!(fixture.answer(retry()).unwrap_err().contains("no longer kept"));
}

#[test]
fn a_family_ends_before_the_next_begins_whatever_the_limits_of_its_queue() {
    let mut fixture = Fixture::new();
    let concurrency = Some(1);
    let key_concurrency = Some(1);
    fixture.configure(QueueSettings {
        concurrency,
        key_concurrency,
        tasks_max: 2,
        ..QueueSettings::default()
    });
    let [parent, next] = [(); 2].map(|()| fixture.add(task().key("acme").label("team", "a")));
    fixture.apply(Action::Close { queue: DEFAULT_QUEUE.into(), closed: true });
    fixture.now_ms += 100;
    let [first, second] = fixture.fan_out();
    assert_eq!(fixture.drain(), [first, second, parent, next]);
    let child = fixture.task(first);
    let parent = fixture.task(parent);
    assert_eq!(
        (child.parent, child.key, child.labels),
        (Some(parent.id), parent.key, parent.labels)
    );
}

#[test]
fn a_refusal_names_the_step_and_changes_nothing() {
    let mut fixture = Fixture::new();
    let id = fixture.add(task());
    let held = fixture.lease().unwrap();
    let long = "x".repeat(5 << 20);
    fixture.save(held, &[("first", &long)], RENEW).unwrap();
    let names = Vec::from_iter((1..=10_000).map(|number| number.to_string()));
    let many = Vec::from_iter(names.iter().map(|name| (&**name, "")));
    let before = image(&mut fixture.table);
    for (steps, then, expected) in [
        (
            &[("small", ""), ("big", &*long)][..],
            RENEW,
            r#""big": the steps of the task would have"#,
        ),
        (&[("big", &*long)], sleep(1), r#"the largest are "first" (5242885), "big""#),
        (&many, RENEW, r#""10000": a task can have 10000 steps"#),
        (&[], wait_for("wide", vec![task(); 100_001]), r#""wide": the task would have 100001"#),
        (&[], wait_for("circle", vec![task().after(id)]), r#""circle": a child can have no"#),
        (&[("small", "")], wait_for("far", vec![NewTask::new("gpu", "")]), r#"no queue "gpu""#),
    ] {
        let refusal = fixture.save(held, steps, then).unwrap_err();
        assert!(refusal.contains(expected), "{refusal}");
        assert!(image(&mut fixture.table) == before, "{refusal}");
    }
}

#[test]
fn a_recursion_without_end_is_refused() {
    let mut fixture = Fixture::new();
    let root = fixture.add(task());
    (0..100).for_each(|_| _ = fixture.fan_out::<1>());
    let held = fixture.lease().unwrap();
    assert!(
        fixture.save(held, &[], wait_for("deep", vec![task()])).unwrap_err().contains("100 levels")
    );
    fixture.apply(Action::Cancel { tasks: vec![root] });
    fixture.fail(held);
    fixture.apply(Action::Retry { tasks: vec![root] });
    assert_eq!(fixture.drain().len(), 101);
}

#[test]
fn an_unknown_kind_neither_wakes_a_worker_nor_holds_up_its_key() {
    let mut fixture = Fixture::new();
    fixture.add(task().kind("new").key("acme"));
    let lease =
        LeaseRequest::new([DEFAULT_QUEUE], "w", Duration::from_secs(1)).kinds(["old"]).action();
    let wanted = lease.wanted().unwrap();
    assert_eq!(fixture.apply(lease.clone()), []);
    assert_eq!(fixture.table.ready_for(&wanted), Ok(None));
    let old = fixture.add(task().kind("old").key("acme"));
    assert_eq!(fixture.table.count_ready(&wanted, fixture.table.now, 9), 1);
    assert_eq!(fixture.apply(lease), [Effect::Leased(old)]);
}

/// Checks what must hold after any command. `seen` has the steps and the state that each task had
/// before.
fn check(table: &Table, seen: &mut BTreeMap<TaskId, (Vec<Step>, TaskState)>) {
    for (id, task) in table.tasks.from(0).filter(|(_, task)| !task.is_stub()) {
        let children = Vec::from_iter(task.children().map(|id| table.tasks.get(id)));
        assert!(!task.has_needs() || !children.contains(&None), "{id} has lost a child");
        let unfinished = children.iter().flatten().filter(|child| !child.state.is_final()).count();
        assert_eq!(task.unfinished_children() as usize, unfinished, "{id} miscounts its children");
        assert!(
            task.state.is_final() || (task.state == Blocked) == task.waits(),
            "{id} is {}",
            task.state
        );
        if let Some((steps, state)) = seen.insert(id, (task.steps().to_vec(), task.state)) {
            let timeless = |step: &Step| (step.name.clone(), step.content.clone());
            let kept = task.steps().iter().take(steps.len()).map(timeless);
            assert!(kept.eq(steps.iter().map(timeless)), "{id} has lost a step");
            assert!(state != Succeeded || task.state == Succeeded, "{id} runs again");
        }
    }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn nothing_saved_is_lost_and_every_parent_wakes(steps in family_steps(200)) {
        let mut fixture = Fixture::new();
        let mut history = History::default();
        let mut seen = BTreeMap::new();
        for step in &steps {
            let (index, command) = history.next(step);
            let mut bytes = Vec::new();
            command.encode(&mut bytes);
            prop_assert_eq!(&Command::decode_all(&bytes).unwrap(), &command);
            history.record_declaration(&fixture.table.apply(index, command));
            check(&fixture.table, &mut seen);
            fixture.index = index;
        }
        for queue in Vec::from_iter(fixture.table.names.keys().cloned()) {
            fixture.apply(Action::Configure { queue: Arc::clone(&queue), settings: Box::default() });
            fixture.apply(Action::Pause { queue, paused: false });
        }
        // Once for the leases to end, and once for the backoffs.
        for _ in 0..2 {
            fixture.now_ms += 100_000;
            fixture.apply(Action::EndLeases {});
            check(&fixture.table, &mut seen);
        }
        fixture.drain();
        for (id, task) in fixture.table.tasks.from(0).filter(|(_, task)| task.family().is_some()) {
            prop_assert!(task.state.is_final(), "{} stays {}", id, task.state);
        }
    }
}
