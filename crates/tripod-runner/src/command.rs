//! Runs one command: starts it, collects its output, and stops it if necessary.

use std::cell::RefCell;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::future::Future;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use tokio::net::unix::pipe;
use tokio::sync::{Notify, oneshot};
use tripod::{MemoryManager, Priority, StopReason, TaskContext};
use tripod_machine::resources::Uses;
use tripod_machine::rules::{Entry, State};
use tripod_os::process::cgroup::{CgroupRoot, CommandGroup};
use tripod_os::process::groups;
use tripod_os::process::reaper::{Exit, ExitStatus, Leftovers, Reaper};
use tripod_os::process::terminal::Terminal;
use tripod_os::process::{is_shortage, procfs, spares_leftovers};
use tripod_os::signal::{SIGINT, SIGKILL, Signal};
use tripod_text::units::{Elapsed, Size};

use super::child::Child;
use super::gate::Gate;
use super::leftovers::{self, Notes};
use super::monitor::{MARKER, MemoryMonitor, MonitorHandle, NewCommand, own_marker};
use super::sharing::Sharing;
use super::slots::{Slot, Slots};
use super::{CommandError, STOP_GRACE};

/// The variable with the number of the [slot](super::slots) of a command, as GNU parallel has it.
pub const SLOT: &str = "PARALLEL_JOBSLOT";

/// The time between SIGTERM and SIGKILL after a timeout.
pub const TERMINATE_GRACE: Duration = Duration::from_secs(1);
/// How long to wait for the output of an ended command if another process still holds its pipe.
const OUTPUT_GRACE: Duration = Duration::from_secs(1);
/// How many reads empty the largest pipe, of 1 MiB.
const LAST_READS_MAX: usize = 16;
/// How often, and for how long, to check whether the background processes of a command have ended.
const GROUP_GRACE: Duration = Duration::from_secs(5);
const GROUP_LOOK_EVERY: Duration = Duration::from_millis(1);
/// How often to repeat SIGKILL, for processes that were forked during the scan.
const KILL_AGAIN_AFTER: Duration = Duration::from_millis(20);

/// Which of the two streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stream {
    Out,
    Err,
}

/// Keeps what a command writes.
pub trait Output: Send + 'static {
    /// Receives output from `stream` as soon as it was written.
    ///
    /// # Errors
    /// If it cannot be stored. The rest is then dropped, and the command counts as failed.
    fn append(&mut self, stream: Stream, bytes: &[u8]) -> io::Result<()>;

    /// Waits until it can take more.
    fn ready(&mut self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// Is called when the command has ended, before another one can start in its place.
    fn ended(&mut self, _outcome: &Outcome) {}
}

/// The parts of the runner that all commands share.
#[derive(Debug)]
pub struct Environment {
    pub memory: MemoryManager,
    pub reaper: Reaper,
    pub monitor: Arc<MemoryMonitor>,
    /// The parent of the commands' control groups, if the system permits them.
    pub groups: Option<CgroupRoot>,
    pub slots: Slots,
    pub gate: Arc<Gate>,
    pub sharing: Sharing,
    pub leftovers: Notes,
}

/// A command to run.
#[derive(Debug)]
pub struct Spec {
    pub number: u64,
    pub attempt: u32,
    /// The name of the command in messages.
    pub label: String,
    pub program: Program,
    /// The standard input; nothing if there is none.
    pub stdin: Option<File>,
    /// The terminal to use, if it may ask the user for something.
    pub terminal: Option<Arc<Terminal>>,
    /// The working directory, if not that of this process.
    pub directory: Option<PathBuf>,
    /// Variables to add to the environment of this process.
    pub variables: Vec<(OsString, OsString)>,
    /// Variables of this process that the command does not inherit.
    pub withheld: &'static [&'static str],
    /// Whether both streams are reported as [`Stream::Out`], in the order in which they were
    /// written.
    pub joins_streams: bool,
    pub priority: Priority,
    /// The resources that it waits for.
    pub uses: Uses,
    /// Counted from its start, not while it waits.
    pub timeout: Option<Duration>,
    /// The time between SIGTERM and SIGKILL if the command is cancelled; `None` to kill it at once.
    pub cancel_grace: Option<Duration>,
    pub starter: Option<Arc<dyn Starter>>,
}

