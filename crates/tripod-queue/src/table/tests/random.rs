//! Random sequences of commands: the table must behave like the naive [`model`](super::model). A
//! snapshot taken while commands continue must be consistent, and a table restored from it must
//! behave like the original.

use proptest::prelude::*;

use super::model::Model;
use super::*;
use crate::function::Function;
use crate::remark::{Remark, Remarks};
use crate::step::AfterSave;
use crate::task::{After, Attempts, Unique};

/// A command, and the time before it. Task IDs count back from the newest, and tokens are indexes
/// of leases, counted likewise, so most commands refer to something that exists.
#[derive(Clone, Debug)]
pub(super) struct Step {
    pass_ms: u64,
    action: Action,
    is_lowered: bool,
    /// Present if the action has the rules of level 6. Its remark is about the latest lease.
    remarks: Option<(Remarks, Remark)>,
}

/// The IDs and tokens returned so far.
#[derive(Clone, Debug, Default)]
pub(super) struct History {
    index: u64,
    now: Timestamp,
    last_id: u64,
    leases: Vec<Claim>,
}

impl History {
    /// The command of a step, and the index of its entry.
    pub(super) fn next(&mut self, step: &Step) -> (u64, Command) {
        self.index += 1;
        self.now = self.now.plus_ms(step.pass_ms);
        let mut action = step.action.clone();
        match &mut action {
            Action::Enqueue { tasks } => {
                for after in tasks.iter_mut().flat_map(|task| &mut task.after) {
                    if let After::Task { id } = after {
                        *id = self.task(*id);
                    }
                }
            }
            Action::Cancel { tasks }
            | Action::Retry { tasks }
            | Action::Reschedule { tasks, .. }
            | Action::Prune { tasks }
            | Action::Shed { tasks } => tasks.iter_mut().for_each(|id| *id = self.task(*id)),
            Action::Heartbeat { held, .. } => {
                held.iter_mut().for_each(|(held, _)| *held = self.lease(*held));
            }
            Action::Complete { held } => {
                held.iter_mut().for_each(|(held, _)| *held = self.lease(*held));
            }
            Action::Fail { held, .. } | Action::Save { held, .. } => *held = self.lease(*held),
            Action::Release { held } | Action::Decline { held } => {
                held.iter_mut().for_each(|held| *held = self.lease(*held))
            }
            _ => {}
        }
        if let Action::Reschedule { run_at, .. } = &mut action {
            *run_at = self.now.plus_ms(run_at.as_ms());
        }
        let action = match step.remarks.clone() {
            Some((remarks, remark)) => {
                let ends = self.leases.last().map(|held| (held.task, remark)).into_iter().collect();
                action.remarked(Remarks { ends, ..remarks })
            }
            None if step.is_lowered => action.lowered(),
            None => action,
        };
        (self.index, Command { now: self.now, action })
    }

    fn task(&self, back: TaskId) -> TaskId {
        TaskId::new(self.last_id.saturating_sub(back.get()))
    }

    fn lease(&self, back: Claim) -> Claim {
        let place = self.leases.len().checked_sub(1 + back.token as usize);
        place.map_or(Claim { task: self.task(back.task), token: 0 }, |place| self.leases[place])
    }

    pub(super) fn record_declaration(&mut self, effects: &[Effect]) {
        for effect in effects {
            match effect {
                Effect::Added(id) => self.last_id = id.get(),
                Effect::Leased(task) => {
                    self.leases.push(Claim { task: *task, token: self.index });
                }
                _ => {}
            }
        }
    }
}

fn name() -> impl Strategy<Value = Arc<str>> {
    prop_oneof![8 => Just(DEFAULT_QUEUE), 4 => Just("b"), 1 => Just("unknown")].prop_map(Arc::from)
}

fn kind() -> impl Strategy<Value = Arc<str>> {
    prop::sample::select(vec!["k", "l", "m"]).prop_map(Arc::from)
}

