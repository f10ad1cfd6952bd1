//! A model check of the rule, over all orders in which three commands arrive, grow and end.
//!
//! A command asks before each unit of memory that it takes, so the model leaves out growth between
//! two measurements. The [simulator](super::simulator) covers that growth. Each step makes progress
//! and kills are counted, so no run is endless.

use std::cmp::Reverse;

use stateright::{Checker, Model, Property};
use tripod_model::Priority;

use super::tests::{cap, decide_in};
use super::{CommandFacts, EndOutlook, Verdict};
use crate::estimates::{Estimate, Prior};
use crate::tuning::KILLS_BEFORE_RUNNING_ALONE;

const BUDGET: u64 = 5;
/// The peak, the expected size and the claim of each program. The last two programs claim too
/// little.
const PROGRAMS: [[u64; 3]; 5] = [[2, 2, 2], [3, 1, 3], [4, 1, 5], [3, 1, 1], [5, 1, 2]];

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Process {
    arrival: u64,
    program: [u64; 3],
    priority: Priority,
    /// Whether the process can end only while no other runs, like a process that waits for a lock
    /// that the others hold.
    ends_last: bool,
    used: u64,
    asks: bool,
    kills: u32,
    killed_at: u64,
}

#[derive(Debug, Default, Clone, PartialEq, Eq, Hash)]
struct Run {
    coming: Vec<Process>,
    waiting: Vec<Process>,
    running: Vec<Process>,
    are_claims_true: bool,
    has_killed: bool,
    has_killed_above_lower_priority: bool,
    /// The positions of the running commands that are paused.
    paused: Vec<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Step {
    Arrive,
    Advance(usize),
}

impl Run {
    fn is_blocked(&self, process: &Process) -> bool {
        process.ends_last && process.used == process.program[0] && self.running.len() > 1
    }

    fn command(&self, process: &Process) -> CommandFacts {
        let [_, expected_bytes, claim_bytes] = process.program;
        let prior = Prior::Repeated(Estimate { expected_bytes, claim_bytes });
        let known = prior.after_kills(process.kills, process.killed_at).known().unwrap();
        let [expected_bytes, claim_bytes] =
            [known.expected_bytes, known.claim_bytes].map(|it| it.max(process.used).min(BUDGET));
        CommandFacts {
            priority: process.priority,
            arrival: process.arrival,
            used_bytes: process.used,
            estimate: Estimate { expected_bytes, claim_bytes },
            has_guessed_claim: known.claim_bytes < process.used,
            is_growing: process.asks,
            activity: if self.is_blocked(process) {
                EndOutlook::Lasting
            } else {
                EndOutlook::Working
            },
            may_pause: true,
            may_be_killed: true,
            ..CommandFacts::default()
        }
    }

    /// Carries out the rule's decisions, until a decision changes nothing.
    fn obey(&mut self) {
        self.running.sort_by_key(|it| Reverse(it.priority));
        self.waiting.sort_by_key(|it| (Reverse(it.priority), it.arrival));
        let [running, waiting] = [&self.running, &self.waiting]
            .map(|all| Vec::from_iter(all.iter().map(|it| self.command(it))));
        let decision = decide_in(&[cap(BUDGET)], &running, &waiting);
        if let Some(at) = decision.running.iter().position(|it| matches!(it, Verdict::Kill(_))) {
            let victim = self.running.remove(at);
            assert!(
                victim.kills < KILLS_BEFORE_RUNNING_ALONE,
                "a command that fits is killed when it has the whole budget"
            );
            self.has_killed = true;
            self.has_killed_above_lower_priority |=
                self.running.iter().any(|it| it.priority < victim.priority && it.used > 0);
            self.waiting.push(Process {
                used: 0,
                asks: false,
                kills: victim.kills + 1,
                killed_at: victim.used,
                ..victim
            });
            return self.obey();
        }
        if decision.waiting.iter().any(Result::is_ok) {
            let mut starts = decision.waiting.iter();
            self.running
                .extend(self.waiting.extract_if(.., |_| starts.next().is_some_and(Result::is_ok)));
            return self.obey();
        }
        self.paused = (0..running.len())
            .filter(|at| matches!(decision.running[*at], Verdict::Pause(_)))
            .collect();
    }

    fn steps(&self) -> impl Iterator<Item = Step> {
        let can_advance =
            |at: &usize| !self.paused.contains(at) && !self.is_blocked(&self.running[*at]);
        let advances = (0..self.running.len()).filter(can_advance).map(Step::Advance);
        advances.chain(self.coming.first().map(|_| Step::Arrive))
    }
}

struct Rule;

impl Model for Rule {
    type State = Run;
    type Action = Step;

    fn init_states(&self) -> Vec<Run> {
        let mut runs = Vec::new();
        for programs in PROGRAMS
            .map(|a| PROGRAMS.map(|b| PROGRAMS.map(|c| [a, b, c])))
            .as_flattened()
            .as_flattened()
        {
            for (last_priority, first_ends_last) in
                [(Priority::Normal, false), (Priority::High, false), (Priority::Normal, true)]
            {
                let process = |(arrival, program)| Process {
                    arrival,
                    program,
                    priority: if arrival == 2 { last_priority } else { Priority::Normal },
                    ends_last: arrival == 0 && first_ends_last,
                    used: 0,
                    asks: false,
                    kills: 0,
                    killed_at: 0,
                };
                let are_claims_true =
                    !first_ends_last && programs.iter().all(|[peak, _, claim]| peak <= claim);
                runs.push(Run {
                    coming: (0..).zip(*programs).map(process).collect(),
                    are_claims_true,
                    ..Run::default()
                });
            }
        }
        runs
    }

    fn actions(&self, run: &Run, steps: &mut Vec<Step>) {
        steps.extend(run.steps());
    }

    fn next_state(&self, run: &Run, step: Step) -> Option<Run> {
        let mut run = run.clone();
        match step {
            Step::Arrive => run.waiting.push(run.coming.remove(0)),
            Step::Advance(at) => match &mut run.running[at] {
                process if process.asks => {
                    process.used += 1;
                    // The next measurement finds that it has grown.
                    let arrival = process.arrival;
                    run.obey();
                    run.running
                        .iter_mut()
                        .filter(|it| it.arrival == arrival)
                        .for_each(|it| it.asks = false);
                }
                process if process.used < process.program[0] => process.asks = true,
                _ => _ = run.running.remove(at),
            },
        }
        run.obey();
        Some(run)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always("the budget holds", |_, run| {
                run.running.iter().map(|it| it.used).sum::<u64>() <= BUDGET
            }),
            Property::<Self>::always("every wait and pause ends", |_, run| {
                run.steps().next().is_some() || (run.running.is_empty() && run.waiting.is_empty())
            }),
            Property::<Self>::always("nothing is killed while claims are true", |_, run| {
                !(run.are_claims_true && run.has_killed)
            }),
            Property::<Self>::always("the lowest priority is killed first", |_, run| {
                !run.has_killed_above_lower_priority
            }),
            Property::<Self>::always("only a growing command is paused", |_, run| {
                run.paused.iter().all(|at| run.running[*at].asks)
            }),
            Property::<Self>::sometimes("two are paused", |_, run| {
                run.are_claims_true && run.paused.len() == 2
            }),
            Property::<Self>::sometimes("one is killed", |_, run| run.has_killed),
        ]
    }
}

#[test]
fn the_budget_holds_all_commands_end_and_true_claims_prevent_kills() {
    Rule.checker().spawn_dfs().join().assert_properties();
}
