//! Runs small programs against the gate, in every combination.

use tripod_memory::heap::Load;

use super::*;
use crate::heap::forecast::HeapNeed;

const LIMIT: u64 = 160;
const TICK_NS: u64 = 500_000_000;

/// A task allocates `bytes` in each of two steps, and then waits for its end.
#[derive(Clone, Copy, Debug)]
struct Program {
    bytes: u64,
    is_known: bool,
    is_request: bool,
    end: End,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Frees,
    Leaks,
    Never,
    /// The task ends when the next task has ended. The gate cannot see this dependency.
    AfterNext,
}

#[derive(Clone, Copy, Debug)]
struct Task {
    program: Program,
    number: usize,
    steps: u64,
    reserved_bytes: u64,
    is_waiting: bool,
    has_ended: bool,
    began_ns: u64,
    /// When this task's line last moved (`None` if it does not wait), and when the model first saw
    /// that value.
    seen: (Option<u64>, u64),
}

impl GatedTask for Task {
    fn class(&self) -> usize {
        self.program.bytes as usize
    }

    fn claim(&self) -> GateFacts {
        let Program { bytes, is_known, is_request, .. } = self.program;
        let own_bytes = if is_known { (2 * bytes).min(LIMIT) } else { 0 };
        let need = HeapNeed { own_bytes, usual_bytes: own_bytes, is_known, ..HeapNeed::default() };
        GateFacts { need, is_request, may_refuse: is_request, ..GateFacts::default() }
    }

    fn activity(&self) -> WorkEvidence {
        let ends_ns = if self.program.is_known { self.began_ns + 3 * TICK_NS } else { 0 };
        WorkEvidence { ends_ns, ..WorkEvidence::default() }
    }
}

impl Task {
    fn key(&self) -> Seniority {
        (Reverse(Priority::Normal), self.number as u64)
    }

    fn hold(&self) -> HeldMemory {
        HeldMemory {
            own_bytes: self.reserved_bytes.max(self.steps * self.program.bytes),
            ..HeldMemory::default()
        }
    }
}

#[derive(Default)]
struct World {
    gate: Gate<Task>,
    tasks: Vec<Task>,
    now_ns: u64,
    peak_bytes: u64,
    refusals: u32,
}

impl World {
    fn situation(&self) -> HeapSituation<'static> {
        let load = Load {
            limit_bytes: LIMIT,
            used_bytes: self.tasks.iter().map(|it| it.hold().own_bytes).sum(),
            ..Load::default()
        };
        HeapSituation {
            now_ns: self.now_ns,
            load,
            initial_bytes: 0,
            promised_bytes: 0,
            resident_bytes: u64::MAX,
            consumed_bytes: 0,
            is_strict: false,
            is_counted: true,
            fits_group: &|_, _| true,
        }
    }

    fn submit(&mut self, program: Program) {
        let number = self.tasks.len();
        self.tasks.push(Task {
            program,
            number,
            steps: 0,
            reserved_bytes: 0,
            is_waiting: false,
            has_ended: false,
            began_ns: 0,
            seen: (None, 0),
        });
        self.ask(number, Some(0));
    }

    fn ask(&mut self, number: usize, given_bytes: Option<u64>) {
        self.tasks[number].is_waiting = true;
        if let Some(grant) = self.gate.ask(
            self.tasks[number].key(),
            &self.tasks[number],
            given_bytes,
            &self.situation(),
        ) {
            self.carry_out(&grant);
        }
    }

    fn carry_out(&mut self, grant: &RunPermission<Task>) {
        let task = &mut self.tasks[grant.task.number];
        (task.is_waiting, task.reserved_bytes) = (false, grant.claim.need.own_bytes);
        if task.steps == 0 {
            task.began_ns = self.now_ns;
        }
        // The gate has a copy, where a real task is shared.
        self.gate.join(task.key(), task).task = *task;
        self.gate.update(task.key(), task, task.hold());
    }

    fn tick(&mut self) {
        self.now_ns += TICK_NS;
        for number in 0..self.tasks.len() {
            self.step(number);
            self.peak_bytes = self.peak_bytes.max(self.situation().load.used_bytes);
        }
        while let Some(grant) = self.gate.next(&self.situation(), &Awaits::default()) {
            self.carry_out(&grant);
        }
    }

    fn step(&mut self, number: usize) {
        let next_has_ended = self
            .tasks
            .get(number + 1)
            .is_none_or(|it| it.has_ended || it.program.end == End::Never);
        let task = &mut self.tasks[number];
        let moves = self.gate.moves_for(task.key());
        task.seen = if task.seen.0 == moves { task.seen } else { (moves, self.now_ns) };
        match task.program.end {
            _ if task.has_ended => return,
            _ if task.is_waiting
                && task.program.is_request
                && self.now_ns - task.seen.1 >= STALL_NS =>
            {
                self.refusals += 1
            }
            _ if task.is_waiting => return,
            _ if task.steps < 2 => return self.grow(number),
            End::Never => return,
            End::AfterNext if !next_has_ended => return,
            End::Frees | End::Leaks | End::AfterNext => {}
        }
        (task.has_ended, task.reserved_bytes) = (true, 0);
        task.steps *= u64::from(task.program.end == End::Leaks);
        self.gate.note_done(task.key(), self.now_ns);
        self.gate.remove(task.key(), task);
    }

    fn grow(&mut self, number: usize) {
        let task = &mut self.tasks[number];
        task.steps += 1;
        self.gate.update(task.key(), task, task.hold());
        if task.hold().own_bytes > task.reserved_bytes {
            self.ask(number, None);
        }
    }

    fn run(programs: [Program; 3]) -> Self {
        let mut world = Self::default();
        programs.into_iter().for_each(|program| world.submit(program));
        while !world.tasks.iter().all(|it| it.has_ended || it.program.end == End::Never) {
            assert!(world.now_ns < 100 * STALL_NS, "a task never ends: {programs:?}");
            world.tick();
        }
        world
    }
}