fn tasks() -> impl Strategy<Value = Vec<TaskId>> {
    prop::collection::vec((0..12u64).prop_map(TaskId::new), 1..3)
}

fn claim() -> impl Strategy<Value = Claim> {
    let token = prop_oneof![8 => 0..3u64, 2 => 0..12u64, 1 => Just(1_000)];
    (0..6u64, token).prop_map(|(task, token)| Claim { task: TaskId::new(task), token })
}

fn after() -> impl Strategy<Value = After> {
    prop_oneof![
        (0..6u64).prop_map(|id| After::Task { id: TaskId::new(id) }),
        (0..2u32).prop_map(|place| After::Earlier { place }),
    ]
}

fn maybe<T: std::fmt::Debug + Clone>(
    some: impl Strategy<Value = T>,
) -> impl Strategy<Value = Option<T>> {
    prop::option::weighted(0.3, some)
}

fn new_task() -> impl Strategy<Value = NewTask> {
    let key = || prop::sample::select(vec!["x", "y"]).prop_map(Arc::<str>::from);
    let unique = (key(), prop::sample::select(vec![0, 20, 200]))
        .prop_map(|(key, window_ms)| Unique { key, window_ms });
    let attempts = (1..4u32, 0..10u32, 0..20u32).prop_map(|(max, initial_ms, cap_ms)| Attempts {
        max,
        initial_ms,
        cap_ms,
    });
    let delay_ms = prop_oneof![3 => Just(0), 1 => 0..30u64];
    let timeout_ms = prop_oneof![3 => Just(0), 1 => 1..30u64];
    let after = prop_oneof![3 => Just(Vec::new()), 1 => prop::collection::vec(after(), 1..3)];
    let priority = prop::sample::select(Priority::ALL.to_vec());
    let plain = (name(), priority, delay_ms, attempts, timeout_ms);
    let rest = (maybe(key()), maybe(unique), after, any::<bool>(), kind());
    (plain, rest).prop_map(|((queue, priority, delay_ms, attempts, timeout_ms), rest)| {
        let (key, unique, after, is_labelled, kind) = rest;
        let labels = if is_labelled { vec![("a".into(), "b".into())] } else { Vec::new() };
        let plain = NewTask::new(queue, "payload").priority(priority).kind(kind);
        NewTask { delay_ms, attempts, timeout_ms, key, unique, after, labels, ..plain }
    })
}

fn settings() -> impl Strategy<Value = QueueSettings> {
    let rate = || (1..4u32, 1..40u64).prop_map(|(tasks, period_ms)| Rate { tasks, period_ms });
    let kept = || {
        let tasks_max = prop_oneof![0..4u32, Just(1_000)];
        let age_ms = prop_oneof![0..100u64, Just(100_000)];
        (tasks_max, age_ms).prop_map(|(tasks_max, age_ms)| Retention { tasks_max, age_ms })
    };
    let tasks_max = prop_oneof![1 => 0..10u32, 4 => Just(1_000)];
    let limits = (maybe(0..4u32), maybe(rate()), maybe(0..3u32), maybe(rate()));
    (limits, tasks_max, kept(), kept()).prop_map(|(limits, tasks_max, history, dead)| {
        let (concurrency, rate, key_concurrency, key_rate) = limits;
        QueueSettings { concurrency, rate, key_concurrency, key_rate, tasks_max, history, dead }
    })
}

fn policy() -> BoxedStrategy<Box<Policy>> {
    let recipient = || prop::option::weighted(0.8, name().prop_map(Recipient::new));
    let fields = (prop::bool::weighted(0.8), recipient(), recipient(), 0..40u64);
    fields
        .prop_map(|(fair, on_dead, on_late, late_after_ms)| {
            Box::new(Policy { fair, on_dead, on_late, late_after_ms })
        })
        .boxed()
}

fn action_of_policies() -> BoxedStrategy<Action> {
    let notice = (name(), prop::sample::select(Topic::ALL.to_vec()), 0..3u64);
    let notify = notice.prop_map(|(queue, topic, count)| Action::Notify {
        queue,
        topic,
        count,
        payload: [].into(),
    });
    let set = (name(), policy()).prop_map(|(queue, policy)| Action::SetPolicy { queue, policy });
    prop_oneof![set, notify].boxed()
}

