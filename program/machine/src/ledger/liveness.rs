//! Tests that every command that would end on its own also ends under the rules. The test uses the
//! real rules and measurements, on a simulated machine and clock.
//!
//! All sequences of up to three [programs](Program) of a list are run, with the members' turns in
//! both orders. The machine has the memory for all of them, but the budget does not. `rules::model`
//! covers the steps within a turn.

use std::time::Duration;

use super::own_entry::OwnEntry;
use crate::estimates::Observation;
use crate::rules::single::SingleCommand;
use crate::rules::tests::PLENTY;
use crate::rules::{Entry, EntryState, LedgerView, Readings};

const MIB: u64 = 1 << 20;
const BUDGET_MIB: u64 = 1600;
/// The time within which all commands must end. It allows for waiting on each of three commands
/// until that command counts as lasting.
const ENDS_WITHIN: Duration = Duration::from_secs(3600);
/// The time between two rounds of turns: short after a change, and long while nothing happens.
const TICK_MIN: Duration = Duration::from_secs(1);
const TICK_MAX: Duration = Duration::from_secs(256);
/// A program reaches its size in this many rounds, and can end after one more.
const GROWING_ROUNDS: u64 = 2;

#[derive(Debug, Clone, Copy, PartialEq)]
enum End {
    /// The program ends when its work is done.
    Itself,
    Never,
    /// The program ends only when the next program has done its work, like the writer of a pipe or
    /// a loop that polls.
    AfterNext,
    /// The program ends, and an identical program replaces it at once. Two such programs run at a
    /// time.
    Replaced,
}

#[derive(Debug, Clone, Copy)]
struct Program {
    end: End,
    need_mib: u64,
    size_mib: u64,
    /// The percentage of a processor that the program uses after its work.
    resting_percent: u32,
    /// Sets further fields of the program's ledger entry.
    options: fn(&mut Entry),
}

const fn job(need_mib: u64, size_mib: u64, options: fn(&mut Entry)) -> Program {
    Program { end: End::Itself, need_mib, size_mib, resting_percent: 0, options }
}

const fn rests(end: End, resting_percent: u32, program: Program) -> Program {
    Program { end, resting_percent, ..program }
}

const JOBS: [Program; 6] = [
    job(0, 1400, |entry| entry.is_guess = true),
    job(1500, 1500, |_| {}),
    job(100, 1400, |_| {}),
    job(100, 1400, |entry| entry.may_rerun = true),
    job(1500, 1400, |entry| (entry.has_cap, entry.may_rerun) = (true, true)),
    job(100, 100, |entry| (entry.load, entry.expected) = (1, Some(Duration::from_secs(5)))),
];

const OTHERS: [Program; 9] = [
    rests(End::Replaced, 100, job(0, 300, |entry| entry.is_guess = true)),
    rests(End::Never, 0, job(300, 300, |_| {})),
    rests(End::Never, 100, job(300, 300, |_| {})),
    rests(End::Never, 100, job(100, 300, |entry| entry.may_pause = false)),
    rests(End::AfterNext, 0, job(1000, 1000, |entry| entry.output_pipe = entry.input_pipe + 1)),
    rests(End::AfterNext, 100, job(100, 1000, |_| {})),
    rests(End::Replaced, 100, job(40, 40, |_| {})),
    rests(End::Replaced, 100, job(0, 10, |entry| (entry.has_cap, entry.may_rerun) = (true, true))),
    // Small commands of a run with a timeout.
    rests(
        End::Replaced,
        100,
        job(0, 10, |entry| {
            (entry.has_cap, entry.may_rerun, entry.may_pause) = (true, true, false);
        }),
    ),
];

struct Command {
    program: Program,
    own: OwnEntry,
    /// The state of the memory rule, for a command of `share` that has started.
    single: Option<SingleCommand>,
    killed_bytes: u64,
    /// The number of rounds in which the command has run.
    rounds: u64,
    processor_time: Duration,
    has_ended: bool,
}

impl Command {
    fn new(program: Program, member: u64, arrived: Duration) -> Self {
        let mut entry = Entry {
            member,
            arrived,
            budget_bytes: BUDGET_MIB * MIB,
            machine_budget_mib: BUDGET_MIB as u32,
            need_bytes: program.need_mib * MIB,
            may_pause: true,
            input_pipe: member as u16,
            ..Entry::default()
        };
        (program.options)(&mut entry);
        if program.need_mib == 0 && entry.has_cap {
            // A small command of a run starts without waiting in the ledger's queue.
            (entry.state, entry.started, entry.active) = (EntryState::Running, arrived, arrived);
        }
        let own = OwnEntry::new(entry);
        let processor_time = Duration::ZERO;
        Self {
            program,
            own,
            single: None,
            killed_bytes: 0,
            rounds: 0,
            processor_time,
            has_ended: false,
        }
    }

    fn is_done(&self) -> bool {
        self.rounds > GROWING_ROUNDS
    }

    /// Lets the command run for a `tick`, unless the rules have stopped it, and measures it.
    fn run(&mut self, now: Duration, tick: Duration) {
        let entry = self.own.entry;
        match entry.state {
            EntryState::Waiting | EntryState::Claiming => return,
            EntryState::Evicted => {
                *self = Self::new(self.program, entry.member, entry.arrived);
                self.killed_bytes = entry.used_bytes;
                self.own.entry.need_bytes =
                    entry.share_bytes().max(crate::tuning::RERUN_FACTOR * entry.used_bytes);
                return;
            }
            EntryState::Paused => {}
            EntryState::Running => {
                let percent = if self.is_done() { self.program.resting_percent } else { 100 };
                self.processor_time += tick * percent / 100;
                self.rounds += 1;
            }
        }
        let used_mib = self.program.size_mib * self.rounds.min(GROWING_ROUNDS) / GROWING_ROUNDS;
        self.own.observe(now, used_mib * MIB, Some(self.processor_time));
    }
}

