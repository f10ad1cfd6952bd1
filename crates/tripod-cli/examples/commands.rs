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
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::mpsc;
use tripod::MetricsCollector;
use tripod_machine::ledger;
use tripod_os::process::supervisor::{self, Role};
use tripod_runner::Limits;
use tripod_runner::signals::Signals;
use tripod_server::commands::{
    CommandEnd, CommandSettings, CommandTask, CommandThread, Program, TaskAttempt,
};

const OUTPUT_BYTES_MAX: u64 = 1 << 20;
const GRACE: Duration = Duration::from_secs(1);

fn main() -> ExitCode {
    let Some(settings) = settings() else {
        eprintln!("usage: commands FOLDER MIB JOBS");
        return ExitCode::from(2);
    };
    match supervisor::split() {
        Ok(Role::Supervisor(code)) => code,
        Ok(Role::Runner(signals)) => {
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
        limits: Limits::in_equal_shares(jobs, budget_bytes),
        ledger: ledger::Settings::load().ok()?,
        folder,
        output_bytes_max: OUTPUT_BYTES_MAX,
        grace: GRACE,
        remembers: false,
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
            let stopped = commands.stop(Duration::from_millis(patience_ms)).await;
            // Let the stopped commands send their responses first.
            tokio::task::yield_now().await;
            respond(&json!({"stopped": ids(stopped)}));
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
        respond(&record(id, &end));
    } else if let Some(id) = request["cancel"].as_u64() {
        commands.cancel(TaskAttempt { id, number: 1 });
    } else if request.get("capacity").is_some() {
        respond(&json!({"capacity": commands.until_capacity().await}));
    } else {
        let running = commands.running().await.into_iter().map(|running| running.attempt);
        respond(&json!({"running": ids(running)}));
    }
}

fn ids(attempts: impl IntoIterator<Item = TaskAttempt>) -> Vec<u64> {
    attempts.into_iter().map(|attempt| attempt.id).collect()
}

fn task(id: u64, request: &Value) -> CommandTask {
    let text = |value: &Value| value.as_str().expect("it is text").to_owned();
    let texts = |value: &Value| value.as_array().into_iter().flatten().map(text).collect();
    let program = match request["script"].as_str() {
        Some(script) => Program::Script {
            shell: std::ffi::OsStr::new("sh").into(),
            text: script.into(),
            parameters: Vec::new(),
        },
        None => {
            let mut words: Vec<String> = texts(&request["words"]);
            let arguments = words.split_off(1).into_iter().map(Into::into).collect();
            Program::Words { name: words.remove(0).into(), found: None, arguments }
        }
    };
    let variables = request["variables"].as_object().into_iter().flatten();
    CommandTask {
        attempt: TaskAttempt { id, number: 1 },
        program,
        directory: request["directory"].as_str().map(Into::into),
        variables: variables.map(|(name, value)| (name.into(), text(value).into())).collect(),
        joins_output: request["joined"].as_bool().unwrap_or(false),
        priority: request["priority"]
            .as_str()
            .unwrap_or("normal")
            .parse()
            .expect("it is a priority"),
        timeout: request["timeout_ms"].as_u64().map(Duration::from_millis),
        memory_bytes: request["memory_mib"].as_u64().map(|mebibytes| mebibytes << 20),
        kind: request["kind"].as_str().unwrap_or("any").into(),
    }
}

fn record(id: u64, end: &CommandEnd) -> Value {
    json!({
        "id": id,
        "ending": end.ending.name(),
        "exit_code": end.exit_code,
        "signal": end.signal,
        "reason": end.reason,
        "memory_peak_bytes": end.memory_peak_bytes,
        "memory_reserved_bytes": end.memory_reserved_bytes,
        "memory_stops": end.memory_stops,
        "kept_bytes": end.output.kept_bytes,
        "dropped_bytes": end.output.dropped_bytes,
    })
}

fn respond(record: &Value) {
    let mut out = io::stdout().lock();
    // There is no way to report an error.
    let _ = writeln!(out, "{record}").and_then(|()| out.flush());
}