fn action() -> impl Strategy<Value = Action> {
    let worker = || {
        let with_owner = "w\u{1f}0000000000000007";
        prop::sample::select(vec!["v", "w", with_owner]).prop_map(Arc::<str>::from)
    };
    let bytes = || Just(Arc::<[u8]>::from(&b"result"[..]));
    let retry = prop_oneof![
        3 => Just(AfterFailure::Backoff),
        1 => (0..20u64).prop_map(|delay_ms| AfterFailure::After { delay_ms }),
        1 => Just(AfterFailure::Never),
    ];
    let ms = || 0..40u64;
    let kinds = prop::option::of(prop::collection::vec(kind(), 0..3));
    let often = prop_oneof![
        3 => prop::collection::vec(new_task(), 1..4).prop_map(|tasks| Action::Enqueue { tasks }),
        4 => (prop::collection::vec(name(), 1..3), kinds, worker(), 1..4u32, ms()).prop_map(
            |(queues, kinds, worker, tasks_max, duration_ms)| match kinds {
                None => Action::Lease { queues, worker, tasks_max, duration_ms },
                Some(kinds) => Action::LeaseKinds { queues, kinds, worker, tasks_max, duration_ms },
            }
        ),
        2 => prop::collection::vec((claim(), bytes()), 1..3)
            .prop_map(|held| Action::Complete { held }),
        2 => (claim(), retry)
            .prop_map(|(held, retry)| Action::Fail { held, error: "it broke".into(), retry }),
        1 => Just(Action::Tick {}),
    ];
    let of_workers = prop_oneof![
        (prop::collection::vec((claim(), maybe(bytes())), 1..3), ms())
            .prop_map(|(held, duration_ms)| Action::Heartbeat { held, duration_ms }),
        prop::collection::vec(claim(), 1..3).prop_map(|held| Action::Release { held }),
        prop::collection::vec(claim(), 1..3).prop_map(|held| Action::Decline { held }),
        worker().prop_map(|worker| Action::Abandon { worker }),
        ms().prop_map(|forward_ms| Action::ClockSet { forward_ms }),
        ms().prop_map(|by_ms| Action::ClockSetBack { by_ms }),
        Just(Action::EndLeases {}),
        ms().prop_map(|after_ms| Action::Resumed { after_ms }),
    ];
    let of_people = prop_oneof![
        tasks().prop_map(|tasks| Action::Cancel { tasks }),
        tasks().prop_map(|tasks| Action::Retry { tasks }),
        tasks().prop_map(|tasks| Action::Prune { tasks }),
        tasks().prop_map(|tasks| Action::Shed { tasks }),
        (tasks(), ms()).prop_map(|(tasks, in_ms)| Action::Reschedule {
            tasks,
            run_at: Timestamp::from_ms(in_ms)
        }),
    ];
    let of_queues = prop_oneof![
        3 => action_of_policies(),
        1 => name().prop_map(|queue| Action::RemoveQueue { queue }),
        4 => (name(), settings()).prop_map(|(queue, settings)| Action::Configure {
            queue,
            settings: Box::new(settings)
        }),
        1 => (name(), prop::bool::weighted(0.3))
            .prop_map(|(queue, paused)| Action::Pause { queue, paused }),
        1 => (name(), prop::bool::weighted(0.3))
            .prop_map(|(queue, closed)| Action::Close { queue, closed }),
    ];
    let time = || (0..3u64).prop_map(Timestamp::from_ms);
    let of_schedules = prop_oneof![
        (new_task(), time()).prop_map(|(task, next)| {
            let schedule = Schedule { cron: "@daily".into(), zone: "UTC".into(), task, next };
            Action::Schedule { name: "s".into(), schedule: Box::new(schedule) }
        }),
        Just(Action::Unschedule { name: "s".into() }),
        any::<bool>().prop_map(|paused| Action::PauseSchedule { name: "s".into(), paused }),
        (time(), time()).prop_map(|(at, next)| Action::Fire { name: "s".into(), at, next }),
    ];
    prop_oneof![10 => often, 3 => of_workers, 3 => of_people, 2 => of_queues, 1 => of_schedules]
}

