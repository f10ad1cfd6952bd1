//! Subject `service`: a web service whose requests need more memory than there is, built with
//! Tripod and glued together by hand.
//!
//! Each request takes a buffer, fills it, waits for something else and answers with a sum. Both
//! services have the same budget, for about a quarter of the requests at a time, so that the others
//! have to wait. The clients run in the same process. Tripod's services have `CountingAllocator`,
//! as in the README, and the others have the bare allocator.
//!
//! A buffer is as large as its size class, in a pool as in jemalloc. Tripod's budget counts those
//! bytes. The usual semaphore counts only the bytes that were asked for, so it also runs counting
//! what Tripod counts.

use std::io::Write;

use clap::{Args, Subcommand, ValueEnum};

use crate::allocator::Malloc;
use crate::alone;
use crate::error::BenchError;
use crate::series::{Series, rounds_of, until_decided};
use crate::target::Target;
use crate::{machine, report};

mod client;
mod glued;
mod server;
mod tripod;

/// How many requests are under way at a time.
pub(crate) const CONNECTIONS: usize = 128;
/// The memory for the buffers of all requests.
pub(crate) const BUDGET_BYTES: u64 = 4 << 20;
/// The sizes of the buffers, evenly distributed.
pub(crate) const BYTES_MIN: u64 = 16 << 10;
pub(crate) const BYTES_MAX: u64 = 240 << 10;

/// Compare a web service with one that is glued from tokio, a semaphore, bytes and prometheus
#[derive(Debug, Args)]
pub(crate) struct ServiceArgs {
    /// Run fewer requests, for a quick check; the results are not reliable
    #[arg(long)]
    quick: bool,
}

/// What the service is made of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum By {
    /// Buffers of its pools.
    Tripod,
    /// Reservations for buffers of the allocator.
    Reserved,
    /// A semaphore that counts the bytes that a request asks for.
    Glued,
    /// A semaphore that counts the bytes that a request gets, which are those of its size class.
    Rounded,
    /// Buffers of its pools, with a size class for each number of pages.
    Paged,
}

/// A measurement in a process of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Subcommand)]
pub(crate) enum Task {
    /// Serve requests
    Serve { by: By, requests: u64 },
}

/// What the clients of a service have seen, and what it used.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Figures {
    per_second: f64,
    median_ms: f64,
    p99_ms: f64,
    refused: f64,
    peak_bytes: f64,
}

impl Task {
    /// Runs the measurement in this new process.
    ///
    /// # Errors
    /// If the service cannot be started, or a client gets no answer.
    pub(crate) fn measure(self) -> Result<Vec<f64>, BenchError> {
        let Self::Serve { by, requests } = self;
        let Figures { per_second, median_ms, p99_ms, refused, peak_bytes } =
            server::run(by, requests)?;
        Ok(vec![per_second, median_ms, p99_ms, refused, peak_bytes])
    }
}

/// Measures both, alternating; prints a table and returns the targets.
///
/// # Errors
/// If a service fails, or the output cannot be written.
pub(crate) fn run(args: &ServiceArgs, out: &mut impl Write) -> Result<Vec<Target>, BenchError> {
    let (rounds, requests) = if args.quick { (2, 2_000) } else { (9, 10_000) };
    let services = [
        ("tripod", "tripod, pooled buffers"),
        ("reserved", "tripod, reservations"),
        ("glued", "tokio, semaphore, bytes, prometheus"),
        ("rounded", "the same, counting whole size classes"),
        ("paged", "(tripod, a size class for every 4 KiB)"),
    ];
    let measure = |index: usize| {
        let words =
            ["service", "serve", services[index].0, &requests.to_string()].map(str::to_owned);
        alone::start(&words, Malloc::System.counted_if(services[index].1.contains("tripod")))?
            .figures::<5>()
    };
    let (taken, targets) = until_decided(services.len(), rounds, measure, targets)?;
    let rounds = rounds_of(&taken);
    let header = ["", "requests/s", "median ms", "p99 ms", "refused", "peak of budget"];
    let mut rows = vec![header.map(str::to_owned).to_vec()];
    for ((_, name), samples) in services.iter().zip(taken) {
        let series = |index: usize| Series::new(samples.iter().map(|figures| figures[index]));
        let figures = Figures {
            per_second: series(0).median(),
            median_ms: series(1).median(),
            p99_ms: series(2).median(),
            refused: series(3).max(),
            peak_bytes: series(4).max(),
        };
        rows.push(vec![
            (*name).to_owned(),
            format!("{:.0}", figures.per_second),
            format!("{:.1}", figures.median_ms),
            format!("{:.1}", figures.p99_ms),
            format!("{:.0}", figures.refused),
            format!("{:.2}", figures.peak_bytes / BUDGET_BYTES as f64),
        ]);
    }
    let text = format!(
        "{}\n{CONNECTIONS} connections, buffers of {} to {} KiB in a budget of {} MiB, median of {rounds}\n{}\n",
        machine::describe(),
        BYTES_MIN >> 10,
        BYTES_MAX >> 10,
        BUDGET_BYTES >> 20,
        report::table(&rows)
    );
    out.write_all(text.as_bytes()).map_err(BenchError::Output)?;
    Ok(targets)
}

fn targets(taken: &[Vec<[f64; 5]>]) -> Vec<Target> {
    let series = |service: usize| Series::each(&taken[service]);
    let [glued_rate, _, glued_p99, _, _] = series(2);
    let of_service = |(service, how)| {
        let [rate, _, p99, refused, peak] = series(service);
        [
            Target::at_most(format!("{how}: refused requests"), refused.max(), 0.0),
            Target::at_most(
                format!("{how}: peak memory / budget"),
                peak.max() / BUDGET_BYTES as f64,
                1.0,
            ),
            Target::at_least(
                format!("{how}: requests/s, tripod / glued"),
                rate.over(&glued_rate),
                1.0,
            ),
            Target::at_most(format!("{how}: p99, tripod / glued"), p99.over(&glued_p99), 1.0),
        ]
    };
    let mut targets =
        Vec::from_iter(["pooled", "reserved"].into_iter().enumerate().flat_map(of_service));
    let ([pooled_rate, ..], [rounded_rate, ..]) = (series(0), series(3));
    let what = "pooled: requests/s, tripod / glued, counting whole size classes";
    targets.push(Target::at_least(what, pooled_rate.over(&rounded_rate), 1.0));
    targets
}
