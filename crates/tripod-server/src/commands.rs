//! Runs the command tasks of a server, with the memory control of `tripod map`.
//!
//! [`CommandThread`] lives as long as the server and accepts commands at any time. A command starts when
//! the budget and the system have room for it. If it exceeds its memory, it is killed and rerun
//! with more, without using up an attempt. Its output goes to files that can be read while it runs ([`output_log`]).
//!
//! The work is done by a separate thread ([`driver`]), so neither requests nor a slow disk delay
//! memory monitoring. It owns all child processes: it must be in the runner process of
//! [`supervisor::split`](tripod_os::process::supervisor::split), and no other code may start children.

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, mpsc as thread_mpsc};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};
use tripod::{MetricsCollector, Priority};
use tripod_api::Workload;
use tripod_os::private;
use tripod_runner::Limits;

use driver::DriverRequest;

pub use tripod_runner::command::Program;

pub(crate) mod command_queue;
mod driver;
pub(crate) mod output_log;

/// The configuration of [`CommandThread`].
#[derive(Debug)]
pub struct CommandSettings {
    pub limits: Limits,
    pub ledger: tripod_machine::ledger::Settings,
    /// The directory for output; created if it does not exist.
    pub folder: PathBuf,
    /// How much output of a command to store, for both streams together.
    pub output_bytes_max: u64,
    /// The time between SIGTERM and SIGKILL.
    pub grace: Duration,
    /// Whether to use and update the estimates of earlier runs.
    pub remembers: bool,
    /// A collector of its own, because each scheduler needs one. The metrics of commands are called
    /// `tripod_serve_...`.
    pub metrics: MetricsCollector,
}

/// The default of [`CommandSettings::output_bytes_max`].
pub(crate) const OUTPUT_BYTES_MAX: u64 = 64 << 20;

/// An attempt at a task: the ID of the task, and the number of the attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct TaskAttempt {
    pub id: u64,
    pub number: u32,
}

/// A command to run.
#[derive(Debug, Clone)]
pub struct CommandTask {
    pub attempt: TaskAttempt,
    pub program: Program,
    /// The working directory, if not that of the server.
    pub directory: Option<PathBuf>,
    /// Variables to add to the environment of the server.
    pub variables: Vec<(OsString, OsString)>,
    /// Whether both streams go to one file, in the order in which they were written.
    pub joins_output: bool,
    pub priority: Priority,
    /// The time limit, without the time that the command waits.
    pub timeout: Option<Duration>,
    /// The memory that the user specified; otherwise it is estimated from similar commands.
    pub memory_bytes: Option<u64>,
    /// Identifies similar commands, for estimates.
    pub kind: Arc<str>,
}

/// A command that has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommandEnd {
    pub ending: Ending,
    /// The exit code of its first process, if it exited by itself.
    pub exit_code: Option<u8>,
    /// The signal that ended that process, if the server did not send it.
    pub signal: Option<i32>,
    /// Why the command did not succeed, as a phrase.
    pub reason: Option<String>,
    /// How long it ran. If it was rerun for memory, this and the following fields describe the last
    /// run.
    pub wall_time: Duration,
    pub user_time: Duration,
    pub system_time: Duration,
    /// `None` for a command that was too small and too short to measure.
    pub memory_peak_bytes: Option<u64>,
    pub memory_reserved_bytes: u64,
    /// How often it was killed for memory and rerun with more.
    pub memory_stops: u32,
    pub output: KeptOutput,
}

/// How a command ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    Succeeded,
    /// The command exited with a code other than 0, or by a signal that the server did not send.
    Failed,
    TimedOut,
    /// The whole budget was not enough.
    OutOfMemory,
    /// By [`CommandThread::cancel`].
    Cancelled,
    /// The command was running when the server stopped, and must run again.
    Interrupted,
    /// The command had not started when the server stopped.
    NotStarted,
    /// The command could not be started, or its result is unknown.
    Error,
}

