//! Random sequences without limits. The order is then simple enough to compare with a search
//! through a plain list.

use proptest::prelude::*;

use super::*;

#[derive(Clone, Debug)]
enum Step {
    /// The number sets a deadline at the current time plus the number minus 30, so it may have
    /// passed.
    Submit(Priority, Option<u64>),
    /// Starts a task, asking for any priority that has some.
    Start(usize),
    Finish(usize),
    Cancel(usize),
    Raise(usize, Priority),
    Pass(u64),
}

#[derive(Clone, Copy, Debug)]
struct Waiting {
    number: usize,
    priority: Priority,
    queued_at: u64,
    deadline: u64,
}

struct Model {
    rules: Rules,
    queue: Queue<usize>,
    ids: Vec<TaskId>,
    waiting: Vec<Waiting>,
    running: Vec<Waiting>,
    now: u64,
    /// For each start so far, whether it was an emergency and whether it was overdue.
    starts: Vec<(bool, bool)>,
}

impl Model {
    /// When a task is due, and its position among those due at the same time.
    fn due(&self, task: &Waiting) -> (u64, u64) {
        let longest = task.queued_at.saturating_add(self.rules.max_wait_ns[task.priority.index()]);
        (longest.min(task.deadline.max(task.queued_at)), task.queued_at)
    }

    /// The tasks that may start now.
    fn startable(&self) -> Vec<Waiting> {
        let running = self.running.len() as u32;
        let permits = self.rules.concurrency;
        let slots = self.rules.emergency_slots;
        let is_emergency = |task: &&Waiting| task.priority == Priority::Emergency;
        let emergencies = self.running.iter().filter(is_emergency).count() as u32;
        let has_permit = |task: &&Waiting| {
            let cold = if is_emergency(task) { slots } else { slots.min(emergencies) };
            running < permits + cold
        };
        self.waiting.iter().filter(has_permit).copied().collect()
    }

    /// Whether the next start may be an overdue task, given the last four.
    fn is_time_for_overdue(&self, asked: Priority) -> bool {
        let last = self.starts.iter().rev().take(4);
        let passed = last.take_while(|(is_emergency, is_overdue)| {
            !is_overdue && (*is_emergency || asked != Priority::Emergency)
        });
        passed.count() == 4
    }

    fn start(&mut self, pick: usize) {
        let startable = self.startable();
        let bits = startable.iter().fold(0, |bits, task| bits | priority_queue::bit(task.priority));
        assert_eq!(self.queue.startable(Executor::Driver), bits);
        if startable.is_empty() {
            return;
        }
        let asked = startable[pick % startable.len()].priority;
        let overdue =
            startable.iter().map(|task| self.due(task).0).min().filter(|due| *due <= self.now);
        let overdue = overdue.filter(|_| self.is_time_for_overdue(asked));
        let in_turn = startable.iter().filter(|task| task.priority == asked);
        let next = in_turn.map(|task| self.due(task)).min().unwrap();

        let mut starts = Vec::new();
        let mut effects = Vec::new();
        self.queue.dispatch(self.now, Executor::Driver, asked, 1, &mut starts, &mut effects);
        assert_eq!((starts.len(), effects.len()), (1, 0));
        let start = starts[0];
        let place = self.waiting.iter().position(|task| task.number == start.payload).unwrap();
        let started = self.waiting.remove(place);
        match overdue {
            Some(due) => assert_eq!((self.due(&started).0, start.is_overdue), (due, true)),
            None => {
                assert_eq!((started.priority, start.is_overdue), (asked, false));
                assert_eq!(self.due(&started), next);
            }
        }
        assert_eq!(start.waited_ns, self.now - started.queued_at);
        self.running.push(started);
        self.starts.push((!start.is_overdue && asked == Priority::Emergency, start.is_overdue));
    }

