//! Subject `adaptive`: compares the learned order with the order of arrival on recorded logs, and
//! the adaptive concurrency limit with fixed ones.
//!
//! Everything except the cost of a decision is exact: the scheduler's real state machine decides,
//! with the times of the log, so the results are the same on every machine.

use std::fs::File;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use flate2::read::GzDecoder;
use tripod_replay::{Comparison, Forecasts, Log, Row};
use tripod_scheduler::Discipline;

use crate::error::BenchError;
use crate::report::table;
use crate::target::Target;

mod azure;
mod cost;
mod drift;
mod limit;

const WORKERS: u32 = 16;
const LOADS: [f64; 3] = [0.7, 0.9, 1.2];
/// The utilisation at which tail latencies are compared.
const TAIL_LOAD: f64 = 0.9;
const ARCHIVE: [(&str, &str); 2] =
    [("KTH-SP2", "KTH-SP2-1996-2.1-cln.swf.gz"), ("NASA iPSC", "NASA-iPSC-1993-3.1-cln.swf.gz")];
const AZURE: &str = "AzureLLMInferenceTrace_2023_conv.csv.gz";

const ORDERS: [(&str, Discipline, Forecasts); 6] = [
    ("kind mean", Discipline::Shortest, Forecasts::Mean),
    ("adaptive", Discipline::Adaptive, Forecasts::Learned),
    ("shadow", Discipline::Shadow, Forecasts::Learned),
    ("adversarial", Discipline::Adaptive, Forecasts::Adversarial),
    ("random", Discipline::Adaptive, Forecasts::Random),
    ("constant", Discipline::Adaptive, Forecasts::Constant),
];

/// Compare the learned order with the order of arrival on recorded logs
#[derive(Debug, Args)]
pub(crate) struct AdaptiveArgs {
    /// The directory of the logs, named as in their archives
    #[arg(long, value_name = "DIR", env = "TRIPOD_TRACES")]
    logs: PathBuf,
}

pub(crate) fn run(args: &AdaptiveArgs, out: &mut impl Write) -> Result<Vec<Target>, BenchError> {
    let mut targets = Vec::new();
    let mut gains = Vec::new();
    for (name, file) in ARCHIVE {
        let text = read(&args.logs.join(file))?;
        let log = Log::parse_swf(&text).map_err(|why| unreadable(&args.logs.join(file), why))?;
        for load in LOADS {
            let comparison = compare(&log, load);
            print(out, name, &log, load, &comparison)?;
            targets.extend(log_targets(&format!("{name} {load}"), load, &comparison));
            gains.push(gain(&comparison.rows[1]));
        }
        targets.push(drift::target(name, &log));
    }
    let mean = gains.iter().sum::<f64>() / gains.len() as f64;
    targets.push(Target::at_least("adaptive: gain on average", mean, 0.80));
    let azure = azure::parse(&read(&args.logs.join(AZURE))?);
    let light = compare(&azure, 0.7);
    print(out, "Azure LLM, which has no kinds", &azure, 0.7, &light)?;
    targets.push(Target::at_most(
        "nothing to learn: mean by FIFO",
        light.rows[1].whole_ratio,
        1.01,
    ));
    targets.extend(limit::run(out)?);
    targets.extend(cost::run(out)?);
    Ok(targets)
}

fn unreadable(path: &Path, why: impl ToString) -> BenchError {
    BenchError::Log { path: path.display().to_string(), why: why.to_string() }
}

fn read(path: &Path) -> Result<String, BenchError> {
    let mut text = String::new();
    let file = File::open(path).map_err(|why| unreadable(path, why))?;
    GzDecoder::new(file).read_to_string(&mut text).map_err(|why| unreadable(path, why))?;
    Ok(text)
}

fn compare(log: &Log, load: f64) -> Comparison {
    let orders = ORDERS.map(|(_, discipline, forecasts)| (discipline, forecasts));
    log.scaled(WORKERS, load).compare(WORKERS, &orders)
}

fn gain(row: &Row) -> f64 {
    row.gain.unwrap_or(f64::NAN)
}

fn log_targets(cell: &str, load: f64, comparison: &Comparison) -> Vec<Target> {
    let [mean, adaptive, _, wrong @ ..] = &comparison.rows[..] else { return Vec::new() };
    let mut targets = vec![
        Target::at_least(format!("{cell}: gain of the kind mean"), gain(mean), 0.80),
        Target::at_least(format!("{cell}: gain of adaptive"), gain(adaptive), 0.73),
    ];
    if load == TAIL_LOAD {
        let longest = adaptive.longest_wait_ratio;
        targets.push(Target::at_most(format!("{cell}: longest wait by FIFO"), longest, 2.8));
        targets.push(Target::at_most(format!("{cell}: p99 by FIFO"), adaptive.p99_ratio, 2.4));
    }
    let worst = wrong.iter().map(|row| row.whole_ratio).fold(0.0, f64::max);
    targets.push(Target::at_most(format!("{cell}: mean by FIFO, wrong forecasts"), worst, 1.10));
    targets
}

fn print(
    out: &mut impl Write,
    name: &str,
    log: &Log,
    load: f64,
    comparison: &Comparison,
) -> Result<(), BenchError> {
    let Comparison { fifo_response, oracle_response, .. } = comparison;
    let fifo_s = fifo_response.as_secs_f64();
    let oracle_s = oracle_response.as_secs_f64();
    let title = format!(
        "{name}: {} tasks, {WORKERS} workers, load {load}\n\
         mean response {fifo_s:.1} s in order of arrival, {oracle_s:.1} s at best",
        log.tasks().len()
    );
    let header = ["", "mean s", "gain", "p99", "longest wait", "whole log"].map(str::to_owned);
    let rows = ORDERS.iter().zip(&comparison.rows).map(|((name, ..), row)| {
        let gain = row.gain.map_or("nothing to gain".to_owned(), |g| format!("{:.0} %", g * 100.0));
        vec![
            (*name).to_owned(),
            format!("{:.1}", row.mean_response.as_secs_f64()),
            gain,
            format!("{:.2}", row.p99_ratio),
            format!("{:.2}", row.longest_wait_ratio),
            format!("{:.3}", row.whole_ratio),
        ]
    });
    let rows: Vec<_> = std::iter::once(header.to_vec()).chain(rows).collect();
    writeln!(out, "{title}\n{}", table(&rows)).map_err(BenchError::Output)
}