fn triples(programs: &[Program]) -> impl Iterator<Item = [Program; 3]> {
    programs.iter().flat_map(move |a| {
        programs.iter().flat_map(move |b| programs.iter().map(move |c| [*a, *b, *c]))
    })
}

fn plain(bytes: u64, is_request: bool) -> Program {
    Program { bytes, is_known: true, is_request, end: End::Frees }
}

#[test]
fn every_task_ends_that_would_end_without_a_budget() {
    let unknown = |bytes| Program { is_known: false, ..plain(bytes, false) };
    let bodies = [plain(50, false), plain(50, true), unknown(30), unknown(90)];
    let programs = [End::Frees, End::Leaks, End::Never, End::AfterNext]
        .map(|end| bodies.map(|it| Program { end, ..it }));
    for world in triples(programs.as_flattened()).map(World::run) {
        let is_over = world.tasks.iter().all(|it| it.has_ended);
        assert!(
            !is_over || (world.gate.classes.is_empty() && world.gate.lines.is_empty()),
            "something is left"
        );
    }
}

#[test]
fn true_forecasts_keep_the_budget_without_a_refusal() {
    let programs = [10, 30, 50, 80].map(|bytes| [plain(bytes, false), plain(bytes, true)]);
    for world in triples(programs.as_flattened()).map(World::run) {
        assert!(
            world.peak_bytes <= LIMIT && world.refusals == 0,
            "the budget is exceeded, or a request refused: {:?}",
            world.tasks
        );
    }
}

#[test]
fn a_task_overtakes_the_oldest_waiter_if_room_remains_for_that_waiter() {
    let mut world = World::default();
    for bytes in [50, 40, 10] {
        world.submit(plain(bytes, false));
    }
    assert_eq!([0, 1, 2].map(|index| world.tasks[index].is_waiting), [false, true, false]);
}

#[test]
fn a_stream_of_smaller_requests_does_not_starve_a_large_one() {
    for (small, large) in
        [5, 10, 20].into_iter().flat_map(|small| [50, 70, 80].map(|large| (small, large)))
    {
        let mut world = World::default();
        for tick in 0..14 {
            world.submit(plain(if tick == 4 { large } else { small }, true));
            world.submit(plain(small, true));
            world.tick();
        }
        assert!(world.tasks[8].has_ended && world.refusals == 0, "{large} starves beside {small}");
    }
}
