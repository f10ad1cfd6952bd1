//! Connections between members. Each connection carries one question at a time, so a large message
//! never delays a heartbeat.
//!
//! A frame consists of a tag (1 byte), a length (4 bytes, little-endian), and the data. The tag of
//! a question is its [`Topic`], and each question gets one answer.

use std::collections::HashMap;
use std::io;
use std::net::{self, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::future::select_ok;
use futures_util::stream::FuturesUnordered;
use rustls::{ClientConfig, ServerConfig};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tripod::queue::cluster::Member;
use tripod_os::network;

use super::JoinError;
use super::identity::MemberIdentity;
use crate::wait_on_shortage;
use addresses::Addresses;

mod addresses;
mod tls;

/// The tag of a question.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::FromRepr)]
pub(crate) enum Topic {
    Raft = 0,
    /// The only topic that is open to servers that are not members.
    Join = 1,
    Output = 2,
    Workers = 3,
    Kinds = 4,
    Roster = 5,
    WorkerOutput = 6,
}

/// The tag of an answer that holds a result. An answer with the tag `FAILED` holds the text of an
/// error.
const DONE: u8 = 0;
const FAILED: u8 = 1;

/// The error that tells a member that it was removed.
pub(crate) const REMOVED: &str = "it has removed this server";

const NO_ADDRESS: &str = "its name has no address";

/// The maximum number of open connections that have not presented the key of a member. The next two
/// limits apply to each such connection.
const UNAUTHENTICATED_MAX: usize = 128;
const STRANGER_BYTES_MAX: u32 = 4 << 10;
const STRANGER_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum number of idle connections to keep to one member. Further ones are closed.
const IDLE_MAX: usize = 8;
/// How long a connection from another member may stay idle before it is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(900);

/// Messages are written and read in parts of this size. The progress of a longer Raft message is
/// recorded in [`LastProgress`].
const PART_BYTES: usize = 16 << 10;

/// Handles the questions that arrive on a member's port.
pub(crate) trait QuestionHandler: Clone + Send + Sync + 'static {
    /// Whether the key belongs to a member.
    fn knows(&self, _key: &[u8]) -> bool {
        false
    }

    fn has_removed(&self, _key: &[u8]) -> bool {
        false
    }

    fn answer(
        &self,
        key: &[u8],
        topic: Topic,
        question: &[u8],
    ) -> impl Future<Output = io::Result<Vec<u8>>> + Send;
}

type Idle = HashMap<Arc<[u8]>, Vec<TlsStream<TcpStream>>>;

/// For each member, when a part of a long Raft message was last sent to it or received from it.
/// Raft takes that as a sign of life.
#[derive(Debug, Default)]
struct LastProgress(Mutex<HashMap<Vec<u8>, Instant>>);

impl LastProgress {
    fn all(&self) -> MutexGuard<'_, HashMap<Vec<u8>, Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a callback that records progress. It takes the tag and the length of the frame.
    fn recorder(&self, key: &[u8]) -> impl Fn(u8, usize) {
        move |tag, len| {
            if tag == Topic::Raft as u8 && len > PART_BYTES {
                self.all().insert(key.to_vec(), Instant::now());
            }
        }
    }
}

/// The connections to other members. They belong to one tokio runtime.
#[derive(Clone, Debug)]
pub(crate) struct Links {
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
    idle: Arc<Mutex<Idle>>,
    addresses: Arc<Addresses>,
    progress: Arc<LastProgress>,
}

impl Links {
    pub(crate) fn new(identity: &MemberIdentity) -> io::Result<Self> {
        let (client, server) = tls::configs(identity).map_err(io::Error::other)?;
        let (idle, addresses, progress) = Default::default();
        Ok(Self { client: client.into(), server: server.into(), idle, addresses, progress })
    }

    /// Caches the last working IP address of each member in `file`.
    pub(crate) fn with_address_file(self, file: PathBuf) -> Self {
        Self { addresses: Arc::new(Addresses::in_file(file)), ..self }
    }

