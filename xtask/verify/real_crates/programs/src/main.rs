//! Batch jobs and services on published crates, written as a user would write them, with and
//! without Tripod.
//!
//! `real-crates-programs PROGRAM MODE [INPUT...]` runs one of them. `compare.py` makes the inputs
//! and judges the outputs.

mod allocator;
mod batches;
#[cfg(feature = "heavy")]
mod services;
mod work;

use std::num::NonZeroUsize;
use std::{env, io, thread};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// Without Tripod, and with so many items of a batch at once.
    Plain(usize),
    Tripod,
}

fn main() -> Result<()> {
    let mut arguments = env::args().skip(1);
    let program = arguments.next().ok_or("name a program")?;
    let mode = match arguments.next().as_deref() {
        Some("one-at-a-time") => Mode::Plain(1),
        Some("plain") => Mode::Plain(thread::available_parallelism().map(NonZeroUsize::get)?),
        Some("tripod") => Mode::Tripod,
        _ => return Err("name a mode: one-at-a-time, plain or tripod".into()),
    };
    let inputs: Vec<String> = arguments.collect();
    tracing_subscriber::fmt().with_writer(io::stderr).init();
    match program.as_str() {
        "json" => on_tokio(batches::json(mode, inputs)),
        "zstd" => on_tokio(batches::zstd(mode, inputs)),
        "zstd-stream" => on_tokio(batches::zstd_stream(mode, inputs)),
        "csv" => on_tokio(batches::csv(mode, inputs)),
        "in-order" => on_tokio(batches::in_order(mode, inputs)),
        "children" => on_tokio(batches::children(mode, inputs)),
        #[cfg(feature = "heavy")]
        name => run_heavy(name, mode, inputs),
        #[cfg(not(feature = "heavy"))]
        name => Err(format!("there is no program `{name}` without the feature `heavy`").into()),
    }
}

#[cfg(feature = "heavy")]
fn run_heavy(program: &str, mode: Mode, inputs: Vec<String>) -> Result<()> {
    use batches::heavy;
    match program {
        "image" => heavy::image(mode, inputs),
        "image-threads" => heavy::image_threads(mode, &inputs),
        "sqlite" => on_tokio(heavy::sqlite(mode, inputs)),
        "http-client" => on_tokio(heavy::http_client(mode, inputs)),
        "uploads" => on_tokio(services::serve(mode, |_| Ok(services::uploads()))),
        "cache" => on_tokio(services::serve(mode, |_| Ok(services::cache()))),
        "websockets" => on_tokio(services::serve(mode, |_| Ok(services::websockets()))),
        "http2" => on_tokio(services::serve(mode, |_| Ok(services::tables()))),
        "compression" => on_tokio(services::serve(mode, |_| Ok(services::compression()))),
        "search" => on_tokio(services::serve(mode, |_| services::search::routes())),
        "mails" => on_tokio(services::serve(mode, services::mails::routes)),
        _ => Err(format!("there is no program `{program}`").into()),
    }
}

/// What `#[tokio::main]` does.
fn on_tokio(main: impl Future<Output = Result<()>>) -> Result<()> {
    tokio::runtime::Runtime::new()?.block_on(main)
}