/// Starts the process of a command in its own way.
pub trait Starter: std::fmt::Debug + Send + Sync {
    /// Starts `command`, perhaps with other streams and more variables, on a thread that may block.
    ///
    /// # Errors
    /// If it cannot be started.
    fn spawn(&self, command: Command) -> io::Result<std::process::Child>;

    /// Whether it stays in the process group of this process, where it can use the terminal.
    fn shares_process_group(&self) -> bool;

    /// The signals that ask it to end, each with the time that it has then.
    fn stop_signals(&self) -> &[(Signal, Duration)] {
        &[(Signal::TERM, TERMINATE_GRACE)]
    }
}

impl Spec {
    /// The time between SIGTERM and SIGKILL; `None` to kill the command at once.
    fn grace(&self, reason: StopReason) -> Option<Duration> {
        self.cancel_grace.or((reason == StopReason::TimedOut).then_some(TERMINATE_GRACE))
    }
}

/// The program of a command.
#[derive(Debug, Clone)]
pub enum Program {
    /// A program for a shell, and its positional parameters.
    Script { shell: Arc<OsStr>, text: OsString, parameters: Vec<OsString> },
    /// A program and its arguments, without a shell. Where it was `found` spares a search in PATH for each command.
    Words { name: OsString, found: Option<Arc<Path>>, arguments: Vec<OsString> },
}

impl Program {
    pub fn command(&self) -> Command {
        match self {
            Self::Script { shell, text, parameters } => {
                let mut command = Command::new(shell);
                command.args(["-c", "--"]).arg(text).arg("sh").args(parameters);
                command
            }
            Self::Words { name, found, arguments } => {
                let mut command = match found {
                    Some(path) => Command::new(&**path),
                    None => Command::new(name),
                };
                command.arg0(name).args(arguments);
                command
            }
        }
    }

    /// Lowers its priority by `niceness`.
    pub fn with_niceness(self, niceness: u8) -> Self {
        let options = ["-n".into(), niceness.to_string().into()].into_iter();
        let program: Vec<OsString> = match self {
            Self::Script { shell, text, parameters } => {
                let words = [(*shell).into(), "-c".into(), "--".into(), text, "sh".into()];
                words.into_iter().chain(parameters).collect()
            }
            Self::Words { name, arguments, .. } => std::iter::once(name).chain(arguments).collect(),
        };
        let arguments = options.chain(program).collect();
        Self::Words { name: "nice".into(), found: None, arguments }
    }

    pub(crate) fn name(&self) -> &OsStr {
        match self {
            Self::Script { shell, .. } => shell,
            Self::Words { name, .. } => name,
        }
    }
}

/// How a command ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    Exited(ExitStatus),
    TimedOut,
    /// It exceeded its reservation, and the budget had no room.
    OutOfMemory,
    /// The run was interrupted.
    Killed,
    /// It could not be started for lack of processes, memory or file descriptors.
    Starved(CommandError),
    /// It could not be started, or its output could not be stored.
    Error(CommandError),
}

impl Outcome {
    pub fn is_success(&self) -> bool {
        *self == Self::Exited(ExitStatus::Code(0))
    }

    /// Whether Ctrl-C has ended it. Shells turn the signal into a code.
    pub fn is_interrupt(&self) -> bool {
        let ends = [ExitStatus::Signal(SIGINT), ExitStatus::Code(130)];
        matches!(self, Self::Exited(status) if ends.contains(status))
    }

    /// Whether the machine lacked something, so that the command is rerun whatever its retries are.
    pub fn is_shortage(&self) -> bool {
        matches!(self, Self::OutOfMemory | Self::Starved(_))
    }

