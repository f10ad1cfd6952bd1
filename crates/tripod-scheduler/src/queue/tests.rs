//! Exact sequences of calls to a queue, with the results of each.

mod adaptive;
mod ends;
mod exact;
mod interleavings;
mod limiters;
mod loans;
mod memory;
mod model;
mod position;
mod related;
mod scale;
mod turns;

use std::collections::HashMap;

use super::*;
use Priority::{Critical, Emergency, High, Low, Normal};

type Name = &'static str;

/// A call to the queue. The results are compared as text, see [`Bench::apply`].
#[derive(Debug)]
enum Do {
    Submit(Name, TaskOptions),
    /// Starts up to this many tasks, as a driver does.
    Start(usize),
    StartBlocking(usize),
    Finish(Name),
    Fail(Name),
    /// The task returned after it was told to stop, or was dropped.
    Stopped(Name),
    /// The attempt failed, and the next one is due at this time.
    Retry(Name, u64),
    Cancel(Name),
    CancelGroup(u64),
    /// The memory for a start was not available.
    Short(Name),
    /// A task got the memory that it waited for.
    Granted(Name),
    Raise(Name, Priority),
    /// The first task awaits the second.
    Await(Name, Name),
    /// The handle of the task is gone.
    Leave(Name),
    /// Limits how long a task runs.
    LimitRun(Name, u64),
    /// Advances the time to this value.
    At(u64),
    Close(Drain),
}

use Do::*;

/// The options of a task.
#[derive(Debug)]
struct TaskOptions {
    priority: Priority,
    executor: Executor,
    cold: Option<Box<ColdFields>>,
    after: Vec<Name>,
}

impl From<Priority> for TaskOptions {
    fn from(priority: Priority) -> Self {
        Self { priority, executor: Executor::Driver, cold: None, after: Vec::new() }
    }
}

/// Lets the options of a task begin with its priority: `Normal.options().tenant("a")`.
trait IntoOptions: Into<TaskOptions> {
    fn options(self) -> TaskOptions {
        self.into()
    }
}

impl IntoOptions for Priority {}

impl TaskOptions {
    fn with(mut self, set: impl FnOnce(&mut ColdFields)) -> Self {
        set(self.cold.get_or_insert_default());
        self
    }

    fn key(self, key: &str, limit: u32) -> Self {
        self.with(|cold| cold.key = Some((key.into(), limit)))
    }

    /// At most `burst` tasks with the key at once, then one in each interval.
    fn key_rate(self, interval_ns: u64, burst: u32) -> Self {
        self.with(|cold| cold.key_rate = Some(Rate { interval_ns, burst }))
    }

    fn kind(self, kind: u32) -> Self {
        self.with(|cold| cold.kind = Some(kind))
    }

    fn tenant(self, tenant: &str) -> Self {
        self.with(|cold| cold.tenant = Some(tenant.into()))
    }

    fn deadline(self, deadline_ns: u64) -> Self {
        self.with(|cold| cold.deadline_ns = deadline_ns)
    }

    fn memory(self, bytes: u64) -> Self {
        self.with(|cold| cold.memory_bytes = bytes)
    }

    fn after(mut self, name: Name) -> Self {
        self.after.push(name);
        self.with(|_| {})
    }

    fn blocking(mut self) -> Self {
        self.executor = Executor::Blocking;
        self
    }
}

/// Allows `permits` running tasks. No task is ever overdue, and all ended tasks are remembered.
fn rules(permits: u32) -> Rules {
    Rules {
        concurrency: permits,
        threads: [UNLIMITED, permits, permits],
        emergency_slots: 0,
        waiting_max: usize::MAX,
        drops_oldest: false,
        max_wait_ns: [NEVER; Priority::COUNT],
        discipline: Discipline::default(),
        history_max: u32::MAX,
        history_ns: NEVER,
    }
}

/// A queue with named tasks.
struct Bench {
    queue: Queue<Name>,
    ids: HashMap<Name, TaskId>,
    now: u64,
}

impl Bench {
    fn new(rules: Rules) -> Self {
        Self { queue: Queue::new(rules), ids: HashMap::new(), now: 0 }
    }

