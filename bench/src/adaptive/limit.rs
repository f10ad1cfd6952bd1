//! The adaptive limit compared with fixed ones, for services with a given capacity.

use std::io::Write;
use std::time::Duration;

use tripod_replay::{Served, Service};
use tripod_scheduler::adaptive::ConcurrencyLimit;

use crate::error::BenchError;
use crate::report::table;
use crate::target::Target;

const PLACES: u32 = 40;
const TASKS: u32 = 40_000;
const SECOND: Duration = Duration::from_secs(1);

fn services() -> [(&'static str, Service); 5] {
    let steady = Service::new(PLACES, Duration::from_millis(50)).spread(0.3);
    [
        ("steady", steady.clone()),
        ("slows down under load", steady.clone().contention(0.3)),
        ("refuses what is too much", steady.clone().refusing()),
        ("three times slower for 10 s", steady.clone().slower(10 * SECOND..20 * SECOND, 3.0)),
        ("durations vary widely", steady.spread(1.0)),
    ]
}

pub(super) fn run(out: &mut impl Write) -> Result<Vec<Target>, BenchError> {
    let mut targets = Vec::new();
    for (name, service) in services() {
        let fixed = |tasks| service.serve(ConcurrencyLimit::between(tasks, tasks), TASKS);
        // The capacity of the service is the best limit: a lower one leaves it partly idle, a
        // higher one makes requests wait.
        let best = fixed(PLACES);
        let found = service.serve(ConcurrencyLimit::between(1, 400), TASKS);
        targets.extend(service_targets(name, &found, &best));
        let rows = [
            ("adaptive, from 20", found),
            ("fixed at 40, the best", best),
            ("fixed at 10", fixed(PLACES / 4)),
            ("fixed at 160", fixed(4 * PLACES)),
        ];
        print(out, name, &rows)?;
    }
    Ok(targets)
}

fn service_targets(name: &str, found: &Served, best: &Served) -> [Target; 2] {
    let throughput = found.throughput_per_s / best.throughput_per_s;
    let p99 = found.latency_p99.as_secs_f64() / best.latency_p99.as_secs_f64();
    // If the mean of many durations still varies widely, the limit tends to be too low.
    let least = if name == "durations vary widely" { 0.75 } else { 0.9 };
    [
        Target::at_least(format!("limit, {name}: throughput by the best"), throughput, least),
        Target::at_most(format!("limit, {name}: p99 by that of the best"), p99, 1.5),
    ]
}

fn print(out: &mut impl Write, name: &str, rows: &[(&str, Served)]) -> Result<(), BenchError> {
    let header = ["", "tasks/s", "p99 ms", "refused"].map(str::to_owned).to_vec();
    let row = |(limit, served): &(&str, Served)| {
        vec![
            (*limit).to_owned(),
            format!("{:.0}", served.throughput_per_s),
            format!("{:.0}", served.latency_p99.as_secs_f64() * 1e3),
            format!("{:.1} %", served.refused * 100.0),
        ]
    };
    let rows: Vec<_> = std::iter::once(header).chain(rows.iter().map(row)).collect();
    writeln!(out, "a service with {PLACES} places, {name}\n{}", table(&rows))
        .map_err(BenchError::Output)
}
