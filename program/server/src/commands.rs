//! Runs the command tasks of a server, with the memory control of `tripod map`.
//!
//! [`CommandThread`] lives as long as the server and accepts commands at any time. A command starts
//! when the budget and the system have room for it. If it is killed for memory and is safe to
//! repeat, it is rerun with more, without using up an attempt. Its output goes to files that can be
//! read while it runs ([`output_log`]).
//!
//! The work is done by a separate thread ([`driver`]), so neither requests nor a slow disk delay
//! memory monitoring. That thread owns all child processes: it must be in the runner process of
//! [`supervisor::split`](tripod_os::process::supervisor::split), and no other code may start
//! children.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, mpsc as thread_mpsc};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};
use tripod::queue::TaskInfo;
use tripod::{MetricsCollector, Priority};
use tripod_api::{Command, Workload};
use tripod_machine::ledger;
use tripod_machine::resources::Uses;
use tripod_os::private;
use tripod_runner::RunnerLimits;
use tripod_runner::command::{FinishedCommand, Program, Spec};

use command_queue::{StoredCommand, decode, stored_command};
use driver::{Driver, DriverRequest};
use output_log::OutputLog;

pub(crate) mod command_queue;
mod driver;
pub(crate) mod output_log;

/// Variables from systemd for the server alone; a command that used them could end the server. See
/// sd_notify(3), sd_watchdog_enabled(3) and sd_listen_fds(3).
const SYSTEMD_VARIABLES: [&str; 6] = [
    "NOTIFY_SOCKET",
    "WATCHDOG_PID",
    "WATCHDOG_USEC",
    "LISTEN_PID",
    "LISTEN_FDS",
    "LISTEN_FDNAMES",
];

/// What the user can do about a command that has failed because it must not start twice.
pub(crate) const RERUN_HINT: &str =
    "run it again with `tripod retry`, or add it with --rerun if it is safe to repeat";

/// The configuration of [`CommandThread`].
#[derive(Debug)]
pub struct CommandSettings {
    pub limits: RunnerLimits,
    pub ledger: ledger::Settings,
    /// The directory for output; created if it does not exist.
    pub folder: PathBuf,
    /// How much output of a command to store, for both streams together.
    pub output_bytes_max: u64,
    /// The time between SIGTERM and SIGKILL.
    pub grace: Duration,
    /// Whether to use and update the estimates of earlier runs.
    pub learns: bool,
    /// Receives the metrics of commands, which are called `tripod_serve_...`.
    pub metrics: MetricsCollector,
}

/// An attempt at a task: the ID of the task, and the number of the attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TaskAttempt {
    pub id: u64,
    pub number: u32,
}

impl TaskAttempt {
    pub fn latest(task: &TaskInfo) -> Self {
        Self { id: task.id.get(), number: task.attempts }
    }
}

/// Carries the question whether a command may start, as the channel for the answer.
type StartRequest = oneshot::Sender<oneshot::Sender<()>>;

/// A command to run.
#[derive(Debug)]
pub struct CommandTask {
    attempt: TaskAttempt,
    spec: Spec,
    /// The memory that the user specified; otherwise it is estimated from commands of the same
    /// `kind`.
    memory_bytes: Option<u64>,
    kind: Arc<str>,
    /// Whether the command handles a notice, a task that a queue adds to report dead or late tasks.
    /// Such a command does not wait for a job slot.
    is_notice: bool,
    may_rerun: bool,
    /// Taken by the command's first run.
    start_request: Option<StartRequest>,
}

impl CommandTask {
    /// `None` if the payload of the task is not a command that this version can run.
    pub fn of(task: &TaskInfo) -> Option<Self> {
        let StoredCommand { mut command, timeout_ms, notice } = stored_command(task)?;
        let is_notice = !notice.is_empty();
        if is_notice {
            let notice = serde_json::Value::Object(notice).to_string();
            command.environment.insert("TRIPOD_NOTICE".to_owned(), notice.as_str().into());
        }
        let attempt = TaskAttempt::latest(task);
        let timeout = timeout_ms.map(Duration::from_millis);
        let command = Self::new(attempt, command, Arc::clone(&task.kind), task.priority, timeout)?;
        Some(Self { is_notice, may_rerun: command_queue::may_rerun(task), ..command })
    }

