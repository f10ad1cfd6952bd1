//! Every order of events for two tasks and their workers, checked by stateright: leases expire at
//! any moment, and workers respond late, twice or never.
//!
//! Each state is reached by applying its steps to a new table, and to a [`Book`] that only sees the
//! table's responses. Then all tasks are finished, to prove that every task can end.

use std::assert_matches;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};

use stateright::{Checker, Model, Property};

use super::*;

const ATTEMPTS_MAX: u32 = 2;
const LEASE_MS: u64 = 10;

/// The maximum number of each event.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    leases: usize,
    cancels: usize,
    retries: usize,
    /// Whether the table checks lease tokens. If not, any token is treated as valid.
    is_fenced: bool,
}

/// Leases are identified by their index among all granted ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Act {
    Lease,
    Complete(usize),
    Fail(usize),
    Release(usize),
    /// The worker does not renew its lease until it expires; all others do.
    Expire(usize),
    Cancel(u64),
    Retry(u64),
}

/// What an observer knows of a task since it was added or last requeued.
#[derive(Clone, Copy, Debug, Default, Hash)]
struct Life {
    /// The newest token.
    token: u64,
    /// The token that completed it.
    completed_by: Option<u64>,
    /// Whether it was reported as ended, so no lease of it is valid.
    is_over: bool,
}

struct Book {
    fixture: Fixture,
    claims: Vec<Claim>,
    lives: [Life; 2],
}

impl Book {
    fn new() -> Self {
        let mut fixture = Fixture::new();
        for _ in 0..2 {
            fixture.add(task().attempts(ATTEMPTS_MAX).backoff(Duration::ZERO, Duration::ZERO));
        }
        Self { fixture, claims: Vec::new(), lives: [Life::default(); 2] }
    }

    fn life(&mut self, id: TaskId) -> &mut Life {
        &mut self.lives[id.get() as usize - 1]
    }

    fn do_act(&mut self, bounds: Bounds, act: Act) {
        match act {
            Act::Lease => self.lease(),
            Act::Complete(place) => {
                let claim = self.claims[place];
                let effects = self.fixture.complete(self.shown(bounds, claim));
                if matches!(effects[0], Effect::Done(..)) {
                    self.hear_completed(claim);
                }
            }
            Act::Fail(place) => {
                self.give_up(self.claims[place]);
                self.fixture.fail(self.shown(bounds, self.claims[place]));
            }
            Act::Release(place) => {
                self.give_up(self.claims[place]);
                let held = vec![self.shown(bounds, self.claims[place])];
                self.fixture.apply(Action::Release { held });
            }
            Act::Expire(place) => self.expire(self.claims[place]),
            Act::Cancel(task) => {
                self.fixture.apply(Action::Cancel { tasks: vec![TaskId::new(task)] });
            }
            Act::Retry(task) => {
                let id = TaskId::new(task);
                let effects = self.fixture.apply(Action::Retry { tasks: vec![id] });
                if effects == [Effect::Done(id, TaskState::Queued)] {
                    let token = self.life(id).token;
                    *self.life(id) = Life { token, is_over: true, completed_by: None };
                }
            }
        }
        self.check();
    }

    fn lease(&mut self) {
        let Some(claim) = self.fixture.lease() else { return };
        let newest = self.claims.iter().map(|claim| claim.token).max();
        assert!(newest.is_none_or(|newest| newest < claim.token), "tokens do not grow");
        self.claims.push(claim);
        let life = self.life(claim.task);
        assert_eq!(life.completed_by, None, "{claim:?} is for a task that was completed");
        (life.token, life.is_over) = (claim.token, false);
    }

    fn hear_completed(&mut self, claim: Claim) {
        let life = self.life(claim.task);
        let is_repeated = life.completed_by == Some(claim.token);
        let is_first = life.completed_by.is_none() && !life.is_over && life.token == claim.token;
        assert!(is_repeated || is_first, "{claim:?} completed a task that it had lost: {life:?}");
        life.completed_by = Some(claim.token);
    }

    /// Records that a worker ends an attempt, if its lease is still valid.
    fn give_up(&mut self, claim: Claim) {
        let is_held = self.is_held(claim);
        self.life(claim.task).is_over |= is_held;
    }

    /// The claim that is passed to the table. To model a queue without fencing, a stale token
    /// becomes the current one.
    fn shown(&self, bounds: Bounds, claim: Claim) -> Claim {
        let lease = self.fixture.task(claim.task).lease;
        match lease {
            Some(lease) if !bounds.is_fenced => Claim { token: lease.token, ..claim },
            _ => claim,
        }
    }

    fn is_held(&self, claim: Claim) -> bool {
        self.fixture.task(claim.task).lease.is_some_and(|lease| lease.token == claim.token)
    }

    fn expire(&mut self, claim: Claim) {
        let lease = self.fixture.task(claim.task).lease.expect("only a lease can end");
        let others = self.claims.iter().filter(|other| **other != claim && self.is_held(**other));
        let held = others.map(|other| (*other, None)).collect();
        self.fixture.now_ms = lease.until.as_ms() - 1;
        self.fixture.apply(Action::Heartbeat { held, duration_ms: 2 * LEASE_MS });
        self.fixture.now_ms += 1;
        let effects = self.fixture.apply(Action::Tick {});
        assert_matches!(effects[..], [Effect::Moved(id, _)] if id == claim.task, "{effects:?}");
        self.life(claim.task).is_over = true;
    }

