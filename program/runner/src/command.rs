//! Runs one command: starts it, waits for its end, and terminates it if necessary.
//!
//! A command has ended when its first process has ended, and its output is closed or its process
//! group is empty. So the output of `job &` is whole, and a daemon holds nothing up. Whatever is
//! left then keeps running, as under xargs.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::net::unix::pipe;
use tokio::sync::{Notify, oneshot};
use tripod_machine::resources::Uses;
use tripod_machine::rules::Entry;
use tripod_machine::rules::bankers_algorithm::Bound;
use tripod_machine::tuning::CLEAN_UP_TIME;
use tripod_os::process::cgroup::{CommandGroup, CommandGroups};
use tripod_os::process::launch::{Redirected, id_of};
use tripod_os::process::reaper::{Exit, ExitStatus, Leftovers, Reaper};
use tripod_os::process::template::Template;
use tripod_os::process::terminal::Terminal;
use tripod_os::process::{groups, is_shortage, table};
use tripod_os::signal::Signal;
use tripod_scheduler::{Priority, StopReason, TaskContext};

use super::child::Child;
use super::gate::Gate;
use super::messages::Messages;
pub use super::monitor::Paused;
use super::monitor::{
    MemoryMonitor, MonitorHandle, NewCommand, OUTER_MARKERS, marking, own_marker,
};
use super::sharing::Sharing;
use super::slots::{Slot, Slots};
use super::threads::ThreadCount;
use super::{CommandError, GROUP_GRACE, STOP_GRACE};
pub use outcome::{CommandOutcome, FinishedCommand, Remote};
pub use output::{Output, Stream};
use output::{Sink, collect};
pub use program::Program;

mod outcome;
mod output;
mod program;

/// The variable with the number of the [slot](super::slots) of a command, as GNU parallel has it.
pub const SLOT: &str = "PARALLEL_JOBSLOT";

/// Stands for the number of the slot in a text that is made before the command starts. No path
/// contains a NUL byte.
pub const SLOT_MARK: &str = "\0%\0";

/// Replaces each [`SLOT_MARK`] in `text` by the number of the `slot`, or by nothing if there is no
/// slot.
pub fn with_slot(text: &OsStr, slot: Option<u32>) -> OsString {
    let number = slot.map(|slot| slot.to_string()).unwrap_or_default();
    let (mut filled, mut rest) = (Vec::new(), text.as_bytes());
    while let Some(at) = rest.windows(SLOT_MARK.len()).position(|it| it == SLOT_MARK.as_bytes()) {
        filled.extend(rest[..at].iter().chain(number.as_bytes()));
        rest = &rest[at + SLOT_MARK.len()..];
    }
    OsString::from_vec([&filled, rest].concat())
}

const GROUP_POLL_EVERY: Duration = Duration::from_millis(1);
/// How long to wait for the exit status of a process that looks ended. A process also looks ended
/// if only its first thread has ended.
const REAP_GRACE: Duration = Duration::from_millis(500);
/// How often to check the timeout of a paused command whose time is nearly up.
const TIMEOUT_PRECISION: Duration = Duration::from_millis(5);
/// How often to look after a command that is being terminated.
const TERMINATION_POLL_EVERY: Duration = Duration::from_millis(20);

/// The user is told of a wait for background processes that lasts this long.
const BACKGROUND_WAIT_TOLD_AFTER: Duration = Duration::from_secs(2);

/// The parts of the runner that all commands share.
#[derive(Debug)]
pub struct RunnerContext {
    pub reaper: Reaper,
    pub monitor: Arc<MemoryMonitor>,
    /// The parent of the commands' control groups, if the system permits them.
    pub groups: Option<CommandGroups>,
    pub slots: Slots,
    pub gate: Arc<Gate>,
    pub sharing: Sharing,
    pub(crate) messages: Messages,
}