    /// Makes the command ask before it starts. The receiver gets a permit when the command has its
    /// job slot and its memory. Sending on the permit starts the command, and dropping it does not.
    pub(crate) fn ask_before_start(&mut self) -> oneshot::Receiver<oneshot::Sender<()>> {
        let (request, asked) = oneshot::channel();
        self.start_request = Some(request);
        asked
    }

    /// Creates a command to run; `None` if the command is empty or has invalid base64. Time in
    /// which the command waits does not count towards `timeout`.
    pub fn new(
        attempt: TaskAttempt,
        command: Command,
        kind: Arc<str>,
        priority: Priority,
        timeout: Option<Duration>,
    ) -> Option<Self> {
        let Command { argv, script, directory, environment, memory_bytes, splits_output, rerun } =
            command;
        let mut words = argv.iter().map(decode).collect::<Option<Vec<_>>>()?.into_iter();
        let program = match &script {
            Some(script) => Program::Script {
                shell: OsStr::new("/bin/sh").into(),
                text: decode(script)?,
                parameters: words.collect(),
            },
            None => Program::Words { name: words.next()?, found: None, arguments: words.collect() },
        };
        let variables = environment.iter().map(|(name, value)| Some((name.into(), decode(value)?)));
        let spec = Spec {
            shown_number: None,
            // The driver sets `number`, `attempt` and `cancel_grace`.
            number: 0,
            attempt: 0,
            cancel_grace: None,
            label: attempt.id.to_string(),
            program,
            stdin: None,
            terminal: None,
            directory: directory.as_ref().and_then(decode).map(Into::into),
            variables: variables.collect::<Option<_>>()?,
            withheld: &SYSTEMD_VARIABLES,
            joins_streams: !splits_output,
            priority,
            uses: Uses::default(),
            timeout,
            ends_whole: false,
            preparation: None,
            starter: None,
        };
        Some(Self {
            attempt,
            spec,
            memory_bytes,
            kind,
            is_notice: false,
            may_rerun: rerun,
            start_request: None,
        })
    }
}

/// A command that has ended.
#[derive(Debug)]
pub struct CommandEnd {
    pub ending: CommandEnding,
    /// Why the command did not succeed, as a phrase; empty if it did.
    pub reason: String,
    /// How often the command was killed for memory and rerun with more.
    pub memory_stops: u32,
    /// The result of the last run; `None` if the command did not run, or its result is unknown.
    pub last_run: Option<FinishedCommand<OutputLog>>,
}

/// How a command ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::AsRefStr)]
#[strum(serialize_all = "snake_case")]
pub enum CommandEnding {
    Succeeded,
    /// The command exited with a code other than 0, or by a signal that the server did not send.
    Failed,
    TimedOut,
    /// The command was killed for memory, and a rerun is useless, not allowed or not to be trusted.
    OutOfMemory,
    /// The command was terminated, or kept from starting, by [`CommandThread::cancel`].
    Cancelled,
    /// The command was terminated because the server stopped or could not renew its lease.
    Interrupted,
    /// The command had not started when the server stopped or lost its lease.
    NotStarted,
    /// The command could not be started, or its result is unknown.
    Error,
}

/// Runs commands. Clones share the same thread, which stops when the last one is dropped, as after
/// [`stop`](Self::stop) with a timeout of zero.
#[derive(Debug, Clone)]
pub struct CommandThread {
    requests: mpsc::UnboundedSender<DriverRequest>,
    load: Arc<watch::Sender<Load>>,
}

