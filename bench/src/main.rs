//! `tripod-bench SUBJECT` compares Tripod with other projects.
//!
//! A comparison is a single run in which the competitors alternate. Ratios are taken round by
//! round, and each performance target (a [`target::Target`]) is printed with its result: met,
//! missed or undecided. `cargo xtask record SUBJECT` writes them to `bench/results`.
//!
//! A subject is a module with a `run` function that prints its report and returns its targets; the
//! other modules are independent of the subjects.

use std::io::{self, Write};
use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::error::BenchError;
use crate::target::Target;

mod adaptive;
mod allocator;
mod alone;
mod burst;
mod cluster;
mod contender;
mod cpu;
mod dashboard;
mod durable;
mod error;
mod fleet;
mod machine;
mod map;
mod memory;
mod metrics;
mod process;
mod report;
mod row;
mod scheduler;
mod sealed;
mod series;
mod service;
mod target;

const EXIT_CODES: &str = "\
Exit codes: 0 measured, 1 measured and a target was missed (only with --check), 2 not measured: bad
usage, a tool is missing, a run failed, or the tools did not do the same work.";

/// A target was missed, and `--check` was given.
const EXIT_MISSED: u8 = 1;
/// The measurement failed; also clap's code for bad usage.
const EXIT_NOT_MEASURED: u8 = 2;

/// Compare Tripod with other projects in one run
#[derive(Debug, Parser)]
#[command(name = "tripod-bench", version, max_term_width = 100, after_help = EXIT_CODES)]
struct Cli {
    #[command(subcommand)]
    subject: Subject,

    /// Exit with code 1 if a median misses its target
    #[arg(long, global = true)]
    check: bool,
}

#[derive(Debug, Subcommand)]
enum Subject {
    Adaptive(adaptive::AdaptiveArgs),
    Cluster(cluster::ClusterArgs),
    Dashboard(dashboard::DashboardArgs),
    Durable(durable::DurableArgs),
    Fleet(fleet::FleetArgs),
    Map(map::MapArgs),
    Memory(memory::MemoryArgs),
    /// Run a measurement of a subject in a separate process
    #[command(hide = true, subcommand)]
    Alone(Alone),
    Metrics(metrics::MetricsArgs),
    Scheduler(scheduler::SchedulerArgs),
    Sealed(sealed::SealedArgs),
    Service(service::ServiceArgs),
}

#[derive(Debug, Subcommand)]
enum Alone {
    #[command(subcommand)]
    Durable(durable::Task),
    #[command(subcommand)]
    Fleet(fleet::Task),
    Map(map::Floor),
    #[command(subcommand)]
    Memory(memory::Task),
    #[command(subcommand)]
    Scheduler(scheduler::Task),
    #[command(subcommand)]
    Service(service::Task),
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let mut out = io::stdout().lock();
    match run(&cli.subject, &mut out) {
        Ok(targets) => ExitCode::from(exit_code(&targets, cli.check)),
        Err(error) => {
            eprintln!("tripod-bench: {error}");
            ExitCode::from(EXIT_NOT_MEASURED)
        }
    }
}

/// Runs a comparison; its targets are printed last.
fn run(subject: &Subject, out: &mut impl Write) -> Result<Vec<Target>, BenchError> {
    let targets = match subject {
        Subject::Adaptive(args) => adaptive::run(args, out)?,
        Subject::Cluster(args) => cluster::run(args, out)?,
        Subject::Dashboard(args) => dashboard::run(args, out)?,
        Subject::Durable(args) => durable::run(args, out)?,
        Subject::Fleet(args) => fleet::run(args, out)?,
        Subject::Map(args) => map::run(args, out)?,
        Subject::Memory(args) => memory::run(args, out)?,
        Subject::Alone(task) => {
            let figures = match task {
                Alone::Durable(task) => task.measure()?,
                Alone::Fleet(task) => task.measure()?,
                Alone::Map(floor) => return floor.run(out).map(|()| Vec::new()),
                Alone::Memory(task) => task.measure()?,
                Alone::Scheduler(task) => task.measure()?,
                Alone::Service(task) => task.measure()?,
            };
            return alone::answer(&figures, out).map(|()| Vec::new());
        }
        Subject::Metrics(args) => metrics::run(args, out)?,
        Subject::Scheduler(args) => scheduler::run(args, out)?,
        Subject::Sealed(args) => sealed::run(args, out)?,
        Subject::Service(args) => service::run(args, out)?,
    };
    // Each row has a target.
    if targets.is_empty() {
        return Err(BenchError::NoRow);
    }
    conclude(targets, out)
}

/// Prints the guidelines and the targets, and returns the latter.
fn conclude(all: Vec<Target>, out: &mut impl Write) -> Result<Vec<Target>, BenchError> {
    let (guidelines, targets): (Vec<_>, Vec<_>) = all.into_iter().partition(Target::is_guideline);
    for (title, rows) in
        [("guidelines, which depend on the machine", &guidelines), ("targets", &targets)]
    {
        if !rows.is_empty() {
            writeln!(out, "{title}\n{}", report::targets(rows)).map_err(BenchError::Output)?;
        }
    }
    Ok(targets)
}

