//! Removes the output of commands whose tasks are no longer stored.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use tripod::queue::{DurableQueue, TaskId};

use crate::commands::output_log;
use crate::server::Server;

const SWEEP_EVERY: Duration = Duration::from_secs(3_600);

/// How long a member waits after it has failed to catch up.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Runs until the server stops.
pub(crate) async fn sweep_output(server: Arc<Server>) {
    while !server.is_stopping() {
        let (queue, folder) = (server.queue.clone(), server.output.clone());
        // A member that is behind may not know of a task yet.
        if let Some(cluster) = server.cluster()
            && cluster.catch_up().await.is_err()
        {
            server.sleep(RETRY_DELAY).await;
            continue;
        }
        let swept = tokio::task::spawn_blocking(move || remove_forgotten(&queue, &folder)).await;
        if let Ok(Err(error)) = swept {
            tracing::warn!(%error, "cannot remove old output of commands");
        }
        server.sleep(SWEEP_EVERY).await;
    }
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
