//! The state of a server.

use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tripod::MetricsCollector;
use tripod::queue::cluster::Cluster;
use tripod::queue::{DurableQueue, TaskId, TaskState};
use tripod_api::{COMMAND_QUEUE, Problem, command_queue_of};

use crate::access::tokens::Tokens;
use crate::certificate::Certificate;
use crate::commands::CommandThread;
use crate::connections::Connections;
use crate::demand::Demands;
use crate::history::History;
use crate::kinds::AskedKinds;
use crate::members::Membership;
use crate::memory::BodyBudgets;
use crate::peaks::Peaks;
use crate::roster::Roster;
use crate::trouble_cache::Troubles;
use crate::worker_output::WorkerOutput;

/// The state of the server that requests and background tasks share.
#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) queue: DurableQueue,
    /// `None` for a single server.
    pub(crate) membership: Option<Arc<Membership>>,
    pub(crate) tokens: Arc<Tokens>,
    pub(crate) metrics: MetricsCollector,
    /// `None` if the recording could not be started.
    pub(crate) history: Option<History>,
    /// Runs the command tasks.
    pub(crate) commands: CommandThread,
    /// The folder with the output of commands.
    pub(crate) output: PathBuf,
    pub(crate) worker_output: WorkerOutput,
    pub(crate) connections: Connections,
    /// `None` without TLS.
    pub(crate) certificate: Option<Arc<Certificate>>,
    pub(crate) demands: Demands,
    pub(crate) kinds: AskedKinds,
    pub(crate) roster: Roster,
    pub(crate) peaks: Peaks,
    pub(crate) troubles: Troubles,
    /// The address for a browser on this machine.
    pub(crate) url: OnceLock<String>,
    pub(crate) openapi: String,
    /// Budgets for large requests and responses.
    pub(crate) memory: BodyBudgets,
    /// A token that is cancelled when the server begins to stop.
    pub(crate) shutdown: CancellationToken,
    /// Why commands cannot run; `None` if they can.
    pub(crate) command_error: watch::Sender<Option<String>>,
    /// Whether this server has pruned tasks since it last removed the output files of tasks that
    /// are gone.
    pub(crate) has_pruned: AtomicBool,
}

impl Server {
    pub(crate) fn history(&self) -> Result<&History, Problem> {
        let missing = || crate::problems::unavailable("the server cannot record its metrics");
        self.history.as_ref().ok_or_else(missing)
    }

    pub(crate) fn cluster(&self) -> Option<&Cluster> {
        self.membership.as_ref().map(|membership| &membership.cluster)
    }

    /// The name of this member; `None` for a single server.
    pub(crate) fn name(&self) -> Option<&str> {
        self.cluster().map(|cluster| &*cluster.own().name)
    }

    /// The queue of the commands that only this server runs.
    pub(crate) fn command_queue(&self) -> String {
        self.name().map_or_else(|| COMMAND_QUEUE.to_owned(), command_queue_of)
    }

    /// Replaces the name `commands` by the name of this server's queue of commands.
    pub(crate) fn resolve_queue(&self, queue: &mut String) {
        if queue == COMMAND_QUEUE {
            *queue = self.command_queue();
        }
    }

    /// The free space of the disk that has the data directory; `None` if the system does not report
    /// it.
    pub(crate) fn disk_free_bytes(&self) -> Option<u64> {
        Some(tripod_os::disk::capacity(self.output.parent()?)?.free_bytes)
    }

    pub(crate) fn state_of(&self, task: u64) -> Option<TaskState> {
        self.queue.look(|table| Some(table.state_of(TaskId::new(task))?.1))
    }

    pub(crate) fn has_succeeded(&self, task: u64) -> bool {
        self.state_of(task) == Some(TaskState::Succeeded)
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.shutdown.is_cancelled()
    }

    /// Sleeps on behalf of a client that waits for a change.
    ///
    /// Fails once this member has been out of touch with the majority for some seconds, since it
    /// would miss the change.
    pub(crate) async fn sleep_while_connected(&self, duration: Duration) -> Result<(), Problem> {
        let Some(cluster) = self.cluster() else {
            self.sleep(duration).await;
            return Ok(());
        };
        tokio::select! {
            () = self.sleep(duration) => Ok(()),
            outage = cluster.cut_off() => Err(crate::problems::of_queue(outage)),
        }
    }

    /// Waits for `duration`, or until the server begins to stop.
    pub(crate) async fn sleep(&self, duration: Duration) {
        let _ = tokio::time::timeout(duration, self.shutdown.cancelled()).await;
    }
}
