//! `tripod replay`: simulates scheduling policies on recorded tasks.
//!
//! The scheduler's own code makes the decisions, with the times of the log, so the results are
//! exact and take only seconds; see [`tripod_replay`].

use std::fs;
use std::io::{self, Read, Write};
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use flate2::read::MultiGzDecoder;
use serde_json::{Value, json};
use tripod_replay::{Comparison, Forecasts, Log, LoggedTask, SwfError};
use tripod_scheduler::adaptive::TaskProfile;
use tripod_scheduler::{Discipline, Priority};
use tripod_text::failure::{Failure, VerbResult};
use tripod_text::text_file;
use tripod_text::units::Elapsed;

use super::output::{RECORD_VERSION, print_or, write_json};
use tripod_batch::log::{Details, RunLog, location};
use tripod_batch::overwrite::ProtectedFiles;
use tripod_text::no_effect;

const AFTER_HELP: &str = "\
LOG is a file in the Standard Workload Format, plain or compressed with gzip, such as those of the \
Parallel Workloads Archive. It can also be the number of a run, or the directory of its log; all \
commands of a run arrive at once.

The policy `arrival` is first come, first served. `adaptive` is `Discipline::Adaptive` of the library. \
`gain` is the share of the gap between first come, first served and an ideal shortest-job-first \
schedule that the policy closes. Columns with `x` are multiples of first come, first served. All \
columns but the last cover the second half of the log.";

/// Simulate scheduling policies on a recorded run or workload log.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct ReplayArgs {
    /// Workload log, or the number or log directory of a run
    #[arg(value_name = "LOG")]
    log: PathBuf,

    /// Number of tasks that run at once
    #[arg(short, long, value_name = "N", default_value = "16")]
    workers: NonZeroU32,

    /// Scale arrival times to this utilisation, such as 0.7; comma-separated for several [default:
    /// 0.7,0.9,1.2]
    #[arg(long, value_name = "PART", value_delimiter = ',', value_parser = parse_load)]
    load: Vec<f64>,

    /// Also simulate inverted, random and constant forecasts
    #[arg(long)]
    stress: bool,

    /// Print a JSON object for each load instead
    #[arg(long)]
    json: bool,
}

fn parse_load(text: &str) -> Result<f64, &'static str> {
    let load = text.parse().ok().filter(|load: &f64| (0.01..=100.0).contains(load));
    load.ok_or("write a number from 0.01 to 100, such as 0.9")
}

/// Why the simulation failed.
#[derive(Debug, thiserror::Error)]
enum ReplayError {
    #[error("cannot read {path}: {error}")]
    Read { path: PathBuf, error: io::Error },
    #[error("cannot replay {path}: {error}")]
    Format { path: PathBuf, error: SwfError },
    #[error("no command has ended in {path}")]
    Empty { path: PathBuf },
}

const LOADS_DEFAULT: [f64; 3] = [0.7, 0.9, 1.2];

/// If the gain is below this, the forecasts are reported as useless.
const GAIN_MIN: f64 = 0.05;

const POLICIES: [(&str, Discipline, Forecasts); 4] = [
    ("arrival", Discipline::Fifo, Forecasts::Constant),
    ("adaptive", Discipline::Adaptive, Forecasts::Learned),
    ("shadow", Discipline::Shadow, Forecasts::Learned),
    ("kind mean", Discipline::Shortest, Forecasts::Mean),
];
/// The adaptive policy with wrong forecasts, for `--stress`.
const STRESS_POLICIES: [(&str, Discipline, Forecasts); 3] = [
    ("upside down", Discipline::Adaptive, Forecasts::Adversarial),
    ("by chance", Discipline::Adaptive, Forecasts::Random),
    ("all the same", Discipline::Adaptive, Forecasts::Constant),
];

pub(super) fn run(args: &ReplayArgs) -> VerbResult {
    let path = if args.log.exists() { args.log.clone() } else { location::find(Some(&args.log))? };
    ProtectedFiles::default().add("the log", &path).add_run_log(&path).check_stdout()?;
    let is_run = path.is_dir();
    if is_run && !args.load.is_empty() {
        no_effect::warn("--load", "for a run log, whose commands arrive at once");
    }
    let log = if is_run { read_run(&path)? } else { read_workload(&path)? };
    let policies = POLICIES.iter().chain(STRESS_POLICIES.iter().filter(|_| args.stress));
    let (names, orders): (Vec<_>, Vec<_>) =
        policies.map(|&(name, discipline, forecasts)| (name, (discipline, forecasts))).unzip();
    let loads = if args.load.is_empty() { &LOADS_DEFAULT[..] } else { &args.load };
    let loads = if is_run { vec![None] } else { loads.iter().copied().map(Some).collect() };
    for load in loads {
        let workers = args.workers.get();
        let scaled = load.map(|load| log.scaled(workers, load));
        let comparison = scaled.as_ref().unwrap_or(&log).compare(workers, &orders);
        let simulation =
            Simulation { tasks: log.tasks().len(), workers, load, names: &names, comparison };
        print_or("cannot write the result", |out| {
            if args.json { write_json(out, &simulation.record()) } else { simulation.write(out) }
        })?;
    }
    Ok(ExitCode::SUCCESS)
}

