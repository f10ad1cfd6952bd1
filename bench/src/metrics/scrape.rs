//! The cost of a scrape for a recording thread: increments with and without another thread that
//! repeatedly exports the same series.
//!
//! For comparison, there is also a thread that only formats numbers. Two processors may share a
//! clock, a cache and memory bandwidth, which no library can avoid.

use std::hint::black_box;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::Amount;
use super::page::{Made, Page};
use crate::burst::{DISTURBED_MAX, Took, repeat_until_undisturbed};
use crate::contender::Side;
use crate::cpu;
use crate::error::BenchError;
use crate::report::{self, note, thousands};
use crate::series::{Series, rounds_of, until_decided};
use crate::target::Target;

/// The maximum slowdown of a recording thread during scrapes.
const SCRAPED_PER_ALONE_MAX: f64 = 1.05;
/// Increments before the measurement.
const WARM_UP: u64 = 1_000;

/// The concurrent work of the other processor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Beside {
    Nothing,
    Numbers,
    Scrapes,
}

const ALL: [Beside; 3] = [Beside::Nothing, Beside::Numbers, Beside::Scrapes];

/// Measures each library with each kind of concurrent work, alternating; returns a table and the
/// target.
///
/// # Errors
/// Currently none.
pub(crate) fn measure(made: &[Made], amount: &Amount) -> Result<(String, Vec<Target>), BenchError> {
    let operations: Vec<u64> = made.iter().map(|made| operations(&made.page, amount)).collect();
    let measure = |turn: usize| {
        let index = turn / ALL.len();
        let beside = ALL[turn % ALL.len()];
        let page = &made[index].page;
        note(&format!("{}: recording beside {beside:?}", page.name));
        let make = || Ok::<_, BenchError>(record_beside(page, beside, operations[index]));
        repeat_until_undisturbed(DISTURBED_MAX, make).map(|(took, _)| took.ns)
    };
    let figures = |taken: &[Vec<f64>]| Vec::from_iter(taken.chunks(ALL.len()).map(Figures::of));
    let judge = |taken: &[Vec<f64>]| vec![target(made, &figures(taken))];
    let (taken, targets) =
        until_decided(made.len() * ALL.len(), amount.of_row.rounds, measure, judge)?;
    let text = format!(
        "recording beside a scrape of {} series in a loop: ns of CPU time per increment of one\n\
         of 64 counters in turn, median of {}; a ratio is the median of those of each round\n{}\n",
        thousands(amount.page_series as u64),
        rounds_of(&taken),
        table(made, &figures(&taken)),
    );
    Ok((text, targets))
}

fn operations(page: &Page, amount: &Amount) -> u64 {
    let trial = 100_000;
    let took = record(page, trial).0;
    // Long enough for more than one page, even of the fastest library.
    let wanted = amount.of_row.burst.as_secs_f64() * 2.0 / took.as_secs_f64() * trial as f64;
    (wanted as u64).max(trial)
}

fn record(page: &Page, operations: u64) -> (Duration, Duration) {
    let wall = Instant::now();
    let cpu = cpu::thread_time();
    page.record(operations);
    (cpu::thread_time() - cpu, wall.elapsed())
}

/// Records on one processor while the other one has its own work.
fn record_beside(page: &Page, beside: Beside, operations: u64) -> Took {
    let done = AtomicBool::new(false);
    let begun = AtomicUsize::new(0);
    let (cpu, wall) = thread::scope(|scope| {
        scope.spawn(|| {
            cpu::pin(1);
            let mut text = Vec::new();
            while !done.load(Ordering::SeqCst) {
                begun.fetch_add(1, Ordering::SeqCst);
                match beside {
                    Beside::Nothing => return,
                    Beside::Numbers => write_numbers(&mut text),
                    Beside::Scrapes => page.encode(&mut text),
                }
            }
        });
        let recording = scope.spawn(|| {
            cpu::pin(0);
            page.record(WARM_UP);
            while begun.load(Ordering::SeqCst) == 0 {
                thread::yield_now();
            }
            cpu::take_precedence();
            let took = record(page, operations);
            done.store(true, Ordering::SeqCst);
            took
        });
        recording.join().expect("recording does not panic")
    });
    Took {
        ns: cpu.as_secs_f64() * 1e9 / operations as f64,
        wall_per_cpu: wall.as_secs_f64() / cpu.as_secs_f64(),
    }
}

/// Formats about as many numbers as a page has, into a reused buffer.
fn write_numbers(text: &mut Vec<u8>) {
    use std::io::Write;
    text.clear();
    for number in 0..100_000_u64 {
        writeln!(text, "{:060}", black_box(number)).expect("a vector takes all that is written");
    }
    black_box(text);
}

/// The medians of one library, in the order of [`ALL`].
struct Figures {
    nanos: [f64; 3],
    /// Relative to the result without concurrent work in the same round, because the speed of a
    /// machine drifts.
    ratios: [Series; 3],
}

impl Figures {
    fn of(taken: &[Vec<f64>]) -> Self {
        let median = |beside: usize| Series::new(taken[beside].iter().copied()).median();
        let ratio = |beside: usize| {
            let rounds = taken[beside].iter().zip(&taken[0]);
            Series::new(rounds.map(|(own, alone)| own / alone))
        };
        Self { nanos: [0, 1, 2].map(median), ratios: [0, 1, 2].map(ratio) }
    }
}

fn table(made: &[Made], figures: &[Figures]) -> String {
    let header =
        ["", "alone", "beside numbers", "beside scrapes", "numbers/alone", "scrapes/alone"];
    let mut rows = vec![header.map(str::to_owned).to_vec()];
    for (made, Figures { nanos, ratios }) in made.iter().zip(figures) {
        let mut cells = vec![made.page.name.to_owned()];
        cells.extend(nanos.map(|ns| format!("{ns:.2}")));
        cells.extend(ratios[1..].iter().map(|ratio| format!("{:.2}", ratio.median())));
        rows.push(cells);
    }
    report::table(&rows)
}

fn target(made: &[Made], figures: &[Figures]) -> Target {
    let tripod = made.iter().position(|made| made.page.side == Side::Tripod);
    let ratio = figures[tripod.expect("Tripod is among them")].ratios[2].clone();
    Target::at_most("recording beside scrapes / alone", ratio, SCRAPED_PER_ALONE_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drift_of_the_machine_is_not_the_scrapes() {
        let figures = Figures::of(&[vec![1.0, 1.0, 2.0], vec![1.0, 2.0, 2.0], vec![1.1, 1.1, 2.2]]);
        assert_eq!(figures.nanos, [1.0, 2.0, 1.1]);
        assert!((figures.ratios[2].median() - 1.1).abs() < 1e-12, "{:?}", figures.ratios);
        assert!((figures.ratios[1].median() - 1.0).abs() < 1e-12, "{:?}", figures.ratios);
    }
}
