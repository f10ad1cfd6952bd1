//! Random sequences, compared with a naive model: a plain list of tasks, without queues and
//! limiters.
//!
//! After each step, every task must be in exactly one place. None may start twice, too early,
//! before its dependencies or beyond a limit, and the queue must report startable tasks. At the
//! end, all pending requests are granted, and every task must end once.
//!
//! `PROPTEST_CASES` sets the number of sequences.

use std::assert_matches;
use std::collections::VecDeque;

use proptest::prelude::*;

use super::*;
use crate::queue::loans::Permit;

#[derive(Clone, Debug)]
pub(super) enum Step {
    Submit(Draft),
    /// Starts up to this many tasks. A task that needs memory gets it if the bit of its number is
    /// set.
    Dispatch {
        executor: usize,
        room: usize,
        memory: u64,
    },
    /// In the other steps, a number selects a task, modulo the number of tasks.
    Finish(usize, LifecycleEvent),
    Retry(usize, u64),
    Cancel(usize),
    CancelGroup,
    Raise(usize, Priority),
    /// The first task, which runs, awaits the second.
    Await(usize, usize),
    Leave(usize),
    Grant(usize),
    LimitRun(usize, u64),
    LimitKind(usize, u32, Option<Rate>),
    /// Reserves IDs until there are this many.
    SetAside(usize),
    Pass(u64),
    Close(Drain),
}

/// The random options of a task.
#[derive(Clone, Debug, Default)]
pub(super) struct Draft {
    pub(super) priority: Priority,
    /// It has no cold fields.
    pub(super) is_plain: bool,
    pub(super) is_blocking: bool,
    pub(super) kind: Option<usize>,
    pub(super) key: Option<(usize, u32)>,
    pub(super) tenant: Option<(usize, u32)>,
    /// Times relative to now; 0 for none.
    pub(super) deadline: u64,
    pub(super) run_after: u64,
    pub(super) expires_in: u64,
    pub(super) ends_in: u64,
    pub(super) memory_bytes: u64,
    pub(super) after: Vec<usize>,
    pub(super) runs_anyway: bool,
    pub(super) parent: Option<usize>,
    pub(super) is_grouped: bool,
}

const KINDS: usize = 2;

/// The rates of the keys.
const KEY_RATES: [Option<Rate>; 3] =
    [None, Some(Rate { interval_ns: 7, burst: 1 }), Some(Rate { interval_ns: 20, burst: 3 })];

fn priority() -> impl Strategy<Value = Priority> {
    prop::sample::select(Priority::ALL.to_vec())
}

/// `None` in half of the cases, otherwise one of a few values.
fn few(count: usize) -> impl Strategy<Value = Option<usize>> {
    (0..2 * count).prop_map(move |pick| (pick < count).then_some(pick))
}

fn time() -> impl Strategy<Value = u64> {
    prop_oneof![3 => Just(0), 1 => 1..40_u64]
}

fn draft() -> impl Strategy<Value = Draft> {
    let limits = (few(KINDS), few(3), 1..3_u32, few(2), 0..4_u32);
    let times = (time(), time(), time(), time());
    let related = (prop::collection::vec(0..9_usize, 0..5), any::<bool>(), few(1), any::<usize>());
    (priority(), 0..4, limits, times, related, 0..4_u64, 0..4).prop_map(
        |(priority, executor, limits, times, related, memory, grouped)| {
            let (kind, key, key_limit, tenant, cost) = limits;
            let (deadline, run_after, expires_in, ends_in) = times;
            let (after, runs_anyway, parent, number) = related;
            if executor == 3 {
                return Draft { priority, is_plain: true, ..Draft::default() };
            }
            Draft {
                priority,
                is_plain: false,
                is_blocking: executor == 0,
                kind,
                key: key.map(|key| (key, key_limit)),
                tenant: tenant.map(|tenant| (tenant, cost)),
                deadline,
                run_after,
                expires_in,
                ends_in,
                memory_bytes: memory.saturating_sub(2),
                after,
                runs_anyway,
                parent: parent.map(|_| number),
                is_grouped: grouped == 0,
            }
        },
    )
}