    /// Returns a copy for another runtime. It shares the keys and addresses, but not the
    /// connections, which only work on the runtime that opened them.
    pub(crate) fn for_another_runtime(&self) -> Self {
        Self { idle: Arc::default(), ..self.clone() }
    }

    pub(crate) fn since_flow(&self, member: &Member) -> Option<Duration> {
        self.progress.all().get(&*member.key).map(Instant::elapsed)
    }

    /// Sends a question to a member, and again on a new connection if an idle one fails. The caller
    /// limits the time.
    pub(crate) async fn ask(
        &self,
        to: &Member,
        topic: Topic,
        question: &[u8],
    ) -> io::Result<Vec<u8>> {
        let used = self.idle().get_mut(&to.key).and_then(Vec::pop);
        if let Some(stream) = used {
            match self.exchange(to, stream, topic, question).await {
                Ok(answer) => return answer,
                // The member has closed this connection, and probably the older ones too.
                Err(_) => drop(self.idle().remove(&to.key)),
            }
        }
        self.exchange(to, Box::pin(self.connect(to)).await?, topic, question).await?
    }

    /// Connects to an address, and returns the key that the server there presents. The caller
    /// limits the time.
    pub(crate) async fn identify(&self, address: &str) -> io::Result<Member> {
        // Cached addresses are not used here, since another server may have them by now.
        let found = self.addresses.look_up(address).await?;
        let attempts =
            Vec::from_iter(found.into_iter().map(|address| Box::pin(self.handshake(address))));
        if attempts.is_empty() {
            return Err(io::Error::other(NO_ADDRESS));
        }
        let key = tls::key_of(select_ok(attempts).await?.0.get_ref().1)?.into();
        Ok(Member { address: address.into(), key, ..Member::default() })
    }

    /// Tries the cached addresses and the results of a new look-up concurrently, and takes the
    /// first that presents the member's key.
    async fn connect(&self, to: &Member) -> io::Result<TlsStream<TcpStream>> {
        let known = self.addresses.known(&to.address);
        let attempt = async |address| {
            let stream = self.handshake(address).await?;
            if *tls::key_of(stream.get_ref().1)? != *to.key {
                return Err(io::Error::other("a server with another key is at its address"));
            }
            Ok((address, stream))
        };
        let mut attempts: FuturesUnordered<_> = known.iter().copied().map(attempt).collect();
        let mut look_up = std::pin::pin!(self.addresses.look_up(&to.address));
        let mut is_looking = true;
        let mut failure = None;
        loop {
            tokio::select! {
                found = &mut look_up, if is_looking => {
                    is_looking = false;
                    match found {
                        Ok(found) => attempts.extend(found.into_iter().filter(|new| !known.contains(new)).map(attempt)),
                        Err(error) => failure = failure.or(Some(error)),
                    }
                }
                Some(connected) = attempts.next() => match connected {
                    Ok((address, stream)) => {
                        self.addresses.record_success(&to.address, address);
                        return Ok(stream);
                    }
                    Err(error) => failure = Some(error),
                },
                else => return Err(failure.unwrap_or_else(|| io::Error::other(NO_ADDRESS))),
            }
        }
    }

