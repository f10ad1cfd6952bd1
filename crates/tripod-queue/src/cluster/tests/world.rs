//! The machines of a simulated cluster, the network between them, and the rules of Raft that must
//! hold on it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use fastrand::Rng;
use openraft::type_config::TypeConfigExt;
use tokio::runtime::{Builder, Handle};
use tokio::time::{Instant, sleep, timeout};

use super::damage::CONFIRMED;
use crate::clock::{BothClocks, ClockSource};
use crate::cluster::confirmed::{self, VoteRestriction};
use crate::cluster::host::Host;
use crate::cluster::image::Image;
use crate::cluster::marks::MarksFile;
use crate::cluster::message::Message;
use crate::cluster::node::{LOST, Node};
use crate::cluster::raft::{Runtime, Types, VoteResponse, parse};
use crate::cluster::{Call, Cluster, Member, Transport, directory, locked};
use crate::disk::Disk;
use crate::disk::simulated::{Faults, SimulatedDisk};
use crate::{DurableQueue, OpenError, QueueError, Timestamp};

/// Runs a test on a clock that jumps to the next timer.
pub(super) fn simulate<T>(seed: u64, test: impl Future<Output = T>) -> T {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(Runtime::scope(seed, Box::pin(test)))
}

pub(super) fn ms(count: usize) -> Duration {
    Duration::from_millis(count as u64)
}

/// Waits for a condition, for a simulated minute at most.
pub(super) async fn until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !holds().await {
            sleep(ms(100)).await;
        }
    };
    timeout(ms(60_000), waiting).await.unwrap_or_else(|_| panic!("never: {what}"));
}

#[derive(Clone, Debug)]
pub(super) struct World(Arc<Mutex<State>>);

#[derive(Debug)]
pub(super) struct State {
    pub(super) servers: Vec<Server>,
    /// No requests pass from the first to the second.
    pub(super) cuts: BTreeSet<(usize, usize)>,
    /// Whether answers do.
    pub(super) passes_answers: bool,
    /// How many of 100 messages are lost; as many are late, and come twice.
    pub(super) noise: usize,
    /// The speed of long messages, and when a part has last passed between two servers.
    pub(super) bytes_per_ms: Option<usize>,
    flows: BTreeMap<[usize; 2], Instant>,
    pub(super) election_timeout: Duration,
    /// What each message takes besides.
    pub(super) distance_ms: usize,
    /// Longer messages are lost.
    pub(super) message_bytes_max: Option<usize>,
    pub(super) snapshots_sent: usize,
    pub(super) leaders: BTreeMap<u64, BTreeSet<usize>>,
    /// The checksum, the number of commands and the time after each entry.
    states: BTreeMap<u64, (u32, u64, Timestamp)>,
    random: Rng,
    begin: Instant,
}

#[derive(Debug)]
pub(super) struct Server {
    pub(super) member: Member,
    peers: Vec<Member>,
    pub(super) disk: SimulatedDisk,
    pub(super) hardware: Arc<Hardware>,
    pub(super) process: Option<Process>,
    /// Whether its files were harmed, so that it may stop.
    pub(super) is_harmed: bool,
    was_in_doubt: bool,
    /// Zero while it does not run.
    session: u64,
    /// The last term in which it has told another of its vote.
    voted_term: u64,
}

#[derive(Clone, Debug)]
pub(super) struct Process {
    pub(super) queue: DurableQueue,
    pub(super) cluster: Cluster,
}

#[derive(Debug)]
pub(super) struct Hardware {
    begin: Instant,
    pub(super) clock_ahead_ms: AtomicI64,
    /// Slow work takes the least time, and a random part of the other.
    pub(super) latency_ms_min: AtomicUsize,
    pub(super) latency_ms: AtomicUsize,
}