fn exit_code(targets: &[Target], check: bool) -> u8 {
    let is_missed = targets.iter().any(|target| !target.is_met());
    if check && is_missed { EXIT_MISSED } else { 0 }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn a_missed_target_counts_only_when_asked() {
        let met = Target::at_most("a", 1.0, 1.5);
        let missed = Target::at_most("b", 1.6, 1.5);
        assert_eq!(exit_code(std::slice::from_ref(&missed), true), 1);
        assert_eq!(exit_code(std::slice::from_ref(&missed), false), 0);
        assert_eq!(exit_code(std::slice::from_ref(&met), true), 0);
        assert_eq!(exit_code(&[met, missed], true), 1);
        assert_eq!(exit_code(&[], true), 0);
    }

    #[test]
    fn a_guideline_is_printed_but_is_no_target() {
        let lost = Target::at_most("ratio", 2.0, 1.0);
        let mut out = Vec::new();
        let all = vec![lost.clone(), Target::at_most("ms", 2.0, 1.0).guideline()];
        assert_eq!(conclude(all, &mut out).expect("it is written"), [lost]);
        let text = String::from_utf8_lossy(&out);
        let rows = text.lines().filter(|line| line.contains("2.000"));
        assert_eq!(
            Vec::from_iter(rows.filter_map(|row| row.rsplit(' ').next())),
            ["beyond", "MISSED"]
        );
    }

    #[test]
    fn a_filter_that_matches_no_row_is_refused() {
        for subject in ["dashboard", "durable", "memory", "metrics", "scheduler", "sealed"] {
            let cli = Cli::parse_from(["tripod-bench", subject, "--only", "no such row"]);
            assert!(
                matches!(run(&cli.subject, &mut io::sink()), Err(BenchError::NoRow)),
                "{subject}"
            );
        }
    }

    #[test]
    fn check_stands_before_or_behind_the_subject() {
        for line in [["tripod-bench", "--check", "map"], ["tripod-bench", "map", "--check"]] {
            assert!(Cli::try_parse_from(line).expect("a good line").check, "{line:?}");
        }
        let cli = Cli::try_parse_from(["tripod-bench", "map"]).expect("a good line");
        assert!(!cli.check);
    }

    #[test]
    fn the_options_of_durable_are_read() {
        let line = ["tripod-bench", "durable", "--rounds", "3", "--only", "whole life"];
        let Subject::Durable(args) = Cli::try_parse_from(line).expect("a good line").subject else {
            panic!("another subject");
        };
        assert_eq!((args.rounds, args.quick), (3, false));
        assert_eq!(args.only.as_deref(), Some("whole life"));
    }

    #[test]
    fn the_options_of_map_are_read() {
        let line = ["tripod-bench", "map", "--rounds", "5", "--quick", "--tripod", "bin/tripod"];
        let Subject::Map(args) = Cli::try_parse_from(line).expect("a good line").subject else {
            panic!("another subject");
        };
        assert_eq!(args.rounds.map(u32::from), Some(5));
        assert!(args.quick);
        assert_eq!(args.tripod.as_deref(), Some(Path::new("bin/tripod")));
    }

    #[test]
    fn the_options_of_metrics_are_read() {
        let line = ["tripod-bench", "metrics", "--quick", "--check"];
        let cli = Cli::try_parse_from(line).expect("a good line");
        assert!(cli.check);
        assert!(matches!(
            cli.subject,
            Subject::Metrics(metrics::MetricsArgs { quick: true, only: None })
        ));
    }

    #[test]
    fn the_options_of_memory_are_read() {
        let line = ["tripod-bench", "--check", "memory", "--quick", "--only", "4 KiB"];
        let cli = Cli::try_parse_from(line).expect("a good line");
        assert!(cli.check);
        let Subject::Memory(args) = cli.subject else { panic!("another subject") };
        assert!(args.quick);
        assert_eq!(args.only.as_deref(), Some("4 KiB"));
    }

    #[test]
    fn the_options_of_scheduler_are_read() {
        let line = ["tripod-bench", "scheduler", "--only", "detached", "--quick"];
        let cli = Cli::try_parse_from(line).expect("a good line");
        let Subject::Scheduler(args) = cli.subject else { panic!("another subject") };
        assert!(args.quick);
        assert_eq!(args.only.as_deref(), Some("detached"));
    }

    #[test]
    fn a_subject_is_needed_and_no_rounds_are_refused() {
        for line in [
            &["tripod-bench"][..],
            &["tripod-bench", "--check"],
            &["tripod-bench", "nothing"],
            &["tripod-bench", "map", "--rounds", "0"],
            &["tripod-bench", "durable", "--rounds", "0"],
        ] {
            let error = Cli::try_parse_from(line).expect_err("a bad line");
            assert_eq!(error.exit_code(), i32::from(EXIT_NOT_MEASURED), "{line:?}");
        }
    }
}