    async fn handshake(&self, address: SocketAddr) -> io::Result<TlsStream<TcpStream>> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        // Keep the kernel from buffering megabytes, so that a finished write shows progress.
        network::limit_unsent(&stream, 4 * PART_BYTES as u32);
        TlsConnector::from(Arc::clone(&self.client)).connect(address.ip().into(), stream).await
    }

    /// Sends a question and reads its answer. The outer error is a failure of the connection, the
    /// inner one comes from the member.
    async fn exchange(
        &self,
        to: &Member,
        mut stream: TlsStream<TcpStream>,
        topic: Topic,
        question: &[u8],
    ) -> io::Result<io::Result<Vec<u8>>> {
        write(&mut stream, topic as u8, question, self.progress.recorder(&to.key)).await?;
        let (tag, answer) = read(&mut stream, u32::MAX, |_, _| ()).await?;
        let mut idle = self.idle();
        let idle = idle.entry(Arc::clone(&to.key)).or_default();
        idle.truncate(IDLE_MAX - 1);
        idle.push(stream);
        let failure = |text| io::Error::other(String::from_utf8_lossy(text));
        Ok(if tag == DONE { Ok(answer) } else { Err(failure(&answer)) })
    }

    fn idle(&self) -> MutexGuard<'_, Idle> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Accepts connections and answers their questions, until the current runtime ends.
    pub(crate) fn listen(
        &self,
        listener: net::TcpListener,
        handler: impl QuestionHandler,
    ) -> io::Result<()> {
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        let links = self.clone();
        let strangers = Arc::new(Semaphore::new(UNAUTHENTICATED_MAX));
        tokio::spawn(async move {
            while let Ok(permit) = Arc::clone(&strangers).acquire_owned().await {
                match listener.accept().await {
                    Ok((stream, _)) => {
                        tokio::spawn(serve(links.clone(), stream, handler.clone(), permit));
                    }
                    Err(error) => wait_on_shortage(&error).await,
                }
            }
        });
        Ok(())
    }
}

/// Opens the port of the member with this address, or `listen` if that is given.
pub(crate) fn bind(
    address: &str,
    listen: Option<SocketAddr>,
) -> Result<net::TcpListener, JoinError> {
    let port = address.rsplit(':').next().and_then(|port| port.parse().ok()).unwrap_or(0);
    let bound = match listen.or_else(|| address.parse().ok()) {
        Some(address) => net::TcpListener::bind(address),
        None if address.starts_with("localhost:") => net::TcpListener::bind(address),
        // For a host name, listen on all addresses, since on many machines the machine's own name
        // resolves to a loopback address.
        None => net::TcpListener::bind((Ipv6Addr::UNSPECIFIED, port))
            .or_else(|_| net::TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))),
    };
    let address = listen.map_or_else(|| address.to_owned(), |listen| listen.to_string());
    bound.map_err(|error| JoinError::Listen { address, error })
}

async fn serve(
    Links { server, progress, .. }: Links,
    stream: TcpStream,
    handler: impl QuestionHandler,
    permit: OwnedSemaphorePermit,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut stream = timeout(STRANGER_TIMEOUT, TlsAcceptor::from(server).accept(stream)).await??;
    let key = tls::key_of(stream.get_ref().1)?.to_vec();
    let stranger = (!handler.knows(&key)).then_some(permit);
    let (limit, bytes_max) = if stranger.is_some() {
        (STRANGER_TIMEOUT, STRANGER_BYTES_MAX)
    } else {
        (IDLE_TIMEOUT, u32::MAX)
    };
    loop {
        let (tag, question) =
            timeout(limit, read(&mut stream, bytes_max, progress.recorder(&key))).await??;
        // The member may have been removed since it connected.
        let is_member = handler.knows(&key);
        let answer = match Topic::from_repr(tag.into()) {
            Some(topic) if is_member || topic == Topic::Join => {
                handler.answer(&key, topic, &question).await
            }
            Some(_) if handler.has_removed(&key) => Err(io::Error::other(REMOVED)),
            Some(_) => Err(io::Error::other("it does not know this server as a member")),
            None => Err(io::Error::other("its version of tripod is too old")),
        };
        let (tag, answer) =
            answer.map_or_else(|error| (FAILED, error.to_string().into()), |answer| (DONE, answer));
        timeout(limit, write(&mut stream, tag, &answer, |_, _| ())).await??;
        if stranger.is_some() || !is_member {
            return Ok(());
        }
    }
}

async fn write(
    stream: &mut (impl AsyncWrite + Unpin),
    tag: u8,
    bytes: &[u8],
    on_progress: impl Fn(u8, usize),
) -> io::Result<()> {
    let len = u32::try_from(bytes.len()).map_err(io::Error::other)?;
    for part in [&[tag][..], &len.to_le_bytes(), bytes].concat().chunks(PART_BYTES) {
        stream.write_all(part).await?;
        on_progress(tag, bytes.len());
    }
    stream.flush().await
}