/// A command to run.
#[derive(Debug, Clone)]
pub struct Spec {
    /// Identifies the command within its run.
    pub number: u64,
    /// The number to put into the command's marker (the variable that identifies its processes)
    /// instead of `number`. A worker sets it to the client's number of the command, because the
    /// worker numbers commands by delivery.
    pub shown_number: Option<u64>,
    pub attempt: u32,
    /// The name of the command in messages.
    pub label: String,
    pub program: Program,
    /// The standard input; `None` gives the command empty input.
    pub stdin: Option<Arc<File>>,
    /// The terminal that the command gets, if the command may prompt the user.
    pub terminal: Option<Arc<Terminal>>,
    /// The working directory; `None` for the directory of this process. If a directory is given,
    /// `PWD` is set to it, unless `variables` contain `PWD`. A path with a [`SLOT_MARK`] is
    /// created.
    pub directory: Option<PathBuf>,
    /// Variables to add to the environment of this process.
    pub variables: Vec<(OsString, OsString)>,
    /// Variables of this process that the command does not inherit.
    pub withheld: &'static [&'static str],
    /// Whether both streams are reported as [`Stream::Out`], in the order in which they were
    /// written.
    pub joins_streams: bool,
    pub priority: Priority,
    /// The named resources that the command needs before it can start.
    pub uses: Uses,
    /// How long the command may run. The time counts from its start, and not while it is paused.
    pub timeout: Option<Duration>,
    /// The time between SIGTERM and SIGKILL if the command is cancelled or times out; `None` for
    /// [`CLEAN_UP_TIME`].
    pub cancel_grace: Option<Duration>,
    /// Whether all processes of the command are terminated when its first process ends.
    pub ends_whole: bool,
    pub starter: Option<Arc<dyn Starter>>,
}

/// Replaces the default way to start and terminate the process of a command.
pub trait Starter: std::fmt::Debug + Send + Sync {
    /// Starts `command`, perhaps with other streams and more variables, on a thread that may block.
    ///
    /// # Errors
    /// If it cannot be started.
    fn spawn(&self, command: Command) -> io::Result<std::process::Child>;

    /// Whether the command stays in the process group of this process, where it can use the
    /// terminal.
    fn shares_process_group(&self) -> bool;

    /// The program that forks the process. [`spawn`](Self::spawn) is then not called.
    fn template(&self) -> Option<&Template> {
        None
    }

    /// The signals that ask the command to end, each with the time to wait before the next.
    fn stop_signals(&self) -> &[(Signal, Duration)] {
        &[(Signal::TERM, CLEAN_UP_TIME)]
    }
}

impl Spec {
    pub(crate) fn grace(&self) -> Duration {
        self.cancel_grace.unwrap_or(CLEAN_UP_TIME)
    }

    fn stop_signals(&self) -> Vec<(Signal, Duration)> {
        match &self.starter {
            Some(starter) => starter.stop_signals().to_vec(),
            None => vec![(Signal::TERM, self.grace())],
        }
    }
}

/// Runs `spec` until it ends, or until the task that it belongs to ends.
pub(crate) async fn run<O: Output>(
    shared: &RunnerContext,
    mut spec: Spec,
    entry: Entry,
    threads: ThreadCount,
    output: O,
    context: &TaskContext,
) -> FinishedCommand<O> {
    let mut finished = FinishedCommand::without_a_run(output, CommandOutcome::Killed);
    let clock = Instant::now();
    if let Some(timeout) = spec.timeout {
        // This deadline catches a start that hangs. The command's own timeout begins when its
        // process exists.
        context.set_timeout(timeout.saturating_add(STOP_GRACE));
    }
    let slot = shared.slots.take();
    finished.output.started(slot.number());
    if let Some(directory) = &mut spec.directory {
        let of_slot = PathBuf::from(with_slot(directory.as_os_str(), Some(slot.number())));
        if *directory != of_slot {
            // The user cannot know which slots there will be. If this fails, the start says why.
            let _ = std::fs::create_dir_all(&of_slot);
            *directory = of_slot;
        }
    }
    let work = async {
        match start(shared, &spec, entry, threads, slot, context).await {
            Ok(started) => supervise(shared, started, &spec, context, &mut finished).await,
            Err(error) if is_shortage(&error) => {
                CommandOutcome::Starved(start_error(&spec, &error))
            }
            Err(error) => CommandOutcome::Error(start_error(&spec, &error)),
        }
    };
    finished.outcome = tokio::select! {
        biased;
        outcome = work => outcome,
        never = time_out(&shared.monitor, &spec, context) => match never {},
    };
    finished.wall_time = clock.elapsed();
    finished.output.ended(&finished.outcome);
    finished
}

