//! A server as a member of a cluster. Raft is in `tripod::queue::cluster`; these modules provide
//! the parts that Raft leaves to the program: keys (`identity`) and a network (`transport`).
//!
//! A directory becomes a member by `founding` a cluster, by an `invitation`, by the `formation` of
//! several peers, or by `recovery`.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tripod::queue::cluster::{Call, Cluster, FOLDER, Member, MemberStatus, Transport, is_member};
use tripod::queue::{DurableQueue, DurableQueueBuilder, QueueError};

pub use error::{JoinError, MemberError, SecretError, SyntaxError};
pub use formation::FirstToken;
pub(crate) use formation::Formation;
pub use founding::{Founder, new_cluster};
pub(crate) use greeting::Secret;
use identity::{MemberIdentity, MemberInfo};
pub use identity::{check_key, parse_address, parse_name};
pub use invitation::Invitation;
pub use peers::Peers;
pub use recovery::Recovery;
pub(crate) use transport::bind;
use transport::{Links, QuestionHandler, REMOVED, Topic};

mod error;
mod formation;
mod founding;
mod greeting;
mod identity;
pub(crate) mod invitation;
pub(crate) mod known_directories;
pub(crate) mod metrics;
mod peers;
mod recovery;
pub(crate) mod transport;

/// The file that caches the last working IP address of each member's host name.
const ADDRESSES: &str = "addresses.json";

/// A question that is sent to another member on behalf of a client fails if it is not answered
/// within this time.
const ASK_TIMEOUT: Duration = Duration::from_secs(3);

const CHECK_EVERY: Duration = Duration::from_millis(500);

/// How a server becomes a member of a cluster, and runs as one.
#[derive(Debug)]
pub struct MemberOptions {
    /// The servers to form a cluster with. They all have the same secret.
    pub peers: Option<Peers>,
    pub secret_file: Option<PathBuf>,
    pub first_tokens: Vec<FirstToken>,
    pub invitation: Option<Invitation>,
    /// Where the other members reach a new member.
    pub address: Option<String>,
    pub name: Option<String>,
    /// Where to listen for members, if not at the member's address.
    pub listen: Option<SocketAddr>,
    pub election_timeout: Duration,
}

/// The state that a running member has and a single server lacks.
#[derive(Debug)]
pub(crate) struct Membership {
    pub(crate) cluster: Cluster,
    network: Arc<Network>,
    /// The connections to other members that are used on behalf of clients. They are separate from
    /// those in `network`, because requests of clients run on a different runtime than Raft.
    links: Links,
}

#[derive(Debug)]
struct Network {
    links: Links,
    /// Whether connections may be opened. That must wait until the thread for commands has started,
    /// since it would inherit them and keep them open.
    is_up: watch::Sender<bool>,
    /// Whether another member has answered that this one was removed.
    is_removed: AtomicBool,
}

impl Transport for Network {
    fn call<'a>(&'a self, to: &'a Member, message: Vec<u8>) -> Call<'a> {
        Box::pin(async move {
            drop(self.is_up.subscribe().wait_for(|is_up| *is_up).await);
            self.links.ask(to, Topic::Raft, &message).await.inspect_err(|error| {
                self.is_removed.fetch_or(error.to_string() == REMOVED, Ordering::Relaxed);
            })
        })
    }

    fn since_flow(&self, member: &Member) -> Option<Duration> {
        self.links.since_flow(member)
    }
}

impl Membership {
    /// Opens the queue in a directory, as a member if the directory belongs to one, and otherwise
    /// as a single server.
    pub(crate) fn open(
        directory: &Path,
        queue: DurableQueueBuilder,
    ) -> Result<(DurableQueue, Option<Self>), MemberError> {
        if !is_member(directory) {
            return Ok((queue.open()?, None));
        }
        let identity = MemberIdentity::read(directory)?;
        let links = Links::new(&identity).map_err(MemberError::at(directory))?;
        let links = links.with_address_file(directory.join(FOLDER).join(ADDRESSES));
        let (is_up, is_removed) = Default::default();
        let network = Arc::new(Network { links, is_up, is_removed });
        let peers = identity.peers.iter().map(MemberInfo::member).collect();
        let (queue, cluster) =
            queue.open_member(identity.own.member(), peers, Arc::<Network>::clone(&network))?;
        Ok((queue, Some(Self { cluster, links: network.links.for_another_runtime(), network })))
    }

    /// Begins to answer the other members, and lets Raft call them.
    pub(crate) fn listen(
        &self,
        listener: TcpListener,
        handler: impl QuestionHandler,
    ) -> io::Result<()> {
        let _runtime = self.cluster.runtime().enter();
        self.links.listen(listener, handler)?;
        self.network.is_up.send_replace(true);
        Ok(())
    }

    /// Answers a server that asks to join, with the secret of the peers or with an invitation.
    pub(crate) async fn admit(
        &self,
        secret: Option<&Secret>,
        key: &[u8],
        question: &[u8],
    ) -> io::Result<Vec<u8>> {
        let Ok(signed) = serde_json::from_slice(question) else {
            return invitation::admit(&self.cluster, key, question).await;
        };
        let secret = secret
            .ok_or_else(|| io::Error::other("it is a member that runs without --secret-file"))?;
        greeting::answer_as_member(secret, &self.cluster, &self.network.links, key, &signed).await
    }

    /// Waits until this member was removed from its cluster; returns an error if it fails first.
    pub(crate) async fn until_removed(&self) -> Result<(), QueueError> {
        loop {
            sleep(CHECK_EVERY).await;
            if let Some(failure) = self.cluster.failure() {
                return Err(failure);
            }
            // A removed member keeps running until the others stop talking to it, since they may
            // still need its vote.
            if self.network.is_removed.load(Ordering::Relaxed)
                || (self.cluster.has_removed(&self.cluster.own().key)
                    && self.cluster.catch_up().await.is_err())
            {
                return Ok(());
            }
        }
    }

    /// The other members for which the cluster's status reports no trouble, such as a failure to
    /// answer.
    pub(crate) fn working_others(&self) -> Vec<Member> {
        let working = self.cluster.status().members.into_iter().filter(|it| it.trouble.is_none());
        working.map(|status| status.member).filter(|member| member != self.cluster.own()).collect()
    }

    pub(crate) async fn ask(
        &self,
        to: &Member,
        topic: Topic,
        question: &[u8],
    ) -> io::Result<Vec<u8>> {
        timeout(ASK_TIMEOUT, self.links.ask(to, topic, question)).await?
    }
}

/// This member's own entry in the status of the cluster.
pub(crate) fn own_status(cluster: &Cluster) -> Option<MemberStatus> {
    cluster.status().members.into_iter().find(|status| status.member == *cluster.own())
}
