//! A process that uses a queue is killed at random moments. An observer who has read the responses
//! to its callers checks the queue.

#![allow(
    clippy::unwrap_used,
    reason = "what a test does not expect ends it, in its own functions too"
)]

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use tripod_queue::{DurableQueue, LeaseRequest};

use crate::book::{Book, Event};
use crate::load::{self, Tell};

/// The environment variable with the directory for the process that is killed.
const DIRECTORY: &str = "TRIPOD_QUEUE_CRASH";
const SEED: &str = "TRIPOD_QUEUE_CRASH_SEED";

/// How often the same directory is used.
const ROUNDS_MAX: u64 = 10;

const WORKERS: u64 = 6;

fn open(directory: &Path) -> DurableQueue {
    let builder = DurableQueue::builder(directory).segment_bytes(64 << 10);
    builder.snapshot_after_bytes(32 << 10).open().expect("the queue opens")
}

/// Ten rounds, or `TRIPOD_QUEUE_CRASHES`.
#[test]
fn what_a_killed_process_has_acknowledged_is_kept() {
    if let Some(directory) = std::env::var_os(DIRECTORY) {
        return work_until_killed(directory.as_ref());
    }
    let rounds = std::env::var("TRIPOD_QUEUE_CRASHES");
    let mut rounds = rounds.map_or(ROUNDS_MAX, |rounds| rounds.parse().unwrap());
    let mut dice = Rng::new();
    let mut tasks = 0;
    let mut directories = 0;
    while rounds > 0 {
        let seed = dice.get_seed();
        eprintln!("seed {seed}");
        tasks += survive(&mut dice, rounds.min(ROUNDS_MAX))
            .unwrap_or_else(|fault| panic!("seed {seed}: {fault}"));
        rounds = rounds.saturating_sub(ROUNDS_MAX);
        directories += 1;
    }
    eprintln!("{tasks} acknowledged tasks in {directories} directories");
}

/// Kills processes that use a new directory; returns how many tasks they have acknowledged.
fn survive(dice: &mut Rng, rounds: u64) -> Result<usize, String> {
    let directory = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let mut book = Book::default();
    for _ in 0..rounds {
        kill_one(directory.path(), dice, &mut book)?;
        book.turn_page();
        let queue = open(directory.path());
        load::check(&queue, &book)?;
        if dice.u64(..3) == 0 {
            runtime.block_on(queue.close());
        }
    }
    let queue = open(directory.path());
    runtime.block_on(finish(&queue, &mut book))?;
    drop(queue);
    load::check(&open(directory.path()), &book)?;
    Ok(book.len())
}

/// Starts a process that uses the queue, kills it after some events, and records them.
fn kill_one(directory: &Path, dice: &mut Rng, book: &mut Book) -> Result<(), String> {
    let (_, module) = module_path!().split_once("::").unwrap();
    let test = format!("{module}::what_a_killed_process_has_acknowledged_is_kept");
    let mut process = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", &test, "--nocapture"])
        .env(DIRECTORY, directory)
        .env(SEED, dice.u64(..).to_string())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut left = dice.u64(..1_500);
    let mut output = BufReader::new(process.stdout.take().unwrap());
    let mut line = String::new();
    let mut heard = Ok(());
    while output.read_line(&mut line).unwrap() > 0 {
        // The last line may be truncated.
        if let Some(event) = line.strip_circumfix('@', '\n') {
            heard = heard.and_then(|()| book.record_event(event.parse()?));
            left = left.saturating_sub(1);
        }
        if left == 0 || heard.is_err() {
            process.kill().unwrap();
        }
        line.clear();
    }
    let status = process.wait().unwrap();
    // The process runs until it is killed, for which Windows has the exit code 1.
    if status.code() != cfg!(windows).then_some(1) {
        Err(format!("the process failed: {status}"))
    } else {
        heard
    }
}

fn work_until_killed(directory: &Path) {
    let mut dice = Rng::with_seed(std::env::var(SEED).unwrap().parse().unwrap());
    let tell: Tell = Arc::new(|event: Event| {
        // In one write, on its own line, since the test harness may have begun one.
        let line = format!("\n@{event}\n");
        std::io::stdout().lock().write_all(line.as_bytes()).unwrap();
    });
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    runtime.worker_threads(2).enable_all().build().unwrap().block_on(async {
        let queue = open(directory);
        queue.configure("default", load::settings()).await.unwrap();
        let mut fork = || dice.fork();
        let mut calls = tokio::task::JoinSet::new();
        for number in 0..WORKERS {
            calls.spawn(load::work(queue.clone(), tell.clone(), fork(), format!("w{number}")));
        }
        for _ in 0..3 {
            calls.spawn(load::produce(queue.clone(), tell.clone(), fork(), u64::MAX));
        }
        calls.join_next().await.unwrap().unwrap();
        panic!("a caller has ended");
    });
}

/// Completes all remaining tasks.
async fn finish(queue: &DurableQueue, book: &mut Book) -> Result<(), String> {
    for number in 0..WORKERS {
        queue.abandon(&*format!("w{number}")).await.unwrap();
    }
    let request = LeaseRequest::new(["default"], "last", Duration::from_secs(3_600)).tasks_max(100);
    while load::unfinished(queue) > 0 {
        for lease in queue.lease(&request).await.unwrap() {
            let task = lease.claim.task.get();
            let token = lease.claim.token;
            book.record_event(Event::Leased { task, token })?;
            book.record_event(Event::Completing { task, token })?;
            queue.complete(lease.claim, "").await.unwrap();
            book.record_event(Event::Completed { task, token })?;
        }
    }
    Ok(())
}