fn rate() -> impl Strategy<Value = Option<Rate>> {
    let rate = |(interval_ns, burst)| Some(Rate { interval_ns, burst });
    prop_oneof![Just(None), (1..30_u64, 0..3_u32).prop_map(rate)]
}

fn step() -> impl Strategy<Value = Step> {
    let pick = any::<usize>;
    let event = prop::sample::select(vec![
        LifecycleEvent::Returned,
        LifecycleEvent::Failed,
        LifecycleEvent::Stopped,
    ]);
    let drain = prop::sample::select(vec![Drain::Finish, Drain::FinishRunning, Drain::Now]);
    let dispatch = |(executor, room, memory)| Step::Dispatch { executor, room, memory };
    prop_oneof![
        30 => draft().prop_map(Step::Submit),
        20 => (0..2_usize, 1..4_usize, any::<u64>()).prop_map(dispatch),
        15 => (pick(), event).prop_map(|(task, event)| Step::Finish(task, event)),
        4 => (pick(), 0..40_u64).prop_map(|(task, delay)| Step::Retry(task, delay)),
        6 => pick().prop_map(Step::Cancel),
        1 => Just(Step::CancelGroup),
        5 => (pick(), priority()).prop_map(|(task, priority)| Step::Raise(task, priority)),
        8 => (pick(), pick()).prop_map(|(awaiter, awaited)| Step::Await(awaiter, awaited)),
        2 => pick().prop_map(Step::Leave),
        5 => pick().prop_map(Step::Grant),
        3 => (pick(), 0..40_u64).prop_map(|(task, time)| Step::LimitRun(task, time)),
        3 => (0..KINDS, 0..3_u32, rate()).prop_map(|(kind, max, rate)| Step::LimitKind(kind, max, rate)),
        4 => (0..9_usize).prop_map(Step::SetAside),
        10 => (1..30_u64).prop_map(Step::Pass),
        1 => drain.prop_map(Step::Close),
    ]
}

