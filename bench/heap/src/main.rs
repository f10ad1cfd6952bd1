//! `tripod-bench-heap service` measures a web service with more load than memory. `soak` loads one
//! with many kinds of routes for ten minutes. `batch` converts JSON files of mixed sizes.
//! Each competitor runs in a process of its own, and they take turns.

mod allocator;
mod batch;
mod convert;
mod crowd;
mod group;
#[allow(dead_code, reason = "it belongs to tripod-bench")]
#[path = "../../src/series.rs"]
mod series;
mod server;
mod service;
mod shop;
mod soak;
#[allow(dead_code, reason = "it belongs to tripod-bench")]
#[path = "../../src/target.rs"]
mod target;

use std::error::Error;
use std::num::NonZeroU32;
use std::time::Duration;

/// Doubled while a target is undecided.
const ROUNDS: u32 = 6;
const USAGE: &str = "\
usage: tripod-bench-heap service [ALLOCATOR] [ROUNDS] | soak ALLOCATOR [SECONDS] | \
batch ALLOCATOR [ROUNDS]; ALLOCATOR is malloc, mimalloc or jemalloc";

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

fn main() -> Result<()> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let inner =
        |name| allocator::NAMES.iter().position(|known| *known == name).ok_or("no such allocator");
    match Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["service"] => service::compare(0, ROUNDS),
        ["service", name] => service::compare(inner(name)?, ROUNDS),
        ["service", name, rounds] => {
            service::compare(inner(name)?, rounds.parse::<NonZeroU32>()?.get())
        }
        ["soak", name] => soak::run(inner(name)?, Duration::from_secs(600)),
        ["soak", name, seconds] => soak::run(inner(name)?, Duration::from_secs(seconds.parse()?)),
        ["batch", name] => batch::compare(inner(name)?, ROUNDS),
        ["batch", name, rounds] => {
            batch::compare(inner(name)?, rounds.parse::<NonZeroU32>()?.get())
        }
        ["convert", directory, limit, number] => {
            convert::run(directory.as_ref(), limit, number.parse()?)
        }
        ["serve", limit, number] => server::serve(limit, number.parse()?),
        _ => Err(USAGE.into()),
    }
}

/// A JSON array of orders, of at least this length.
fn orders(bytes: usize) -> String {
    let mut text = String::from("[");
    for id in 0.. {
        let name = "abcdefghijklmnopqrstuvwxyz".split_at(3 + id % 23).0;
        let price = id * 37 % 9973;
        text += &format!(
            r#"{{"id":{id},"customer":"{name}","email":"{name}{id}@example.org","price":{price}.5,"tags":["new","{}"],"paid":true}}"#,
            &name[..3]
        );
        if text.len() >= bytes {
            break;
        }
        text.push(',');
    }
    text + "]"
}

/// The most memory that a process has had resident.
fn peak_mib(pid: u32) -> Result<f64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))
        .ok_or("the process has ended")?;
    Ok(line.trim_end_matches("kB").trim().parse::<f64>()? / 1024.0)
}