    /// Makes a call, and describes in order which tasks started and which effects there were.
    fn apply(&mut self, step: Do) -> String {
        let mut effects = Vec::new();
        let mut answers = Vec::new();
        let queue = &mut self.queue;
        let now = self.now;
        let id = |name| self.ids[name];
        match step {
            Submit(name, options) => {
                let mut cold = options.cold;
                if let Some(cold) = &mut cold {
                    cold.after.extend(options.after.into_iter().map(id));
                }
                match queue.submit(
                    now,
                    options.priority,
                    options.executor,
                    cold,
                    name,
                    &mut effects,
                ) {
                    Ok(id) => drop(self.ids.insert(name, id)),
                    Err(refusal) => answers.push(format!("{refusal:?}")),
                }
            }
            Start(room) => answers = start(queue, now, Executor::Driver, room, &mut effects),
            StartBlocking(room) => {
                answers = start(queue, now, Executor::Blocking, room, &mut effects)
            }
            Finish(name) => _ = queue.finish(now, id(name), LifecycleEvent::Returned, &mut effects),
            Fail(name) => _ = queue.finish(now, id(name), LifecycleEvent::Failed, &mut effects),
            Stopped(name) => _ = queue.finish(now, id(name), LifecycleEvent::Stopped, &mut effects),
            Retry(name, due_ns) => answers.extend(no(queue.retry(now, id(name), due_ns).is_some())),
            Cancel(name) => {
                let event = LifecycleEvent::CancelRequested;
                answers.extend(no(queue.stop(now, id(name), event, &mut effects)));
            }
            CancelGroup(group) => {
                let told = queue.stop_family(now, CancelScope::Group(group), &mut effects);
                answers.push(format!("{told} told"));
            }
            Short(name) => answers.extend(no(queue.return_for_memory(now, id(name), &mut effects))),
            Granted(name) => answers.extend(no(queue.got_memory(now, id(name)))),
            Raise(name, priority) => queue.raise(now, id(name), priority, &mut effects),
            Await(awaiter, awaited) => queue.add_await(id(awaiter), id(awaited)),
            Leave(name) => queue.remove_await(id(name)),
            LimitRun(name, due_ns) => queue.limit_run(id(name), due_ns),
            At(time) => {
                self.now = time;
                while queue.next_tick_ns().is_some_and(|next_ns| next_ns <= time) {
                    queue.tick(time, &mut effects);
                }
            }
            Close(drain) => queue.close(now, drain, |_| TaskId::NONE, &mut effects),
        }
        queue.lend(now, &mut effects);
        answers.extend(effects.into_iter().map(|effect| self.describe(effect)));
        answers.join(", ")
    }

    fn describe(&self, effect: TaskEffect<Name>) -> String {
        let name = |id| self.ids.iter().find(|named| *named.1 == id).map_or("?", |named| named.0);
        match effect {
            TaskEffect::Discard { cause: Some(Cause::Stalled(_)), payload, .. } => {
                format!("stalled {payload}")
            }
            TaskEffect::Discard { payload, outcome, cause: None, .. } => {
                format!("{payload} {}", outcome.as_str())
            }
            TaskEffect::Discard {
                payload, outcome, cause: Some(Cause::Dependency(cause)), ..
            } => {
                format!("{payload} {} with {}", outcome.as_str(), name(cause))
            }
            TaskEffect::Discard { payload, outcome, cause: Some(Cause::Memory(bytes)), .. } => {
                format!("{payload} {} for {bytes} bytes", outcome.as_str())
            }
            TaskEffect::Stop { payload, outcome } => {
                format!("stop {payload}: {}", outcome.as_str())
            }
            TaskEffect::Abort { payload } => format!("abort {payload}"),
            TaskEffect::Raise { payload, priority } => format!("{payload} is {priority}"),
            TaskEffect::Discard { payload, outcome, cause: Some(Cause::Budget { .. }), .. } => {
                format!("{payload} {} for the budget", outcome.as_str())
            }
            TaskEffect::Start { start, .. } => format!("start {}", start.payload),
        }
    }
}

fn no(is_done: bool) -> Option<String> {
    (!is_done).then(|| "no".into())
}

/// Starts tasks until there are `room` of them or none can start. Always asks for the highest
/// startable priority.
fn start<P: Copy + std::fmt::Display>(
    queue: &mut Queue<P>,
    now: u64,
    executor: Executor,
    room: usize,
    effects: &mut Vec<TaskEffect<P>>,
) -> Vec<String> {
    let mut starts = Vec::new();
    while starts.len() < room
        && let Some(top) = priority_queue::top(queue.startable(executor))
    {
        queue.dispatch(now, executor, top, room, &mut starts, effects);
    }
    starts.into_iter().map(|start| start.payload.to_string()).collect()
}

impl<P: Copy> Queue<P> {
    /// Panics if any state of ended tasks is left.
    fn assert_idle(&mut self) {
        assert_eq!((self.waiting(), self.running(), self.wheel.len()), (0, 0, 0));
        assert!(self.executors.iter().all(|executor_queue| executor_queue.ready.occupied() == 0));
        let orders =
            self.executors.iter_mut().filter_map(|executor_queue| executor_queue.ready.adaptive());
        orders.for_each(|order| order.assert_idle());
        assert!(self.memory_waiters.iter().all(|list| list.len == 0));
        assert!(self.families.is_empty() && self.oldest.is_empty() && self.loans.is_empty());
        self.limiters.assert_idle();
    }
}

/// Makes several calls, and compares the results.
#[track_caller]
fn check<const N: usize>(rules: Rules, steps: [(Do, &str); N]) -> Bench {
    let mut bench = Bench::new(rules);
    bench.check(steps);
    bench
}

impl Bench {
    #[track_caller]
    fn check<const N: usize>(&mut self, steps: [(Do, &str); N]) {
        for (number, (step, expected)) in steps.into_iter().enumerate() {
            let step_text = format!("{step:?}").chars().take(60).collect::<String>();
            assert_eq!(self.apply(step), expected, "step {number}: {step_text}");
        }
    }
}
