//! The server as the worker of its own commands: leases the tasks of the queue `commands`, runs
//! them with [`CommandThread`](crate::commands::CommandThread), and records their results.
//!
//! The start of a command is on disk before the command begins: its lease is *tentative* until
//! then. So after a stop or a crash, a command that had not begun returns to its queue. One that
//! had begun fails, or returns without losing an attempt if it is safe to repeat.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tripod::queue::{
    AfterFailure, Claim, DurableQueue, Filter, Lease, LeaseInfo, LeaseRequest, QueueError,
    QueueSettings, Remark, TaskId, TaskInfo, TaskState,
};
use tripod_api::{ANY_MEMBER, Queue, Task, WAITS_IN_LINE, command_queue_of, is_command_queue};
use tripod_os::process::{SIGNAL_PATIENCE, is_stop_request};
use tripod_text::units::whole_ms;

use crate::access::lease_owner;
use crate::commands::command_queue::may_rerun;
use crate::commands::{CommandEnd, CommandEnding, CommandTask, RERUN_HINT, TaskAttempt};
use crate::server::Server;
use orphans::{RENEW_EVERY, STOP_AFTER};

pub(crate) use sweep::sweep_output;

pub(crate) mod orphans;
mod sweep;

const NAME: &str = "tripod serve";

/// The kinds of notices: the tasks that a queue adds to report dead or late tasks.
const NOTICE_KINDS: [&str; 2] = ["on_dead", "on_late"];

/// The duration of a lease; a single server renews it three times in this period.
pub(crate) const LEASE: Duration = Duration::from_secs(60);

/// How long to wait after an error of the queue.
const PAUSE: Duration = Duration::from_secs(1);

/// The name of the server in its leases.
pub(crate) fn name(server: &Server) -> String {
    server.name().map_or_else(|| NAME.to_owned(), |member| format!("{NAME} on {member}"))
}

/// Extracts the name of the member from a worker's name that [`name`] has made.
pub(crate) fn member_of(worker: &str) -> Option<&str> {
    worker.strip_prefix(NAME)?.strip_prefix(" on ")
}

/// The queues whose commands the server runs.
fn queues(server: &Server) -> Vec<String> {
    let shared = server.name().map(|_| command_queue_of(ANY_MEMBER));
    [server.command_queue()].into_iter().chain(shared).collect()
}

/// Runs commands until the server stops. The last copy of `shutdown_guard` is dropped when all
/// results are recorded.
///
/// `is_prepared` says whether [`prepare`] succeeded. If not, it is repeated until it succeeds,
/// since a full disk may have free space later.
pub(crate) async fn work(
    server: Arc<Server>,
    mut is_prepared: bool,
    shutdown_guard: mpsc::Sender<Infallible>,
) {
    while !is_prepared {
        server.sleep(PAUSE).await;
        if server.is_stopping() {
            return;
        }
        is_prepared = prepare(&server).await;
    }
    tokio::spawn(stop_cancelled(Arc::clone(&server)));
    let mut review = tokio::time::interval(LEASE);
    let mut running = HashMap::<TaskId, JoinHandle<()>>::new();
    while !server.is_stopping() {
        let leases = tokio::select! {
            leases = lease(&server) => leases,
            () = server.shutdown.cancelled() => break,
            _ = review.tick(), if server.membership.is_some() => release_unknown(&server, &running).await.map(|()| Vec::new()),
        };
        match leases {
            Ok(leases) => {
                running.retain(|_, attempt| !attempt.is_finished());
                for lease in leases {
                    // A member that was cut off may still be running the task under an earlier
                    // lease.
                    if let Some(earlier) = running.remove(&lease.task.id) {
                        let _ = earlier.await;
                    }
                    running.insert(lease.task.id, start(&server, lease, shutdown_guard.clone()));
                }
            }
            Err(error) => {
                warn(&error);
                // A client has removed one of the member's queues, and only the member can create
                // it again.
                if server.membership.is_some() && matches!(error, QueueError::Refused(_)) {
                    create_queues(&server).await.unwrap_or_else(|error| warn(&error));
                }
                server.sleep(PAUSE).await;
            }
        }
    }
}

/// Prepares the queue, and returns whether commands can run. If not, the error is shown in the
/// incidents and in the reasons why a command waits.
pub(crate) async fn prepare(server: &Server) -> bool {
    let error = reclaim_queues(server).await.err();
    if let Some(error) = &error {
        warn(error);
    }
    server.command_error.send_replace(error.as_ref().map(QueueError::to_string));
    error.is_none()
}