    fn apply(&mut self, step: Step) {
        let now = self.now;
        let mut effects = Vec::new();
        let picked = |list: &[usize], pick: usize| list.get(pick % list.len().max(1)).copied();
        let [waiting, running] = [&self.waiting, &self.running]
            .map(|tasks| tasks.iter().map(|task| task.number).collect::<Vec<_>>());
        match step {
            Step::Submit(priority, deadline) => {
                let number = self.ids.len();
                let deadline =
                    deadline.map_or(NEVER, |deadline| (now + deadline).saturating_sub(30));
                let cold = ColdFields { deadline_ns: deadline, ..ColdFields::default() };
                let cold = (deadline != NEVER).then(|| Box::new(cold));
                let id =
                    self.queue.submit(now, priority, Executor::Driver, cold, number, &mut effects);
                self.ids.push(id.unwrap());
                self.waiting.push(Waiting { number, priority, queued_at: now, deadline });
                // No two tasks arrive at the same time, so their order is well defined.
                self.now += 1;
            }
            Step::Start(pick) => self.start(pick),
            Step::Finish(pick) => {
                if let Some(number) = picked(&running, pick) {
                    self.queue.finish(
                        now,
                        self.ids[number],
                        LifecycleEvent::Returned,
                        &mut effects,
                    );
                    self.running.retain(|task| task.number != number);
                }
            }
            Step::Cancel(pick) => {
                if let Some(number) = picked(&waiting, pick) {
                    self.queue.stop(
                        now,
                        self.ids[number],
                        LifecycleEvent::CancelRequested,
                        &mut effects,
                    );
                    self.waiting.retain(|task| task.number != number);
                }
            }
            Step::Raise(pick, priority) => {
                if let Some(number) = picked(&waiting, pick) {
                    self.queue.raise(now, self.ids[number], priority, &mut effects);
                    let task = self.waiting.iter_mut().find(|task| task.number == number).unwrap();
                    task.priority = task.priority.max(priority);
                }
            }
            Step::Pass(time) => self.now += time,
        }
        self.check_positions();
    }

    fn check_positions(&self) {
        for task in &self.waiting {
            let position = self.queue.position(self.ids[task.number]);
            let above = self.waiting.iter().filter(|other| other.priority > task.priority);
            let before = self.waiting.iter().filter(|other| {
                other.priority == task.priority && self.due(other) < self.due(task)
            });
            let expected = (above.count() as u64, before.count() as u64);
            assert_eq!((position.above, position.before), expected, "{task:?}");
        }
    }
}

fn step() -> impl Strategy<Value = Step> {
    let pick = any::<usize>;
    let priority = || prop::sample::select(Priority::ALL.to_vec());
    let deadline = prop_oneof![2 => Just(None), 1 => (0..90_u64).prop_map(Some)];
    prop_oneof![
        8 => (priority(), deadline).prop_map(|(priority, deadline)| Step::Submit(priority, deadline)),
        6 => pick().prop_map(Step::Start),
        5 => pick().prop_map(Step::Finish),
        1 => pick().prop_map(Step::Cancel),
        1 => (pick(), priority()).prop_map(|(task, priority)| Step::Raise(task, priority)),
        2 => (1..30_u64).prop_map(Step::Pass),
    ]
}

proptest! {
    #[test]
    fn who_starts_is_who_a_search_through_a_plain_list_finds(
        permits in 1..5_u32,
        emergency_slots in 0..2_u32,
        waits in prop::collection::vec(prop_oneof![Just(NEVER), 0..80_u64], Priority::COUNT),
        steps in prop::collection::vec(step(), 1..120),
    ) {
        let max_wait_ns = waits.try_into().unwrap();
        let rules = Rules { emergency_slots, max_wait_ns, ..rules(permits) };
        let mut model = Model {
            queue: Queue::new(rules.clone()),
            rules,
            ids: Vec::new(),
            waiting: Vec::new(),
            running: Vec::new(),
            now: 0,
            starts: Vec::new(),
        };
        steps.into_iter().for_each(|step| model.apply(step));
    }
}