    /// Each task has one state, is counted there, and was not started too often.
    fn check(&self) {
        let queue = self.fixture.table.queues().next().expect("there is a queue");
        let tasks = [1, 2].map(|id| self.fixture.task(TaskId::new(id)));
        for (state, count) in queue.counts {
            let expected = tasks.iter().filter(|task| task.state == state).count();
            assert_eq!(count as usize, expected, "{state}");
        }
        for task in &tasks {
            assert!(task.attempts <= ATTEMPTS_MAX, "{task:?} was started too often");
            assert_eq!(task.state.is_leased(), task.lease.is_some(), "{task:?}");
        }
    }

    /// Lets all workers finish their tasks, until none is left.
    fn finish(mut self) {
        for place in 0..self.claims.len() {
            if self.is_held(self.claims[place]) {
                self.fixture.complete(self.claims[place]);
            }
        }
        self.fixture.drain();
        for id in [1, 2] {
            let state = self.fixture.state(TaskId::new(id));
            assert!(state.is_final(), "task {id} stays {state} for good");
        }
    }

    /// A fingerprint of everything that affects further behaviour, without times and entry numbers.
    fn print(&self, left: [usize; 3]) -> u64 {
        let rank = |token| self.claims.iter().position(|claim| claim.token == token);
        let tasks = [1, 2].map(|id| {
            let task = self.fixture.task(TaskId::new(id));
            let lease = task.lease.map(|lease| rank(lease.token));
            let life = self.lives[id as usize - 1];
            let life = (rank(life.token), life.completed_by.map(rank), life.is_over);
            let line = (task.run_at.as_ms(), id);
            (line, task.state, task.attempts, lease, task.end.map(|end| rank(end.token)), life)
        });
        let is_first_in_line = tasks[0].0 < tasks[1].0;
        let mut hasher = DefaultHasher::new();
        let claims: Vec<_> = self.claims.iter().map(|claim| claim.task).collect();
        (left, is_first_in_line, claims).hash(&mut hasher);
        for (_, state, attempts, lease, end, life) in tasks {
            (state, attempts, lease, end, life).hash(&mut hasher);
        }
        hasher.finish()
    }
}

#[derive(Clone, Debug)]
struct State {
    path: Vec<Act>,
    next: Vec<Act>,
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

impl Bounds {
    /// Applies the steps of a path to a new table.
    fn reach(self, path: Vec<Act>) -> State {
        let replay = || {
            let mut book = Book::new();
            path.iter().for_each(|act| book.do_act(self, *act));
            let (left, next) = self.find_next(&book, &path);
            let print = book.print(left);
            book.finish();
            (next, print)
        };
        match catch_unwind(AssertUnwindSafe(replay)) {
            Ok((next, print)) => State { path, next, print, fault: None },
            Err(panic) => {
                let fault = panic.downcast_ref::<String>().cloned().unwrap_or_default();
                State { path, next: Vec::new(), print: 0, fault: Some(fault) }
            }
        }
    }

    fn find_next(self, book: &Book, path: &[Act]) -> ([usize; 3], Vec<Act>) {
        let count = |is_it: fn(&Act) -> bool| path.iter().filter(|act| is_it(act)).count();
        let leases = self.leases - book.claims.len();
        let cancels = self.cancels - count(|act| matches!(act, Act::Cancel(_)));
        let retries = self.retries - count(|act| matches!(act, Act::Retry(_)));
        let mut next = Vec::new();
        next.extend((leases > 0).then_some(Act::Lease));
        for (place, claim) in book.claims.iter().enumerate() {
            next.extend([Act::Complete(place), Act::Fail(place), Act::Release(place)]);
            next.extend(book.is_held(*claim).then_some(Act::Expire(place)));
        }
        for task in [1, 2] {
            next.extend((cancels > 0).then_some(Act::Cancel(task)));
            next.extend((retries > 0).then_some(Act::Retry(task)));
        }
        ([leases, cancels, retries], next)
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
        vec![Property::always("all is in order", |_, state: &State| state.fault.is_none())]
    }
}

/// Returns the number of states, or the error in one of them.
fn check_all(bounds: Bounds) -> Result<usize, String> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let checker = bounds.checker().threads(threads).spawn_bfs().join();
    match checker.discovery("all is in order") {
        None => Ok(checker.unique_state_count()),
        Some(path) => {
            let State { path, fault, .. } = path.last_state();
            Err(format!("{} after {path:?}", fault.as_deref().unwrap_or_default()))
        }
    }
}

const FEW: Bounds = Bounds { leases: 3, cancels: 1, retries: 1, is_fenced: true };

#[test]
fn whatever_the_order_a_task_is_completed_once_by_its_last_worker() {
    let is_long = std::env::var_os("TRIPOD_LONG").is_some();
    let bounds = if is_long { Bounds { leases: 4, ..FEW } } else { FEW };
    let states = check_all(bounds).unwrap_or_else(|fault| panic!("{fault}"));
    assert!(states > 1_000, "{states} states are not all");
    eprintln!("{states} states");
}

#[test]
fn without_tokens_a_worker_completes_what_it_has_lost() {
    let fault = check_all(Bounds { is_fenced: false, ..FEW }).unwrap_err();
    assert!(fault.contains("completed a task that it had lost"), "{fault}");
}