/// Actions on tasks that depend on each other, in queues that keep few.
fn action_of_chains() -> impl Strategy<Value = Action> {
    let earlier = (0..5u64).prop_map(|id| After::Task { id: TaskId::new(id) });
    let task = (new_task(), prop::collection::vec(earlier, 0..3)).boxed();
    let queues = || vec![DEFAULT_QUEUE.into(), "b".into()];
    let recent = || prop::collection::vec((0..5u64).prop_map(TaskId::new), 1..3);
    prop_oneof![
        5 => task.prop_map(|(task, after)| Action::Enqueue { tasks: vec![NewTask { after, ..task }] }),
        4 => Just(Action::Lease { queues: queues(), worker: "w".into(), tasks_max: 2, duration_ms: 30 }),
        3 => claim().prop_map(|held| Action::Complete { held: vec![(held, [1].into())] }),
        2 => claim().prop_map(|held| Action::Fail { held, error: "no".into(), retry: AfterFailure::Never }),
        2 => recent().prop_map(|tasks| Action::Cancel { tasks }),
        3 => recent().prop_map(|tasks| Action::Retry { tasks }),
        2 => recent().prop_map(|tasks| Action::Prune { tasks }),
        1 => Just(Action::Tick {}),
        1 => action().boxed(),
    ]
}

/// Actions on many tasks of one priority, whose keys compete.
fn action_of_keys() -> BoxedStrategy<Action> {
    let key =
        prop::option::weighted(0.8, prop::sample::select(vec!["x", "y", "z"]).prop_map(Arc::from));
    let task = (new_task(), key).prop_map(|(task, key)| NewTask {
        key,
        unique: None,
        after: Vec::new(),
        priority: Priority::Normal,
        ..task
    });
    let enqueue =
        prop::collection::vec(task.boxed(), 1..4).prop_map(|tasks| Action::Enqueue { tasks });
    let lease = LeaseRequest::new([DEFAULT_QUEUE], "w", Duration::from_millis(20)).action();
    let complete = claim().prop_map(|held| Action::Complete { held: vec![(held, [].into())] });
    let decline = claim().prop_map(|held| Action::Decline { held: vec![held] });
    prop_oneof![2 => enqueue, 2 => Just(lease), 2 => complete, 1 => decline, 4 => action().boxed()]
        .boxed()
}

/// Actions on tasks that save steps, sleep and have children.
fn action_of_families() -> impl Strategy<Value = Action> {
    let name = || (0..20u8).prop_map(|number| Arc::<str>::from(number.to_string()));
    let child =
        new_task().prop_map(|task| NewTask { unique: None, after: Vec::new(), ..task }).boxed();
    let children =
        prop::collection::vec((name(), prop::collection::vec(child.clone(), 0..3)), 0..3);
    let then = prop_oneof![
        1 => Just(AfterSave::Renew { duration_ms: 30, progress: None }),
        1 => Just(AfterSave::Fail { error: "no".into(), retry: AfterFailure::Backoff }),
        6 => (maybe(1..20u64), children)
            .prop_map(|(delay, children)| AfterSave::Release { delay_ms: delay.unwrap_or(0), children }),
    ];
    let results = prop::collection::vec((name(), (0..2u8).prop_map(|byte| [byte].into())), 0..2);
    let request = LeaseRequest::new([DEFAULT_QUEUE, "b"], "w", Duration::from_millis(90));
    prop_oneof![
        1 => child.prop_map(|task| Action::Enqueue { tasks: vec![task] }),
        3 => Just(request.tasks_max(3).kinds(["k", "l", "m"]).action()),
        3 => (claim(), results, then)
            .prop_map(|(held, results, then)| Action::Save { held, results, then: Box::new(then) }),
        1 => tasks().prop_map(|tasks| Action::Cancel { tasks }),
        1 => tasks().prop_map(|tasks| Action::Retry { tasks }),
        // The writer sheds only tasks that nobody needs.
        8 => action_of_chains().boxed().prop_filter("shed", |action| !matches!(action, Action::Shed { .. })),
    ]
}

