//! The time and memory of the same work in a task, with and without counting.

use std::hint::black_box;
use std::time::Instant;

use tripod_memory::MemoryManager;
use tripod_scheduler::{Task, TaskScheduler};

use crate::series::{Series, until_decided};
use crate::target::Estimate;
use crate::{Result, allocator, orders, peak_mib};

const ROUNDS: u32 = 9;
const PAIRS: usize = 1_000_000;

pub fn compare() -> Result<()> {
    for (inner, name) in allocator::NAMES.into_iter().enumerate() {
        for work in ["pairs", "json", "regex"] {
            // The bare allocator promises less, so it is no target.
            let (taken, _) =
                until_decided(2, ROUNDS, |side| measure(inner, side == 1, work), |_| Vec::new())?;
            let each_round = |figure: fn((f64, f64), (f64, f64)) -> f64| {
                let rounds = taken[0].iter().zip(&taken[1]);
                Estimate::from(Series::new(rounds.map(|(bare, counted)| figure(*bare, *counted))))
            };
            if work == "pairs" {
                let more = each_round(|bare, counted| (counted.0 - bare.0) / PAIRS as f64);
                println!("{name}, a pair: ns more {more}");
            } else {
                let time = each_round(|bare, counted| counted.0 / bare.0);
                let memory = each_round(|bare, counted| counted.1 / bare.1);
                println!("{name}, {work}: time {time}, memory {memory}");
            }
        }
    }
    Ok(())
}

/// Nanoseconds and MiB.
fn measure(inner: usize, is_counted: bool, work: &str) -> Result<(f64, f64)> {
    let output = allocator::command(inner, is_counted)?.args(["work", work]).output()?;
    let text = String::from_utf8(output.stdout)?;
    let (time, memory) = text.trim().split_once(' ').ok_or(String::from_utf8(output.stderr)?)?;
    Ok((time.parse()?, memory.parse()?))
}

/// Prints the time of the fastest of several runs, and the peak of the process.
pub fn work(work: &str) -> Result<()> {
    // Large enough that one huge page more or less does not show.
    let text = orders(16 << 20);
    let pattern = regex::Regex::new(r#""customer":"(\w+)","email":"([\w.]+)@"#)?;
    let once: Box<dyn Fn() + Send> = match work {
        "pairs" => Box::new(|| {
            (0..PAIRS).for_each(|n| drop(black_box(Vec::<u8>::with_capacity(16 + n % 8 * 24))))
        }),
        "json" => Box::new(move || {
            assert!(black_box(serde_json::from_str::<serde_json::Value>(&text)).is_ok())
        }),
        _ => Box::new(move || {
            let found = pattern.captures_iter(&text).map(|it| (it[1].to_owned(), it[2].to_owned()));
            assert!(black_box(Vec::from_iter(found)).len() > 10_000);
        }),
    };
    let fastest = async move {
        let time = |_| {
            let begun = Instant::now();
            once();
            begun.elapsed()
        };
        (0..5).map(time).min().unwrap_or_default()
    };
    let time =
        tokio::runtime::Builder::new_current_thread().enable_time().build()?.block_on(async {
            let memory = MemoryManager::builder().budget_bytes(1 << 30).build()?;
            let scheduler = TaskScheduler::builder().memory(&memory).build()?;
            Result::Ok(scheduler.submit(Task::new(fastest))?.await?)
        })?;
    println!("{} {}", time.as_nanos(), peak_mib(std::process::id())?);
    Ok(())
}