fn warn(error: &QueueError) {
    // A missing majority needs no warning here, since the missing members have been logged already.
    if !matches!(error, QueueError::NoMajority(_)) {
        tracing::warn!(%error, "cannot run commands for now");
    }
}

/// Creates the queues if necessary, and releases the leases of an earlier process.
async fn reclaim_queues(server: &Server) -> Result<(), QueueError> {
    create_queues(server).await?;
    let queue = &server.queue;
    let worker = name(server);
    for name in queues(server) {
        let is_own = name == server.command_queue();
        let claims = leases_in(queue, &name, |lease| is_own || *lease.worker == *worker)?;
        let remark = |claim: &Claim| {
            (claim.task, Remark::default().reason("its server has ended meanwhile"))
        };
        release_interrupted(&queue.remarking(claims.iter().map(remark)), claims).await?;
    }
    Ok(())
}

/// Ends the leases of commands that no server runs any more. Commands that have not begun, or are
/// safe to repeat, return to their queue. The others fail.
async fn release_interrupted(queue: &DurableQueue, claims: Vec<Claim>) -> Result<(), QueueError> {
    let (unbegun, begun): (Vec<_>, Vec<_>) =
        claims.into_iter().partition(|claim| is_unbegun(queue, claim));
    let (repeatable, failed): (Vec<_>, Vec<_>) = begun
        .into_iter()
        .partition(|claim| queue.task(claim.task).is_some_and(|task| may_rerun(&task)));
    for claim in failed {
        queue.fail(claim, &interrupted(), AfterFailure::Never).await?;
    }
    if !unbegun.is_empty() {
        queue.decline(&unbegun).await?;
    }
    queue.release(&repeatable).await.map(drop)
}

/// The error of a command that has lost its server, and must not start twice.
fn interrupted() -> String {
    format!("its server stopped or was lost while it ran; {RERUN_HINT}")
}

fn is_unbegun(queue: &DurableQueue, claim: &Claim) -> bool {
    queue.look(|table| table.is_tentative(claim.task))
}

async fn create_queues(server: &Server) -> Result<(), QueueError> {
    for name in queues(server) {
        if let Some(cluster) = server.cluster() {
            cluster.reserve_queue(&name).await?;
        } else if server.queue.look(|table| table.queue(&name).is_none()) {
            server.queue.configure(name, QueueSettings::default()).await?;
        }
    }
    Ok(())
}

/// Releases leases that were granted to this member although it never received the answer. The
/// leader would renew them for ever.
async fn release_unknown(
    server: &Server,
    running: &HashMap<TaskId, JoinHandle<()>>,
) -> Result<(), QueueError> {
    let mut claims = leases_in(&server.queue, &server.command_queue(), |_| true)?;
    claims.retain(|claim| running.get(&claim.task).is_none_or(JoinHandle::is_finished));
    if !claims.is_empty() {
        release_interrupted(&server.queue, claims).await?;
    }
    Ok(())
}

/// The claims for those leases of a queue that `is_wanted` accepts.
pub(crate) fn leases_in(
    queue: &DurableQueue,
    name: &str,
    is_wanted: impl Fn(&LeaseInfo) -> bool,
) -> Result<Vec<Claim>, QueueError> {
    let held = Filter {
        queue: Some(name.into()),
        states: vec![TaskState::Running, TaskState::Stopping],
        ..Filter::default()
    };
    let tasks = queue.tasks(&held, None, usize::MAX)?.tasks.into_iter();
    let leases = tasks.filter_map(|task| Some((task.id, task.lease.filter(&is_wanted)?)));
    Ok(leases.map(|(task, lease)| Claim { task, token: lease.token }).collect())
}

/// Leases as many commands as there is room for. Commands that report dead or late tasks are leased
/// even without room.
async fn lease(server: &Server) -> Result<Vec<Lease>, QueueError> {
    let request = LeaseRequest::new(queues(server), name(server), LEASE)
        .owner(lease_owner("server"))
        .tentative();
    let notices = request.clone().kinds(NOTICE_KINDS);
    let room = tokio::select! {
        biased;
        room = server.commands.until_capacity() => room,
        leases = server.queue.lease(&notices) => return leases,
    };
    server.queue.lease(&request.tasks_max(u32::try_from(room).unwrap_or(u32::MAX))).await
}