/// Steps of all levels, as a cluster has them during an upgrade.
fn steps_of(action: BoxedStrategy<Action>, most: usize) -> BoxedStrategy<Vec<Step>> {
    let pass_ms = prop_oneof![4 => Just(0), 4 => 1..5u64, 1 => 5..80u64];
    let step =
        (pass_ms, action, prop::bool::weighted(0.25)).prop_map(|(pass_ms, action, is_lowered)| {
            Step { pass_ms, action, is_lowered, remarks: None }
        });
    prop::collection::vec(step, 1..most).boxed()
}

/// Steps that the naive model knows.
fn plain_steps(most: usize) -> impl Strategy<Value = Vec<Step>> {
    prop_oneof![
        steps_of(action().boxed(), most),
        keeping_few(action_of_chains().boxed(), most),
        keeping_few(action_of_keys(), most)
    ]
}

pub(super) fn family_steps(most: usize) -> BoxedStrategy<Vec<Step>> {
    keeping_few(action_of_families().boxed(), most)
}

/// Steps with the rules of level 6: functions, expiry, tentative leases and the history of starts.
fn remarked_steps(most: usize) -> BoxedStrategy<Vec<Step>> {
    let expiring = (new_task(), 1..40u64)
        .prop_map(|(task, ms)| task.expires(Duration::from_millis(ms)))
        .boxed();
    let options = prop_oneof![new_task(), expiring.clone()];
    let declare =
        (options, 0..3u64, any::<bool>()).prop_map(|(options, written_ms, is_scheduled)| {
            let options = NewTask { after: Vec::new(), ..options };
            let mut function =
                Function::new(options.clone()).code("", Timestamp::from_ms(written_ms));
            if is_scheduled {
                function = function.schedule("s", "@daily", "UTC", options);
            }
            Action::Declare {
                declarations: vec![function.declaration(Timestamp::default()).unwrap()],
            }
        });
    let correct = (0..40u64, 0..200u64, 0..40u64).prop_map(|(by_ms, jumped_ms, jump_ms)| {
        Action::ClockCorrected { by_ms, jumped_at: Timestamp::from_ms(jumped_ms), jump_ms }
    });
    let action = prop_oneof![
        3 => expiring.prop_map(|task| Action::Enqueue { tasks: vec![task] }),
        1 => declare.boxed(),
        1 => correct,
        4 => action_of_families().boxed(),
        12 => action().boxed().prop_filter("shed", |action| !matches!(action, Action::Shed { .. })),
    ];
    let remarks = any::<(bool, bool, bool, u8)>().prop_map(
        |(is_tentative, begins, is_unstarted, peak_kib)| {
            let remark = Remark { peak_kib: peak_kib.into(), reason: None, is_unstarted };
            (Remarks { is_tentative, begins, ..Remarks::default() }, remark)
        },
    );
    let all_remarks = prop::collection::vec(prop::option::weighted(0.8, remarks), most + 3);
    let steps =
        (keeping_few(action.boxed(), most), all_remarks).prop_map(|(steps, all_remarks)| {
            steps
                .into_iter()
                .zip(all_remarks)
                .map(|(step, remarks)| Step { remarks, ..step })
                .collect()
        });
    steps.boxed()
}

pub(super) fn steps(most: usize) -> impl Strategy<Value = Vec<Step>> {
    prop_oneof![2 => plain_steps(most), 1 => family_steps(most), 1 => remarked_steps(most)]
}

