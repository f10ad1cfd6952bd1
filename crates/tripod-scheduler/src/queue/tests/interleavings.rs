//! Every order of events for three tasks with two permits, checked by stateright.
//!
//! Each state is reached by applying its steps to a new queue and to the naive [`model`], which
//! checks that no task is lost, started twice or started beyond a limit. Then all pending requests
//! are granted, to prove that every task can end and every permit is returned.
//!
//! `TRIPOD_LONG` allows more events; see [`Bounds`].

use std::hash::{DefaultHasher, Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};

use stateright::{Checker, Model, Property};

use super::model::{self, Draft};
use super::*;

/// The possible events, and their maximum numbers.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    overtakes: usize,
    retries: usize,
    raises: usize,
    /// Whether a task can fail, so that its dependent ends too.
    fails: bool,
    /// Whether a task needs memory, which may be short.
    needs_memory: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Act {
    Submit(usize),
    Start {
        gets_memory: bool,
    },
    /// The number is an index among the running tasks.
    Finish(usize, LifecycleEvent),
    Retry(usize),
    Cancel(usize),
    Raise(usize),
    Grant,
    Pass,
}

/// Two tasks with the same key, one of which has a time limit, and a third that depends on the
/// first.
fn drafts(bounds: Bounds) -> [Draft; 3] {
    let plain = Draft { priority: Low, ..Draft::default() };
    let key = Some((0, 1));
    let memory_bytes = u64::from(bounds.needs_memory);
    [
        Draft { key, ends_in: 2, ..plain.clone() },
        Draft { key, priority: High, memory_bytes, ..plain.clone() },
        Draft { after: vec![0], ..plain },
    ]
}

#[derive(Clone, Debug)]
struct State {
    path: Vec<Act>,
    next: Vec<Act>,
    /// The hash of [`print`].
    print: u64,
    /// The first error on the way here, or in finishing from here.
    fault: Option<String>,
}

impl PartialEq for State {
    fn eq(&self, other: &Self) -> bool {
        self.print == other.print
    }
}

impl Hash for State {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.print.hash(hasher);
    }
}

/// The state of each task and their order, independent of the order of submission.
///
/// Pure counters of past events are omitted. If one were wrong, some path would reveal it, because
/// each path is continued until all tasks have ended, even if it leads to a known state.
fn print(model: &model::Model, path: &[Act]) -> String {
    let submitted = path.iter().filter_map(|act| match act {
        Act::Submit(number) => Some(*number),
        _ => None,
    });
    let submitted: Vec<usize> = submitted.collect();
    let arrivals: Vec<usize> = model.arrivals().into_iter().map(|task| submitted[task]).collect();
    let tasks = submitted.iter().enumerate();
    let mut tasks: Vec<_> = tasks.map(|(task, number)| (number, model.print(task))).collect();
    tasks.sort_unstable();
    // One task depends on the first one.
    let first = submitted.first();
    format!("{} {first:?} {arrivals:?} {tasks:?}", model.now)
}

impl Bounds {
    fn rules() -> Rules {
        rules(2)
    }

    /// Applies the steps of a path to a new queue.
    fn reach(self, path: Vec<Act>) -> State {
        let replay = || {
            let mut model = model::Model::new(Self::rules());
            path.iter().for_each(|act| model.apply(self.step(*act)));
            let (left, next) = self.find_next(&model, &path);
            let mut hasher = DefaultHasher::new();
            (left, print(&model, &path)).hash(&mut hasher);
            model.drain();
            (next, hasher.finish())
        };
        match catch_unwind(AssertUnwindSafe(replay)) {
            Ok((next, print)) => State { path, next, print, fault: None },
            Err(panic) => {
                let fault = panic.downcast_ref::<String>().cloned().unwrap_or_default();
                State { path, next: Vec::new(), print: 0, fault: Some(fault) }
            }
        }
    }

    fn step(self, act: Act) -> model::Step {
        use model::Step;
        match act {
            Act::Submit(number) => Step::Submit(drafts(self)[number].clone()),
            Act::Start { gets_memory } => Step::Dispatch {
                executor: 0,
                room: 1,
                memory: if gets_memory { u64::MAX } else { 0 },
            },
            Act::Finish(number, event) => Step::Finish(number, event),
            Act::Retry(number) => Step::Retry(number, 1),
            Act::Cancel(number) => Step::Cancel(number),
            Act::Raise(number) => Step::Raise(number, High),
            Act::Grant => Step::Grant(0),
            Act::Pass => Step::Pass(1),
        }
    }

    /// The possible next events, and the remaining numbers of limited ones.
    fn find_next(self, model: &model::Model, path: &[Act]) -> ([usize; 3], Vec<Act>) {
        let count = |is_it: fn(&Act) -> bool| path.iter().filter(|act| is_it(act)).count();
        let retries = self.retries - count(|act| matches!(act, Act::Retry(_)));
        let raises = self.raises - count(|act| matches!(act, Act::Raise(_)));
        let overtakes = self.overtakes - count(|act| *act == Act::Pass);

        let mut next: Vec<Act> =
            (0..3).map(Act::Submit).filter(|act| !path.contains(act)).collect();
        if model.queue.startable(Executor::Driver) != 0 {
            next.push(Act::Start { gets_memory: true });
            next.extend(self.needs_memory.then_some(Act::Start { gets_memory: false }));
        }
        for number in 0..model.queue.running() {
            next.push(Act::Finish(number, LifecycleEvent::Returned));
            next.push(Act::Finish(number, LifecycleEvent::Stopped));
            next.extend(self.fails.then_some(Act::Finish(number, LifecycleEvent::Failed)));
            next.extend((retries > 0).then_some(Act::Retry(number)));
        }
        for number in model.live() {
            next.push(Act::Cancel(number));
            next.extend((raises > 0).then_some(Act::Raise(number)));
        }
        let is_short = model.queue.wanted_memory().iter().any(Option::is_some);
        next.extend(is_short.then_some(Act::Grant));
        next.extend((overtakes > 0).then_some(Act::Pass));
        ([retries, raises, overtakes], next)
    }
}

impl Model for Bounds {
    type State = State;
    type Action = Act;

    fn init_states(&self) -> Vec<State> {
        vec![self.reach(Vec::new())]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Act>) {
        actions.extend(&state.next);
    }

    fn next_state(&self, state: &State, act: Act) -> Option<State> {
        Some(self.reach(state.path.iter().copied().chain([act]).collect()))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always("every task ends once", |_, state: &State| state.fault.is_none())]
    }
}

fn check_all(bounds: Bounds) -> usize {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let checker = bounds.checker().threads(threads).spawn_bfs().join();
    if let Some(path) = checker.discovery("every task ends once") {
        let state = path.last_state();
        panic!("{}\nafter {:?}", state.fault.as_deref().unwrap_or_default(), state.path);
    }
    checker.unique_state_count()
}

#[test]
fn whatever_the_order_three_tasks_end_once_and_leave_nothing_behind() {
    let is_long = std::env::var_os("TRIPOD_LONG").is_some();
    let few = Bounds { overtakes: 2, retries: 0, raises: 0, fails: false, needs_memory: false };
    let all = Bounds { retries: 1, raises: 1, fails: true, needs_memory: true, ..few };
    let states = check_all(if is_long { all } else { few });
    assert!(states > 1_000, "{states} states are not all");
}
