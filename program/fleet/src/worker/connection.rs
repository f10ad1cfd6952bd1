//! A worker's connection to its client, which can be replaced when it is lost.
//!
//! The client's new carrier starts a new worker process. That process [relays](relay) between the
//! carrier and a socket of the first worker. Both sides then say how far they have read, and
//! continue there.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::net::unix::pipe;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::mpsc;
use tripod_os::{process, rendezvous};

use crate::frame::{self, Decoder, FrameLimits, FromClient, FromWorker, Outbox, WorkerIdentity};

/// A process that has connected to the worker's socket is disconnected unless it sends its first
/// frame within this time.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Connection {
    /// `None` while the worker waits for its client to attach again.
    input: Option<pipe::Receiver>,
    pub(super) decoder: Decoder,
    outbox: Arc<Outbox>,
    /// The requests on the worker's socket. `None` if the connection cannot be replaced.
    requests: Option<(mpsc::Receiver<Request>, rendezvous::Listener)>,
}

/// The first frame of a process that has connected to the socket.
#[derive(Debug)]
struct Request {
    frame: FromClient,
    input: pipe::Receiver,
    output: pipe::Sender,
}

#[derive(Debug)]
pub(super) enum ConnectionEvent {
    /// The decoder may have new frames.
    Read,
    /// The connection is lost, and the client may attach again.
    Detached,
    Attached,
    /// The client will not come back.
    Closed,
}

impl Connection {
    pub(super) fn new(input: pipe::Receiver, decoder: Decoder, outbox: Arc<Outbox>) -> Self {
        Self { input: Some(input), decoder, outbox, requests: None }
    }

    /// Lets the client attach again after a loss. Without a socket, the worker ends with its
    /// connection instead.
    pub(super) fn listen(&mut self, identity: &WorkerIdentity) {
        let bound = rendezvous::Listener::bind(&socket_name(identity))
            .and_then(|name| Ok((UnixListener::from_std(name.socket.try_clone()?)?, name)));
        if let Ok((listener, name)) = bound {
            let (sender, requests) = mpsc::channel(1);
            tokio::task::spawn_local(accept(listener, sender));
            self.outbox.keep_until_confirmed();
            self.requests = Some((requests, name));
        }
    }

    pub(super) fn is_replaceable(&self) -> bool {
        self.requests.is_some()
    }

    pub(super) fn is_attached(&self) -> bool {
        self.input.is_some()
    }

    /// Tells the client how far the worker has read, once more than `bytes_min` are unconfirmed.
    pub(super) fn confirm(&mut self, bytes_min: u64) {
        if self.is_replaceable()
            && let Some(position) = self.decoder.position_to_confirm(bytes_min)
        {
            self.outbox.send(&FromWorker::Received { position });
        }
    }

    /// Waits until bytes arrive, or the connection is lost or replaced. Cancel-safe.
    pub(super) async fn next_change(&mut self) -> ConnectionEvent {
        let read = async { Some(self.decoder.read(self.input.as_ref()?).await) };
        let request = async { self.requests.as_mut()?.0.recv().await };
        tokio::select! {
            biased;
            Some(request) = request => self.on_request(request),
            Some(is_open) = read => if is_open { ConnectionEvent::Read } else { self.on_end() },
            else => ConnectionEvent::Closed,
        }
    }

    fn on_end(&mut self) -> ConnectionEvent {
        if !self.is_replaceable() || self.decoder.ends_with(frame::FAREWELL) {
            return ConnectionEvent::Closed;
        }
        self.input = None;
        self.outbox.detach();
        ConnectionEvent::Detached
    }

    fn on_request(&mut self, Request { frame, input, output }: Request) -> ConnectionEvent {
        match frame {
            FromClient::Attach { position: of_client, .. } => {
                let position = self.decoder.position();
                // A new socket has room for this frame. The frame has no position in the stream,
                // since it belongs to this connection alone.
                let answer = frame::encoded(&FromWorker::Attached { position });
                if output.try_write(&answer).is_err() || !self.outbox.attach(output, of_client) {
                    return ConnectionEvent::Read;
                }
                self.decoder = Decoder::new(FrameLimits::OF_CLIENT);
                self.decoder.continue_at(position);
                self.input = Some(input);
                ConnectionEvent::Attached
            }
            FromClient::Stop if !self.is_attached() => ConnectionEvent::Closed,
            _ => ConnectionEvent::Read,
        }
    }
}

async fn accept(listener: UnixListener, requests: mpsc::Sender<Request>) {
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            // The process lacks descriptors for the moment.
            tokio::time::sleep(REQUEST_TIMEOUT / 100).await;
            continue;
        };
        if let Ok(Some(request)) = tokio::time::timeout(REQUEST_TIMEOUT, read_request(stream)).await
            && requests.send(request).await.is_err()
        {
            return;
        }
    }
}

async fn read_request(stream: UnixStream) -> Option<Request> {
    let socket = OwnedFd::from(of_own_user(stream).ok()?.into_std().ok()?);
    let output = pipe::Sender::from_owned_fd_unchecked(socket.try_clone().ok()?).ok()?;
    let input = pipe::Receiver::from_owned_fd_unchecked(socket).ok()?;
    let frame = Decoder::new(FrameLimits::OF_CLIENT).next_frame(&input).await?;
    // Wait once for writability, or the runtime would refuse the later `try_write`.
    let _ = output.writable().await;
    Some(Request { frame, input, output })
}

fn of_own_user(stream: UnixStream) -> io::Result<UnixStream> {
    if stream.peer_cred()?.uid() == process::own_user() {
        Ok(stream)
    } else {
        Err(io::ErrorKind::PermissionDenied.into())
    }
}

/// The name of a worker's socket. The hash is stable only within one build, which is enough: only
/// workers of the same build need to find each other.
fn socket_name(worker: &WorkerIdentity) -> String {
    let mut hasher = DefaultHasher::new();
    (&worker.space, worker.pids).hash(&mut hasher);
    format!("tripod-worker-{:016x}", hasher.finish())
}

/// Sends `request` to another worker of this machine, and returns the connection.
pub(super) async fn call(worker: &WorkerIdentity, request: &FromClient) -> io::Result<UnixStream> {
    let mut stream =
        of_own_user(UnixStream::from_std(rendezvous::connect(&socket_name(worker))?)?)?;
    stream.write_all(&frame::encoded(request)).await?;
    Ok(stream)
}

/// Copies between a carrier and a worker until one of them ends.
pub(super) async fn relay(mut input: pipe::Receiver, mut output: pipe::Sender, worker: UnixStream) {
    let (mut from_worker, mut to_worker) = worker.into_split();
    let upward = async {
        if tokio::io::copy(&mut from_worker, &mut output).await.is_err() {
            // The connection to the client can no longer be written, but keep relaying its input: a
            // killed client may still send the line that tells the worker to end.
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        () = upward => {}
        _ = tokio::io::copy(&mut input, &mut to_worker) => {}
    }
}
