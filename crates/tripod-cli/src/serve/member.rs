//! A server as a member of a cluster: how it joins, starts and ends, and what it answers to other members.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::{ArgGroup, Args};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tripod::queue::cluster::{Call, Cluster, FOLDER, Member, Transport, is_member};
use tripod::queue::{DurableQueue, DurableQueueBuilder};
use tripod_runner::signals::Signals;
use tripod_text::units::parse_duration;

use super::server::Server;
use super::{ServeError, output};
use crate::cluster::MemberError;
use crate::cluster::formation::{FirstToken, Formation};
use crate::cluster::greeting::{Reception, Secret};
use crate::cluster::identity::{Card, Identity, parse_address, parse_name};
use crate::cluster::invitation::{self, Invitation};
use crate::cluster::link::{Answerer, Links, REMOVED, Topic};
use crate::cluster::peers::Peers;

const HEADING: &str = "Cluster";

/// The file with the addresses that have worked.
const ADDRESSES: &str = "addresses.json";

/// How long another member may take for what a client waits for.
const ASK_TIMEOUT: Duration = Duration::from_secs(3);

const CHECK_EVERY: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("entry").args(["join", "peers"]))]
pub(super) struct MemberArgs {
    /// Form a cluster with these servers, or rejoin it; the same comma-separated list on all, with this one in it
    #[arg(long, value_name = "HOST[:PORT],...", value_parser = Peers::parse, requires = "secret_file", help_heading = HEADING)]
    peers: Option<Peers>,

    /// File with the secret of --peers, 32 or more random characters; whoever knows it can become a member
    #[arg(long, value_name = "FILE", requires = "peers", help_heading = HEADING)]
    secret_file: Option<PathBuf>,

    /// Give a cluster that --peers begins the token in FILE, with this role and name; repeatable
    #[arg(long, value_name = "ROLE=FILE", value_parser = FirstToken::parse, requires = "peers", help_heading = HEADING)]
    first_token: Vec<FirstToken>,

    /// Join a cluster, with the text from `tripod cluster invite`; can stay for later starts
    #[arg(long, value_name = "INVITATION", value_parser = Invitation::parse, requires = "address", help_heading = HEADING)]
    join: Option<Invitation>,

    /// Where the other members reach the new one; the default port is 8748 [default with --peers: its entry]
    #[arg(long, value_name = "HOST[:PORT]", value_parser = parse_address, requires = "entry", help_heading = HEADING)]
    address: Option<String>,

    /// Name of the new member [default: that of this machine, or from its entry in --peers]
    #[arg(long, value_parser = parse_name, requires = "entry", help_heading = HEADING)]
    name: Option<String>,

    /// Listen for members here, as behind NAT [default: at its address; on all interfaces if that is a name]
    #[arg(long, value_name = "ADDRESS", help_heading = HEADING)]
    cluster_listen: Option<SocketAddr>,

    /// How long a silent leader stays, from 200ms to 1m; slow disks and networks add to it
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = parse_election_timeout, help_heading = HEADING)]
    pub(super) election_timeout: Duration,
}

fn parse_election_timeout(text: &str) -> Result<Duration, String> {
    let timeout = parse_duration(text)?;
    let is_usable = (Duration::from_millis(200)..=Duration::from_secs(60)).contains(&timeout);
    is_usable.then_some(timeout).ok_or_else(|| "it must be from 200ms to 1m".to_owned())
}

impl MemberArgs {
    /// Whether the options say that this server is a member, or is to become one.
    pub(super) fn joins(&self) -> bool {
        self.join.is_some() || self.peers.is_some()
    }

    pub(super) fn secret(&self) -> Result<Option<Secret>, MemberError> {
        self.secret_file.as_deref().map(Secret::read).transpose()
    }

