//! Subject `fleet`: compares `tripod map --on` with other ways to run commands on many machines.
//!
//! Each [case](cases) runs within a real engine that `xtask/engines` starts. Its network has no
//! route, which matters since Ray and Dask probe outside addresses.

use std::io::Write;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use clap::{Args, Subcommand, ValueEnum};

use crate::error::BenchError;
use crate::report::{self, note};
use crate::series::{Series, rounds_of, until_decided};
use crate::target::Target;
use crate::{machine, map, process};
use cases::{Case, Figure, Line};

mod carriers;
mod cases;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Compare `tripod map --on` with GNU parallel, Slurm, Kubernetes, HyperQueue, Ray and Dask
///
/// Needs root, what the scripts in xtask/engines name, and a python3 with the packages hyperqueue,
/// ray and distributed.
#[derive(Debug, Args)]
pub(crate) struct FleetArgs {
    /// Rounds of each case; 6 or more are doubled while a target is undecided
    #[arg(long, value_name = "N", default_value = "6")]
    rounds: NonZeroU32,

    /// Measure only these cases
    #[arg(long, value_name = "CASE", value_delimiter = ',')]
    only: Vec<Case>,

    /// The binary to measure [default: the release build, which is built first]
    #[arg(long, value_name = "PATH")]
    tripod: Option<PathBuf>,
}

/// What runs in a process of its own.
#[derive(Debug, Subcommand)]
pub(crate) enum Task {
    /// Measures a case within its engine
    Case { case: Case, rounds: u32 },
    /// A carrier that delays both directions by half of a round trip
    Far {
        round_trip_ms: u64,
        #[arg(trailing_var_arg = true, required = true)]
        command: Vec<String>,
    },
    /// A worker that ends each command at once, without running it
    Pretend { _shell: Option<String> },
}

pub(crate) fn run(args: &FleetArgs, out: &mut impl Write) -> Result<Vec<Target>, BenchError> {
    let tripod = map::find_tripod(args.tripod.as_deref())?;
    let own = env::current_exe().map_err(BenchError::prepare("find this program"))?;
    writeln!(out, "{}", machine::describe()).map_err(BenchError::Output)?;
    let rounds = args.rounds.get();
    let mut targets = Vec::new();
    for case in if args.only.is_empty() { Case::value_variants() } else { &args.only } {
        let plan = case.plan();
        let name = case.to_possible_value().expect("none is hidden");
        note(plan.title);
        let mut command = Command::new(Path::new(ROOT).join("xtask/engines").join(plan.engine));
        command.arg(&own).args(["alone", "fleet", "case", name.get_name(), &rounds.to_string()]);
        command.env("TRIPOD", &tripod).env("BENCH", &own);
        command.env("RIVALS", Path::new(ROOT).join("bench/src/fleet/rivals.py"));
        let figures = numbers(plan.title, &succeed(plan.title, &mut command)?.stdout)?;
        let taken = Vec::from_iter(figures.split(|figure| figure.is_nan()).map(<[f64]>::to_vec));
        let rounds = rounds_of(&taken);
        let all = Vec::from_iter(taken.into_iter().map(Series::new));
        let mut rows = vec![["", "median", "min", "max", "spread"].map(str::to_owned).to_vec()];
        for (line, series) in plan.lines.iter().zip(&all) {
            rows.push([line.name.to_owned()].into_iter().chain(report::cells(series, 3)).collect());
        }
        writeln!(out, "{}, median of {rounds}\n{}", plan.title, report::table(&rows))
            .map_err(BenchError::Output)?;
        targets.extend((plan.targets)(&all));
    }
    Ok(targets)
}

impl Task {
    /// # Errors
    /// If a command fails.
    pub(crate) fn measure(&self) -> Result<Vec<f64>, BenchError> {
        let carried = match self {
            Self::Case { case, rounds } => return measure(*case, *rounds),
            Self::Far { round_trip_ms, command } => carriers::far(*round_trip_ms, command),
            Self::Pretend { .. } => carriers::pretend(),
        };
        carried.map_err(BenchError::prepare("carry frames"))?;
        // The standard output belongs to the frames.
        std::process::exit(0)
    }
}

