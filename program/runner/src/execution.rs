//! Runs a command that was admitted, as a task of the scheduler. The scheduler gives the command
//! its timeout, its cancellation and its metrics.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::{Notify, oneshot};
use tripod_machine::rules::Entry;
use tripod_machine::rules::bankers_algorithm::Bound;
use tripod_os::process::is_shortage;
use tripod_os::process::reaper::ExitStatus;
use tripod_scheduler::{StopReason, Task, TaskContext, TaskError, TaskScheduler};

use crate::admission::{Admitted, StartFacts};
use crate::command::{CommandOutcome, FinishedCommand, Output, Spec, with_slot};
use crate::context::RunnerContext;
use crate::error::{CommandError, NoResult};
use crate::monitor::{MemoryMonitor, MonitorHandle};
use crate::threads::ThreadCount;
use end::{End, STOP_GRACE, wait_for_end};
use output::{Sink, collect};
use start::{RunningProcess, prepare, start, start_error};

mod end;
mod output;
mod start;

/// How often to check the timeout of a paused command whose time is nearly up.
const TIMEOUT_PRECISION: Duration = Duration::from_millis(5);

/// A command that may start now.
pub(crate) struct Execution<O, S> {
    pub(crate) shared: Arc<RunnerContext>,
    pub(crate) admitted: Admitted,
    pub(crate) spec: Spec,
    pub(crate) output: O,
    pub(crate) on_start: S,
}

impl<O: Output, S: FnOnce(StartFacts) + Send + 'static> Execution<O, S> {
    /// Runs the command as a task of this `kind`, and terminates it once it is `cancelled`.
    pub(crate) async fn run(
        self,
        scheduler: &TaskScheduler,
        kind: &'static str,
        cancelled: impl Future<Output = ()>,
    ) -> Result<FinishedCommand<O>, NoResult> {
        let (priority, grace) = (self.spec.priority, STOP_GRACE + self.spec.grace());
        // A task that was stopped gives no value, but its command still has a result.
        let (report, mut result) = oneshot::channel();
        let task = Task::with_context(|context| async move {
            drop(report.send(self.in_task(&context).await));
        });
        let task = task.kind(kind).priority(priority).cancel_grace(grace);
        let mut handle =
            scheduler.submit(task).map_err(|error| NoResult::Lost(error.to_string()))?;
        let end = tokio::select! {
            biased;
            end = &mut handle => end,
            () = cancelled => {
                scheduler.cancel(handle.id());
                handle.await
            }
        };
        result.try_recv().map_err(|_| match end {
            Ok(()) | Err(TaskError::Cancelled) => NoResult::NotRun,
            Err(error) => NoResult::Lost(format!("{error}, and it could not be stopped")),
        })
    }

    async fn in_task(self, context: &TaskContext) -> FinishedCommand<O> {
        let Self { shared, admitted, mut spec, output, on_start } = self;
        // The next command may start as soon as the ticket is dropped.
        let Admitted { ticket: _ticket, permit, features, entry, threads, facts } = admitted;
        on_start(facts);
        let permit = match permit {
            Ok(permit) => permit,
            Err(problem) => {
                return FinishedCommand::without_a_run(output, CommandOutcome::Error(problem));
            }
        };
        spec.variables.extend(permit.variables());
        let finished = run_processes(&shared, spec, entry, threads, output, context).await;
        if let Some(peak) = finished.peak(features) {
            shared.monitor.with_peaks(|peaks| peaks.add(peak));
        }
        finished
    }
}

/// Runs `spec` until it ends, or until the task that it belongs to ends.
async fn run_processes<O: Output>(
    shared: &RunnerContext,
    mut spec: Spec,
    entry: Entry,
    threads: ThreadCount,
    output: O,
    context: &TaskContext,
) -> FinishedCommand<O> {
    let mut finished = FinishedCommand::without_a_run(output, CommandOutcome::Killed);
    let prepared = prepare(&mut spec).await;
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
        if let Err(reason) = prepared {
            return CommandOutcome::Error(CommandError::Given(reason));
        }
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