    /// All names in records, logs and metrics.
    pub const NAMES: [&'static str; 6] =
        ["succeeded", "failed", "timed_out", "out_of_memory", "killed", "error"];

    pub fn name(&self) -> &'static str {
        let [succeeded, failed, timed_out, out_of_memory, killed, error] = Self::NAMES;
        match self {
            Self::Exited(ExitStatus::Code(0)) => succeeded,
            Self::Exited(_) => failed,
            Self::TimedOut => timed_out,
            Self::OutOfMemory => out_of_memory,
            Self::Killed => killed,
            Self::Starved(_) | Self::Error(_) => error,
        }
    }

    /// The exit code of the shell, if it exited by itself.
    pub fn exit_code(&self) -> Option<u8> {
        match self {
            Self::Exited(ExitStatus::Code(code)) => Some(*code),
            _ => None,
        }
    }

    /// The signal that ended the shell, if it was not sent by the run.
    pub fn signal(&self) -> Option<i32> {
        match self {
            Self::Exited(ExitStatus::Signal(signal)) => Some(*signal),
            _ => None,
        }
    }
}

/// A command that has ended, with its output.
#[derive(Debug)]
pub struct Finished<O> {
    pub outcome: Outcome,
    pub output: O,
    pub started: SystemTime,
    pub wall_time: Duration,
    pub user_time: Duration,
    pub system_time: Duration,
    /// `None` for a command that was too small and too short to measure.
    pub memory_peak_bytes: Option<u64>,
    pub memory_reserved_bytes: u64,
    /// Whether work that it had left in the background was stopped.
    pub has_cut_work: bool,
}

impl<O> Finished<O> {
    /// A command of which only the outcome is known.
    pub fn without_a_run(output: O, outcome: Outcome) -> Self {
        Self {
            outcome,
            output,
            started: SystemTime::now(),
            wall_time: Duration::ZERO,
            user_time: Duration::ZERO,
            system_time: Duration::ZERO,
            memory_peak_bytes: None,
            memory_reserved_bytes: 0,
            has_cut_work: false,
        }
    }

    /// Why the command did not succeed under a budget of `budget_bytes`, as a phrase.
    pub fn reason(&self, budget_bytes: u64) -> String {
        match &self.outcome {
            Outcome::Exited(ExitStatus::Code(code)) => format!("exit code {code}"),
            Outcome::Exited(ExitStatus::Signal(signal)) => format!("killed by signal {signal}"),
            Outcome::TimedOut => format!("timed out after {}", Elapsed(self.wall_time)),
            Outcome::OutOfMemory => format!(
                "used {} running alone, more than the whole budget of {}",
                Size(self.memory_peak_bytes.unwrap_or(0)),
                Size(budget_bytes)
            ),
            Outcome::Killed => "killed when the run was stopped".to_owned(),
            Outcome::Starved(error) | Outcome::Error(error) => error.to_string(),
        }
    }
}

/// Runs `spec` until it ends, or until the task that it belongs to ends.
pub(crate) async fn run<O: Output>(
    environment: &Environment,
    spec: Spec,
    entry: Entry,
    output: O,
    context: &TaskContext,
) -> Finished<O> {
    let mut finished = Finished::without_a_run(output, Outcome::Killed);
    let clock = Instant::now();
    if let Some(timeout) = spec.timeout {
        context.set_timeout(timeout);
    }
    finished.outcome = match start(environment, &spec, entry, context).await {
        Ok(started) => follow(&environment.leftovers, started, &spec, context, &mut finished).await,
        Err(error) if is_shortage(&error) => {
            Outcome::Starved(CommandError::of_start(&spec, &error))
        }
        Err(error) => Outcome::Error(CommandError::of_start(&spec, &error)),
    };
    finished.wall_time = clock.elapsed();
    finished.output.ended(&finished.outcome);
    finished
}

/// A started command and its resources.
struct Started {
    child: Child,
    watching: MonitorHandle,
    out: pipe::Receiver,
    err: pipe::Receiver,
    slot: Slot,
}