/// The figures of all rounds, line by line, with NaN between the lines.
fn measure(case: Case, rounds: u32) -> Result<Vec<f64>, BenchError> {
    let plan = case.plan();
    let directory = tempfile::tempdir().map_err(BenchError::prepare("create a directory"))?;
    let run = |name: &str, script: &str| {
        let mut bash = Command::new("bash");
        bash.args(["-eo", "pipefail", "-c", script]).current_dir(&directory);
        bash.env("XDG_DATA_HOME", directory.path()).env("XDG_STATE_HOME", directory.path());
        succeed(name, bash.env("PARALLEL_SHELL", "/bin/sh"))
    };
    run(plan.title, plan.setup)?;
    let measure = |index: usize| {
        let Line { name, script, figure } = plan.lines[index];
        let before = processor_seconds();
        let run = run(name, script)?;
        Ok(match figure {
            Figure::Seconds => run.measurement.wall.as_secs_f64(),
            Figure::ProcessorMsEach(count) => {
                (processor_seconds() - before) * 1e3 / f64::from(count)
            }
            Figure::Printed => numbers(name, run.stdout.lines().last().unwrap_or("nothing"))?[0],
        })
    };
    let judge = |taken: &[Vec<f64>]| {
        (plan.targets)(&Vec::from_iter(taken.iter().cloned().map(Series::new)))
    };
    until_decided(plan.lines.len(), rounds, measure, judge).map(|(taken, _)| taken.join(&f64::NAN))
}

fn succeed(name: &str, command: &mut Command) -> Result<process::Run, BenchError> {
    let run = process::measure(command.stdin(Stdio::null()))
        .map_err(|source| BenchError::Start { command: name.to_owned(), source })?;
    match run.status.success() {
        true => Ok(run),
        false => Err(BenchError::Failed {
            command: name.to_owned(),
            status: run.status,
            stderr: run.stderr,
        }),
    }
}

fn numbers(name: &str, text: &str) -> Result<Vec<f64>, BenchError> {
    let found: Option<Vec<f64>> = text.split_whitespace().map(|word| word.parse().ok()).collect();
    found.filter(|found| !found.is_empty()).ok_or_else(|| BenchError::Differs {
        command: name.to_owned(),
        how: format!("it says {text:?} instead of figures"),
    })
}

/// The processor time of all processes of the engine, which has a `/proc` of its own, and of those
/// that they have reaped.
fn processor_seconds() -> f64 {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let processes =
        entries.filter(|it| it.file_name().to_str().is_some_and(|id| id.parse::<u32>().is_ok()));
    let stats = processes.filter_map(|entry| fs::read_to_string(entry.path().join("stat")).ok());
    // Linux gives these times in hundredths of a second.
    stats.map(|stat| ticks(&stat)).sum::<f64>() / 100.0
}

/// The sum of `utime`, `stime`, `cutime` and `cstime`; see proc_pid_stat(5).
fn ticks(stat: &str) -> f64 {
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    fields.skip(11).take(4).filter_map(|field| field.parse::<f64>().ok()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_times_of_a_process_are_found_whatever_its_name() {
        assert_eq!(ticks("7 (a) b) S 1 7 7 0 -1 4194560 900 800 5 6 1 20 300 4000 20 0 1"), 4321.0);
    }

    #[test]
    fn every_target_is_computed_from_the_lines_of_its_case() {
        for plan in Case::value_variants().iter().map(|case| case.plan()) {
            let targets = (plan.targets)(&vec![Series::new([1.0]); plan.lines.len()]);
            assert!(
                !targets.is_empty() && targets.iter().all(|it| it.figure() == 1.0),
                "{}",
                plan.title
            );
        }
    }
}
