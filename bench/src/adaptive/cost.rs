//! The cost of a decision with many kinds and a long queue.

use std::io::Write;
use std::time::Duration;

use tripod_replay::{Log, LoggedTask};
use tripod_scheduler::adaptive::TaskProfile;
use tripod_scheduler::{Discipline, Priority};

use super::WORKERS;
use crate::error::BenchError;
use crate::target::Target;

const KINDS: u64 = 10_000;
const QUEUED: u64 = 100_000;
const ROUNDS: usize = 5;

/// A burst, then one new task for each that ends, so that the length of the queue stays constant.
fn log() -> Log {
    let task = |number: u64| {
        let chance = number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        let kind = chance % KINDS;
        LoggedTask {
            arrived: Duration::from_millis(number.saturating_sub(QUEUED)),
            // From 1 to 30 ms, by kind, so that 16 workers finish one task per millisecond.
            ran: Duration::from_micros(1000 + kind * 30_000 / KINDS + chance % 100),
            priority: Priority::Normal,
            profile: TaskProfile::new(kind.to_string()),
        }
    };
    Log::new((0..2 * QUEUED).map(task).collect())
}

pub(super) fn run(out: &mut impl Write) -> Result<Vec<Target>, BenchError> {
    let log = log();
    let mut rows = Vec::new();
    for discipline in [Discipline::Priority, Discipline::Adaptive] {
        let rounds = (0..ROUNDS).map(|_| quantiles_us(log.time_decisions(WORKERS, discipline)));
        let mut rounds: Vec<_> = rounds.collect();
        // The median round, since other processes use the machine too.
        rounds.sort_by(|a, b| a.1.total_cmp(&b.1));
        rows.push(rounds[ROUNDS / 2]);
    }
    let [(fifo_p50, fifo_p99), (p50, p99)] = rows[..] else { return Ok(Vec::new()) };
    writeln!(
        out,
        "a decision with {KINDS} kinds and {QUEUED} tasks in line, in us\n  \
         order of arrival  p50 {fifo_p50:.2}  p99 {fifo_p99:.2}\n  \
         adaptive          p50 {p50:.2}  p99 {p99:.2}\n"
    )
    .map_err(BenchError::Output)?;
    Ok(vec![
        Target::at_most("a decision, p50 in us", p50, 1.0).guideline(),
        Target::at_most("a decision, p99 in us", p99, 5.0).guideline(),
    ])
}

fn quantiles_us(mut decisions: Vec<Duration>) -> (f64, f64) {
    decisions.sort_unstable();
    let at = |percent: usize| decisions[decisions.len() * percent / 100].as_secs_f64() * 1e6;
    (at(50), at(99))
}