/// Starts a leased command, and records its end in a separate task. The command is submitted before
/// this returns, so that the next reading of the capacity includes it.
fn start(
    server: &Arc<Server>,
    lease: Lease,
    shutdown_guard: mpsc::Sender<Infallible>,
) -> JoinHandle<()> {
    let submitted = command_of(&lease.task).map(|mut command| {
        tokio::spawn(permit_start(Arc::clone(server), lease.claim, command.ask_before_start()));
        server.commands.run(command)
    });
    let server = Arc::clone(server);
    let claim = lease.claim;
    tokio::spawn(async move {
        let recorded = match submitted {
            Ok(ended) => finish(&server, &lease, ended).await,
            Err(error) => server.queue.fail(claim, &error, AfterFailure::Never).await.map(drop),
        };
        if let Err(error) = recorded {
            tracing::warn!(task = %claim.task, %error, "cannot record the end of a command");
        }
        drop(shutdown_guard);
    })
}

/// The command of a leased task, or the error with which the task fails.
fn command_of(task: &TaskInfo) -> Result<CommandTask, String> {
    let command = CommandTask::of(task).ok_or("the server cannot run this command")?;
    // A notice has several attempts, so the queue hands it out again after its lease has expired.
    if task.attempts > 1 && !may_rerun(task) { Err(interrupted()) } else { Ok(command) }
}

/// Records that a command begins once it has `asked`, and then lets it start. The command does not
/// start if its task was cancelled or its lease is lost.
async fn permit_start(
    server: Arc<Server>,
    claim: Claim,
    asked: oneshot::Receiver<oneshot::Sender<()>>,
) {
    let Ok(permit) = asked.await else { return };
    while !permit.is_closed() && !server.is_stopping() {
        match server.queue.begin(&[claim], LEASE).await.as_deref() {
            Ok([Ok(TaskState::Running)]) => return permit.send(()).unwrap_or_default(),
            Ok(_) => return,
            Err(error) => warn(error),
        }
        server.sleep(PAUSE).await;
    }
}

/// Renews the lease of a command until the command ends, and then reports the result to the queue.
/// The report is retried while the cluster is unavailable or the disk is full.
async fn finish(
    server: &Server,
    lease: &Lease,
    ended: impl Future<Output = CommandEnd>,
) -> Result<(), QueueError> {
    let mut end = renew_until_end(server, lease, ended).await;
    if let Some(bytes) = end.last_run.as_ref().and_then(|run| run.memory_peak_bytes) {
        server.peaks.note(&lease.task.kind, bytes);
    }
    // The signal may have been meant for the server: systemd signals all processes of a unit, in
    // any order.
    if let (CommandEnding::Failed, Some(run)) = (end.ending, &end.last_run)
        && is_stop_request(run.outcome.signal(), run.outcome.exit_code())
    {
        server.sleep(SIGNAL_PATIENCE).await;
        if server.is_stopping() {
            end.ending = CommandEnding::Interrupted;
        }
    }
    loop {
        match record_end(server, lease, &end).await {
            Err(QueueError::NoMajority(_) | QueueError::Unconfirmed | QueueError::DiskFull(_))
                if !server.is_stopping() => {}
            recorded => return recorded,
        }
        server.sleep(PAUSE).await;
    }
}

/// Sets the progress of the commands among `tasks` that this server has leased: a note if one has
/// not started yet, and otherwise, if `shows_memory`, the memory that it uses.
pub(crate) async fn add_progress(server: &Server, tasks: &mut [Task], shows_memory: bool) {
    let own = name(server);
    let commands = tasks.iter_mut().filter(|task| is_command_queue(&task.queue));
    let leases = commands.filter_map(|task| Some((task.id, task.lease.as_mut()?)));
    let leases: Vec<_> = leases.filter(|(_, lease)| lease.worker == own).collect();
    if leases.is_empty() {
        return;
    }
    let used_bytes = server.commands.used_bytes().await;
    for (id, lease) in leases {
        let progress = match used_bytes.get(&id) {
            None => json!(WAITS_IN_LINE),
            Some(bytes) if shows_memory => json!({ "memory_bytes": bytes }),
            Some(_) => continue,
        };
        lease.progress = tripod_api::to_raw(&progress).ok();
    }
}

/// Counts the commands as queued that this server has leased, but not started.
pub(crate) async fn count_waiting_commands(server: &Server, queue: &mut Queue) {
    if !is_command_queue(&queue.name) || queue.counts.running == 0 {
        return;
    }
    let own = name(server);
    let leased = leases_in(&server.queue, &queue.name, |lease| *lease.worker == own);
    let started = server.commands.used_bytes().await;
    let waiting = leased.iter().flatten().filter(|it| !started.contains_key(&it.task.get()));
    let waiting = queue.counts.running.min(waiting.count() as u32);
    queue.counts.running -= waiting;
    queue.counts.queued += waiting;
}