    /// Forms a cluster with the peers, if that is asked for and not done yet. Returns false if a signal came first.
    pub(super) fn form(
        &self,
        directory: &Path,
        secret: Option<&Secret>,
        signals: &OwnedFd,
        rehearse: impl Fn(bool) -> Result<(), ServeError>,
    ) -> Result<bool, ServeError> {
        let wanted = self.peers.as_ref().zip(secret).filter(|_| !is_member(directory));
        let Some((peers, secret)) = wanted else { return Ok(true) };
        rehearse(true)?;
        let formation = Formation {
            directory,
            peers,
            secret,
            address: self.address.as_deref(),
            name: self.name.as_deref(),
            tokens: &self.first_token,
            needs_tokens: match rehearse(false) {
                Err(error @ ServeError::Insecure { .. }) => Some(error.to_string()),
                _ => None,
            },
            bind: &|address| self.bind(address),
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let formed = runtime.block_on(async {
            let mut signals = Signals::listen(signals.try_clone()?)?;
            tokio::select! {
                formed = formation.run() => Ok(formed.map(|()| true)?),
                _ = super::wait_for_end(&mut signals) => Ok(false),
            }
        });
        // This closes the port, but does not wait for a name server.
        runtime.shutdown_background();
        formed
    }

    /// Whether a majority of the peers votes. Before that, the loss of one disk could lead to a new cluster. One that was
    /// recovered or has shrunk is small on purpose.
    fn is_formed(&self, cluster: &Cluster) -> bool {
        self.peers.as_ref().filter(|_| cluster.has_only_grown()).is_none_or(|peers| {
            2 * cluster.status().members.iter().filter(|member| member.votes).count()
                > peers.0.len()
        })
    }

    /// Joins a cluster, if that is asked for and not done yet.
    pub(super) fn join(
        &self,
        directory: &Path,
        rehearse: impl FnOnce() -> Result<(), ServeError>,
    ) -> Result<(), ServeError> {
        let (Some(invitation), Some(address)) = (&self.join, &self.address) else { return Ok(()) };
        if is_member(directory) {
            return Ok(invitation.check_accepted(directory)?);
        }
        // Wrong options must not use up the invitation, and leave a member that does not run.
        rehearse()?;
        drop(self.bind(address)?);
        Ok(invitation.accept(directory, self.name.as_deref(), address)?)
    }

    fn bind(&self, address: &str) -> Result<TcpListener, MemberError> {
        let port = address.rsplit(':').next().and_then(|port| port.parse().ok()).unwrap_or(0);
        let bound = match self.cluster_listen.or_else(|| address.parse().ok()) {
            Some(address) => TcpListener::bind(address),
            None if address.starts_with("localhost:") => TcpListener::bind(address),
            // On many machines, their own name resolves to a loopback address.
            None => TcpListener::bind((Ipv6Addr::UNSPECIFIED, port))
                .or_else(|_| TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))),
        };
        let address = self.cluster_listen.map_or_else(|| address.to_owned(), |own| own.to_string());
        bound.map_err(|error| MemberError::Refused(format!("cannot listen for members on {address}: {error}; see --address and --cluster-listen")))
    }
}

#[derive(Debug)]
pub(super) struct Membership {
    pub(super) cluster: Cluster,
    network: Arc<Network>,
    /// For the requests of clients, which have another runtime.
    links: Links,
}

#[derive(Debug)]
struct Network {
    links: Links,
    /// Not before the thread for commands has started, which would keep connections open.
    is_up: watch::Sender<bool>,
    /// Whether a member has said so.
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
    /// Opens the queue of a member, or that of a single server.
    pub(super) fn open(
        directory: &Path,
        queue: DurableQueueBuilder,
    ) -> Result<(DurableQueue, Option<Self>), ServeError> {
        if !is_member(directory) {
            return Ok((queue.open()?, None));
        }
        let identity = Identity::read(directory)?;
        let network = Arc::new(Network {
            links: Links::new(&identity)?.remembering(directory.join(FOLDER).join(ADDRESSES)),
            is_up: watch::Sender::new(false),
            is_removed: false.into(),
        });
        let peers = identity.peers.iter().map(Card::member).collect();
        let (queue, cluster) =
            queue.open_member(identity.own.member(), peers, Arc::<Network>::clone(&network))?;
        Ok((queue, Some(Self { cluster, links: network.links.twin(), network })))
    }