async fn start(
    environment: &Environment,
    spec: &Spec,
    entry: Entry,
    context: &TaskContext,
) -> io::Result<Started> {
    let (out, out_writer) = io::pipe()?;
    let (err, err_writer) = io::pipe()?;
    let (out, err) = (receiver(out)?, receiver(err)?);
    // Otherwise the other pipe has no writer, and ends at once.
    let err_writer = if spec.joins_streams { out_writer.try_clone()? } else { err_writer };
    let marker = own_marker(spec.number, spec.attempt);
    let group = environment.groups.as_ref().and_then(|groups| own_group(groups, &marker));
    let mut command = spec.program.command();
    if let Some(directory) = &spec.directory {
        command.current_dir(directory);
    }
    for name in spec.withheld {
        command.env_remove(name);
    }
    let slot = environment.slots.take();
    let variables = spec.variables.iter().map(|(name, value)| (name, value));
    command.env(SLOT, slot.number().to_string()).envs(variables).env(MARKER, &marker);
    if !spec.starter.as_ref().is_some_and(|starter| starter.shares_process_group()) {
        command.process_group(0);
    }
    let stdin = match &spec.terminal {
        Some(terminal) => Some(terminal.input()?),
        None => spec.stdin.as_ref().map(File::try_clone).transpose()?,
    };
    command.stdin(stdin.map_or_else(Stdio::null, Stdio::from));
    command.stdout(out_writer).stderr(err_writer);
    if let Some(terminal) = &spec.terminal {
        terminal.give_to(&mut command);
    }
    if let Some(group) = &group {
        group.enter_on_exec(&mut command)?;
    }
    let watching =
        environment.monitor.add(NewCommand { entry, marker, context: context.clone(), group });
    let turn = environment.gate.start().await;
    let starter = spec.starter.clone();
    let spawn = move || match starter {
        Some(starter) => starter.spawn(command),
        None => command.spawn(),
    };
    let child =
        Child::start(&environment.reaper, spawn, Leftovers::Spared, watching.on_start()).await?;
    drop(turn);
    Ok(Started { child, watching, out, err, slot })
}

/// Creates a group for the command; it runs without one if the system refuses, for example beyond
/// `cgroup.max.descendants`.
fn own_group(groups: &CgroupRoot, marker: &str) -> Option<CommandGroup> {
    groups
        .command(marker)
        .map_err(|error| tracing::debug!(%error, marker, "measuring by /proc"))
        .ok()
}

fn receiver(reader: io::PipeReader) -> io::Result<pipe::Receiver> {
    pipe::Receiver::from_owned_fd(reader.into())
}

/// Collects the output of `started` until all its processes have ended.
async fn follow<O: Output>(
    notes: &Notes,
    started: Started,
    spec: &Spec,
    context: &TaskContext,
    finished: &mut Finished<O>,
) -> Outcome {
    let Started { mut child, watching, out, err, slot: _slot } = started;
    let (mut output_error, has_ended) = (None, Notify::new());
    let end = {
        let mut collected =
            pin!(collect(out, err, &mut finished.output, &mut output_error, &has_ended));
        let mut ended = pin!(async {
            let mut end = wait_or_stop(&mut child, &watching, spec, context).await?;
            watching.reaped(child.pid, end.exit.leaves_group);
            finish_leftovers(&mut end, &watching, notes, spec, context).await;
            watching.end();
            if end.has_leftovers {
                watching.leftovers();
            }
            until_empty(&watching).await;
            Ok::<_, CommandError>(end)
        });
        tokio::select! {
            () = &mut collected => ended.await,
            end = &mut ended => {
                // Completes as soon as the last process that holds the pipe has ended.
                has_ended.notify_one();
                collected.await;
                end
            }
        }
    };
    let End { exit, reason, problem, is_cut, has_cut_work, .. } = match end {
        Ok(end) => end,
        Err(problem) => return Outcome::Error(problem),
    };
    finished.has_cut_work = has_cut_work;
    finished.user_time = exit.user_time;
    finished.system_time = exit.system_time;
    finished.memory_peak_bytes = peak_bytes(&exit, &watching);
    finished.memory_reserved_bytes = context.memory().map_or(0, |reservation| reservation.bytes());
    // A command that has just ended by itself is not rerun.
    let was_stopped = watching.state() == State::Evicted
        && (is_cut || exit.status == ExitStatus::Signal(SIGKILL));
    drop(watching);
    if let Some(terminal) = &spec.terminal {
        terminal.take_back();
        if exit.status != ExitStatus::Code(0) {
            terminal.restore();
        }
    }
    match (output_error, reason) {
        _ if exit.wanted_terminal => Outcome::Error(CommandError::WantedTerminal),
        (Some(error), _) => Outcome::Error(CommandError::Output(error.to_string())),
        (None, Some(StopReason::TimedOut)) => Outcome::TimedOut,
        (None, Some(_)) => Outcome::Killed,
        (None, None) if was_stopped => Outcome::OutOfMemory,
        (None, None) => problem.map_or(Outcome::Exited(exit.status), Outcome::Error),
    }
}