struct Machine {
    commands: Vec<Command>,
    now: Duration,
}

impl Machine {
    fn entries(&self) -> impl Iterator<Item = Entry> {
        self.commands.iter().filter(|command| !command.has_ended).map(|command| command.own.entry)
    }

    fn take_turn(&mut self, at: usize) {
        let readings = Readings { now: self.now, jobs: 1, ..PLENTY };
        let member = self.commands[at].own.entry.member;
        while let Some(next) =
            LedgerView::new(self.entries().collect(), readings).step(member, true).pop()
        {
            self.commands[at].own.entry = next;
        }
        let ledger = LedgerView::new(self.entries().collect(), readings);
        let Command { own: OwnEntry { entry, .. }, single, killed_bytes, has_ended, .. } =
            &mut self.commands[at];
        if entry.is_holder() && !entry.has_cap && !*has_ended {
            let single = single.get_or_insert_with(|| SingleCommand::new(entry, *killed_bytes));
            single.observe(Observation::of_size(self.now - entry.started, entry.used_bytes));
            entry.state = single.decide(&ledger, entry).state();
        }
    }

    /// Runs all commands for a `tick`, and then lets each take its turn. Returns whether a command
    /// made progress. Programs that are replaced for ever do not count.
    fn advance(&mut self, tick: Duration, is_reversed: bool) -> bool {
        let mut living =
            Vec::from_iter((0..self.commands.len()).filter(|at| !self.commands[*at].has_ended));
        if is_reversed {
            living.reverse();
        }
        let progress = |command: &Command| {
            (command.program.end != End::Replaced)
                .then_some((command.rounds.min(GROWING_ROUNDS + 1), command.own.entry.state))
        };
        let before = Vec::from_iter(self.commands.iter().map(progress));
        // All are measured before the first turn. Otherwise a long tick would make those that come
        // later look idle.
        for at in &living {
            self.commands[*at].run(self.now, tick);
        }
        for at in living {
            self.end_if_done(at);
            self.take_turn(at);
        }
        self.commands.iter().map(progress).ne(before)
    }

    fn end_if_done(&mut self, at: usize) {
        let is_next_done = self
            .commands
            .get(at + 1)
            .is_none_or(|next| next.is_done() || next.program.end == End::Replaced);
        let command = &mut self.commands[at];
        if command.is_done() && command.own.entry.state == EntryState::Running {
            match command.program.end {
                End::Itself => command.has_ended = true,
                End::AfterNext => command.has_ended = is_next_done,
                End::Replaced => *command = Command::new(command.program, at as u64 + 1, self.now),
                End::Never => {}
            }
        }
    }

    /// Runs the `programs`, which arrive one after the other. Returns whether all programs that can
    /// end have ended, and their highest total memory use.
    fn run(programs: &[Program], is_reversed: bool) -> (bool, u64) {
        let mut machine = Self { commands: Vec::new(), now: PLENTY.now };
        let twins = programs.iter().filter(|program| program.end == End::Replaced);
        let mut coming = programs.iter().chain(twins).peekable();
        let mut tick = TICK_MIN;
        let mut peak_bytes = 0;
        while machine.now < PLENTY.now + ENDS_WITHIN {
            let member = machine.commands.len() as u64 + 1;
            machine.commands.extend(coming.next().map(|it| Command::new(*it, member, machine.now)));
            let has_changed = machine.advance(tick, is_reversed) || coming.peek().is_some();
            peak_bytes = peak_bytes.max(machine.entries().map(|entry| entry.used_bytes).sum());
            let is_due = |it: &Command| {
                matches!(it.program.end, End::Itself | End::AfterNext) && !it.has_ended
            };
            if coming.peek().is_none() && !machine.commands.iter().any(is_due) {
                return (true, peak_bytes);
            }
            tick = if has_changed { TICK_MIN } else { TICK_MAX.min(4 * tick) };
            machine.now += tick;
        }
        (false, peak_bytes)
    }
}

#[test]
fn every_command_ends_that_would_end_alone() {
    let all = || JOBS.into_iter().chain(OTHERS);
    let triples = all().flat_map(|a| all().flat_map(move |b| all().map(move |c| [a, b, c])));
    for programs in triples {
        for is_reversed in [false, true] {
            let (have_ended, _) = Machine::run(&programs, is_reversed);
            assert!(have_ended, "a command never ends: {programs:?}, reversed: {is_reversed}");
        }
    }
}

#[test]
fn commands_that_end_by_themselves_and_keep_to_their_needs_stay_within_the_budget() {
    let honest = || JOBS.into_iter().filter(|program| program.size_mib <= program.need_mib);
    for programs in
        honest().flat_map(|a| honest().flat_map(move |b| honest().map(move |c| [a, b, c])))
    {
        let (_, peak_bytes) = Machine::run(&programs, false);
        assert!(peak_bytes <= BUDGET_MIB * MIB, "the budget is exceeded: {programs:?}");
    }
}
