//! Subject `dashboard`: what the page costs its server and its browser, and how quick it is.
//!
//! Except in [`pages`], every page is open in a real Chromium, in a profile of its own.
//! The browser shares the processors with the server.

use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;

use crate::error::BenchError;
use crate::target::Target;
use crate::{machine, map};
use browser::Browser;

#[allow(dead_code, clippy::unwrap_used, reason = "it is the driver of the tests")]
#[path = "../../crates/tripod-cli/tests/it/browser.rs"]
mod browser;
mod pages;
mod server;
mod service;

const HAS_NUMBERS: &str = "document.querySelector('.figures dd') !== null";

/// Takes the binary, the number of rounds, and how long to count processor time.
type Part = fn(&Path, u32, Duration) -> Result<Vec<Target>, BenchError>;

/// Measure the dashboard in a browser
#[derive(Debug, Args)]
pub(crate) struct DashboardArgs {
    /// Measure for a shorter time; the results are not reliable
    #[arg(long)]
    quick: bool,

    /// Measure only the parts with TEXT in their name: first visit, idle, ten pages, many tasks,
    /// service
    #[arg(long, value_name = "TEXT")]
    only: Option<String>,

    /// The binary to measure [default: the release build, which is built first]
    #[arg(long, value_name = "PATH")]
    tripod: Option<PathBuf>,
}

/// Measures a task server and a service with many series, and returns the targets.
///
/// # Errors
/// If there is no browser, or a server fails.
pub(crate) fn run(args: &DashboardArgs, out: &mut impl Write) -> Result<Vec<Target>, BenchError> {
    let (rounds, span) =
        if args.quick { (3, Duration::from_secs(5)) } else { (9, Duration::from_secs(20)) };
    let mut parts: Vec<(&str, Part)> = vec![
        ("first visit", |tripod, rounds, _| server::first_visit(tripod, rounds)),
        ("idle", |tripod, _, span| server::idle(tripod, span)),
        ("ten pages", |tripod, rounds, _| pages::throughput(tripod, rounds)),
        ("many tasks", |tripod, rounds, _| server::many_tasks(tripod, rounds)),
        ("service", |_, _, span| service::cost(span)),
        ("service", |_, _, _| service::memory()),
    ];
    parts.retain(|(name, _)| args.only.as_deref().is_none_or(|only| name.contains(only)));
    if parts.is_empty() {
        return Err(BenchError::NoRow);
    }
    let tripod = map::find_tripod(args.tripod.as_deref())?;
    writeln!(out, "{}\nmedians of {rounds}; processor time over {span:?}\n", machine::describe())
        .map_err(BenchError::Output)?;
    let mut targets = Vec::new();
    for (_, measure) in parts {
        targets.extend(measure(&tripod, rounds, span)?);
    }
    Ok(targets)
}

fn browser() -> Result<Browser, BenchError> {
    Browser::start().ok_or(BenchError::Missing { tool: "chromium".to_owned(), package: "chromium" })
}

/// Opens the overview, and waits for its numbers.
fn visit(browser: &mut Browser, address: SocketAddr) {
    // Nobody reads the events of the network meanwhile, and they are not free.
    browser.send("Network.disable", serde_json::json!({}));
    browser.open(&format!("http://{address}"), "/");
    browser.until(HAS_NUMBERS);
}

fn open_pages(browser: &mut Browser, address: SocketAddr, count: usize) {
    for _ in 0..count {
        browser.new_profile();
        visit(browser, address);
    }
}

fn number(browser: &mut Browser, expression: &str) -> f64 {
    browser.until(expression).as_f64().expect("the expression is a number")
}

/// How much of a core a clock counts during `span`, in percent, after things have settled.
fn percent(span: Duration, mut clock: impl FnMut() -> Duration) -> f64 {
    thread::sleep(span / 5);
    let before = clock();
    let begin = Instant::now();
    thread::sleep(span);
    100.0 * clock().saturating_sub(before).div_duration_f64(begin.elapsed())
}

/// Follows the live stream, and returns the length of frame number `last`, from 0.
fn frame_bytes(address: SocketAddr, last: usize) -> Result<f64, BenchError> {
    let read = || {
        let mut stream = pages::get(address, "/metrics/live")?;
        let mut bytes = [0; 4];
        while &bytes != b"\r\n\r\n" {
            bytes.rotate_left(1);
            stream.read_exact(&mut bytes[3..])?;
        }
        for _ in 0..=last {
            stream.read_exact(&mut bytes)?;
            io::copy(&mut (&stream).take(u32::from_le_bytes(bytes).into()), &mut io::sink())?;
        }
        Ok(u32::from_le_bytes(bytes).into())
    };
    read().map_err(BenchError::prepare("follow the live stream"))
}
