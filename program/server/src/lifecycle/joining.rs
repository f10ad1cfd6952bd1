//! The steps of the server's startup that concern a cluster: becoming a member, and connecting to
//! the other members.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use tripod::queue::cluster::{Cluster, Standing, is_member, restore_mark};

use super::{ServerSignals, check_options, failure};
use crate::members::{self, Formation, JoinError, MemberError, Membership, Secret};
use crate::routes::MemberRoutes;
use crate::server::Server;
use crate::{MemberOptions, Requirement, ServeError, ServerOptions};

const CHECK_EVERY: Duration = Duration::from_millis(100);

/// Checks that the data directory has what `options.require` asks for.
///
/// A member's directory has a file that marks it as a member's. If that mark is lost or damaged,
/// this function restores the mark when the options ask for a member (an invitation, peers or
/// [`Requirement::Member`]), and otherwise refuses the directory.
pub(super) fn check_directory_and_restore_mark(options: &ServerOptions) -> Result<(), ServeError> {
    let ServerOptions { directory, require, member, .. } = options;
    match (Standing::of(directory), *require) {
        (Standing::Member, _) | (Standing::Single, Some(Requirement::Data)) => Ok(()),
        (Standing::Unmarked, _) => {
            members::check_key(directory)?;
            if member.invitation.is_some()
                || member.peers.is_some()
                || *require == Some(Requirement::Member)
            {
                return Ok(restore_mark(directory).map_err(MemberError::from)?);
            }
            Err(ServeError::Unmarked(directory.clone()))
        }
        (_, Some(Requirement::Member)) => Err(ServeError::MemberRequired(directory.clone())),
        (_, Some(Requirement::Data)) => Err(ServeError::DataRequired(directory.clone())),
        (Standing::Empty, None)
            if member.invitation.is_none()
                && member.peers.is_none()
                && let Some(note) = members::known_directories::find(directory) =>
        {
            Err(ServeError::MemberMissing { directory: directory.clone(), note })
        }
        (_, None) => Ok(()),
    }
}

/// Accepts the invitation in the options, unless the server is a member already.
pub(super) fn join(options: &ServerOptions) -> Result<(), ServeError> {
    let ServerOptions { directory, member, .. } = options;
    let (Some(invitation), Some(address)) = (&member.invitation, &member.address) else {
        return Ok(());
    };
    if is_member(directory) {
        return Ok(invitation.check_accepted(directory)?);
    }
    // Check the options first. Otherwise wrong options would use up the invitation, and leave the
    // cluster with a member that does not run. `true` assumes that there are access tokens, since a
    // new member gets them from the cluster later.
    check_options(options, true)?;
    drop(members::bind(address, member.listen)?);
    Ok(invitation.accept(directory, member.name.as_deref(), address)?)
}

/// Forms a cluster with the peers in the options, unless the server is a member already. Returns
/// true if the startup can go on, and false if a signal to stop came before the cluster formed.
pub(super) fn form(
    options: &ServerOptions,
    secret: Option<&Secret>,
    signals: &OwnedFd,
) -> Result<bool, ServeError> {
    let ServerOptions { directory, member, .. } = options;
    let wanted = member.peers.as_ref().zip(secret).filter(|_| !is_member(directory));
    let Some((peers, secret)) = wanted else { return Ok(true) };
    // Check the options as if there were access tokens (`true`). Then check them without tokens, to
    // learn whether the server's address is refused as insecure in that case.
    check_options(options, true)?;
    let needs_tokens = matches!(check_options(options, false), Err(ServeError::Insecure { .. }));
    let formation = Formation { directory, options: member, peers, secret, needs_tokens };
    let runtime = tripod_runner::runtime::current_thread()?;
    let formed = runtime.block_on(async {
        let mut signals = ServerSignals::listen(signals.try_clone()?)?;
        tokio::select! {
            formed = formation.run() => match formed {
                Err(JoinError::NoTokens) => {
                    Err(ServeError::Insecure { address: options.listen, is_new_cluster: true })
                }
                formed => Ok(formed.map(|()| true)?),
            },
            _ = signals.until_stop() => Ok(false),
        }
    });
    // This closes the port without waiting for a name look-up that may still be running.
    runtime.shutdown_background();
    formed
}

/// Begins to talk to the other members. A new member waits until it has received the cluster's
/// state, which includes the clients' access tokens.
pub(super) async fn connect(
    server: &Arc<Server>,
    membership: &Arc<Membership>,
    options: &MemberOptions,
    secret: Option<Secret>,
) -> Result<(), ServeError> {
    let cluster = &membership.cluster;
    let address = &membership.cluster.own().address;
    let routes = MemberRoutes {
        server: Arc::clone(server),
        membership: Arc::clone(membership),
        secret: secret.map(Arc::new),
    };
    membership.listen(members::bind(address, options.listen)?, routes)?;
    let joined = async {
        let unreached = format!(
            "still waiting for the tasks; the other members must be able to reach {address}"
        );
        wait_until(|| cluster.has_joined(), &unreached).await;
        let unformed = "serving no clients until a majority of --peers has joined";
        wait_until(|| is_formed(options, cluster), unformed).await;
    };
    tokio::select! {
        () = joined => Ok(()),
        error = failure(server) => Err(error),
    }
}

/// Waits until `is_done` returns true. Logs `warning` after three seconds, and then once a minute.
async fn wait_until(is_done: impl Fn() -> bool, warning: &str) {
    for check in (0_u64..).take_while(|_| !is_done()) {
        if check % 600 == 30 {
            tracing::warn!("{warning}");
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
}

/// Whether a majority of the peers have become voting members. Before that, the cluster may have
/// only one member. If that member lost its disk, the peers would found a second cluster. A cluster
/// that was recovered or has shrunk is small on purpose, and counts as formed.
fn is_formed(options: &MemberOptions, cluster: &Cluster) -> bool {
    options.peers.as_ref().filter(|_| cluster.has_only_grown()).is_none_or(|peers| {
        2 * cluster.status().members.iter().filter(|member| member.votes).count() > peers.0.len()
    })
}
