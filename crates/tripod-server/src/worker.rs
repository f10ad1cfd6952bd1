//! The server as the worker of its own commands: leases the tasks of the queue `commands`, runs them with
//! [`CommandThread`](crate::commands::CommandThread), and records their results.
//!
//! A command that is running when the server ends, even by a crash, runs again after the next start and loses
//! no attempt.

use std::collections::HashMap;
use std::convert::Infallible;
use std::ffi::OsStr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde_json::json;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tripod::queue::{
    AfterFailure, Claim, DurableQueue, Filter, Lease, LeaseInfo, LeaseRequest, QueueError,
    QueueSettings, TaskId, TaskState,
};
use tripod_api::{
    ANY_MEMBER, Command, RawValue, Task, WAITS_IN_LINE, command_queue_of, is_command_queue,
};
use tripod_os::process::{SIGNAL_PATIENCE, is_stop_request};
use tripod_text::units::whole_ms;

use crate::access::lease_owner;
use crate::commands::command_queue::{StoredCommand, decode, stored_command};
use crate::commands::{CommandEnd, CommandTask, Ending, Program, TaskAttempt};
use crate::server::Server;
use orphans::{RENEW_EVERY, STOP_AFTER};

pub(crate) use sweep::sweep_output;

pub(crate) mod orphans;
mod sweep;

const NAME: &str = "tripod serve";

/// The duration of a lease; a single server renews it three times as often.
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
    [server.command_queue()]
        .into_iter()
        .chain(server.name().map(|_| command_queue_of(ANY_MEMBER)))
        .collect()
}

/// Runs commands until the server stops. Drops the last `is_open` when all results are recorded.
///
/// `has_taken_over` says whether [`take_over`] succeeded. If not, it is repeated until it does,
/// since a full disk may get free space.
pub(crate) async fn work(
    server: Arc<Server>,
    mut has_taken_over: bool,
    is_open: mpsc::Sender<Infallible>,
) {
    while !has_taken_over {
        server.sleep(PAUSE).await;
        if server.is_stopping() {
            return;
        }
        has_taken_over = take_over(&server).await;
    }
    tokio::spawn(stop_cancelled(Arc::clone(&server)));
    let mut review = tokio::time::interval(LEASE);
    let mut running = HashMap::<TaskId, JoinHandle<()>>::new();
    while !server.is_stopping() {
        let leases = tokio::select! {
            leases = lease(&server) => leases,
            () = server.stopping() => break,
            _ = review.tick(), if server.membership.is_some() => release_unknown(&server, &running).await.map(|()| Vec::new()),
        };
        match leases {
            Ok(leases) => {
                running.retain(|_, attempt| !attempt.is_finished());
                for lease in leases {
                    // A member that was cut off may still be running the task under an earlier lease.
                    if let Some(earlier) = running.remove(&lease.task.id) {
                        let _ = earlier.await;
                    }
                    running.insert(lease.task.id, start(&server, lease, is_open.clone()));
                }
            }
            Err(error) => {
                warn(&error);
                // A client has removed one of the member's queues, and only the member can create it again.
                if server.membership.is_some() && matches!(error, QueueError::Refused(_)) {
                    create_queues(&server).await.unwrap_or_else(|error| warn(&error));
                }
                server.sleep(PAUSE).await;
            }
        }
    }
}

/// Prepares the queue, and returns whether commands can run. If not, `/readyz` and the reasons of
/// commands report the error.
pub(crate) async fn take_over(server: &Server) -> bool {
    let error = prepare(server).await.err();
    if let Some(error) = &error {
        warn(error);
        // So that `/readyz` checks whether there is free space again.
        server.is_disk_full.store(true, Ordering::Relaxed);
    }
    server.commands_held.send_replace(error.as_ref().map(QueueError::to_string));
    error.is_none()
}

fn warn(error: &QueueError) {
    // The log already names the members that are missing.
    if !matches!(error, QueueError::NoMajority(_)) {
        tracing::warn!(%error, "cannot run commands for now");
    }
}