async fn read(
    stream: &mut (impl AsyncRead + Unpin),
    bytes_max: u32,
    on_progress: impl Fn(u8, usize),
) -> io::Result<(u8, Vec<u8>)> {
    // Keep only the kind of the error, since the message of rustls would confuse users.
    let tag = stream.read_u8().await.map_err(|error| error.kind())?;
    let len = stream.read_u32_le().await?;
    if len > bytes_max {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut bytes = vec![0; len as usize];
    for part in bytes.chunks_mut(PART_BYTES) {
        stream.read_exact(part).await?;
        on_progress(tag, len as usize);
    }
    Ok((tag, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Knows one member, and repeats the question.
    #[derive(Clone)]
    struct Echo(Member);

    impl QuestionHandler for Echo {
        fn knows(&self, key: &[u8]) -> bool {
            *self.0.key == *key
        }

        async fn answer(&self, _: &[u8], _: Topic, question: &[u8]) -> io::Result<Vec<u8>> {
            Ok(question.to_vec())
        }
    }

    #[tokio::test]
    async fn both_sides_must_own_the_keys_that_are_pinned() {
        let listener = net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let [host, friend, mut stranger] =
            ["a", "b", "c"].map(|name| MemberIdentity::new(Some(name), &address).unwrap());
        Links::new(&host).unwrap().listen(listener, Echo(friend.own.member())).unwrap();
        let ask = async |from: &MemberIdentity, to: &MemberIdentity, topic, len| {
            let answer =
                Links::new(from).unwrap().ask(&to.own.member(), topic, &vec![7; len]).await;
            answer.map(|answer| answer.len()).map_err(|error| error.to_string())
        };
        assert_eq!(ask(&friend, &host, Topic::Raft, 1 << 20).await, Ok(1 << 20));
        assert!(ask(&friend, &stranger, Topic::Raft, 1).await.unwrap_err().contains("another key"));
        for topic in [Topic::Raft, Topic::Output, Topic::Workers] {
            assert!(ask(&stranger, &host, topic, 1).await.unwrap_err().contains("does not know"));
        }
        assert_eq!(ask(&stranger, &host, Topic::Join, 100).await, Ok(100));
        assert!(ask(&stranger, &host, Topic::Join, 5_000).await.is_err());
        stranger.own.key = friend.own.key;
        assert!(ask(&stranger, &host, Topic::Raft, 1).await.is_err(), "it only shows the key");
    }

    #[tokio::test]
    async fn a_member_is_reached_where_it_was_while_its_name_does_not_resolve() {
        let listener = net::TcpListener::bind("127.0.0.1:0").unwrap();
        let name = format!("localhost:{}", listener.local_addr().unwrap().port());
        let [host, friend] =
            ["a", "b"].map(|member| MemberIdentity::new(Some(member), &name).unwrap());
        Links::new(&host).unwrap().listen(listener, Echo(friend.own.member())).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("addresses.json");
        let start = || Links::new(&friend).unwrap().with_address_file(file.clone());
        let links = start();
        let mut member = host.own.member();
        links.ask(&member, Topic::Raft, &[7; PART_BYTES]).await.unwrap();
        assert!(links.since_flow(&member).is_none());
        links.ask(&member, Topic::Raft, &[7; 3 * PART_BYTES]).await.unwrap();
        assert!(links.since_flow(&member).is_some());

        // The system refuses this name without asking a server.
        member.address = name.replace("localhost", "no..name").into();
        assert!(start().ask(&member, Topic::Raft, b"").await.is_err());
        let text = std::fs::read_to_string(&file).unwrap();
        std::fs::write(&file, text.replace("localhost", "no..name")).unwrap();
        start().ask(&member, Topic::Raft, b"").await.unwrap();
    }
}