fn keeping_few(action: BoxedStrategy<Action>, most: usize) -> BoxedStrategy<Vec<Step>> {
    let chains =
        (settings(), settings(), prop::option::weighted(0.7, policy()), steps_of(action, most));
    let chains = chains.prop_map(|(first, second, policy, steps)| {
        let queues = [(DEFAULT_QUEUE, first), ("b", second)].map(|(queue, drawn)| {
            let QueueSettings { history, dead, .. } = drawn;
            let settings = Box::new(QueueSettings { history, dead, ..QueueSettings::default() });
            let action = Action::Configure { queue: queue.into(), settings };
            Step { pass_ms: 0, action, is_lowered: false, remarks: None }
        });
        let policy = policy.map(|policy| {
            let action = Action::SetPolicy { queue: DEFAULT_QUEUE.into(), policy };
            Step { pass_ms: 0, action, is_lowered: false, remarks: None }
        });
        queues.into_iter().chain(policy).chain(steps).collect()
    });
    chains.boxed()
}

/// The queue, topic and tasks of each notice that would be due `at` this time.
fn notices(table: &Table, at: Timestamp) -> Vec<(Arc<str>, Topic, Vec<TaskId>)> {
    let notices = table.notices(at).map(|action| {
        let Action::Notify { queue, topic, payload, .. } = action else { unreachable!() };
        let payload: serde_json::Value = serde_json::from_slice(&payload).unwrap();
        let tasks = payload["tasks"].as_array().unwrap().iter();
        (queue, topic, tasks.map(|id| TaskId::new(id.as_u64().unwrap())).collect())
    });
    notices.collect()
}

/// Compares everything observable of a table with the model.
fn compare(table: &Table, model: &Model) -> Result<(), TestCaseError> {
    prop_assert_eq!(table.len(), model.tasks.len());
    for entry in &model.tasks {
        prop_assert_eq!(table.task(entry.info.id), Some(entry.info.clone()));
    }
    let filter = Filter { states: vec![TaskState::Dead], ..Filter::default() };
    let page = |below| table.tasks(&filter, below, 1, 100).unwrap();
    let pages = std::iter::successors(Some(page(None)), |last| Some(page(Some(last.next?))));
    let dead = model.tasks.iter().rev().filter(|entry| entry.info.state == TaskState::Dead);
    prop_assert_eq!(
        Vec::from_iter(pages.flat_map(|page| page.tasks).map(|task| task.id)),
        Vec::from_iter(dead.map(|entry| entry.info.id))
    );
    let queues: Vec<_> = table.queues().collect();
    prop_assert_eq!(queues.len(), model.queues.len());
    for (queue, expected) in queues.iter().zip(&model.queues) {
        let rules = (&queue.name, queue.settings, queue.paused, queue.closed);
        let paused = expected.paused;
        let closed = expected.closed;
        prop_assert_eq!(rules, (&expected.name, expected.settings, paused, closed));
        prop_assert_eq!(&queue.policy, &expected.policy);
        for (state, count) in queue.counts {
            let tasks = model.tasks.iter().map(|entry| &entry.info);
            let tasks = tasks.filter(|info| info.queue == queue.name && info.state == state);
            prop_assert_eq!(count as usize, tasks.count(), "{} are {}", &queue.name, state);
        }
        let ready_at = queue.ready_at.map(|at| at.max(model.now));
        prop_assert_eq!(ready_at, model.ready_at(&queue.name), "{}", &queue.name);
        let wanted = LeaseFilter { queues: vec![Arc::clone(&queue.name)], kinds: None };
        let ready = table.count_ready(&wanted, model.now, 10);
        prop_assert_eq!(ready > 0, ready_at == Some(model.now), "{} are ready", ready);
    }
    for at in [model.now, model.now.plus_ms(59_990)] {
        let mut expected = model.notices(at);
        expected.iter_mut().for_each(|(.., tasks)| tasks.truncate(100));
        prop_assert_eq!(notices(table, at), expected, "other notices are due");
    }
    // The next tick may be too early, but never too late.
    let tick = table.next_tick();
    let expected = model.next_tick();
    let is_early = expected.is_none_or(|at| tick.is_some_and(|tick| tick <= at.max(model.now)));
    prop_assert!(is_early, "{:?} is later than {:?}", tick, expected);
    Ok(())
}

