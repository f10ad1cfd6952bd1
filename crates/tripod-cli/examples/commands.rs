//! Runs command tasks like `tripod serve`, but without HTTP, for tests and experiments with the
//! runner.
//!
//! ```sh
//! cargo run -p tripod-cli --example commands -- FOLDER MIB JOBS
//! ```
//! stores output in FOLDER, and runs up to JOBS commands at once within a budget of MIB. Each line
//! of standard input is a request, and each line of standard output a response, as JSON:
//!
//! | request | response |
//! |---|---|
//! | `{"run": 1, "script": "echo a"}`, `{"run": 2, "words": ["ls", "a b"]}`; `task` below has more fields | `{"id": 1, "ending": "succeeded", ...}`, when the command has ended |
//! | `{"cancel": 1}` | none; the command ends as `cancelled` |
//! | `{"capacity": null}` | `{"capacity": 6}`, once it is above 0 |
//! | `{"running": null}` | `{"running": [1]}` |
//! | `{"stop_ms": 500}` | `{"stopped": [2]}`; then the process ends |

use std::io::{self, BufRead, Write};
use std::num::NonZeroUsize;
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::mpsc;
use tripod::MetricsCollector;
use tripod_api::{Command, Word};
use tripod_machine::ledger;
use tripod_os::process::supervisor::{self, ForkRole};
use tripod_runner::RunnerLimits;
use tripod_runner::signals::Signals;
use tripod_server::commands::{
    CommandEnd, CommandEnding, CommandSettings, CommandTask, CommandThread, TaskAttempt,
};

const OUTPUT_BYTES_MAX: u64 = 1 << 20;
const GRACE: Duration = Duration::from_secs(1);

/// The commands that have ended as [`CommandEnding::Interrupted`].
static INTERRUPTED: Mutex<Vec<u64>> = Mutex::new(Vec::new());

fn main() -> ExitCode {
    let Some(settings) = settings() else {
        eprintln!("usage: commands FOLDER MIB JOBS");
        return ExitCode::from(2);
    };
    match supervisor::split() {
        Ok(ForkRole::Supervisor(code)) => code,
        Ok(ForkRole::Runner(signals)) => {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let runtime = runtime.expect("the system has a thread");
            let served = runtime.block_on(serve(settings, signals));
            runtime.shutdown_background();
            served.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn settings() -> Option<CommandSettings> {
    let mut arguments = std::env::args().skip(1);
    let folder = arguments.next()?.into();
    let budget_bytes = arguments.next()?.parse::<u64>().ok()? << 20;
    let jobs: NonZeroUsize = arguments.next()?.parse().ok()?;
    Some(CommandSettings {
        limits: RunnerLimits::strict(jobs, budget_bytes),
        ledger: ledger::Settings::load().ok()?,
        folder,
        output_bytes_max: OUTPUT_BYTES_MAX,
        grace: GRACE,
        learns: false,
        metrics: MetricsCollector::new(),
    })
}

async fn serve(settings: CommandSettings, signals: std::os::fd::OwnedFd) -> io::Result<()> {
    let commands = CommandThread::start(settings)?;
    let mut signals = Signals::listen(signals)?;
    let (sender, mut requests) = mpsc::unbounded_channel();
    std::thread::spawn(move || {
        for line in io::stdin().lock().lines() {
            let request = serde_json::from_str::<Value>(&line.expect("it is text"));
            let _ = sender.send(request.expect("it is JSON"));
        }
    });
    loop {
        let request = tokio::select! {
            _ = signals.next() => json!({"stop_ms": 0}),
            request = requests.recv() => request.unwrap_or(json!({"stop_ms": 600_000})),
        };
        if let Some(patience_ms) = request["stop_ms"].as_u64() {
            commands.stop(Duration::from_millis(patience_ms)).await;
            // Let the stopped commands send their responses first.
            tokio::task::yield_now().await;
            respond(&json!({"stopped": *INTERRUPTED.lock().expect("no holder panics")}));
            return Ok(());
        }
        tokio::spawn(handle(commands.clone(), request));
        // Start the requests in order.
        tokio::task::yield_now().await;
    }
}

async fn handle(commands: CommandThread, request: Value) {
    if let Some(id) = request["run"].as_u64() {
        let end = commands.run(task(id, &request)).await;
        if end.ending == CommandEnding::Interrupted {
            INTERRUPTED.lock().expect("no holder panics").push(id);
        }
        respond(&record(id, &end));
    } else if let Some(id) = request["cancel"].as_u64() {
        commands.cancel(TaskAttempt { id, number: 1 });
    } else if request.get("capacity").is_some() {
        respond(&json!({"capacity": commands.until_capacity().await}));
    } else {
        respond(&json!({"running": Vec::from_iter(commands.used_bytes().await.into_keys())}));
    }
}

fn task(id: u64, request: &Value) -> CommandTask {
    let word = |value: &Value| Word::from(value.as_str().expect("it is text"));
    let variables = request["variables"].as_object().into_iter().flatten();
    let command = Command {
        argv: request["words"].as_array().into_iter().flatten().map(word).collect(),
        script: request.get("script").map(word),
        directory: request.get("directory").map(word),
        environment: variables.map(|(name, value)| (name.clone(), word(value))).collect(),
        memory_bytes: request["memory_mib"].as_u64().map(|mebibytes| mebibytes << 20),
        splits_output: request["joined"] != true,
        rerun: true,
    };
    let kind = request["kind"].as_str().unwrap_or("any").into();
    let priority = request["priority"].as_str().unwrap_or("normal").parse();
    let priority = priority.expect("it is a priority");
    let timeout = request["timeout_ms"].as_u64().map(Duration::from_millis);
    CommandTask::new(TaskAttempt { id, number: 1 }, command, kind, priority, timeout)
        .expect("it has words or a script")
}

fn record(id: u64, end: &CommandEnd) -> Value {
    let run = end.last_run.as_ref();
    json!({
        "id": id,
        "ending": end.ending.as_ref(),
        "exit_code": run.and_then(|run| run.outcome.exit_code()),
        "signal": run.and_then(|run| run.outcome.signal()),
        "reason": end.reason,
        "memory_peak_bytes": run.and_then(|run| run.memory_peak_bytes),
        "memory_reserved_bytes": run.map(|run| run.memory_reserved_bytes),
        "memory_stops": end.memory_stops,
        "kept_bytes": run.map(|run| run.output.kept_bytes),
        "dropped_bytes": run.map(|run| run.output.dropped_bytes),
    })
}

fn respond(record: &Value) {
    let mut out = io::stdout().lock();
    // There is no way to report an error.
    let _ = writeln!(out, "{record}").and_then(|()| out.flush());
}
