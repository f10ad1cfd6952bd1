//! Waits for the end of a command, and terminates the command if necessary.
//!
//! A command has ended when its first process has ended, and its output is closed or its process
//! group is empty. So the output of `job &` is whole, and a daemon holds nothing up. Whatever is
//! left then keeps running, as under xargs.

use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tripod_os::process::reaper::{Exit, ExitStatus};
use tripod_os::process::{groups, table};
use tripod_scheduler::{StopReason, TaskContext};

use crate::child::Child;
use crate::command::Spec;
use crate::context::RunnerContext;
use crate::error::CommandError;
use crate::messages::Messages;
use crate::monitor::MonitorHandle;

/// How long after a command's own grace period the scheduler drops its task.
pub(super) const STOP_GRACE: Duration = Duration::from_secs(10);

/// How long to wait for the remaining processes of an ended command to die after they were
/// signalled. After that, the runner continues without them.
const GROUP_GRACE: Duration = Duration::from_secs(5);

const GROUP_POLL_EVERY: Duration = Duration::from_millis(1);
/// How long to wait for the exit status of a process that looks ended. A process also looks ended
/// if only its first thread has ended.
const REAP_GRACE: Duration = Duration::from_millis(500);
/// How often to look after a command that is being terminated.
const TERMINATION_POLL_EVERY: Duration = Duration::from_millis(20);

/// The user is told of a wait for background processes that lasts this long.
const BACKGROUND_WAIT_TOLD_AFTER: Duration = Duration::from_secs(2);

/// How the processes of a command have ended.
pub(super) struct End {
    /// How the command's first process has exited.
    pub(super) exit: Exit,
    /// Set if the command was terminated because it was cancelled or timed out.
    pub(super) reason: Option<StopReason>,
    /// Whether the system has killed a process of the command for memory.
    pub(super) has_lost_process: bool,
}

/// Waits until the command has ended. `closed` completes when no process holds its output.
pub(super) async fn wait_for_end(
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
