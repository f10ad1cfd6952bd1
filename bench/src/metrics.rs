//! Subject `metrics`: compares `tripod-metrics` with other metrics crates.
//!
//! CPU time per operation is measured on the recording threads, each of which is pinned to a
//! processor. All contenders of a row alternate. After each turn the metric is read, and a missing
//! operation aborts the comparison. Handles, label values and results pass through `black_box`;
//! label values and observations are created before the measurement.
//!
//! The targets are ratios to the best competitor of the same run, and a few absolute values.

use std::io::Write;
use std::time::Duration;

use clap::Args;

use crate::error::BenchError;
use crate::row::{self, Row, Unit};
use crate::target::Target;
use crate::{cpu, machine};
use competitors::{
    fast_telemetry, measured, metrics_exporter, opentelemetry, prometheus, prometheus_client,
};
use page::MakePage;

mod competitors;
mod floors;
mod history;
mod page;
mod scrape;
mod stream;
mod tripod;
mod workload;

/// Compare `tripod-metrics` with prometheus, prometheus-client, metrics, measured,
/// fast-telemetry and opentelemetry_sdk
#[derive(Debug, Args)]
pub(crate) struct MetricsArgs {
    /// Run fewer and shorter rounds, for a quick check; the results are not reliable
    #[arg(long)]
    pub(crate) quick: bool,

    /// Measure only rows with TEXT in their title
    #[arg(long, value_name = "TEXT")]
    pub(crate) only: Option<String>,
}

/// The amount of measurements.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Amount {
    of_row: row::Amount,
    page_series: usize,
}

impl Amount {
    fn of(args: &MetricsArgs) -> Self {
        if args.quick {
            let of_row = row::Amount { rounds: 3, burst: Duration::from_millis(3) };
            Self { of_row, page_series: 20_000 }
        } else {
            let of_row = row::Amount { rounds: 9, burst: Duration::from_millis(30) };
            Self { of_row, page_series: 100_000 }
        }
    }
}

/// Measures all rows, prints a table for each and returns the targets.
///
/// # Errors
/// If a contender did different work, or the output cannot be written.
pub(crate) fn run(args: &MetricsArgs, out: &mut impl Write) -> Result<Vec<Target>, BenchError> {
    let amount = Amount::of(args);
    let caution = if args.quick { "caution   a quick run, no basis for a claim\n" } else { "" };
    let machine = machine::describe();
    let precedence = cpu::precedence();
    print(out, &format!("{machine}tools     {VERSIONS}\nthreads   {precedence}\n{caution}\n"))?;
    let mut targets = Vec::new();
    let mut add = |out: &mut _, (text, own): (String, Vec<Target>)| {
        targets.extend(own);
        print(out, &text)
    };
    let wants = |title: &str| args.only.as_deref().is_none_or(|only| title.contains(only));
    for row in rows().into_iter().map(|row| row()).filter(|row| wants(row.title)) {
        add(out, row.measure(amount.of_row)?)?;
    }
    if wants("text encode and memory") || wants("recording beside scrapes") {
        let made = page::make(&pages(), amount.page_series)?;
        let further_thread_bytes = tripod::further_thread_bytes(amount.page_series);
        add(out, page::measure(&made, &amount, further_thread_bytes)?)?;
        add(out, scrape::measure(&made, &amount)?)?;
    }
    if wants("history") {
        add(out, history::measure()?)?;
    }
    if wants("live stream") {
        add(out, stream::measure()?)?;
    }
    Ok(targets)
}

/// The versions in Cargo.lock.
const VERSIONS: &str = "prometheus 0.14, prometheus-client 0.26, metrics 0.25 with \
     metrics-exporter-prometheus 0.19,\n          measured 0.1, opentelemetry_sdk 0.33 with \
     opentelemetry-prometheus 0.33, fast-telemetry 0.10";

fn print(out: &mut impl Write, text: &str) -> Result<(), BenchError> {
    out.write_all(text.as_bytes()).and_then(|()| out.flush()).map_err(BenchError::Output)
}

/// Each row is created just before it is measured, so that it is not in the caches during others.
fn rows() -> [fn() -> Row; 6] {
    [counter, typed_labels, text_labels, histogram, summary, timer]
}

fn counter() -> Row {
    Row {
        title: "counter inc",
        threads: &[1, 2],
        contenders: vec![
            tripod::counter(),
            prometheus::counter(),
            prometheus_client::counter(),
            metrics_exporter::counter(),
            measured::counter(),
            fast_telemetry::counter(),
            opentelemetry::counter(),
            opentelemetry::bound_counter(),
            floors::atomic(),
            floors::own_cell(),
        ],
        unit: Unit::CPU_NANOS,
        of_best_max: 1.0,
    }
}

fn typed_labels() -> Row {
    Row {
        title: "counter inc, 2 typed labels looked up",
        threads: &[1, 2],
        contenders: vec![
            tripod::typed_labels(),
            prometheus::labels(),
            prometheus_client::typed_labels(),
            metrics_exporter::static_labels(),
            measured::typed_labels(),
            fast_telemetry::typed_labels(),
            opentelemetry::static_labels(),
            floors::label_values(),
        ],
        unit: Unit::CPU_NANOS,
        of_best_max: 1.0,
    }
}

fn text_labels() -> Row {
    Row {
        title: "counter inc, 2 string labels looked up",
        threads: &[1, 2],
        contenders: vec![
            tripod::text_labels(),
            prometheus::labels(),
            prometheus_client::text_labels(),
            metrics_exporter::text_labels(),
            measured::text_labels(),
            fast_telemetry::text_labels(),
            opentelemetry::text_labels(),
            floors::label_values(),
        ],
        unit: Unit::CPU_NANOS,
        of_best_max: 1.0,
    }
}

fn histogram() -> Row {
    Row {
        title: "histogram observe, 12 buckets",
        threads: &[1, 2],
        contenders: vec![
            tripod::histogram(),
            prometheus::histogram(),
            prometheus_client::histogram(),
            metrics_exporter::histogram(),
            measured::histogram(),
            fast_telemetry::histogram(),
            opentelemetry::histogram(),
            opentelemetry::bound_histogram(),
            floors::observations(),
        ],
        unit: Unit::CPU_NANOS,
        of_best_max: 0.7,
    }
}

/// Only one competitor, `metrics`, has summaries. The `Distribution` of fast-telemetry has no
/// quantiles.
fn summary() -> Row {
    Row {
        title: "summary observe",
        threads: &[1, 2],
        contenders: vec![tripod::summary(), metrics_exporter::summary(), floors::observations()],
        unit: Unit::CPU_NANOS,
        of_best_max: 1.0,
    }
}

fn timer() -> Row {
    Row {
        title: "timer start and stop",
        threads: &[1, 2],
        contenders: vec![
            tripod::timer(),
            prometheus::timer(),
            measured::timer(),
            fast_telemetry::timer(),
            prometheus_client::timer_by_hand(),
            metrics_exporter::timer_by_hand(),
            floors::two_clock_reads(),
        ],
        unit: Unit::CPU_NANOS,
        of_best_max: 1.0,
    }
}

fn pages() -> [MakePage; 7] {
    [
        tripod::page,
        prometheus::page,
        prometheus_client::page,
        metrics_exporter::page,
        measured::page,
        fast_telemetry::page,
        opentelemetry::page,
    ]
}