/// Makes the task time out once the command has run for `spec.timeout`. Pauses do not count.
async fn time_out(
    monitor: &MemoryMonitor,
    spec: &Spec,
    context: &TaskContext,
) -> std::convert::Infallible {
    if let Some(timeout) = spec.timeout {
        while let Some(left) = timeout.checked_sub(monitor.ran(spec.number)) {
            tokio::time::sleep(left.max(TIMEOUT_PRECISION)).await;
        }
        context.set_timeout(Duration::ZERO);
    }
    std::future::pending().await
}

/// A started command and its resources.
struct RunningProcess {
    child: Child,
    monitor: MonitorHandle,
    out: pipe::Receiver,
    err: pipe::Receiver,
    slot: Slot,
}

async fn start(
    shared: &RunnerContext,
    spec: &Spec,
    entry: Entry,
    threads: ThreadCount,
    slot: Slot,
    context: &TaskContext,
) -> io::Result<RunningProcess> {
    let (out, out_writer) = output::new_pipe()?;
    let (err, err_writer) = output::new_pipe()?;
    // With joined streams, the pipe for errors is left without a writer, so its reader sees the end
    // at once.
    let err_writer = if spec.joins_streams { out_writer.try_clone()? } else { err_writer };
    let marker = own_marker(spec.shown_number.unwrap_or(spec.number), spec.attempt);
    let group =
        shared.groups.as_ref().and_then(|groups| tripod_machine::cgroups::take(groups, &entry));
    let mut variables = vec![(SLOT.into(), slot.number().to_string().into())];
    // Drop the outer markers that a client has sent: they name processes on another machine.
    variables.extend(spec.variables.iter().filter(|(name, _)| name != OUTER_MARKERS).cloned());
    variables.extend(marking(&marker));
    let stdin = match &spec.terminal {
        Some(terminal) => Some(terminal.input()?),
        None => spec.stdin.as_deref().map(File::try_clone).transpose()?,
    };
    let child = Redirected {
        words: spec.program.words(),
        name: spec.program.name().into(),
        variables,
        withheld: spec.withheld,
        directory: spec.directory.clone(),
        stdin,
        stdout: out_writer,
        stderr: err_writer,
        group: group.as_ref().map(CommandGroup::entrance).transpose()?,
    };
    let monitor = shared.monitor.add(NewCommand { entry, marker, group });
    let in_order = shared.gate.start().await;
    let starter = spec.starter.clone();
    let terminal = spec.terminal.clone();
    let spawn = move || spawn(child, threads, starter.as_deref(), terminal.as_deref());
    let timed = spec.timeout.map(|_| context.clone());
    let register =
        monitor.on_start(spec.starter.as_ref().is_some_and(|it| it.template().is_some()));
    let on_start = move |pid| {
        if let Some(context) = timed {
            context.set_timeout(Duration::MAX);
        }
        register(pid);
    };
    let is_wanted = async {
        tokio::select! {
            () = async {}, if in_order.is_some() => {}
            () = context.cancelled() => {}
            _ = out.readable() => {}
            _ = err.readable() => {}
        }
    };
    let child = Child::start(&shared.reaper, spawn, Leftovers::Spared, on_start, is_wanted).await?;
    drop(in_order);
    Ok(RunningProcess { child, monitor, out, err, slot })
}

fn spawn(
    mut child: Redirected,
    threads: ThreadCount,
    starter: Option<&dyn Starter>,
    terminal: Option<&Terminal>,
) -> io::Result<i32> {
    // Set `PWD`. A shell would correct a stale value, but programs such as make trust it.
    if let Some(Ok(path)) = child.directory.as_ref().map(|directory| directory.canonicalize()) {
        child.variables.insert(0, ("PWD".into(), path.into()));
    }
    // The commands of `tripod parallel` and `xargs` get the environment that the originals give
    // them.
    if starter.is_none() {
        threads.tell(&mut child);
    }
    if starter.is_none() && terminal.is_none() {
        return child.spawn();
    }
    if let Some(template) = starter.and_then(Starter::template) {
        return template.fork(child);
    }
    let mut command = child.into_command();
    if !starter.is_some_and(Starter::shares_process_group) {
        command.process_group(0);
    }
    if let Some(terminal) = terminal {
        terminal.give_to(&mut command);
    }
    id_of(match starter {
        Some(starter) => starter.spawn(command),
        None => command.spawn(),
    })
}

