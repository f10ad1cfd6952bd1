//! The rule and the estimates, on generated workloads and a simulated clock.
//!
//! As under the runner, a command grows unseen between two measurements, which come sooner when
//! room is short, and at most every millisecond. Each job has a processor. Commands are submitted
//! in their order, and nothing was learned before.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::tests::cap;
use super::{Processors, Verdict};
use crate::estimates::{Features, Observation, Peak, Prior};
use crate::rules::accounts::{Accounts, RunLimits, StartRequest};
use workload::{LARGEST_MIB, Program, Shape, Sizes};

mod processors;
mod workload;

const MIB: f64 = (1 << 20) as f64;
const STEP_SECONDS_MIN: f64 = 0.001;
/// The longest step during the `FIRST_SECONDS`, which matches the runner's, and the longest step
/// afterwards, which is longer to save time.
const STEP_SECONDS_MAX: [f64; 2] = [0.1, 1.0];
const FIRST_SECONDS: f64 = 5.0;
/// How many more commands are submitted than there are jobs.
const AHEAD: usize = 2;

#[derive(Debug, Clone, Copy)]
struct Process {
    program: Program,
    features: Features,
    /// How long the process has run.
    seconds: f64,
    kills: u32,
}

#[derive(Debug, Default)]
struct Simulation {
    jobs: usize,
    budget_mib: f64,
    accounts: Accounts,
    backlog: VecDeque<(u64, Program)>,
    submitted: BTreeMap<u64, Process>,
    seconds: f64,
    kills: usize,
    peak_mib: f64,
}

impl Process {
    fn mib_in(&self, seconds: f64) -> f64 {
        self.program.mib_after(self.seconds + seconds)
    }
}

impl Simulation {
    fn new(programs: &[Program], jobs: usize, budget_mib: f64) -> Self {
        Self {
            jobs,
            budget_mib,
            backlog: (1..).zip(programs.iter().copied()).collect(),
            ..Self::default()
        }
    }

    fn submit(&mut self, number: u64, process: Process, prior: Prior) {
        let Process { features, kills, .. } = process;
        self.accounts.add(
            number,
            StartRequest {
                features,
                prior,
                follows_peaks: true,
                is_rerun: kills > 0,
                may_pause: true,
                ..StartRequest::default()
            },
        );
        self.submitted.insert(number, process);
    }

    /// Asks the rule, and lets time pass until the next measurement. Returns whether any command is
    /// left.
    fn step(&mut self) -> bool {
        while self.submitted.len() < self.jobs + AHEAD
            && let Some((number, program)) = self.backlog.pop_front()
        {
            let features =
                Features { kind: 1, arguments: number, input_bytes: program.input_bytes };
            self.submit(
                number,
                Process { program, features, seconds: 0.0, kills: 0 },
                Prior::Unknown,
            );
        }
        let pools = &[cap((self.budget_mib * MIB) as u64)];
        let orders = self.accounts.decide(&RunLimits {
            pools,
            rivals: &[],
            jobs: self.jobs,
            processors: Processors::IGNORED,
            is_stalled: false,
            unseen_bytes: 0,
        });
        let mut rooms_mib = Vec::new();
        for (number, _) in orders.starts.into_iter().filter(|(_, start)| start.is_ok()) {
            self.accounts[number].start(Duration::from_secs_f64(self.seconds));
            rooms_mib.push((number, 0.0));
        }
        for (number, verdict) in orders.verdicts {
            match verdict {
                Verdict::Run { room_bytes } => rooms_mib.push((number, room_bytes as f64 / MIB)),
                Verdict::Overrun(_) => rooms_mib.push((number, 0.0)),
                Verdict::Pause(_) => {}
                Verdict::Kill(_) => self.kill(number),
            }
        }
        let seconds = self.next_measurement(&rooms_mib);
        self.seconds += seconds;
        rooms_mib.into_iter().for_each(|(number, _)| self.advance(number, seconds));
        self.peak_mib = self.peak_mib.max(self.submitted.values().map(|it| it.mib_in(0.0)).sum());
        !self.submitted.is_empty() || !self.backlog.is_empty()
    }

    fn kill(&mut self, number: u64) {
        let process = self.submitted[&number];
        let kills = process.kills + 1;
        let account = &self.accounts[number];
        let prior = account.request.prior.after_kills(kills, account.used_bytes());
        self.submit(number, Process { seconds: 0.0, kills, ..process }, prior);
        self.kills += 1;
    }

    /// The time until a command ends, or may have used up its room.
    fn next_measurement(&self, rooms_mib: &[(u64, f64)]) -> f64 {
        let running =
            Vec::from_iter(rooms_mib.iter().map(|(number, room)| (&self.submitted[number], *room)));
        let mut seconds = running
            .iter()
            .map(|(it, _)| it.program.seconds - it.seconds)
            .fold(STEP_SECONDS_MAX[usize::from(self.seconds > FIRST_SECONDS)], f64::min);
        while seconds > STEP_SECONDS_MIN {
            let growth_mib = |process: &Process| process.mib_in(seconds) - process.mib_in(0.0);
            let total_mib: f64 = running.iter().map(|(process, _)| growth_mib(process)).sum();
            if running
                .iter()
                .all(|(process, room_mib)| total_mib < *room_mib || growth_mib(process) < 1.0)
            {
                break;
            }
            seconds /= 2.0;
        }
        seconds.max(STEP_SECONDS_MIN)
    }