/// How the processes of a command have ended.
struct End {
    /// That of its first process.
    exit: Exit,
    /// Why it was stopped, if it was.
    reason: Option<StopReason>,
    has_leftovers: bool,
    /// Whether it was killed for memory when only leftovers ran.
    is_cut: bool,
    has_cut_work: bool,
    /// Why its result may be incomplete.
    problem: Option<CommandError>,
}

impl End {
    fn of(mut exit: Exit, reason: Option<StopReason>) -> Self {
        let are_spared = reason.is_none() && !exit.wanted_terminal && spares_leftovers();
        exit.leaves_group &= !are_spared;
        let has_leftovers = !are_spared && (exit.leaves_group || procfs::may_have_adopted());
        Self { exit, reason, has_leftovers, is_cut: false, has_cut_work: false, problem: None }
    }
}

/// Lets the processes finish that a command has left behind when it ended by itself.
async fn finish_leftovers(
    end: &mut End,
    watching: &MonitorHandle,
    notes: &Notes,
    spec: &Spec,
    context: &TaskContext,
) {
    if !end.has_leftovers || end.reason.is_some() || end.exit.wanted_terminal {
        return;
    }
    let had_work = !watching.leftovers().is_empty();
    tokio::select! {
        biased;
        result = leftovers::finish(watching, notes) => (end.has_cut_work, end.problem) = (result == Ok(true), result.err()),
        () = context.cancelled() => end.reason = context.stop_reason(),
    }
    if let Some(grace) = end.reason.and_then(|reason| spec.grace(reason)) {
        let _ = tokio::time::timeout(grace, leftovers::terminate(watching)).await;
    }
    end.is_cut = had_work && watching.state() == State::Evicted;
}

/// Kills the processes that an ended command has left in its groups, and waits until their memory is free.
async fn until_empty(watching: &MonitorHandle) {
    // A process that does not end in this time is in an uninterruptible sleep.
    let deadline = Instant::now() + GROUP_GRACE;
    while watching.kill_remains() && Instant::now() < deadline {
        tokio::time::sleep(GROUP_LOOK_EVERY).await;
    }
}

/// The peak memory of the command: the larger of the highest sampled total of its tree and the
/// kernel's value for its largest process.
fn peak_bytes(exit: &Exit, watching: &MonitorHandle) -> Option<u64> {
    let sampled_bytes = Some(watching.peak_bytes()).filter(|bytes| *bytes > 0);
    sampled_bytes.max(exit.process_peak_bytes)
}

/// Waits for the child to end. Stops it if the task is cancelled or times out, gracefully if there
/// is time for that.
async fn wait_or_stop(
    child: &mut Child,
    watching: &MonitorHandle,
    spec: &Spec,
    context: &TaskContext,
) -> Result<End, CommandError> {
    let pid = child.pid;
    let exit = &mut child.exit;
    let reason = tokio::select! {
        exit = &mut *exit => return exit.map(|exit| End::of(exit, None)).map_err(|_| CommandError::Lost),
        () = context.cancelled() => context.stop_reason(),
    };
    if let Some(grace) = reason.and_then(|reason| spec.grace(reason)) {
        let mut ended = None;
        let terminated = until_ended(pid, exit, &mut ended);
        let usual = [(Signal::TERM, grace)];
        let signals = spec.starter.as_ref().map_or(&usual[..], |starter| starter.stop_signals());
        tokio::select! {
            biased;
            () = ask_to_end(watching, signals) => {}
            () = terminated => {}
        }
        if let Some(exit) = ended {
            // The caller kills the rest of its process group.
            return Ok(End::of(exit, reason));
        }
    }
    let given_up = Instant::now() + STOP_GRACE;
    while Instant::now() < given_up {
        watching.signal(Signal::KILL);
        match tokio::time::timeout(KILL_AGAIN_AFTER, &mut *exit).await {
            Ok(Ok(exit)) => return Ok(End::of(exit, reason)),
            Ok(Err(_)) => break,
            Err(_) => {}
        }
    }
    Err(CommandError::Unstoppable)
}