impl Ending {
    /// The name in records.
    pub fn name(self) -> &'static str {
        match self {
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::TimedOut => "timed_out",
            Self::OutOfMemory => "out_of_memory",
            Self::Cancelled => "cancelled",
            Self::Interrupted => "interrupted",
            Self::NotStarted => "not_started",
            Self::Error => "error",
        }
    }
}

/// How much of a command's output was stored.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeptOutput {
    pub kept_bytes: u64,
    /// Output beyond the limit, or after an error.
    pub dropped_bytes: u64,
    /// Why some output could not be stored, as a phrase. The command continued.
    pub error: Option<String>,
}

/// A running command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunningCommand {
    pub attempt: TaskAttempt,
    pub used_bytes: u64,
}

/// Runs commands. Clones share the same thread, which stops when the last one is dropped, as after
/// [`stop`](Self::stop) without patience.
#[derive(Debug, Clone)]
pub struct CommandThread {
    requests: mpsc::UnboundedSender<DriverRequest>,
    load: Arc<watch::Sender<Load>>,
}

/// The number of commands that can be submitted, and of those that were submitted and have not
/// ended.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct Load {
    slots: usize,
    used: usize,
}

impl CommandThread {
    /// Starts the thread that runs commands.
    ///
    /// The thread keeps a copy of each file descriptor that is open now, so call this before there are connections.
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

    /// Submits a command; it waits until there is room.
    ///
    /// The command runs even if the future is dropped. An attempt must not be submitted twice.
    pub fn run(&self, command: CommandTask) -> impl Future<Output = CommandEnd> + Send + use<> {
        self.load.send_modify(|load| load.used += 1);
        let (reply, end) = oneshot::channel();
        let request = DriverRequest::Run(Box::new(command), reply);
        let is_stopped = self.requests.send(request).is_err();
        async move {
            let lost = if is_stopped { Ending::NotStarted } else { Ending::Error };
            end.await.unwrap_or_else(|_| CommandEnd::without_a_run(lost))
        }
    }

    /// Stops an attempt: SIGTERM to all its processes, and SIGKILL after the grace period. Has no
    /// effect if it has ended.
    pub fn cancel(&self, attempt: TaskAttempt) {
        let _ = self.requests.send(DriverRequest::Cancel(attempt));
    }

    /// The running commands, the oldest first.
    pub async fn running(&self) -> Vec<RunningCommand> {
        let (reply, running) = oneshot::channel();
        let _ = self.requests.send(DriverRequest::Running(reply));
        running.await.unwrap_or_default()
    }

    /// The running commands, and an estimate of when they and the `waiting` ones will have ended.
    pub async fn workload(&self, waiting: Vec<Arc<str>>) -> Workload {
        let (reply, workload) = oneshot::channel();
        let _ = self.requests.send(DriverRequest::Workload(waiting, reply));
        workload.await.unwrap_or_default()
    }

    /// Starts no more commands, waits up to `patience` for the running ones, and then stops the
    /// rest. Returns the stopped ones once no process is left.
    ///
    /// The future of each command completes as well. A second call can shorten the patience of the first.
    pub async fn stop(&self, patience: Duration) -> Vec<TaskAttempt> {
        let (reply, stopped) = oneshot::channel();
        let _ = self.requests.send(DriverRequest::Stop(patience, reply));
        stopped.await.unwrap_or_default()
    }
}

impl CommandEnd {
    /// The end of a command that did not run, or whose result is unknown.
    fn without_a_run(ending: Ending) -> Self {
        let reason = match ending {
            Ending::Cancelled => "cancelled before it started",
            Ending::NotStarted => "the server was stopped before it started",
            _ => "the server lost track of the command",
        };
        Self {
            ending,
            exit_code: None,
            signal: None,
            reason: Some(reason.to_owned()),
            wall_time: Duration::ZERO,
            user_time: Duration::ZERO,
            system_time: Duration::ZERO,
            memory_peak_bytes: None,
            memory_reserved_bytes: 0,
            memory_stops: 0,
            output: KeptOutput::default(),
        }
    }
}