/// Creates the queues if necessary, and releases the leases of an earlier process.
async fn prepare(server: &Server) -> Result<(), QueueError> {
    create_queues(server).await?;
    let (queue, worker) = (&server.queue, name(server));
    for name in queues(server) {
        let is_own = name == server.command_queue();
        let claims = leases_in(queue, &name, |lease| is_own || *lease.worker == *worker)?;
        queue.release(&claims).await?;
    }
    Ok(())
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

/// Releases leases that were granted to this member although it never received the answer. The leader would renew them
/// for ever.
async fn release_unknown(
    server: &Server,
    running: &HashMap<TaskId, JoinHandle<()>>,
) -> Result<(), QueueError> {
    let mut claims = leases_in(&server.queue, &server.command_queue(), |_| true)?;
    claims.retain(|claim| running.get(&claim.task).is_none_or(JoinHandle::is_finished));
    if !claims.is_empty() {
        server.queue.release(&claims).await?;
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
    Ok(tasks
        .filter_map(|task| {
            Some(Claim { task: task.id, token: task.lease.filter(&is_wanted)?.token })
        })
        .collect())
}

async fn lease(server: &Server) -> Result<Vec<Lease>, QueueError> {
    let room = u32::try_from(server.commands.until_capacity().await).unwrap_or(u32::MAX);
    let request = LeaseRequest::new(queues(server), name(server), LEASE).tasks_max(room);
    server.queue.lease(&request.owner(lease_owner("server"))).await
}

/// Submits the command before returning, so that the next capacity includes it.
fn start(server: &Arc<Server>, lease: Lease, is_open: mpsc::Sender<Infallible>) -> JoinHandle<()> {
    let ended = stored_command(&lease.task)
        .and_then(|stored| command(stored, &lease))
        .map(|task| server.commands.run(task));
    let (server, claim) = (Arc::clone(server), lease.claim);
    tokio::spawn(async move {
        let recorded = match ended {
            Some(ended) => {
                let mut end = renew_until_end(&server, &lease, ended).await;
                if is_interrupted(&server, &end).await {
                    end.ending = Ending::Interrupted;
                }
                loop {
                    match record_end(&server, claim, &end).await {
                        Err(
                            QueueError::NoMajority(_)
                            | QueueError::Unconfirmed
                            | QueueError::DiskFull(_),
                        ) if server.membership.is_some() && !server.is_stopping() => {
                            server.sleep(PAUSE).await
                        }
                        recorded => break recorded,
                    }
                }
            }
            None => {
                let error = "the server cannot run this command";
                server.queue.fail(claim, error, AfterFailure::Never).await.map(drop)
            }
        };
        if let Err(error) = recorded {
            tracing::warn!(task = %claim.task, %error, "cannot record the end of a command");
        }
        drop(is_open);
    })
}

fn command(stored: StoredCommand, lease: &Lease) -> Option<CommandTask> {
    let StoredCommand { command, timeout_ms } = stored;
    let Command { argv, script, directory, environment, memory_bytes, splits_output } = command;
    let mut words = argv.iter().map(decode).collect::<Option<Vec<_>>>()?.into_iter();
    let program = match &script {
        Some(script) => Program::Script {
            shell: OsStr::new("/bin/sh").into(),
            text: decode(script)?,
            parameters: words.collect(),
        },
        None => Program::Words { name: words.next()?, found: None, arguments: words.collect() },
    };
    let variables = environment.iter();
    let variables = variables.map(|(name, value)| Some((name.into(), decode(value)?)));
    Some(CommandTask {
        attempt: attempt(lease),
        program,
        directory: directory.as_ref().and_then(decode).map(Into::into),
        variables: variables.collect::<Option<_>>()?,
        joins_output: !splits_output,
        priority: lease.task.priority,
        timeout: timeout_ms.map(Duration::from_millis),
        memory_bytes,
        kind: Arc::clone(&lease.task.kind),
    })
}

fn attempt(lease: &Lease) -> TaskAttempt {
    TaskAttempt { id: lease.task.id.get(), number: lease.task.attempts }
}

/// The progress of a command: the memory that it uses, or a note that it was leased in advance and has not started.
pub(crate) async fn progress(server: &Server, id: TaskId) -> Option<Box<RawValue>> {
    let running = server.commands.running().await;
    let progress = match running.iter().find(|running| running.attempt.id == id.get()) {
        Some(running) => json!({ "memory_bytes": running.used_bytes }),
        None => json!(WAITS_IN_LINE),
    };
    tripod_api::to_raw(&progress).ok()
}

/// Marks the commands among `tasks` that are leased but not yet started.
pub(crate) async fn mark_waiting(server: &Server, tasks: &mut [Task]) {
    let own = name(server);
    let is_leased = |task: &&mut Task| {
        is_command_queue(&task.queue)
            && task.lease.as_ref().is_some_and(|lease| lease.worker == own)
    };
    let mut leased = tasks.iter_mut().filter(is_leased).peekable();
    if leased.peek().is_none() {
        return;
    }
    let running = server.commands.running().await;
    let waiting = leased.filter(|task| !running.iter().any(|run| run.attempt.id == task.id));
    for lease in waiting.filter_map(|task| task.lease.as_mut()) {
        lease.progress = tripod_api::to_raw(WAITS_IN_LINE).ok();
    }
}

/// Renews the lease of a command until it has ended.
async fn renew_until_end(
    server: &Server,
    lease: &Lease,
    ended: impl Future<Output = CommandEnd>,
) -> CommandEnd {
    let mut ended = std::pin::pin!(ended);
    let patience =
        if *lease.task.queue == *server.command_queue() { Duration::MAX } else { STOP_AFTER };
    let renewing = async { while timeout(patience, renew(server, lease)).await.is_ok() {} };
    tokio::select! {
        end = &mut ended => return end,
        () = renewing => server.commands.cancel(attempt(lease)),
    }
    tracing::warn!(task = %lease.claim.task, "stopping a command, since another member may take it over");
    let end = ended.await;
    if end.ending == Ending::Cancelled {
        CommandEnd { ending: Ending::Interrupted, ..end }
    } else {
        end
    }
}

/// Waits until a renewal is due, and retries until the queue has answered it.
async fn renew(server: &Server, lease: &Lease) {
    loop {
        sleep(server.cluster().map_or(LEASE / 3, |_| RENEW_EVERY)).await;
        match server.queue.heartbeat(&[lease.claim], LEASE).await.as_deref() {
            Ok([Ok(TaskState::Running)]) => return,
            // The task was cancelled. A disk error, however, is no reason to stop the command.
            Ok(_) => return server.commands.cancel(attempt(lease)),
            Err(error) => tracing::warn!(task = %lease.claim.task, %error,
                "cannot extend the lease of a command"),
        }
    }
}

/// Whether a command was ended by a signal that was meant for the server: systemd, for example,
/// signals all processes of a unit, and the command may receive it first.
async fn is_interrupted(server: &Server, end: &CommandEnd) -> bool {
    if end.ending != Ending::Failed || !is_stop_request(end.signal, end.exit_code) {
        return false;
    }
    server.sleep(SIGNAL_PATIENCE).await;
    server.is_stopping()
}

async fn record_end(server: &Server, claim: Claim, end: &CommandEnd) -> Result<(), QueueError> {
    let queue = &server.queue;
    let reason = end.reason.as_deref().unwrap_or_default();
    tracing::debug!(task = %claim.task, ending = end.ending.name(), reason, "a command has ended");
    match end.ending {
        Ending::Succeeded => {
            let mut result = json!({
                "wall_ms": whole_ms(end.wall_time),
                "user_ms": whole_ms(end.user_time),
                "system_ms": whole_ms(end.system_time),
                "memory_peak_bytes": end.memory_peak_bytes,
                "memory_stops": end.memory_stops,
                "output_bytes": end.output.kept_bytes,
                "output_dropped_bytes": end.output.dropped_bytes,
            });
            if let Some(member) = server.name() {
                result["member"] = member.into();
            }
            queue.complete(claim, result.to_string()).await.map(drop)
        }
        Ending::Interrupted | Ending::NotStarted => queue.release(&[claim]).await.map(drop),
        Ending::Cancelled => queue.fail(claim, "", AfterFailure::Never).await.map(drop),
        _ => queue.fail(claim, reason, AfterFailure::Backoff).await.map(drop),
    }
}

/// Stops commands as soon as their tasks are cancelled. Commands that it misses are stopped at the next heartbeat.
async fn stop_cancelled(server: Arc<Server>) {
    let mut changes = server.queue.changes();
    loop {
        match changes.recv().await {
            Ok(change)
                if change.state == TaskState::Stopping && is_command_queue(&change.queue) =>
            {
                if let Some(task) = server.queue.task(change.task) {
                    server
                        .commands
                        .cancel(TaskAttempt { id: task.id.get(), number: task.attempts });
                }
            }
            Ok(_) | Err(RecvError::Lagged(_)) => {}
            Err(RecvError::Closed) => return,
        }
    }
}
