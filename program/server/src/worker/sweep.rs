//! Removes the output of tasks that are no longer stored, and that of workers if the tasks need the
//! disk.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use std::{fs, io};

use tokio::time::Instant;
use tripod::queue::{DurableQueue, TaskState};
use tripod_api::is_command_queue;

use crate::commands::output_log;
use crate::server::Server;

/// The longest time between two sweeps. It is needed because removals go unnoticed under a steady
/// load, when tasks end as fast as others are removed.
const SWEEP_EVERY: Duration = Duration::from_secs(3_600);

/// How often to check whether tasks were removed, as by `tripod prune` here or at another member.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// How long a member waits after it has failed to catch up.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Removes the output of tasks that are no longer stored, again and again until the server stops.
pub(crate) async fn sweep_output(server: Arc<Server>) {
    while !server.is_stopping() {
        // Catch up first. A member that is behind may not know a task yet, and would remove its
        // output.
        if let Some(cluster) = server.cluster()
            && cluster.catch_up().await.is_err()
        {
            server.sleep(RETRY_DELAY).await;
            continue;
        }
        let mut ended = ended_tasks(&server.queue);
        let began = Instant::now();
        let own = Arc::clone(&server);
        let swept = tokio::task::spawn_blocking(move || sweep(&own)).await;
        if let Ok(Err(error)) = swept {
            tracing::warn!(%error, "cannot remove old output of commands");
        }
        // Sweeps of a large folder take at most a twentieth of the time.
        let pause = CHECK_EVERY.max(20 * began.elapsed());
        while !server.is_stopping() && began.elapsed() < SWEEP_EVERY {
            server.sleep(pause).await;
            if server.has_pruned.swap(false, Ordering::Relaxed) || server.queue.is_disk_tight() {
                break;
            }
            let before = std::mem::replace(&mut ended, ended_tasks(&server.queue));
            if ended.iter().zip(before).any(|(now, before)| *now < before) {
                break;
            }
        }
    }
}

/// How many ended tasks of workers are stored, and how many ended commands.
fn ended_tasks(queue: &DurableQueue) -> [u64; 2] {
    let states = [TaskState::Succeeded, TaskState::Dead, TaskState::Cancelled];
    let mut counts = [0; 2];
    for queue in queue.queues() {
        let ended = states.map(|state| u64::from(queue.count(state)));
        counts[usize::from(is_command_queue(&queue.name))] += ended.iter().sum::<u64>();
    }
    counts
}

fn sweep(server: &Server) -> io::Result<()> {
    let is_gone = |task| server.state_of(task).is_none();
    server.worker_output.sweep(is_gone);
    if server.queue.is_disk_tight() {
        server.worker_output.halve(|task| server.has_succeeded(task));
    }
    for entry in fs::read_dir(&server.output)? {
        let entry = entry?;
        let id = entry.file_name().to_str().and_then(output_log::task_of);
        if id.is_some_and(is_gone) && entry.file_type()?.is_file() {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