fn read_workload(path: &Path) -> Result<Log, ReplayError> {
    let failed = |error| ReplayError::Read { path: path.to_owned(), error };
    let mut bytes = fs::read(path).map_err(failed)?;
    if bytes.starts_with(&[0x1f, 0x8b]) {
        let mut text = Vec::new();
        MultiGzDecoder::new(&bytes[..]).read_to_end(&mut text).map_err(failed)?;
        bytes = text;
    }
    // Decode lossily, because names in the file's comments can have any encoding.
    Log::parse_swf(&text_file::decode_lossy(&bytes))
        .map_err(|error| ReplayError::Format { path: path.to_owned(), error })
}

/// Converts the ended commands of a run to tasks of one kind, with their input sizes.
fn read_run(path: &Path) -> Result<Log, Failure> {
    let run = RunLog::read(path, Details::All)?;
    let kind: Arc<str> = run.template.join(" ").into();
    let tasks = run.commands.iter().filter_map(|(number, command)| {
        let last = run.attempts_of(*number).last().filter(|_| command.end.is_some())?;
        let profile = TaskProfile::new(Arc::clone(&kind));
        Some(LoggedTask {
            arrived: Duration::from_millis(command.queued_ms),
            ran: Duration::from_millis(last.wall_ms),
            priority: Priority::Normal,
            profile: match command.size_bytes {
                Some(size_bytes) => profile.size_bytes(size_bytes),
                None => profile,
            },
        })
    });
    let tasks: Vec<_> = tasks.collect();
    if tasks.is_empty() {
        return Err(ReplayError::Empty { path: path.to_owned() }.into());
    }
    Ok(Log::new(tasks))
}

/// The results of all policies at one load.
struct Simulation<'a> {
    tasks: usize,
    workers: u32,
    load: Option<f64>,
    /// The name of the policy for each row of the comparison.
    names: &'a [&'a str],
    comparison: Comparison,
}

impl Simulation<'_> {
    fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let Self { tasks, workers, load, names, comparison } = self;
        let load = load.map_or(String::new(), |load| format!(", load {load}"));
        writeln!(out, "{tasks} tasks on {workers} workers{load}")?;
        writeln!(out, "  order         mean response   gain     p99  longest wait  whole log")?;
        // The recommended policy shows how much can be gained without knowing the future.
        let mut learned = None;
        for (name, row) in names.iter().zip(&comparison.rows) {
            learned = learned.or(row.gain.filter(|_| row.forecasts == Forecasts::Learned));
            let gain = row.gain.map_or("-".to_owned(), |gain| format!("{:.0} %", gain * 100.0));
            let mean = Elapsed(row.mean_response).to_string();
            writeln!(
                out,
                "  {name:12}  {mean:>13}  {gain:>5}  {:>5.2}x  {:>11.2}x  {:>8.3}x",
                row.p99_ratio, row.longest_wait_ratio, row.whole_ratio
            )?;
        }
        if !comparison.has_something_to_gain() {
            return writeln!(
                out,
                "  nothing to gain: tasks hardly wait, or have similar durations\n"
            );
        }
        let best = Elapsed(comparison.oracle_response).to_string();
        writeln!(out, "  {:12}  {best:>13}  100 %", "exact")?;
        if learned.is_some_and(|gain| gain < GAIN_MIN) {
            let reason = "the recorded properties of tasks do not predict their durations";
            writeln!(out, "nothing to gain: {reason}")?;
        }
        writeln!(out)
    }

    fn record(&self) -> Value {
        let orders = self.names.iter().zip(&self.comparison.rows).map(|(name, row)| {
            json!({
                "order": name,
                "mean_response_s": row.mean_response.as_secs_f64(),
                "gain": row.gain,
                "p99_ratio": row.p99_ratio,
                "longest_wait_ratio": row.longest_wait_ratio,
                "whole_ratio": row.whole_ratio,
            })
        });
        json!({
            "v": RECORD_VERSION,
            "type": "replay",
            "tasks": self.tasks,
            "workers": self.workers,
            "load": self.load,
            "exact_response_s": self.comparison.oracle_response.as_secs_f64(),
            "has_something_to_gain": self.comparison.has_something_to_gain(),
            "orders": Value::from_iter(orders),
        })
    }
}