    fn advance(&mut self, number: u64, seconds: f64) {
        let process = self.submitted.get_mut(&number).unwrap();
        process.seconds += seconds;
        let bytes = (process.mib_in(0.0) * MIB) as u64;
        let ran = Duration::from_secs_f64(process.seconds);
        let account = &mut self.accounts[number];
        account.grant();
        account.observe(Observation {
            ran,
            used_bytes: bytes,
            processor_time: ran,
            is_busy: true,
            ..Observation::default()
        });
        if process.seconds >= process.program.seconds {
            self.accounts.peaks.add(Peak { features: process.features, bytes });
            self.accounts.remove(number);
            self.submitted.remove(&number);
        }
    }
}

/// The simulated machines. Each has a budget, as a multiple of the largest command, and a number of
/// jobs.
const MACHINES: [(f64, usize); 8] =
    [(1.2, 2), (1.2, 16), (2.1, 2), (3.0, 16), (4.5, 128), (10.0, 16), (50.0, 8), (50.0, 128)];

/// Simulates these sizes in each shape on each machine, and compares the result with a fixed `-P`
/// that is safe for the largest command.
#[allow(clippy::print_stdout, reason = "the figures are for whoever changes a number of the rule")]
fn compare_with_safe_jobs(sizes: Sizes) {
    let shapes = [Shape::AtOnce, Shape::Slowly, Shape::AtTheEnd];
    let kinds = shapes.into_iter().flat_map(|shape| [(shape, false), (shape, true)]);
    let cases = kinds.flat_map(|kind| MACHINES.map(|machine| (kind, machine)));
    let mut faults = Vec::new();
    for (seed, ((shape, follows_input), (factor, jobs))) in (1..).zip(cases) {
        // Learning costs a part of the first round of commands, however many follow.
        let safe_jobs = jobs.min(factor as usize);
        let programs =
            workload::generate((12 * safe_jobs).clamp(200, 600), sizes, follows_input, shape, seed);
        let safe_seconds = workload::seconds_with_fixed_jobs(&programs, safe_jobs);
        let mut run = Simulation::new(&programs, jobs, factor * LARGEST_MIB);
        while run.step() && run.seconds < 2.0 * safe_seconds {}

        let time = run.seconds / safe_seconds;
        let peak = run.peak_mib / run.budget_mib;
        let line = format!(
            "{sizes:?} {shape:?}, by input: {follows_input}, budget {factor}, -j {jobs}, seed {seed}: time {time:.3}, peak {peak:.3}, {} kills of {}",
            run.kills,
            programs.len()
        );
        println!("{line}");
        // A command that needs more than half of the budget can exceed a guessed claim.
        let kills_max = if factor < 2.0 { programs.len() / 10 } else { programs.len() / 100 };
        faults.extend((time > 1.05 || peak > 1.02 || run.kills > kills_max).then_some(line));
    }
    assert!(faults.is_empty(), "worse than the safe -P: {faults:#?}");
}

#[test]
fn steady_sizes() {
    compare_with_safe_jobs(Sizes::Steady);
}

#[test]
fn heavy_tailed_sizes() {
    compare_with_safe_jobs(Sizes::HeavyTailed);
}

#[test]
fn sizes_in_two_groups() {
    compare_with_safe_jobs(Sizes::TwoGroups);
}

#[test]
fn ascending_sizes() {
    compare_with_safe_jobs(Sizes::Ascending);
}

#[test]
fn descending_sizes() {
    compare_with_safe_jobs(Sizes::Descending);
}

#[test]
fn small_and_long_commands_use_all_jobs_within_seconds() {
    let small = Program { input_bytes: 0, peak_mib: 5.0, seconds: 3600.0, shape: Shape::AtOnce };
    for (jobs, budget_mib) in [(2, 50.0), (16, 200.0), (128, 1000.0), (128, 100_000.0)] {
        let mut run = Simulation::new(&vec![small; jobs], jobs, budget_mib);
        while run.step() && run.seconds < FIRST_SECONDS {}
        assert_eq!(run.peak_mib, 5.0 * jobs as f64, "not all jobs are used in {budget_mib} MiB");
    }
}

/// The peak of the first command that ends is too low for the commands with larger inputs. If they
/// claimed no more than that peak, both would become large, and one would be killed.
#[test]
fn no_command_is_killed_because_one_with_a_smaller_input_has_ended_first() {
    let program = |percent: u32, seconds| Program {
        input_bytes: u64::from(percent) << 10,
        peak_mib: LARGEST_MIB * f64::from(percent) / 100.0,
        seconds,
        shape: Shape::Slowly,
    };
    for first_percent in [55, 60, 70, 80] {
        for budget_mib in [1.4, 1.5, 1.7].map(|factor| factor * LARGEST_MIB) {
            let programs = [program(100, 30.0), program(90, 30.0), program(first_percent, 1.0)];
            let mut run = Simulation::new(&programs, 3, budget_mib);
            while run.step() {}
            assert_eq!(run.kills, 0, "after {first_percent} %, in {budget_mib} MiB");
        }
    }
}
