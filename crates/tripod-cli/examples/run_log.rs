//! Writes the log of an invented run, to test `tripod report` and to look at its page:
//!
//! ```sh
//! cargo run -p tripod-cli --example run_log -- DIRECTORY COMMANDS
//! tripod report DIRECTORY
//! ```

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::error::Error;
use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::path::Path;

use serde_json::{Value, json};

const JOBS: usize = 16;
const MIB: u64 = 1 << 20;
const BUDGET_BYTES: u64 = 16 << 30;
const RESERVED_BYTES: u64 = BUDGET_BYTES / 16 / JOBS as u64 * 15;

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let (Some(directory), Some(commands)) = (arguments.next(), arguments.next()) else {
        return Err("usage: run_log DIRECTORY COMMANDS".into());
    };
    let directory = Path::new(&directory);
    fs::create_dir_all(directory.join("output"))?;
    let log = BufWriter::new(File::create(directory.join("events.jsonl"))?);
    Simulation::new(log, commands.parse()?).run(directory)
}

/// A running attempt. The one that ends first is the greatest, for the heap.
type Running = Reverse<(u64, u64, u64, u64)>;

struct Simulation<W> {
    log: W,
    commands: u64,
    failed: u64,
    now_ms: u64,
    sampled_ms: u64,
    started: u64,
    running: BinaryHeap<Running>,
    random: fastrand::Rng,
}

impl<W: Write> Simulation<W> {
    fn new(log: W, commands: u64) -> Self {
        Self {
            log,
            commands,
            failed: 0,
            now_ms: 0,
            sampled_ms: 0,
            started: 0,
            running: BinaryHeap::new(),
            random: fastrand::Rng::with_seed(4711),
        }
    }

    fn run(mut self, directory: &Path) -> Result<(), Box<dyn Error>> {
        self.event(json!({
            "type": "run", "v": 1, "started_unix_ms": 1_797_500_000_000_u64, "jobs": JOBS,
            "command": ["xz -9 -c {} | wc -c"], "memory_budget_bytes": BUDGET_BYTES,
            "directory": "/srv/logs", "resumed": false, "reruns_failed": false,
        }))?;
        for number in 1..=self.commands {
            self.event(json!({
                "type": "queued", "number": number, "argument": argument(number),
                "command": format!("xz -9 -c {} | wc -c", argument(number)),
            }))?;
        }
        for number in 1..=self.commands {
            while self.running.len() == JOBS {
                self.end_first(directory)?;
            }
            self.start(number, 1)?;
        }
        while !self.running.is_empty() {
            self.end_first(directory)?;
        }
        self.event(json!({
            "type": "summary", "memory_peak_bytes": BUDGET_BYTES / 4 * 3, "memory_waits": 12, "exit_code": 1,
            "commands": self.commands, "succeeded": self.commands - self.failed, "failed": self.failed,
        }))
    }

    fn start(&mut self, number: u64, attempt: u64) -> Result<(), Box<dyn Error>> {
        self.started = self.started.max(number);
        // Large files are rare, and files of the night are larger.
        let night = 1 + 3 * u64::from(number * 5 / self.commands == 3);
        let wall_ms = (150 << self.random.u64(..6)) * night + self.random.u64(..900);
        let predicted_ms = wall_ms * (40 + self.random.u64(..60) + self.random.u64(..60)) / 100;
        self.event(json!({
            "type": "started", "number": number, "attempt": attempt, "why": null,
            "memory_reserved_bytes": RESERVED_BYTES, "predicted_ms": predicted_ms,
            "predicted_memory_bytes": null,
        }))?;
        self.running.push(Reverse((self.now_ms + wall_ms, number, attempt, wall_ms)));
        Ok(())
    }

    /// Ends the next attempt, and starts a retry if necessary.
    fn end_first(&mut self, directory: &Path) -> Result<(), Box<dyn Error>> {
        let Some(Reverse((end_ms, number, attempt, wall_ms))) = self.running.pop() else {
            return Ok(());
        };
        // Some commands are paused shortly before their end.
        let paused_ms = (number % 7 == 0).then_some((end_ms - self.now_ms) / 2);
        if let Some(paused_ms) = paused_ms {
            let resumed_ms = self.now_ms + paused_ms;
            self.event(
                json!({ "type": "memory_pause", "number": number, "paused_for": "budget" }),
            )?;
            self.sample_until(resumed_ms)?;
            self.event(json!({ "type": "memory_pause", "number": number, "paused_for": null }))?;
        }
        self.sample_until(end_ms)?;
        let (outcome, reason, is_final) = match self.random.u64(..400) {
            0..3 => ("failed", Some("exit code 1"), true),
            3 => ("timed_out", Some("timed out after 5m 00s"), true),
            4..9 if attempt == 1 => ("failed", Some("exit code 1"), false),
            9..14 if attempt == 1 => ("out_of_memory", Some("outgrew its memory"), false),
            _ => ("succeeded", None, true),
        };
        if let (Some(_), true) = (reason, is_final) {
            self.failed += 1;
            let text = format!("xz: {}: File format not recognized\n", argument(number));
            fs::write(directory.join(format!("output/{number}.stderr")), text)?;
        }
        self.event(json!({
            "type": "ended", "number": number, "attempt": attempt, "outcome": outcome,
            "reason": reason, "is_final": is_final, "wall_ms": wall_ms, "user_ms": wall_ms * 9 / 10,
            "system_ms": wall_ms / 50, "memory_peak_bytes": wall_ms * MIB / 30,
            "memory_reserved_bytes": RESERVED_BYTES, "paused_ms": paused_ms,
            "paused_for": paused_ms.map(|_| "budget"),
        }))?;
        if is_final { Ok(()) } else { self.start(number, attempt + 1) }
    }

    fn sample_until(&mut self, end_ms: u64) -> Result<(), Box<dyn Error>> {
        while self.sampled_ms <= end_ms {
            self.now_ms = self.sampled_ms;
            let used_ms: u64 = self.running.iter().map(|Reverse((.., wall_ms))| *wall_ms).sum();
            let running = self.running.len() as u64 + 1;
            self.event(json!({
                "type": "sample", "running": running, "waiting": self.commands - self.started,
                "memory_used_bytes": (used_ms * MIB / 40).min(BUDGET_BYTES),
                "memory_reserved_bytes": running * RESERVED_BYTES,
                "memory_budget_bytes": BUDGET_BYTES,
            }))?;
            self.sampled_ms += 1000;
        }
        self.now_ms = end_ms;
        Ok(())
    }

    fn event(&mut self, mut event: Value) -> Result<(), Box<dyn Error>> {
        event["at_ms"] = self.now_ms.into();
        Ok(writeln!(self.log, "{event}")?)
    }
}

fn argument(number: u64) -> String {
    let services = ["api", "billing", "search", "mail", "gateway"];
    format!(
        "logs/{}/2026-{:02}-{:02}.{number}.log",
        services[number as usize % 5],
        number % 12 + 1,
        number % 28 + 1
    )
}
