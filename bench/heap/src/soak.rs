//! Puts the [shop](crate::shop) under the load of its [crowd](crate::crowd), with a fifth of the
//! memory that the load wants.

use std::time::Duration;

use crate::group::Group;
use crate::{Result, crowd};

/// Long enough for the cache to fill.
const UNLIMITED_RUN: Duration = Duration::from_secs(15);
const HEALTH: &str = "/health";
const HEALTH_MS_MAX: f64 = 50.0;
const HEAP_IN_BUDGETS_MAX: f64 = 1.25;

/// Fails unless the service survives, answers each request with 200 or 503, and keeps both limits.
pub fn run(inner: usize, time: Duration) -> Result<()> {
    let group = Group::new(inner)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let unlimited = group.start("shop", 0)?;
    let mut unlimited_tally = runtime.block_on(crowd::run(unlimited.address, UNLIMITED_RUN))?;
    for ((_, manner), seen) in unlimited_tally.iter_mut().filter(|((path, _), _)| *path == HEALTH) {
        println!("tokio alone, without a limit: {HEALTH}, {manner:?}: p99 {:.0} ms", seen.p99_ms());
    }
    let wanted_mib = unlimited.peak_mib().ok_or("the load does not fit into the machine")?;
    drop(unlimited);
    let budget_mib = group.limit_for(wanted_mib)?;
    let server = group.start("tripod-shop", budget_mib)?;
    let tally = runtime.block_on(crowd::run(server.address, time))?;
    let resident_mib = server.peak_mib().ok_or("the kernel has killed the service")?;
    let heap_mib = (runtime.block_on(crowd::peak_heap_bytes(server.address))? >> 20) as f64;

    let mut holds = heap_mib <= HEAP_IN_BUDGETS_MAX * f64::from(budget_mib);
    println!(
        "budget {budget_mib} MiB, highest heap {heap_mib} MiB, resident {resident_mib:.0} MiB"
    );
    println!("| clients | 200 | 503 | other | p99, ms |\n|---|---|---|---|---|");
    for ((path, manner), mut seen) in tally {
        let good = seen.good_ms.len();
        let wrong = seen.wrong.len();
        let p99_ms = seen.p99_ms();
        println!("| {path}, {manner:?} | {good} | {} | {wrong} | {p99_ms:.0} |", seen.refused);
        seen.wrong.first().inspect(|error| eprintln!("{path}: {error}"));
        holds &= wrong == 0 && (path != HEALTH || (seen.refused == 0 && p99_ms <= HEALTH_MS_MAX));
    }
    if holds { Ok(()) } else { Err("a limit is missed".into()) }
}
