//! The leader's handling of the commands of a member that has stopped renewing their leases.
//!
//! An expired lease would use up an attempt, and most commands have only one. So the leader renews
//! the lease of a command that only the lost member may run, since it may still be running. Other
//! commands fail or return to their queue, late enough for the lost member to have stopped them.

use std::sync::Arc;
use std::time::Duration;

use tripod::queue::cluster::Cluster;
use tripod::queue::{QueueError, QueueInfo, Table};
use tripod_api::{command_queue_of, is_command_queue};

use super::{LEASE, is_unbegun, leases_in, release_interrupted};
use crate::members::own_status;
use crate::server::Server;

/// How often a member renews the lease of a command, and how often the leader looks for leases that
/// were not renewed.
pub(crate) const RENEW_EVERY: Duration = Duration::from_secs(4);

/// After this long without a renewal, a member terminates a command that others can run, which
/// takes up to 5 s.
pub(crate) const STOP_AFTER: Duration = Duration::from_secs(20);

/// After this long without a renewal, the leader renews or releases the lease.
const RELEASE_AFTER: Duration = Duration::from_secs(30);

pub(crate) async fn watch(server: Arc<Server>) {
    while let Some(cluster) = server.cluster().filter(|_| !server.is_stopping()) {
        if own_status(cluster).is_some_and(|status| status.leads)
            && let Err(error) = renew_or_release(&server, cluster).await
        {
            tracing::debug!(%error, "cannot look after the commands of other members");
        }
        server.sleep(RENEW_EVERY).await;
    }
}

async fn renew_or_release(server: &Server, cluster: &Cluster) -> Result<(), QueueError> {
    cluster.catch_up().await?;
    let queue = &server.queue;
    let members = cluster.status().members;
    for QueueInfo { name, .. } in queue.queues().iter().filter(|info| is_command_queue(&info.name))
    {
        let now = queue.look(Table::now);
        let mut claims =
            leases_in(queue, name, |lease| lease.until + RELEASE_AFTER <= now + LEASE)?;
        if claims.is_empty() {
            continue;
        }
        if members.iter().any(|status| *command_queue_of(&status.member.name) == **name) {
            queue.heartbeat(&claims, LEASE).await?;
        } else {
            // The member could begin such a command before a release arrives. The end of the lease
            // decides in one step.
            claims.retain(|claim| !is_unbegun(queue, claim));
            release_interrupted(queue, claims).await?;
        }
    }
    Ok(())
}