/// How many commands the thread accepts at a time (`slots`), and how many were submitted and have
/// not ended (`used`).
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct Load {
    slots: usize,
    used: usize,
}

impl CommandThread {
    /// Starts the thread that runs commands.
    ///
    /// The thread keeps a copy of each file descriptor that is open now, so call this before there
    /// are connections.
    pub fn start(settings: CommandSettings) -> io::Result<Self> {
        private::create_folders(&settings.folder)?;
        let (requests, receiver) = mpsc::unbounded_channel();
        let load = Arc::new(watch::Sender::new(Load::default()));
        let shared_load = Arc::clone(&load);
        let (started, is_started) = thread_mpsc::channel();
        std::thread::Builder::new().name("commands".to_owned()).spawn(move || {
            driver::run(settings, receiver, shared_load, &started);
        })?;
        is_started.recv().map_err(io::Error::other)??;
        Ok(Self { requests, load })
    }

    /// Waits until commands can be submitted, and returns how many: those that could start, and a
    /// few more so that one is always ready. Cancel-safe; waits forever after a stop.
    pub async fn until_capacity(&self) -> usize {
        let mut loads = self.load.subscribe();
        let load = loads.wait_for(|load| load.slots > load.used).await.expect("the sender is ours");
        load.slots - load.used
    }

    /// Submits a command, which starts once there is room for it. The future yields its end.
    ///
    /// The command runs even if the future is dropped. An attempt must not be submitted twice.
    pub fn run(&self, command: CommandTask) -> impl Future<Output = CommandEnd> + Send + use<> {
        self.load.send_modify(|load| load.used += 1);
        let (reply, end) = oneshot::channel();
        let is_stopped = !self.send(|driver| driver.accept(command, reply));
        async move {
            let lost = if is_stopped { CommandEnding::NotStarted } else { CommandEnding::Error };
            end.await.unwrap_or_else(|_| CommandEnd::without_a_run(lost))
        }
    }

    /// Cancels an attempt. If it is running, all its processes get SIGTERM, and SIGKILL after the
    /// grace period. Has no effect if the attempt has ended.
    pub fn cancel(&self, attempt: TaskAttempt) {
        self.send(move |driver| driver.cancel(attempt));
    }

    /// The memory that each running command uses, by the ID of its task.
    pub async fn used_bytes(&self) -> HashMap<u64, u64> {
        self.ask(Driver::used_bytes).await
    }

    /// The running commands, and an estimate of when they and the `queued` kinds of commands will
    /// have ended.
    pub async fn workload(&self, queued: Vec<Arc<str>>) -> Workload {
        self.ask(|driver| driver.workload(queued)).await
    }

    /// Starts no more commands, waits up to `timeout` for the running ones, and then terminates the
    /// rest. Returns once no process is left, and the future of each command is complete.
    pub async fn stop(&self, timeout: Duration) {
        self.send(move |driver| driver.stop(timeout));
        self.requests.closed().await;
    }

    /// Runs `request` on the thread; returns false if the thread has stopped.
    fn send(&self, request: impl FnOnce(&mut Driver) + Send + 'static) -> bool {
        self.requests.send(Box::new(request)).is_ok()
    }

    /// Runs `query` on the thread; returns the default if the thread has stopped.
    async fn ask<T: Default + Send + 'static>(
        &self,
        query: impl FnOnce(&Driver) -> T + Send + 'static,
    ) -> T {
        let (reply, answer) = oneshot::channel();
        self.send(|driver| drop(reply.send(query(driver))));
        answer.await.unwrap_or_default()
    }
}

impl CommandEnd {
    /// The end of a command that did not run, or whose result is unknown.
    fn without_a_run(ending: CommandEnding) -> Self {
        let reason = match ending {
            CommandEnding::Cancelled => "cancelled before it started",
            CommandEnding::NotStarted => "the server was stopped before it started",
            _ => "the server lost track of the command",
        };
        Self { ending, reason: reason.to_owned(), memory_stops: 0, last_run: None }
    }
}