fn start_error(spec: &Spec, error: &io::Error) -> CommandError {
    let cause = error.to_string();
    // The system reports the same error whether the program or the directory is missing or
    // inaccessible, so check the directory.
    if let Some(directory) =
        spec.directory.clone().filter(|directory| !directory.join(".").is_dir())
    {
        return CommandError::Directory { directory, cause };
    }
    match error.kind() {
        io::ErrorKind::ArgumentListTooLong => CommandError::TooLong,
        io::ErrorKind::InvalidInput => CommandError::NulByte,
        _ => CommandError::Start { program: spec.program.name().to_owned(), cause },
    }
}

/// Collects the output of `started` until the command has ended.
async fn supervise<O: Output>(
    shared: &RunnerContext,
    started: RunningProcess,
    spec: &Spec,
    context: &TaskContext,
    finished: &mut FinishedCommand<O>,
) -> CommandOutcome {
    let RunningProcess { mut child, monitor, out, err, slot: _slot } = started;
    let mut output_error = None;
    let has_ended = Notify::new();
    let (closing, closed) = oneshot::channel::<()>();
    let sink = Sink { output: &mut finished.output, failure: &mut output_error };
    let collected = async {
        let still_open = collect(out, err, sink, &has_ended).await;
        drop(closing);
        still_open
    };
    let ended = async {
        let end = wait_for_end(shared, &mut child, &monitor, closed, spec, context).await;
        has_ended.notify_one();
        end
    };
    let (still_open, end) = tokio::join!(collected, ended);
    for (pipe, stream) in still_open {
        let destination = finished.output.late_destination(stream);
        if let Err(error) = output::pass_on(&shared.reaper, pipe, destination) {
            tracing::warn!(%error, "cannot start cat for the output of a background process");
        }
    }
    let End { exit, reason, has_lost_process } = match end {
        Ok(end) => end,
        Err(problem) => return CommandOutcome::Error(problem),
    };
    finished.user_time = exit.user_time;
    finished.system_time = exit.system_time;
    let peak_bytes = monitor.peak_bytes(exit.process_peak_bytes.unwrap_or(0));
    finished.memory_peak_bytes = Some(peak_bytes).filter(|bytes| *bytes > 0);
    finished.memory_reserved_bytes = monitor.reserved_bytes().max(peak_bytes);
    finished.paused = monitor.paused();
    finished.heap_advice = monitor.runtime().map(|runtime| runtime.advice(peak_bytes));
    note_kill(&monitor, has_lost_process, finished);
    drop(monitor);
    if let Some(terminal) = &spec.terminal {
        terminal.take_back();
        if exit.status != ExitStatus::Code(0) {
            terminal.restore();
        }
    }
    match (output_error, reason) {
        _ if exit.wanted_terminal => CommandOutcome::Error(CommandError::WantedTerminal),
        (Some(error), _) => CommandOutcome::Error(CommandError::Output(error.to_string())),
        (None, Some(StopReason::TimedOut)) => CommandOutcome::TimedOut,
        (None, Some(_)) => CommandOutcome::Killed,
        (None, None) if finished.killed_for.is_some() || finished.was_killed_by_system => {
            CommandOutcome::OutOfMemory
        }
        (None, None) => CommandOutcome::Exited(exit.status),
    }
}

/// If the rule or the kernel has killed a process of the command for memory, notes that in
/// `finished`. The exit code cannot tell: a pipeline that has lost its first program still exits
/// with 0.
fn note_kill<O>(monitor: &MonitorHandle, by_kernel: bool, finished: &mut FinishedCommand<O>) {
    finished.has_cut_call = monitor.has_cut_call();
    finished.killed_for = monitor.killed_for().or(finished.has_cut_call.then_some(Bound::Budget));
    if finished.killed_for.is_some() {
        return;
    }
    if by_kernel && monitor.has_hit_limit() {
        // The kernel only enforced the run's own budget, so this is no shortage of the machine.
        finished.killed_for = Some(Bound::Budget);
    } else {
        finished.was_killed_by_system = by_kernel;
    }
}

/// How the processes of a command have ended.
struct End {
    /// How the command's first process has exited.
    exit: Exit,
    /// Set if the command was terminated because it was cancelled or timed out.
    reason: Option<StopReason>,
    /// Whether the system has killed a process of the command for memory.
    has_lost_process: bool,
}