impl ClockSource for Hardware {
    fn read(&self) -> BothClocks {
        let steady = self.begin.elapsed();
        let ahead = self.clock_ahead_ms.load(Relaxed);
        BothClocks {
            wall: Timestamp::from_ms((1_700_000_000_000 + ahead).cast_unsigned()) + steady,
            steady,
        }
    }
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            servers: Vec::new(),
            cuts: BTreeSet::new(),
            passes_answers: false,
            noise: 0,
            bytes_per_ms: None,
            flows: BTreeMap::new(),
            election_timeout: crate::cluster::ELECTION_TIMEOUT,
            distance_ms: 0,
            message_bytes_max: None,
            snapshots_sent: 0,
            leaders: BTreeMap::new(),
            states: BTreeMap::new(),
            random: Rng::with_seed(seed),
            begin: Instant::now(),
        })))
    }

    /// A cluster that its first member leads.
    pub(super) async fn of(members: usize, seed: u64) -> Self {
        let world = Self::new(seed);
        let first = world.buy();
        directory::found(&world.host(first), &mut Image::default(), &world.member(first)).unwrap();
        world.start(first).await;
        for _ in 1..members {
            assert!(world.join(world.buy(), first).await);
        }
        until("all vote", async || world.all_vote()).await;
        world
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        locked(&self.0)
    }

    pub(super) fn below(&self, end: usize) -> usize {
        self.state().random.usize(..end)
    }

    pub(super) fn member(&self, at: usize) -> Member {
        self.state().servers[at].member.clone()
    }

    pub(super) fn disk(&self, at: usize) -> SimulatedDisk {
        self.state().servers[at].disk.clone()
    }

    pub(super) fn process(&self, at: usize) -> Process {
        self.state().servers[at].process.clone().unwrap()
    }

    pub(super) fn running(&self) -> Vec<usize> {
        let servers = &self.state().servers;
        (0..servers.len()).filter(|at| servers[*at].process.is_some()).collect()
    }

    /// A server that runs, if there is one.
    pub(super) fn any(&self) -> usize {
        let running = self.running();
        running.get(self.below(running.len().max(1))).copied().unwrap_or(0)
    }

    pub(super) fn leader(&self) -> Option<usize> {
        self.running().into_iter().find(|at| self.process(*at).cluster.node.raft.is_leader())
    }

    /// Whether exactly the running servers vote, and each knows it.
    pub(super) fn all_vote(&self) -> bool {
        let ids: BTreeSet<_> = self.running().into_iter().map(|at| self.member(at).id()).collect();
        self.running().into_iter().all(|at| {
            let node = self.process(at).cluster.node;
            let machine = locked(&node.replica.machine);
            *machine.meta.last_membership.membership().get_joint_config() == [ids.clone()]
        })
    }

    /// Adds a machine with an empty member.
    pub(super) fn buy(&self) -> usize {
        let mut state = self.state();
        let at = state.servers.len();
        let name: Arc<str> = at.to_string().into();
        let hardware = Hardware {
            begin: state.begin,
            clock_ahead_ms: (state.random.usize(..3_000) as i64).into(),
            latency_ms_min: 0.into(),
            latency_ms: 4.into(),
        };
        state.servers.push(Server {
            member: Member { address: Arc::clone(&name), name, key: [at as u8].into() },
            peers: Vec::new(),
            disk: SimulatedDisk::default(),
            hardware: Arc::new(hardware),
            process: None,
            is_harmed: false,
            was_in_doubt: false,
            session: 0,
            voted_term: 0,
        });
        drop(state);
        directory::prepare(&self.host(at)).unwrap();
        at
    }

    /// Starts a new server, if the member `by` admits it.
    pub(super) async fn join(&self, at: usize, by: usize) -> bool {
        let member = self.member(at);
        let admitted = self.ask(by, async |own| {
            own.cluster.invite(&member.key).await?;
            own.cluster.admit(&member.key, member.clone()).await
        });
        let Ok(peers) = admitted.await else { return false };
        self.state().servers[at].peers = peers;
        self.start(at).await;
        true
    }

    pub(super) fn host(&self, at: usize) -> Host {
        let session = 1 + self.below(usize::MAX) as u64;
        let server = &self.state().servers[at];
        let hardware = Arc::clone(&server.hardware);
        let random = Mutex::new(Rng::with_seed(session));
        Host {
            disk: Arc::new(server.disk.clone()),
            folder: "/cluster".into(),
            watch: Arc::<Hardware>::clone(&hardware),
            session,
            latency: Some(Arc::new(move || {
                let extra = locked(&random).usize(..hardware.latency_ms.load(Relaxed));
                ms(hardware.latency_ms_min.load(Relaxed) + extra)
            })),
        }
    }

    pub(super) async fn start(&self, at: usize) {
        let Err(error) = self.try_start(at).await else { return };
        // The first member has no list from its admission, so it may lose all it had. This stands
        // for its replacement.
        let has_lost_all = at == 0 && self.state().servers[at].is_harmed;
        assert!(has_lost_all && error.to_string().contains(LOST), "{error}");
        let peers = self.state().servers.iter().map(|server| server.member.clone()).collect();
        self.state().servers[at].peers = peers;
        // A copy from its first moments has an empty list of members, which would take precedence.
        let list_offset = confirmed::MEMBERS.offset as usize;
        self.disk(at).tamper(CONFIRMED.as_ref(), |bytes| bytes[list_offset..].fill(0));
        self.try_start(at).await.unwrap();
    }

    pub(super) async fn try_start(&self, at: usize) -> Result<(), OpenError> {
        let host = self.host(at);
        let peers = {
            let server = &mut self.state().servers[at];
            server.session = host.session;
            server.peers.clone()
        };
        let wire = Arc::new(Wire { world: self.clone(), from: at, session: host.session });
        let builder =
            DurableQueue::builder("/").segment_bytes(8 << 10).snapshot_after_bytes(2 << 10);
        let confirmed = confirmed::peek(&host).and_then(|promises| promises.last);
        let was_in_doubt = self.state().servers[at].was_in_doubt;
        let builder = builder.election_timeout(self.state().election_timeout);
        let purged = MarksFile::open(&host).ok().and_then(|(_, marks)| marks.purged);
        let (node, work) = Node::start(host, &builder, self.member(at), peers, wire).await?;
        let term = node.store.vote().map_or(0, |vote| vote.leader_id.term);
        let knows_its_vote = term >= self.state().servers[at].voted_term;
        assert!(
            knows_its_vote || node.store.doubt() == Some(VoteRestriction::Forgotten),
            "{at} has forgotten its vote"
        );
        // A power failure may take entries that the others have committed, but none that this
        // member has confirmed.
        let has_all = node.position().await.unwrap().1 >= confirmed || was_in_doubt;
        let has_all = has_all && purged <= node.replica.snapshot_last();
        assert!(
            has_all || self.state().servers[at].is_harmed,
            "a member without damage lacks entries"
        );
        self.state().servers[at].was_in_doubt = node.store.doubt().is_some();
        Types::spawn(work);
        let metrics = tripod_metrics::MetricsCollector::new();
        let queue = builder.into_queue(Arc::clone(&node.replica.engine), &metrics, Vec::new());
        self.state().servers[at].process =
            Some(Process { queue, cluster: Cluster { node, runtime: Handle::current() } });
        Ok(())
    }

    /// Cuts the power of a machine.
    pub(super) fn kill(&self, at: usize) {
        self.check();
        let State { servers, random, .. } = &mut *self.state();
        let server = &mut servers[at];
        // Damage to what was confirmed in the last moment before a power failure cannot be told.
        if server.is_harmed {
            let _ = server.disk.open_to_write(CONFIRMED.as_ref()).and_then(|file| file.sync_data());
        }
        let left = server.disk.after_power_cut(random);
        std::mem::replace(&mut server.disk, left)
            .set_faults(Faults { power_lasts_calls: Some(0), ..Faults::default() });
        server.session = 0;
        if let Some(process) = server.process.take() {
            process.cluster.node.replica.engine.fail("killed".to_owned());
        }
    }

    pub(super) fn isolate(&self, at: usize) {
        let State { servers, cuts, .. } = &mut *self.state();
        cuts.extend((0..servers.len()).flat_map(|other| [(at, other), (other, at)]));
    }

    /// Asks a server. One that dies meanwhile does not answer.
    pub(super) async fn ask<T>(
        &self,
        at: usize,
        ask: impl AsyncFnOnce(Process) -> Result<T, QueueError>,
    ) -> Result<T, QueueError> {
        let process = self.state().servers[at].process.clone().ok_or(QueueError::Unconfirmed)?;
        let session = process.cluster.node.replica.host.session;
        let answer = ask(process).await;
        if self.lives(at, session) { answer } else { Err(QueueError::Unconfirmed) }
    }

    fn lives(&self, at: usize, session: u64) -> bool {
        self.state().servers[at].session == session
    }

    /// Checks what must hold at any time.
    pub(super) fn check(&self) {
        let State { servers, states, leaders, .. } = &mut *self.state();
        assert!(leaders.values().all(|of_term| of_term.len() == 1), "two leaders in a term");
        for server in servers.iter() {
            let Some(Process { queue, cluster }) = &server.process else { continue };
            if let Some(failure) = cluster.failure().map(|failure| failure.to_string()) {
                let is_of_a_file = !failure.contains("the leader");
                assert!(server.is_harmed && is_of_a_file, "a member has stopped: {failure}");
            }
            let machine = locked(&cluster.node.replica.machine);
            let own = (machine.checksum, cluster.index(), queue.look(crate::Table::now));
            let index = machine.meta.last_log_id.map_or(0, |id| id.index);
            assert_eq!(
                *states.entry(index).or_insert(own),
                own,
                "members differ after entry {index}"
            );
        }
    }

    fn is_noisy(&self) -> bool {
        self.below(100) < self.state().noise
    }

    /// Takes the time of a message, which is forever if it is lost.
    async fn travel(&self, from: usize, to: usize, is_answer: bool) {
        let distance_ms = self.state().distance_ms;
        sleep(ms(distance_ms + self.below(if self.is_noisy() { 1_500 } else { 3 }))).await;
        let is_cut = self.state().cuts.contains(&(from, to));
        let is_spared = is_answer && self.state().passes_answers;
        if (is_cut && !is_spared) || self.is_noisy() {
            std::future::pending().await
        }
    }

    /// Takes the time of a long message on a slow line.
    async fn carry(&self, ends: [usize; 2], bytes: usize) {
        let State { bytes_per_ms, message_bytes_max, .. } = *self.state();
        if message_bytes_max.is_some_and(|max| bytes > max) {
            return std::future::pending().await;
        }
        for _ in 0..bytes_per_ms.map_or(0, |speed| bytes / speed / 500) {
            sleep(ms(500)).await;
            self.state()
                .flows
                .extend([ends, [ends[1], ends[0]]].map(|ends| (ends, Instant::now())));
        }
    }

    async fn deliver(self, from: usize, to: usize, bytes: Vec<u8>) -> io::Result<Vec<u8>> {
        self.travel(from, to, false).await;
        let process =
            self.state().servers[to].process.clone().ok_or(io::ErrorKind::ConnectionRefused)?;
        let answer = process.cluster.answer(&[from as u8], &bytes).await?;
        if !self.lives(to, process.cluster.node.replica.host.session) {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        match parse("a message", &bytes[1..])? {
            Message::Append { request } => {
                _ = self
                    .state()
                    .leaders
                    .entry(request.vote.leader_id.term)
                    .or_default()
                    .insert(from)
            }
            Message::Vote { request } if parse::<VoteResponse>("a vote", &answer)?.vote_granted => {
                self.state().servers[to].voted_term = request.vote.leader_id.term;
            }
            Message::Install { .. } => self.state().snapshots_sent += 1,
            _ => {}
        }
        self.travel(to, from, true).await;
        Ok(answer)
    }
}

#[derive(Debug)]
struct Wire {
    world: World,
    from: usize,
    session: u64,
}

impl Transport for Wire {
    fn call<'a>(&'a self, to: &'a Member, message: Vec<u8>) -> Call<'a> {
        Box::pin(async move {
            if !self.world.lives(self.from, self.session) {
                return Err(io::ErrorKind::NetworkDown.into());
            }
            self.world.carry([self.from, to.id() as usize], message.len()).await;
            // A message arrives even if its sender has given up.
            let send = || {
                Types::spawn(self.world.clone().deliver(
                    self.from,
                    to.id() as usize,
                    message.clone(),
                ))
            };
            if self.world.is_noisy() {
                send();
            }
            send().await?
        })
    }

    fn since_flow(&self, member: &Member) -> Option<Duration> {
        self.world.state().flows.get(&[self.from, member.id() as usize]).map(Instant::elapsed)
    }
}
