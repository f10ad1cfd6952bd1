//! Runs every set of three small programs by the rules, in a budget that two of them overdraw.

use super::*;

const STEP_NS: u64 = IDLE_NS / 4;
const BUDGET: usize = 1;

/// What a task does between its allocation and its end.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Program {
    Works,
    /// Its result stays for ever.
    Leaks,
    /// Never ends: it is polled all the time, or never again.
    Ticks,
    Sleeps,
    /// Waits for the end of another task: unseen, by polling, or by its handle.
    Receives(usize),
    Polls(usize),
    Awaits(usize),
}

use Program::*;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Life {
    Waiting,
    Started { polled_ns: u64, polls: u32 },
    Ended,
}

struct World {
    programs: [Program; 3],
    lives: [Life; 3],
    rules: Overdraft<usize, usize>,
    forced: Option<usize>,
    /// When the first task has gone on in spite of an overdraft and a senior one.
    overdrawn_ns: Option<u64>,
}

fn seniority(task: usize) -> Seniority {
    (Reverse(Priority::Normal), task as u64)
}

impl World {
    fn used(&self) -> usize {
        let holds = |task: &usize| match self.lives[*task] {
            Life::Waiting => false,
            Life::Started { polls, .. } => polls > 0,
            Life::Ended => self.programs[*task] == Leaks,
        };
        (0..3).filter(holds).count()
    }

    fn debt(&self) -> Debt {
        Debt { bytes: self.used().saturating_sub(BUDGET) as u64, limit_bytes: BUDGET as u64 }
    }

    fn activity(&self) -> impl Activity<usize> + use<> {
        let (programs, lives) = (self.programs, self.lives);
        move |task: &usize| match (programs[*task], lives[*task]) {
            (Awaits(other), _) if lives[other] != Life::Ended => None,
            (_, Life::Started { polled_ns, .. }) => Some(polled_ns),
            _ => None,
        }
    }

    fn start_next(&mut self, now: u64) {
        let Some(task) = self.lives.iter().position(|life| *life == Life::Waiting) else { return };
        let wait = Wait {
            task: TaskId::from_number(task as u64 + 1),
            max_wait_ns: 20 * IDLE_NS,
            is_awaited: self.programs.contains(&Awaits(task)),
            is_futile: self.forced.is_some_and(|forced| self.lives[forced] == Life::Ended),
        };
        let fits = self.used() <= BUDGET;
        if fits || self.rules.starts_beyond_budget(now, wait, self.activity()) {
            self.forced = (!fits).then_some(task);
            self.overdrawn_ns = self.overdrawn_ns.or(self.forced.map(|_| now));
            self.lives[task] = Life::Started { polled_ns: now, polls: 0 };
            self.rules.add(seniority(task), task, !fits);
        }
    }

    fn poll(&mut self, now: u64, task: usize) {
        let Life::Started { polls, .. } = self.lives[task] else { return };
        let is_blocked = match self.programs[task] {
            Receives(other) | Awaits(other) | Polls(other) => self.lives[other] != Life::Ended,
            program => matches!(program, Ticks | Sleeps),
        };
        let is_woken = polls == 0 || !is_blocked || matches!(self.programs[task], Ticks | Polls(_));
        if !is_woken || self.rules.is_paused(seniority(task)) {
            return;
        }
        let is_overdrawn = self.used() > BUDGET;
        if polls > 0
            && self.rules.pause(now, (seniority(task), task), self.debt(), self.activity()).0
        {
            return;
        }
        if polls > 0 && is_overdrawn && self.rules.holders().any(|senior| *senior < task) {
            self.overdrawn_ns.get_or_insert(now);
        }
        self.lives[task] = Life::Started { polled_ns: now, polls: polls + 1 };
        if polls >= 8 && !is_blocked {
            self.lives[task] = Life::Ended;
            self.rules.remove(seniority(task));
        }
    }

    fn run(programs: [Program; 3], order: [usize; 3]) -> Self {
        let rules = Overdraft::default();
        let mut world =
            Self { programs, lives: [Life::Waiting; 3], rules, forced: None, overdrawn_ns: None };
        for now in (0..400).map(|step| step * STEP_NS) {
            world.rules.resume(now, world.debt(), world.activity());
            world.start_next(now);
            order.into_iter().for_each(|task| world.poll(now, task));
        }
        world
    }
}

/// Whether a task would end without a budget.
fn ends(programs: [Program; 3], mut task: usize) -> bool {
    for _ in 0..3 {
        match programs[task] {
            Receives(other) | Polls(other) | Awaits(other) => task = other,
            program => return matches!(program, Works | Leaks),
        }
    }
    false
}

#[test]
fn every_task_ends_that_would_end_without_a_budget() {
    let waits = (0..3).flat_map(|other| [Receives(other), Polls(other), Awaits(other)]);
    let all = Vec::from_iter([Works, Leaks, Ticks, Sleeps].into_iter().chain(waits));
    for number in 0..all.len().pow(3) {
        let programs = [0, 1, 2].map(|task| all[number / all.len().pow(task) % all.len()]);
        for order in [[0, 1, 2], [2, 1, 0]] {
            let lives = World::run(programs, order).lives;
            let is_right = |task: usize| (lives[task] == Life::Ended) == ends(programs, task);
            assert!((0..3).all(is_right), "a task never ends: {programs:?}, {lives:?}");
        }
    }
}

#[test]
fn nobody_adds_to_an_overdraft_while_a_senior_task_works() {
    for order in [[0, 1, 2], [2, 1, 0]] {
        assert_eq!(World::run([Works; 3], order).overdrawn_ns, None);
        let overdrawn_ns = World::run([Ticks, Works, Works], order).overdrawn_ns;
        assert!(overdrawn_ns >= Some(PAUSE_NS), "{overdrawn_ns:?}");
    }
}