/// Waits until the command has ended. `closed` completes when no process holds its output.
async fn wait_for_end(
    shared: &RunnerContext,
    child: &mut Child,
    monitor: &MonitorHandle,
    closed: oneshot::Receiver<()>,
    spec: &Spec,
    context: &TaskContext,
) -> Result<End, CommandError> {
    let (exit, mut reason) = wait_or_stop(child, monitor, spec, context).await?;
    monitor.reaped(child.pid, exit.leaves_group);
    // The children of a killed process may wait for it for ever.
    let was_killed = matches!(exit.status, ExitStatus::Signal(_)) && spec.starter.is_none();
    let ends_whole = spec.ends_whole || was_killed || exit.wanted_terminal;
    if exit.leaves_group && !ends_whole {
        tokio::select! {
            biased;
            _ = closed => {}
            () = wait_for_group(child.pid, monitor, &shared.messages, &spec.label) => {}
            () = context.cancelled() => reason = context.stop_reason(),
        }
    }
    while monitor.has_unexamined_kills() {
        tokio::time::sleep(GROUP_POLL_EVERY).await;
    }
    let has_lost_process =
        monitor.killed_for().is_none() && monitor.has_lost_process(exit, &spec.label);
    if ends_whole || has_lost_process || reason.is_some() {
        monitor.terminate(&spec.stop_signals());
    }
    finish_termination(monitor).await;
    monitor.end();
    if monitor.is_being_terminated() {
        kill_remaining(monitor).await;
    }
    Ok(End { exit, reason, has_lost_process })
}

/// Waits until the process `group` of a command is empty, or the command is being terminated.
async fn wait_for_group(group: i32, monitor: &MonitorHandle, messages: &Messages, label: &str) {
    let began = Instant::now();
    while groups::has_members(group) && !monitor.is_being_terminated() {
        if began.elapsed() >= BACKGROUND_WAIT_TOLD_AFTER {
            messages.add("background", || {
                format!("waiting for a background process that holds the output of the command for `{label}`; to let it run on, start it with `> log 2>&1 &`")
            });
        }
        tokio::time::sleep(began.elapsed().clamp(GROUP_POLL_EVERY, TERMINATION_POLL_EVERY)).await;
    }
}

/// If the command is being terminated, waits for its programs that have outlived their shell. A
/// shell dies at once, but its programs may need to clean up.
async fn finish_termination(monitor: &MonitorHandle) {
    while monitor.advance_termination().is_some_and(|since_kill| since_kill < GROUP_GRACE)
        && !monitor.claim_orphans().is_empty()
    {
        tokio::time::sleep(TERMINATION_POLL_EVERY).await;
    }
}

/// Kills the processes that a terminated command has left in its groups, and waits until their
/// memory is free.
async fn kill_remaining(monitor: &MonitorHandle) {
    // A process that does not end in this time is in an uninterruptible sleep.
    let deadline = Instant::now() + GROUP_GRACE;
    while monitor.kill_remaining_processes() && Instant::now() < deadline {
        tokio::time::sleep(GROUP_POLL_EVERY).await;
    }
}

/// Waits for the child to end. If the task is cancelled or times out, terminates the command.
async fn wait_or_stop(
    child: &mut Child,
    monitor: &MonitorHandle,
    spec: &Spec,
    context: &TaskContext,
) -> Result<(Exit, Option<StopReason>), CommandError> {
    let pid = child.pid;
    let exit = &mut child.exit;
    let reason = tokio::select! {
        exit = &mut *exit => return exit.map(|exit| (exit, None)).map_err(|_| CommandError::Lost),
        () = context.cancelled() => context.stop_reason(),
    };
    // This process may have noticed the timeout late, when the command had already ended. A command
    // that has done its work must not be retried.
    if reason == Some(StopReason::TimedOut)
        && !table::is_alive(pid)
        && let Ok(exit) = tokio::time::timeout(REAP_GRACE, &mut *exit).await
    {
        return exit.map(|exit| (exit, None)).map_err(|_| CommandError::Lost);
    }
    monitor.terminate(&spec.stop_signals());
    while monitor.advance_termination().is_some_and(|since_kill| since_kill < STOP_GRACE) {
        match tokio::time::timeout(TERMINATION_POLL_EVERY, &mut *exit).await {
            Ok(Ok(exit)) => return Ok((exit, reason)),
            Ok(Err(_)) => break,
            Err(_) => {}
        }
    }
    Err(CommandError::Unstoppable)
}