fn any_rules() -> impl Strategy<Value = Rules> {
    let waits = prop::collection::vec(prop_oneof![Just(NEVER), 0..50_u64], Priority::COUNT);
    (
        prop_oneof![4 => 1..4_u32, 1 => Just(UNLIMITED)],
        0..2_u32,
        1..30_usize,
        any::<bool>(),
        waits,
        0..20_u32,
        1..3_u32,
    )
        .prop_map(
            |(permits, emergency_slots, waiting_max, drops_oldest, waits, history_max, threads)| {
                Rules {
                    concurrency: permits,
                    threads: [UNLIMITED, threads, 1],
                    emergency_slots,
                    waiting_max,
                    drops_oldest,
                    max_wait_ns: waits.try_into().unwrap(),
                    discipline: Discipline::default(),
                    history_max,
                    history_ns: NEVER,
                }
            },
        )
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Life {
    Waits,
    /// Waits for its memory, or behind other tasks that do.
    Short,
    Runs {
        is_told: bool,
    },
    Ended(LifecycleEnd),
}

#[derive(Debug)]
struct Task {
    id: TaskId,
    draft: Draft,
    priority: Priority,
    after: Vec<usize>,
    /// The earliest start.
    run_at: u64,
    expires_at: u64,
    ends_at: u64,
    run_until: u64,
    parent: Option<usize>,
    has_memory: bool,
    /// Whether its last start was with a loan.
    has_borrowed: bool,
    life: Life,
}

impl Task {
    fn executor(&self) -> Executor {
        if self.draft.is_blocking { Executor::Blocking } else { Executor::Driver }
    }

    fn runs(&self) -> bool {
        matches!(self.life, Life::Runs { .. })
    }

    fn waits(&self) -> bool {
        matches!(self.life, Life::Waits | Life::Short)
    }
}

pub(super) struct Model {
    rules: Rules,
    pub(super) queue: Queue<usize>,
    tasks: Vec<Task>,
    pub(super) now: u64,
    kinds: Vec<(u32, u32, Option<Rate>)>,
    /// The start times for each kind since its limits were set.
    paces: Vec<Vec<u64>>,
    key_limits: [u32; 3],
    /// The start times for each key.
    key_paces: [Vec<u64>; 3],
    /// Reserved for future tasks.
    ids: VecDeque<TaskId>,
    is_closed: bool,
    /// Whether a task may be replaced by a newer one, or end without an event of its own.
    may_expire: bool,
    may_cancel: bool,
    /// Tasks that were cancelled only because of their parents.
    orphans: Vec<usize>,
}

impl Model {
    pub(super) fn new(rules: Rules) -> Self {
        let mut queue = Queue::new(rules.clone());
        let kinds = (0..KINDS).map(|_| (queue.add_kind(), u32::MAX, None)).collect();
        Self {
            rules,
            queue,
            tasks: Vec::new(),
            now: 0,
            kinds,
            paces: vec![Vec::new(); KINDS],
            key_limits: [0; 3],
            key_paces: Default::default(),
            ids: VecDeque::new(),
            is_closed: false,
            may_expire: false,
            may_cancel: false,
            orphans: Vec::new(),
        }
    }

    /// The tasks that have not ended.
    pub(super) fn live(&self) -> impl Iterator<Item = usize> {
        let numbers = 0..self.tasks.len();
        numbers.filter(|number| !matches!(self.tasks[*number].life, Life::Ended(_)))
    }

    /// Everything that determines what can happen to a task from now on, except its position.
    pub(super) fn print(&self, number: usize) -> String {
        let task = &self.tasks[number];
        if let Life::Ended(outcome) = task.life {
            return format!("{outcome:?}");
        }
        let entry = &self.queue.slots[task.id.slot()];
        let ColdFields { hold, position, rank, missing, .. } = entry.cold.as_deref().unwrap();
        let options = (task.priority, task.has_memory, task.run_at, task.ends_at);
        format!("{:?} {options:?} {:?}", task.life, (entry.state, hold, position, rank, missing))
    }

    /// The live tasks in order of arrival.
    pub(super) fn arrivals(&self) -> Vec<usize> {
        let mut live: Vec<usize> = self.live().collect();
        live.sort_by_key(|number| {
            let entry = &self.queue.slots[self.tasks[*number].id.slot()];
            (entry.queued_at, entry.cold.as_deref().unwrap().arrival)
        });
        live
    }

    fn pick(&self, pick: usize, is_it: impl Fn(&Task) -> bool) -> Option<usize> {
        let found: Vec<usize> =
            (0..self.tasks.len()).filter(|number| is_it(&self.tasks[*number])).collect();
        found.get(pick % found.len().max(1)).copied()
    }

    pub(super) fn apply(&mut self, step: Step) {
        let mut effects = Vec::new();
        (self.may_expire, self.may_cancel) = (false, false);
        let now = self.now;
        match step {
            Step::Submit(draft) => self.submit(draft, &mut effects),
            Step::Dispatch { executor, room, memory } => {
                self.dispatch(
                    [Executor::Driver, Executor::Blocking][executor],
                    room,
                    memory,
                    &mut effects,
                );
            }
            Step::Finish(pick, event) => self.finish(pick, event, &mut effects),
            Step::Retry(pick, delay) => self.retry(pick, delay),
            Step::Cancel(pick) => {
                self.may_cancel = true;
                if let Some(number) = self.pick(pick, |_| true) {
                    self.cancel(number, &mut effects);
                }
            }
            Step::CancelGroup => {
                self.may_cancel = true;
                self.queue.stop_family(now, CancelScope::Group(0), &mut effects);
            }
            Step::Raise(pick, priority) => {
                if let Some(number) = self.pick(pick, |_| true) {
                    self.queue.raise(now, self.tasks[number].id, priority, &mut effects);
                }
            }
            Step::Await(awaiter, awaited) => {
                if let (Some(awaiter), Some(awaited)) =
                    (self.pick(awaiter, Task::runs), self.pick(awaited, |_| true))
                {
                    self.queue.add_await(self.tasks[awaiter].id, self.tasks[awaited].id);
                }
            }
            Step::Leave(pick) => {
                if let Some(number) = self.pick(pick, |_| true) {
                    self.queue.remove_await(self.tasks[number].id);
                }
            }
            Step::Grant(pick) => self.grant(pick),
            Step::LimitRun(pick, time) => {
                if let Some(number) = self.pick(pick, Task::runs) {
                    self.queue.limit_run(self.tasks[number].id, now + time);
                    self.tasks[number].run_until = now + time;
                }
            }
            Step::LimitKind(kind, tasks_max, rate) => self.limit_kind(kind, tasks_max, rate),
            Step::SetAside(count) => {
                let before = self.ids.len();
                self.queue.reserve_ids(&mut self.ids, count);
                let places = self.queue.waiting() + self.ids.len();
                assert!(self.ids.len() == before || places <= self.rules.waiting_max);
            }
            Step::Pass(time) => self.pass(now + time, &mut effects),
            Step::Close(drain) => {
                self.take_ids_back();
                (self.is_closed, self.may_cancel) = (true, true);
                self.queue.close(now, drain, |_| TaskId::NONE, &mut effects);
                self.queue.refuse_subtasks();
            }
        }
        self.queue.lend(self.now, &mut effects);
        effects.into_iter().for_each(|effect| self.note(effect));
        for orphan in std::mem::take(&mut self.orphans) {
            assert!(self.has_lost_parent(orphan), "{:?}", self.tasks[orphan]);
        }
        self.check();
    }

    fn take_ids_back(&mut self) {
        self.ids.drain(..).for_each(|id| self.queue.return_id(id));
    }

    fn submit(&mut self, draft: Draft, effects: &mut Vec<TaskEffect<usize>>) {
        let now = self.now;
        let number = self.tasks.len();
        let at = |time| if time == 0 { NEVER } else { now + time };
        let after: Vec<usize> =
            draft.after.iter().filter_map(|pick| self.pick(*pick, |_| true)).collect();
        let mut families = Vec::new();
        families.extend(draft.is_grouped.then_some(CancelScope::Group(0)));
        let parent = draft.parent.and_then(|pick| self.pick(pick, Task::runs));
        families.extend(parent.map(|parent| CancelScope::Of(self.tasks[parent].id)));
        let cold = ColdFields {
            memory_bytes: draft.memory_bytes,
            deadline_ns: at(draft.deadline),
            run_at_ns: now + draft.run_after,
            expires_ns: at(draft.expires_in),
            end_ns: at(draft.ends_in),
            tenant: draft.tenant.map(|tenant| ["a", "b"][tenant.0].into()),
            cost: draft.tenant.map_or(0, |tenant| tenant.1),
            kind: draft.kind.map(|kind| self.kinds[kind].0),
            key: draft.key.map(|key| (["x", "y", "z"][key.0].into(), key.1)),
            key_rate: draft.key.and_then(|key| KEY_RATES[key.0]),
            after: after.iter().map(|earlier| self.tasks[*earlier].id).collect(),
            runs_anyway: draft.runs_anyway,
            families,
            ..ColdFields::default()
        };
        let expires_at = cold.expires_ns;
        let ends_at = cold.end_ns;
        let run_at = cold.run_at_ns;
        let id = if draft.is_plain { self.ids.pop_front() } else { None };
        if id.is_none() && self.queue.is_full() {
            self.take_ids_back();
        }
        // A reserved ID includes a place, even if retried tasks have filled the queue since.
        let is_full = id.is_none() && self.queue.waiting() >= self.rules.waiting_max;
        let priority = draft.priority;
        let executor = [Executor::Driver, Executor::Blocking][usize::from(draft.is_blocking)];
        let cold = (!draft.is_plain).then(|| Box::new(cold));
        let submitted = match id {
            Some(id) => {
                self.queue.submit_reserved(now, priority, id, number);
                Ok(id)
            }
            None => self.queue.submit(now, priority, executor, cold, number, effects),
        };
        match submitted {
            Ok(id) => {
                assert!(!self.is_closed && (!is_full || self.rules.drops_oldest));
                self.may_expire = is_full;
                if let Some((key, limit)) = draft.key {
                    self.key_limits[key] = limit;
                }
                self.tasks.push(Task {
                    id,
                    priority,
                    after,
                    run_at,
                    expires_at,
                    ends_at,
                    run_until: NEVER,
                    parent,
                    has_borrowed: false,
                    has_memory: draft.memory_bytes == 0,
                    life: Life::Waits,
                    draft,
                });
            }
            Err(SubmitRefusal::Full) => assert!(is_full),
            Err(SubmitRefusal::Closed) => assert!(self.is_closed),
            Err(SubmitRefusal::Unknown(id)) => {
                let task = self.tasks.iter().find(|task| task.id == id).unwrap();
                assert_matches!(task.life, Life::Ended(_));
            }
        }
    }

    fn dispatch(
        &mut self,
        executor: Executor,
        room: usize,
        memory: u64,
        effects: &mut Vec<TaskEffect<usize>>,
    ) {
        let Some(top) = priority_queue::top(self.queue.startable(executor)) else { return };
        let mut starts = Vec::new();
        self.queue.dispatch(self.now, executor, top, room, &mut starts, effects);
        assert!(starts.len() <= room);
        for start in &starts {
            let number = start.payload;
            assert_eq!(self.why_not(number), None, "task {number} has started");
            let task = &mut self.tasks[number];
            assert_eq!(
                (start.id, start.priority, executor),
                (task.id, task.priority, task.executor())
            );
            assert_eq!(start.memory_bytes > 0, !task.has_memory);
            task.has_borrowed = false;
            (task.life, task.run_until) = (Life::Runs { is_told: false }, NEVER);
            self.note_pace(number);
        }
        for start in starts.iter().filter(|start| start.memory_bytes > 0) {
            let task = &mut self.tasks[start.payload];
            task.has_memory = memory >> (start.payload % 64) & 1 != 0;
            if !task.has_memory {
                assert!(self.queue.return_for_memory(self.now, start.id, effects));
                task.life = Life::Short;
                if let Some(kind) = task.draft.kind {
                    self.paces[kind].pop();
                }
                if let Some((key, _)) = task.draft.key {
                    self.key_paces[key].pop();
                }
            }
        }
    }

    /// Whether a place or a thread is free for a task, among the tasks that need the same `permit`.
    fn has_permit(&self, number: usize, permit: Permit) -> bool {
        let task = &self.tasks[number];
        let limit = match permit {
            Permit::Thread => self.rules.threads[task.executor() as usize],
            _ => self.rules.concurrency,
        };
        let is_rival = |other: &Task| {
            other.runs() && (permit == Permit::Place || other.executor() == task.executor())
        };
        // A task that has lent the permit does not count.
        let holds = |other: &&Task| {
            is_rival(other) && self.queue.borrower(other.id.slot(), permit).is_none()
        };
        let holders = self.tasks.iter().filter(holds);
        let is_emergency = |task: &Task| task.priority == Priority::Emergency;
        // Emergencies first use the slots reserved for them, and may lend them.
        let slots = match is_emergency(task) || self.lenders(number, permit).any(is_emergency) {
            true => self.rules.emergency_slots,
            false => {
                let is_owner = |it: &Task| !self.queue.loans.has_borrowed(it.id, permit);
                let emergencies =
                    holders.clone().filter(|it| is_emergency(it) && is_owner(it)).count();
                self.rules.emergency_slots.min(emergencies as u32)
            }
        };
        // Tasks that run without a permit of their own do not stand in the way of a loan. Those
        // have borrowed from an emergency, or from a task that has stopped running since.
        let is_beyond = |(other, task): &(usize, &Task)| {
            let lender = self.lenders(*other, permit).next();
            is_rival(task) && task.has_borrowed && lender.is_none_or(is_emergency)
        };
        let is_loan = self.lenders(number, permit).next().is_some();
        let beyond = self.tasks.iter().enumerate().filter(|it| is_loan && is_beyond(it)).count();
        (holders.count() as u32) < limit.saturating_add(slots + beyond as u32)
    }

    /// The reason why a task may not start.
    fn why_not(&self, number: usize) -> Option<&'static str> {
        let task = &self.tasks[number];
        // A task that has lent a permit does not count where that is needed.
        let count = |permit: Permit, is_it: &dyn Fn(&Task) -> bool| {
            let counts = |other: &&Task| {
                other.runs()
                    && is_it(other)
                    && self.queue.borrower(other.id.slot(), permit).is_none()
            };
            self.tasks.iter().filter(counts).count() as u32
        };
        let is_done = |earlier: &usize| match self.tasks[*earlier].life {
            Life::Ended(outcome) => outcome == LifecycleEnd::Succeeded || task.draft.runs_anyway,
            _ => false,
        };
        let kind = task.draft.kind.map(|kind| (kind, self.kinds[kind].1));
        let key = task.draft.key.map(|(key, _)| (key, self.key_limits[key]));
        let has_kind = |kind| count(Permit::Kind, &|other| other.draft.kind == Some(kind));
        let of_key = |key, other: &Task| other.draft.key.is_some_and(|other| other.0 == key);
        let has_key = |key| count(Permit::Key, &|other| of_key(key, other));
        [
            (task.life == Life::Waits, "it does not wait for its turn"),
            (task.after.iter().all(is_done), "it comes after others"),
            (task.run_at <= self.now, "its time has not come"),
            (task.expires_at.min(task.ends_at) > self.now, "its time has passed"),
            (self.has_permit(number, Permit::Place), "there is no place"),
            (self.has_permit(number, Permit::Thread), "there is no thread"),
            (kind.is_none_or(|(kind, max)| has_kind(kind) < max), "its kind is full"),
            (key.is_none_or(|(key, max)| has_key(key) < max), "its key is full"),
        ]
        .into_iter()
        .find(|(is_fine, _)| !is_fine)
        .map(|(_, reason)| reason)
    }

    /// The tasks from which one has its permit: its lender, the lender of that one, and so on.
    fn lenders(&self, number: usize, permit: Permit) -> impl Iterator<Item = &Task> {
        let lender = move |task: &&Task| {
            let borrower = |lender: &Task| self.queue.borrower(lender.id.slot(), permit);
            self.tasks.iter().find(|other| other.runs() && borrower(other) == Some(task.id))
        };
        std::iter::successors(lender(&&self.tasks[number]), lender)
    }

    /// In any period there may be at most one start per interval, plus a burst.
    fn note_pace(&mut self, number: usize) {
        let now = self.now;
        let draft = &self.tasks[number].draft;
        let of_kind = draft.kind.map(|kind| (&mut self.paces[kind], self.kinds[kind].2));
        let of_key = draft.key.map(|(key, _)| (&mut self.key_paces[key], KEY_RATES[key]));
        for (starts, rate) in [of_kind, of_key].into_iter().flatten() {
            starts.push(now);
            let Some(Rate { interval_ns, burst }) = rate else { continue };
            for (count, since) in (1..).zip(starts.iter().rev()) {
                let allowed = u64::from(burst.max(1)) + (now - since) / interval_ns;
                assert!(count <= allowed, "{count} have started since {since}");
            }
        }
    }

    fn finish(&mut self, pick: usize, event: LifecycleEvent, effects: &mut Vec<TaskEffect<usize>>) {
        let Some(number) = self.pick(pick, Task::runs) else { return };
        let finished = self.queue.finish(self.now, self.tasks[number].id, event, effects);
        let task = &mut self.tasks[number];
        assert_eq!(finished.priority, task.priority);
        match event {
            LifecycleEvent::Returned => assert_eq!(finished.outcome, LifecycleEnd::Succeeded),
            LifecycleEvent::Failed => assert_eq!(finished.outcome, LifecycleEnd::Failed),
            _ => assert!(matches!(
                finished.outcome,
                LifecycleEnd::Cancelled | LifecycleEnd::TimedOut
            )),
        }
        task.life = Life::Ended(finished.outcome);
    }

    fn retry(&mut self, pick: usize, delay: u64) {
        let Some(number) = self.pick(pick, Task::runs) else { return };
        let now = self.now;
        let task = &mut self.tasks[number];
        let is_told = task.life == Life::Runs { is_told: true };
        assert_eq!(self.queue.retry(now, task.id, now + delay).is_some(), !is_told);
        if !is_told {
            (task.run_at, task.expires_at, task.life) = (now + delay, NEVER, Life::Waits);
            task.has_memory = task.draft.memory_bytes == 0;
        }
    }

    fn cancel(&mut self, number: usize, effects: &mut Vec<TaskEffect<usize>>) {
        let task = &self.tasks[number];
        let is_new = task.waits() || task.life == Life::Runs { is_told: false };
        assert_eq!(
            self.queue.stop(self.now, task.id, LifecycleEvent::CancelRequested, effects),
            is_new
        );
    }

    fn grant(&mut self, pick: usize) {
        let wanted: Vec<_> = self.queue.wanted_memory().into_iter().flatten().collect();
        let Some((id, bytes)) = wanted.get(pick % wanted.len().max(1)).copied() else { return };
        assert!(self.queue.got_memory(self.now, id));
        let task = self.tasks.iter_mut().find(|task| task.id == id).unwrap();
        assert!(task.waits() && !task.has_memory && task.draft.memory_bytes == bytes);
        (task.has_memory, task.life) = (true, Life::Waits);
    }

    fn limit_kind(&mut self, kind: usize, tasks_max: u32, rate: Option<Rate>) {
        (self.kinds[kind].1, self.kinds[kind].2) = (tasks_max, rate);
        self.paces[kind].clear();
        self.queue.limit_kind(self.now, self.kinds[kind].0, tasks_max, rate);
    }

    fn pass(&mut self, time: u64, effects: &mut Vec<TaskEffect<usize>>) {
        self.now = time;
        while self.queue.next_tick_ns().is_some_and(|next_ns| next_ns <= time) {
            self.queue.tick(time, effects);
        }
    }

    /// Applies an effect, which must have a reason.
    fn note(&mut self, effect: TaskEffect<usize>) {
        match effect {
            TaskEffect::Discard { id, payload, outcome, cause } => {
                let task = &self.tasks[payload];
                assert!(task.waits() && task.id == id, "{task:?}");
                let reason = match (outcome, cause) {
                    (LifecycleEnd::Expired, None) => task.expires_at <= self.now || self.may_expire,
                    (LifecycleEnd::TimedOut, None) => task.ends_at <= self.now,
                    (LifecycleEnd::Cancelled, None) => {
                        self.orphans.extend((!self.may_cancel).then_some(payload));
                        true
                    }
                    (LifecycleEnd::Cancelled, Some(Cause::Dependency(cause))) => {
                        task.after.iter().any(|earlier| {
                            let earlier = &self.tasks[*earlier];
                            let has_failed =
                                !matches!(earlier.life, Life::Ended(LifecycleEnd::Succeeded));
                            earlier.id == cause && has_failed && !task.draft.runs_anyway
                        })
                    }
                    _ => false,
                };
                assert!(reason, "{outcome:?} with {cause:?}: {task:?}");
                self.tasks[payload].life = Life::Ended(outcome);
            }
            TaskEffect::Stop { payload, outcome } => {
                let task = &self.tasks[payload];
                assert_eq!(task.life, Life::Runs { is_told: false });
                match outcome {
                    LifecycleEnd::TimedOut => assert!(task.ends_at.min(task.run_until) <= self.now),
                    _ => self.orphans.extend((!self.may_cancel).then_some(payload)),
                }
                self.tasks[payload].life = Life::Runs { is_told: true };
            }
            TaskEffect::Abort { payload } => {
                assert_eq!(self.tasks[payload].life, Life::Runs { is_told: true });
            }
            TaskEffect::Raise { payload, priority } => {
                let task = &mut self.tasks[payload];
                assert!(!matches!(task.life, Life::Ended(_)) && task.priority < priority);
                task.priority = priority;
            }
            TaskEffect::Start { start, executor } => {
                let number = start.payload;
                assert_eq!(self.why_not(number), None, "task {number} has started");
                let task = &mut self.tasks[number];
                assert_eq!((start.id, executor), (task.id, task.executor()));
                assert_eq!(start.memory_bytes > 0, !task.has_memory);
                (task.has_memory, task.has_borrowed) = (true, true);
                (task.life, task.run_until) = (Life::Runs { is_told: false }, NEVER);
                self.note_pace(number);
            }
        }
    }

    fn has_lost_parent(&self, number: usize) -> bool {
        let is_lost = |parent: usize| match self.tasks[parent].life {
            Life::Ended(outcome) => outcome != LifecycleEnd::Succeeded,
            life => life == Life::Runs { is_told: true },
        };
        self.tasks[number].parent.is_some_and(is_lost)
    }

    /// Compares the counts, and checks that the queue reports every task that could start.
    fn check(&self) {
        let count = |is_it: fn(&Task) -> bool| self.tasks.iter().filter(|task| is_it(task)).count();
        assert_eq!(self.queue.waiting(), count(Task::waits));
        assert_eq!(self.queue.running(), count(Task::runs));
        if self.queue.next_tick_ns().is_some_and(|next_ns| next_ns <= self.now) {
            return;
        }
        let is_memory_short = self.queue.wanted_memory().iter().any(Option::is_some);
        for (number, task) in self.tasks.iter().enumerate() {
            let may_wait = !task.has_memory && is_memory_short;
            if may_wait || self.why_not(number).is_some() {
                continue;
            }
            let has_rate = task.draft.kind.is_some_and(|kind| self.kinds[kind].2.is_some());
            let has_key_rate = task.draft.key.is_some_and(|(key, _)| KEY_RATES[key].is_some());
            let is_rate_limited = has_rate || has_key_rate;
            let is_noted = is_rate_limited && self.queue.next_tick_ns().is_some();
            // The last place may be for a task of the other executor.
            let may_start = |executor| self.queue.startable(executor) != 0;
            let is_known = is_noted
                || may_start(task.executor())
                || (self.queue.places.free() <= 1 && Executor::ALL.into_iter().any(may_start));
            assert!(is_known, "task {number} is stuck: {task:?}");
        }
    }

    /// Grants all pending requests until every task has ended. The time advances only to the
    /// queue's own timers.
    pub(super) fn drain(mut self) {
        for kind in 0..KINDS {
            if self.kinds[kind].1 == 0 {
                self.limit_kind(kind, 1, self.kinds[kind].2);
            }
        }
        for round in 0.. {
            if self.queue.waiting() + self.queue.running() == 0 {
                break;
            }
            assert!(round < 1_000, "{} tasks never start", self.queue.waiting());
            let next_ns = self.queue.next_tick_ns().unwrap_or(0);
            self.apply(Step::Pass(next_ns.saturating_sub(self.now)));
            for executor in 0..2 {
                self.apply(Step::Dispatch { executor, room: 100, memory: u64::MAX });
            }
            for _ in 0..self.queue.running() {
                self.apply(Step::Finish(0, LifecycleEvent::Returned));
            }
            (0..Priority::COUNT).for_each(|_| self.apply(Step::Grant(0)));
        }
        assert!(self.tasks.iter().all(|task| matches!(task.life, Life::Ended(_))));
        // The rate limit of a kind may still have a timer, which then finds no task.
        self.apply(Step::Pass(1_000));
        self.queue.assert_idle();
    }
}

proptest! {
    #[test]
    fn whatever_happens_every_task_ends_once_and_within_its_limits(
        rules in any_rules(),
        steps in prop::collection::vec(step(), 1..80),
    ) {
        let mut model = Model::new(rules);
        steps.into_iter().for_each(|step| model.apply(step));
        model.drain();
    }
}
