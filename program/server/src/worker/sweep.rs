//! Removes the output of commands whose tasks are no longer stored.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use std::{fs, io};

use tokio::time::Instant;
use tripod::queue::{DurableQueue, TaskId, TaskState};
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
        let queue = server.queue.clone();
        let folder = server.output.clone();
        // Catch up first. A member that is behind may not know a task yet, and would remove its
        // output.
        if let Some(cluster) = server.cluster()
            && cluster.catch_up().await.is_err()
        {
            server.sleep(RETRY_DELAY).await;
            continue;
        }
        let mut ended = ended_commands(&server.queue);
        let began = Instant::now();
        let swept = tokio::task::spawn_blocking(move || remove_forgotten(&queue, &folder)).await;
        if let Ok(Err(error)) = swept {
            tracing::warn!(%error, "cannot remove old output of commands");
        }
        // Sweeps of a large folder take at most a twentieth of the time.
        let pause = CHECK_EVERY.max(20 * began.elapsed());
        while !server.is_stopping() && began.elapsed() < SWEEP_EVERY {
            server.sleep(pause).await;
            if server.has_pruned.swap(false, Ordering::Relaxed) {
                break;
            }
            let before = std::mem::replace(&mut ended, ended_commands(&server.queue));
            if ended < before {
                break;
            }
        }
    }
}

/// How many ended commands are stored.
fn ended_commands(queue: &DurableQueue) -> u64 {
    let states = [TaskState::Succeeded, TaskState::Dead, TaskState::Cancelled];
    let queues = queue.queues().into_iter().filter(|queue| is_command_queue(&queue.name));
    queues.flat_map(|queue| states.map(|state| u64::from(queue.count(state)))).sum()
}

fn remove_forgotten(queue: &DurableQueue, folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let id = entry.file_name().to_str().and_then(output_log::task_of);
        let is_forgotten = id.is_some_and(|id| queue.task(TaskId::new(id)).is_none());
        if is_forgotten && entry.file_type()?.is_file() {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
