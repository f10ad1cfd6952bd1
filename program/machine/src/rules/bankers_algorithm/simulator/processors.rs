//! `-j auto` and the default on a simulated machine, beside settings of jobs and threads by hand.
//!
//! The runnable threads share the processors evenly. Threads that spin at barriers, as those of
//! OpenMP do, work ten times slower while there are more runnable threads than processors.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use tripod_os::process::busy::Runnable;

use crate::estimates::{Features, Prior};
use crate::rules::accounts::{Accounts, RunLimits, StartRequest};
use crate::rules::bankers_algorithm::tests::cap;
use crate::rules::bankers_algorithm::{JobsRule, Processors};
use crate::tuning;

const STEP: Duration = Duration::from_millis(50);
const SPIN_PENALTY: f64 = 10.0;
/// The memory of each command.
const COMMAND_BYTES: u64 = 1 << 30;

/// A command that first waits, and then computes.
#[derive(Debug, Clone, Copy)]
struct Program {
    wait_seconds: f64,
    work_seconds: f64,
    /// Whether it computes on as many threads as it is told, or else as the machine has cores.
    is_parallel: bool,
    stated: Option<NonZeroU32>,
    /// Commands of one template have one kind.
    kind: u64,
}

const COMPUTES: Program =
    Program { wait_seconds: 0.0, work_seconds: 2.0, is_parallel: false, stated: None, kind: 1 };
const WAITS: Program = Program { wait_seconds: 3.0, work_seconds: 0.0, ..COMPUTES };
const DOWNLOADS_AND_UNPACKS: Program = Program { wait_seconds: 2.0, work_seconds: 1.0, ..COMPUTES };
const OPENMP: Program = Program { is_parallel: true, ..COMPUTES };

#[derive(Debug, Clone, Copy)]
struct Machine {
    /// The processors that the run may use: all `cores`, or the quota of its container.
    processors: u32,
    cores: u32,
    /// For how many commands the memory has room.
    fitting: u64,
}

const fn roomy(processors: u32, cores: u32) -> Machine {
    Machine { processors, cores, fitting: 10_000 }
}

const MACHINES: [Machine; 4] = [roomy(2, 2), roomy(16, 16), roomy(64, 64), roomy(4, 64)];

#[derive(Debug, Default)]
struct Run {
    /// The rest of each running command, and its number of threads.
    running: BTreeMap<u64, (Program, u32)>,
    seconds: f64,
    /// The threads of each command in the order of starts, and the most commands and runnable
    /// threads at once.
    shares: Vec<u32>,
    most_commands: usize,
    most_threads: u32,
}

impl Program {
    fn runnable(&self, threads: u32) -> u32 {
        match self.is_parallel {
            _ if self.wait_seconds > 0.0 => 0,
            true => threads,
            false => 1,
        }
    }
}

impl Run {
    fn start(&mut self, number: u64, program: Program, threads: u32) {
        self.running.insert(number, (program, threads));
        self.shares.push(threads);
    }

    /// Lets a step of time pass, and returns the numbers of the commands that have ended.
    fn advance(&mut self, machine: Machine) -> Vec<u64> {
        let runnable = self.running.values().map(|(it, threads)| it.runnable(*threads)).sum();
        let speed = (f64::from(machine.processors) / f64::from(runnable)).min(1.0);
        let seconds = STEP.as_secs_f64();
        for (program, threads) in self.running.values_mut() {
            let own = program.runnable(*threads);
            let penalty = if own > 1 && runnable > machine.processors { SPIN_PENALTY } else { 1.0 };
            program.work_seconds -= seconds * speed * f64::from(own) / penalty;
            program.wait_seconds -= seconds;
        }
        self.seconds += seconds;
        self.most_commands = self.most_commands.max(self.running.len());
        self.most_threads = self.most_threads.max(runnable);
        let has_ended = |it: &Program| it.wait_seconds <= 0.0 && it.work_seconds <= 0.0;
        self.running.extract_if(.., |_, (it, _)| has_ended(it)).map(|(number, _)| number).collect()
    }