/// A small number of cases, or `PROPTEST_CASES`.
pub(super) fn config() -> ProptestConfig {
    let default = ProptestConfig::default();
    let cases = if std::env::var_os("PROPTEST_CASES").is_some() { default.cases } else { 100 };
    // A failure prints its commands; add them as a separate test.
    ProptestConfig { cases, failure_persistence: None, ..default }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn it_does_what_the_naive_model_does(steps in plain_steps(100)) {
        let mut table = Table::default();
        let mut model = Model::new();
        let mut history = History::default();
        for step in &steps {
            let (index, command) = history.next(step);
            let effects = table.apply(index, command.clone());
            prop_assert_eq!(&effects, &model.apply(index, command.clone()), "{:?}", command);
            history.record_declaration(&effects);
            compare(&table, &model)?;
        }
    }

    #[test]
    fn no_task_starts_after_it_has_expired_and_a_snapshot_has_all_of_level_6(steps in remarked_steps(60)) {
        let mut table = Table::default();
        let mut history = History::default();
        for step in &steps {
            let (index, command) = history.next(step);
            let mut bytes = Vec::new();
            command.encode(&mut bytes);
            prop_assert_eq!(&Command::decode_all(&bytes).unwrap(), &command);
            let effects = table.apply(index, command);
            history.record_declaration(&effects);
            for effect in effects {
                if let Effect::Leased(id) = effect {
                    let expires_at = table.history(id).unwrap().expires_at;
                    prop_assert!(expires_at.is_none_or(|at| at > table.now()), "{} has expired", id);
                }
            }
            let mut fresh = restored(&image(&mut table));
            prop_assert_eq!(image(&mut fresh), image(&mut table));
            prop_assert_eq!(&table.expiries, &fresh.expiries);
            prop_assert_eq!((table.bytes(), table.history_bytes()), (fresh.bytes(), fresh.history_bytes()));
        }
    }

    #[test]
    #[ignore = "slow"]
    fn a_restored_table_goes_on_as_the_one_that_was_never_gone(
        before in steps(100),
        meanwhile in steps(40),
        enough in 1..2_000usize,
        after in steps(60),
    ) {
        let mut table = Table::default();
        let mut history = History::default();
        let mut go_on = |tables: &mut [&mut Table], step| -> Result<(), TestCaseError> {
            let (index, command) = history.next(step);
            let effects = tables[0].apply(index, command.clone());
            history.record_declaration(&effects);
            for table in &mut tables[1..] {
                prop_assert_eq!(&table.apply(index, command.clone()), &effects, "{:?}", command);
            }
            Ok(())
        };
        before.iter().try_for_each(|step| go_on(&mut [&mut table], step))?;
        let whole = image(&mut table).concat();
        let mut blocks = vec![table.freeze()];
        let mut commands = meanwhile.iter();
        while let Some(block) = table.next_block(enough) {
            blocks.push(block);
            commands.by_ref().take(3).try_for_each(|step| go_on(&mut [&mut table], step))?;
        }
        prop_assert_eq!(&blocks.concat(), &whole);
        let mut back = restored(&blocks);
        prop_assert_eq!(&image(&mut back).concat(), &whole);

        // From here on, both tables get the same commands.
        let mut twin = restored(&image(&mut table));
        for step in &after {
            go_on(&mut [&mut table, &mut twin], step)?;
            prop_assert_eq!(image(&mut table).concat(), image(&mut twin).concat());
            // The weight that was updated with each change equals the one that a new table
            // computes.
            let fresh = restored(&image(&mut table));
            prop_assert_eq!(table.next_notice(), fresh.next_notice());
            let weight = |table: &Table| (table.bytes(), table.history_bytes());
            prop_assert_eq!(weight(&table), weight(&fresh));
        }
    }
}