    /// Begins to talk to the others. A new member waits for their state, which includes the tokens.
    pub(super) async fn start(
        &self,
        server: &Arc<Server>,
        args: &MemberArgs,
        secret: Option<Secret>,
    ) -> Result<(), ServeError> {
        let (cluster, address) = (&self.cluster, &self.cluster.own().address);
        let listener = args.bind(address)?;
        listener.set_nonblocking(true)?;
        {
            let _runtime = cluster.runtime().enter();
            let answers = Answers {
                server: Arc::clone(server),
                cluster: cluster.clone(),
                network: Arc::clone(&self.network),
                reception: secret.map(|secret| Arc::new(Reception::new(secret))),
            };
            tokio::spawn(self.links.listen(listener.try_into()?, answers));
        }
        self.network.is_up.send_replace(true);
        let joined = async {
            for turn in (0_u64..).take_while(|_| !cluster.has_joined()) {
                if turn % 600 == 30 {
                    tracing::warn!(
                        "still waiting for the tasks; the other members must be able to reach {address}"
                    );
                }
                sleep(CHECK_EVERY).await;
            }
            for turn in (0_u64..).take_while(|_| !args.is_formed(cluster)) {
                if turn % 600 == 30 {
                    tracing::warn!("serving no clients until a majority of --peers has joined");
                }
                sleep(CHECK_EVERY).await;
            }
        };
        tokio::select! {
            () = joined => Ok(()),
            error = self.end() => Err(error),
        }
    }

    /// Waits until this member has failed, or was removed.
    pub(super) async fn end(&self) -> ServeError {
        loop {
            sleep(5 * CHECK_EVERY).await;
            if let Some(failure) = self.cluster.failure() {
                return ServeError::Failed(failure);
            }
            // The others may need its vote until they stop talking to it.
            if self.network.is_removed.load(Ordering::Relaxed)
                || (self.cluster.has_removed(&self.cluster.own().key)
                    && self.cluster.catch_up().await.is_err())
            {
                return ServeError::Removed;
            }
        }
    }

    pub(super) async fn ask(
        &self,
        to: &Member,
        topic: Topic,
        question: &[u8],
    ) -> io::Result<Vec<u8>> {
        timeout(ASK_TIMEOUT, self.links.ask(to, topic, question)).await?
    }
}

#[derive(Clone)]
struct Answers {
    server: Arc<Server>,
    cluster: Cluster,
    network: Arc<Network>,
    reception: Option<Arc<Reception>>,
}

impl Answers {
    /// Answers a server that has the secret, or an invitation.
    async fn receive(&self, key: &[u8], question: &[u8]) -> io::Result<Vec<u8>> {
        match (serde_json::from_slice(question), &self.reception) {
            (Ok(signed), Some(reception)) => {
                reception.answer(&self.cluster, &self.network.links, key, &signed).await
            }
            (Ok(_), None) => {
                Err(io::Error::other("it is a member that runs without --secret-file"))
            }
            (Err(_), _) => invitation::admit(&self.cluster, key, question).await,
        }
    }
}

impl Answerer for Answers {
    fn knows(&self, key: &[u8]) -> bool {
        self.cluster.knows(key)
    }

    fn has_removed(&self, key: &[u8]) -> bool {
        self.cluster.has_removed(key)
    }

    async fn answer(&self, key: &[u8], topic: Topic, question: &[u8]) -> io::Result<Vec<u8>> {
        match topic {
            Topic::Raft => self.cluster.answer(key, question).await,
            Topic::Join => self.receive(key, question).await,
            Topic::Output => output::answer(&self.server, question).await,
            Topic::Workers => Ok(serde_json::to_vec(&self.server.demands.list())?),
        }
    }
}
