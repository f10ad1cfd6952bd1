//! The time and memory of the same work in a task, with and without counting.

use std::hint::black_box;
use std::time::Instant;

use tripod_memory::MemoryManager;
use tripod_scheduler::{Task, TaskScheduler};

use crate::{Result, allocator, median, orders, peak_mib};

const ROUNDS: usize = 11;
const PAIRS: usize = 1_000_000;

pub fn compare() -> Result<()> {
    println!("allocator   pair, ns: bare counted   JSON: time memory   regex: time memory");
    for (inner, name) in allocator::NAMES.into_iter().enumerate() {
        print!("{name:18}");
        for work in ["pairs", "json", "regex"] {
            let round = |_| Ok([measure(inner, false, work)?, measure(inner, true, work)?]);
            let rounds = (0..ROUNDS).map(round).collect::<Result<Vec<_>>>()?;
            // Other programs only ever add time.
            let [bare, counted] =
                [0, 1].map(|side| rounds.iter().map(|it| it[side].0).fold(f64::MAX, f64::min));
            if work == "pairs" {
                print!("{:8.1}{:8.1}", bare / PAIRS as f64, counted / PAIRS as f64);
            } else {
                print!(
                    "{:13.3}{:7.3}",
                    counted / bare,
                    median(rounds.iter().map(|it| it[1].1 / it[0].1))
                );
            }
        }
        println!();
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