/// Renews the lease of a command until the command has ended. If other members can run it and no
/// renewal succeeds for `STOP_AFTER`, the command is terminated.
async fn renew_until_end(
    server: &Server,
    lease: &Lease,
    ended: impl Future<Output = CommandEnd>,
) -> CommandEnd {
    let mut ended = std::pin::pin!(ended);
    let limit =
        if *lease.task.queue == *server.command_queue() { Duration::MAX } else { STOP_AFTER };
    let renewing = async { while timeout(limit, renew(server, lease)).await.is_ok() {} };
    tokio::select! {
        end = &mut ended => return end,
        () = renewing => server.commands.cancel(TaskAttempt::latest(&lease.task)),
    }
    tracing::warn!(task = %lease.claim.task, "stopping a command, since another member may take it over");
    let mut end = ended.await;
    if end.ending == CommandEnding::Cancelled {
        end.ending = if end.last_run.is_some() {
            CommandEnding::Interrupted
        } else {
            CommandEnding::NotStarted
        };
    }
    end
}

/// Waits until a renewal is due, and retries until the queue has answered it.
async fn renew(server: &Server, lease: &Lease) {
    loop {
        sleep(server.cluster().map_or(LEASE / 3, |_| RENEW_EVERY)).await;
        match server.queue.heartbeat(&[lease.claim], LEASE).await.as_deref() {
            Ok([Ok(TaskState::Running)]) => return,
            // The task was cancelled, or its lease is lost. A disk error, however, is no reason to
            // end the command.
            Ok(_) => return server.commands.cancel(TaskAttempt::latest(&lease.task)),
            Err(error) => tracing::warn!(task = %lease.claim.task, %error,
                "cannot extend the lease of a command"),
        }
    }
}

async fn record_end(server: &Server, lease: &Lease, end: &CommandEnd) -> Result<(), QueueError> {
    let claim = lease.claim;
    let reason = end.reason.as_str();
    let peak_bytes = end.last_run.as_ref().and_then(|run| run.memory_peak_bytes);
    let remark = Remark::default().memory_peak_bytes(peak_bytes).unstarted(end.last_run.is_none());
    let remark = remark.reason(if end.ending == CommandEnding::Interrupted { reason } else { "" });
    let queue = &server.queue.remarking([(claim.task, remark)]);
    tracing::debug!(task = %claim.task, ending = end.ending.as_ref(), reason, "a command has ended");
    match (end.ending, &end.last_run) {
        (CommandEnding::Succeeded, Some(run)) => {
            let mut result = json!({
                "wall_ms": whole_ms(run.wall_time),
                "user_ms": whole_ms(run.user_time),
                "system_ms": whole_ms(run.system_time),
                "memory_peak_bytes": run.memory_peak_bytes,
                "memory_stops": end.memory_stops,
                "output_bytes": run.output.kept_bytes,
                "output_dropped_bytes": run.output.dropped_bytes,
            });
            if let Some(member) = server.name() {
                result["member"] = member.into();
            }
            queue.complete(claim, result.to_string()).await.map(drop)
        }
        (CommandEnding::Interrupted, _) => release_interrupted(queue, vec![claim]).await,
        (CommandEnding::NotStarted, _) => queue.release(&[claim]).await.map(drop),
        (CommandEnding::Cancelled, _) => queue.fail(claim, "", AfterFailure::Never).await.map(drop),
        _ if may_rerun(&lease.task) => {
            queue.fail(claim, reason, AfterFailure::Backoff).await.map(drop)
        }
        _ => queue.fail(claim, reason, AfterFailure::Never).await.map(drop),
    }
}

/// Stops commands as soon as their tasks are cancelled. If a cancellation is missed here, the
/// command is stopped at the next heartbeat.
async fn stop_cancelled(server: Arc<Server>) {
    let mut changes = server.queue.changes();
    loop {
        let change = match changes.recv().await {
            Ok(change) => change,
            Err(RecvError::Lagged(_)) => continue,
            Err(RecvError::Closed) => return,
        };
        if change.state == TaskState::Stopping
            && is_command_queue(&change.queue)
            && let Some(task) = server.queue.task(change.task)
        {
            server.commands.cancel(TaskAttempt::latest(&task));
        }
    }
}