    fn by_hand(programs: &[Program], machine: Machine, jobs: usize, threads: u32) -> Self {
        let (mut run, mut rest) = (Self::default(), (0..).zip(programs).peekable());
        while rest.peek().is_some() || !run.running.is_empty() {
            let free = jobs.min(machine.fitting as usize) - run.running.len();
            rest.by_ref().take(free).for_each(|(number, it)| run.start(number, *it, threads));
            run.advance(machine);
        }
        run
    }

    /// With `fixed_jobs`, the run has that `-j` instead of `auto`.
    fn by_rule(programs: &[Program], machine: Machine, fixed_jobs: Option<usize>) -> Self {
        let auto = (JobsRule::Auto, tuning::auto_jobs_max(machine.processors as usize));
        let (rule, jobs) = fixed_jobs.map_or(auto, |jobs| (JobsRule::Fixed, jobs));
        Self::under(programs, machine, rule, jobs)
    }

    fn by_default(programs: &[Program], machine: Machine) -> Self {
        Self::under(programs, machine, JobsRule::Uncrowded, machine.processors as usize)
    }

    fn under(programs: &[Program], machine: Machine, rule: JobsRule, jobs: usize) -> Self {
        let limits = RunLimits {
            pools: &[cap(machine.fitting * COMMAND_BYTES)],
            rivals: &[],
            jobs,
            processors: Processors { count: machine.processors, rule },
            is_stalled: false,
            unseen_bytes: 0,
        };
        let (mut run, mut accounts) = (Self::default(), Accounts::default());
        let (mut rest, mut left) = ((0..).zip(programs), programs.len());
        while left > 0 {
            for (number, program) in rest.by_ref().take(limits.jobs + 2 - accounts.all().count()) {
                let request = StartRequest {
                    features: Features { kind: program.kind, ..Features::default() },
                    prior: Prior::Given(COMMAND_BYTES),
                    threads: program.stated,
                    ready_commands: left,
                    ..StartRequest::default()
                };
                accounts.add(number, request);
            }
            for (number, _) in accounts.decide(&limits).starts.iter().filter(|it| it.1.is_ok()) {
                accounts[*number].start(Duration::from_secs_f64(run.seconds));
                let threads = accounts[*number].share.map_or(machine.cores, NonZeroU32::get);
                run.start(*number, programs[*number as usize], threads);
            }
            for (number, (program, threads)) in &run.running {
                let runnable = Runnable::of_one_process(program.runnable(*threads) as usize);
                accounts[*number].count_threads(runnable, STEP);
            }
            for number in run.advance(machine) {
                accounts.remove(number);
                left -= 1;
            }
        }
        run
    }
}

/// `count` commands that take turns among the `kinds`, and whose lengths differ by up to a fifth.
fn list(kinds: &[Program], count: u32) -> Vec<Program> {
    let mut random = fastrand::Rng::with_seed(count.into());
    let vary = |kind: &Program| {
        let factor = 0.9 + 0.2 * random.f64();
        let (wait_seconds, work_seconds) = (kind.wait_seconds * factor, kind.work_seconds * factor);
        Program { wait_seconds, work_seconds, ..*kind }
    };
    kinds.iter().cycle().take(count as usize).map(vary).collect()
}

/// The time of the best setting up to the most jobs of `-j auto`.
fn best_seconds(programs: &[Program], machine: Machine) -> f64 {
    let powers = |max: u32| (0..=max.ilog2()).map(|exponent| 1 << exponent);
    let jobs_max = tuning::auto_jobs_max(machine.processors as usize) as u32;
    let settings = powers(jobs_max).flat_map(|jobs: u32| {
        [1, (machine.processors / jobs).max(1)].map(|threads| (jobs as usize, threads))
    });
    let seconds = settings.map(|(jobs, it)| Run::by_hand(programs, machine, jobs, it).seconds);
    seconds.fold(f64::MAX, f64::min)
}