/// Sends each of `signals` to the whole process tree, and waits for its time.
async fn ask_to_end(watching: &MonitorHandle, signals: &[(Signal, Duration)]) {
    for (signal, time) in signals {
        watching.signal(*signal);
        // A paused process receives the signal only when it resumes.
        watching.signal(Signal::CONT);
        tokio::time::sleep(*time).await;
    }
}

/// Waits until the process group of `pid` has ended. A shell dies at once, but the programs that it runs may need to
/// clean up.
async fn until_ended(pid: i32, exit: &mut oneshot::Receiver<Exit>, ended: &mut Option<Exit>) {
    *ended = exit.await.ok();
    while ended.is_some_and(|exit| exit.leaves_group) && groups::has_members(pid) {
        tokio::time::sleep(GROUP_LOOK_EVERY).await;
    }
}

/// Reads both streams to their end, or for a while after the command `has_ended`. The time for which `output` takes
/// nothing does not count: the pipes still hold the last of what the command wrote.
async fn collect(
    out: pipe::Receiver,
    err: pipe::Receiver,
    output: &mut impl Output,
    failure: &mut Option<io::Error>,
    has_ended: &Notify,
) {
    let (mut out_open, mut err_open) = (true, true);
    let mut deadline: Option<tokio::time::Instant> = None;
    while out_open || err_open {
        let blocked = Instant::now();
        output.ready().await;
        deadline = deadline.map(|deadline| deadline + blocked.elapsed());
        let is_due = async {
            tokio::time::sleep_until(deadline?).await;
            Some(())
        };
        let (stream, read) = tokio::select! {
            () = has_ended.notified() => {
                deadline = Some(tokio::time::Instant::now() + OUTPUT_GRACE);
                continue;
            }
            Some(()) = is_due => {
                // This thread may have stalled, with output still in the pipes.
                for (pipe, stream) in [(&out, Stream::Out), (&err, Stream::Err)] {
                    let mut has_more = || take(pipe, stream, output, failure).is_ok_and(|len| len > 0);
                    let _ = (0..LAST_READS_MAX).all(|_| has_more());
                }
                return;
            }
            ready = out.readable(), if out_open => {
                (Stream::Out, ready.and_then(|()| take(&out, Stream::Out, output, failure)))
            }
            ready = err.readable(), if err_open => {
                (Stream::Err, ready.and_then(|()| take(&err, Stream::Err, output, failure)))
            }
        };
        let open = match stream {
            Stream::Out => &mut out_open,
            Stream::Err => &mut err_open,
        };
        match read {
            Ok(0) => *open = false,
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => {
                *open = false;
                failure.get_or_insert(error);
            }
        }
    }
}

/// Reads the available output once, and stores it.
fn take(
    pipe: &pipe::Receiver,
    stream: Stream,
    output: &mut impl Output,
    failure: &mut Option<io::Error>,
) -> io::Result<usize> {
    thread_local! {
        /// The default capacity of a pipe, shared by all commands because most of them write
        /// little.
        static BYTES: RefCell<Vec<u8>> = RefCell::new(vec![0; 64 << 10]);
    }
    BYTES.with_borrow_mut(|bytes| {
        let len = pipe.try_read(bytes)?;
        // After an error, keep reading and drop the output, so that the command is not blocked.
        if len > 0 && failure.is_none() {
            *failure = output.append(stream, &bytes[..len]).err();
        }
        Ok(len)
    })
}