#[test]
fn auto_is_nearly_as_fast_as_the_best_setting_by_hand() {
    let workloads = [
        (&[COMPUTES][..], 1.05),
        (&[OPENMP], 1.15),
        (&[WAITS], 1.15),
        (&[DOWNLOADS_AND_UNPACKS], 1.15),
        (&[COMPUTES, WAITS, OPENMP], 1.15),
        (&[COMPUTES, Program { kind: 2, ..WAITS }], 1.15),
    ];
    let mut faults = Vec::new();
    for (machine, (kinds, ratio_max)) in MACHINES.iter().flat_map(|it| workloads.map(|w| (*it, w)))
    {
        let programs = list(kinds, 12 * machine.processors);
        let run = Run::by_rule(&programs, machine, None);
        let ratio = run.seconds / best_seconds(&programs, machine);
        faults.extend((ratio > ratio_max).then(|| format!("{ratio:.2}: {machine:?}, {kinds:?}")));
        assert!(run.most_commands <= 8 * machine.processors as usize);
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn commands_that_compute_run_one_for_each_processor() {
    for machine in MACHINES {
        let programs = list(&[COMPUTES, OPENMP], 3 * machine.processors);
        assert_eq!(Run::by_rule(&programs, machine, None).most_threads, machine.processors);
    }
}

#[test]
fn the_share_of_threads_follows_from_how_many_commands_can_run() {
    let shares = |count, machine| Run::by_rule(&list(&[OPENMP], count), machine, None).shares;
    assert_eq!(shares(1, roomy(16, 16)), [16]);
    assert_eq!(shares(2, roomy(16, 16)), [8, 8]);
    assert_eq!(shares(3, roomy(16, 16)), [5, 5, 6]);
    assert_eq!(shares(2, roomy(4, 64)), [2, 2]);
    assert_eq!(shares(16, roomy(16, 16)), [1; 16]);
    assert_eq!(shares(40, Machine { fitting: 2, ..roomy(16, 16) })[..39], [8; 39]);
}

#[test]
fn stated_threads_count_against_the_processors_whatever_the_jobs() {
    let stating = |threads| Program { stated: NonZeroU32::new(threads), ..OPENMP };
    for fixed_jobs in [None, Some(16), Some(100)] {
        let run = |kinds| Run::by_rule(&list(kinds, 40), roomy(16, 16), fixed_jobs);
        let (equal, wide, mixed) = ([stating(4)], [stating(99)], [stating(16), stating(1)]);
        assert_eq!((run(&equal).most_commands, run(&equal).most_threads), (4, 16));
        assert_eq!(run(&wide).shares, [16; 40]);
        // The narrow commands do not keep the wide ones from their turns.
        assert_eq!(run(&mixed).shares, [16, 1].repeat(20));
    }
}

#[test]
fn by_default_wide_commands_take_turns_after_the_first_ones() {
    for machine in MACHINES {
        let jobs = machine.processors as usize;
        let programs = list(&[OPENMP], 12 * machine.processors);
        let run = Run::by_default(&programs, machine);
        let first = Run::by_hand(&programs[..jobs], machine, jobs, machine.cores);
        let rest = Run::by_hand(&programs[jobs..], machine, 1, machine.cores);
        assert!(run.seconds <= 1.01 * (first.seconds + rest.seconds), "{machine:?}");
        assert_eq!(run.shares, vec![machine.cores; programs.len()]);
    }
}

#[test]
fn by_default_commands_with_one_thread_run_one_for_each_processor() {
    for machine in MACHINES {
        let jobs = machine.processors as usize;
        for kinds in [&[COMPUTES][..], &[WAITS], &[COMPUTES, WAITS, DOWNLOADS_AND_UNPACKS]] {
            let programs = list(kinds, 5 * machine.processors);
            let (run, by_hand) =
                (Run::by_default(&programs, machine), Run::by_hand(&programs, machine, jobs, 1));
            assert_eq!((run.most_commands, run.seconds), (jobs, by_hand.seconds), "{machine:?}");
        }
    }
}

#[test]
fn a_fixed_number_of_jobs_ignores_the_load() {
    for (kind, jobs) in [(WAITS, 3), (OPENMP, 5), (COMPUTES, 40)] {
        let run = Run::by_rule(&list(&[kind], 50), roomy(4, 8), Some(jobs));
        assert_eq!((run.most_commands, run.shares), (jobs, vec![8; 50]));
    }
}
