//! Opens the Unix socket and the TCP address, and accepts their connections.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::mpsc;
use tokio_rustls::TlsAcceptor;
use tripod_os::network;
use tripod_os::socket::{BoundSocket, SocketName};

use crate::access::ListenerKind;
use crate::certificate::Certificate;
use crate::connections::ConnectionPermit;
use crate::http::input::ClientInput;
use crate::http::route::refuse;
use crate::problems::unavailable;
use crate::routes::RequestHandler;
use crate::server::Server;
use crate::{ServeError, ServerOptions, wait_on_shortage};

/// How long a client may take for the head of a request, and for a TLS handshake. Then the
/// connection is closed.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum size of a request head: 64 KiB each for the URL and the headers. A request with a
/// larger head is refused.
const HEAD_BYTES_MAX: usize = 128 << 10;

/// A connection beyond the connection limit is closed after this time, even if it has not received
/// its 503 yet.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);

/// The connection of a client that leaves a response unread for this long is closed.
const UNREAD_TIMEOUT: Duration = Duration::from_secs(60);

/// The listeners for clients.
pub(super) struct Listeners {
    pub(super) listener: TcpListener,
    pub(super) listener_kind: ListenerKind,
    pub(super) tls: Option<TlsAcceptor>,
    pub(super) socket: UnixListener,
    pub(super) socket_name: SocketName,
}

impl Listeners {
    pub(super) async fn open(
        options: &ServerOptions,
        has_tokens: bool,
        certificate: Option<&Arc<Certificate>>,
    ) -> Result<Self, ServeError> {
        let listener_kind = listener_kind(options, has_tokens)?;
        let tls = certificate.map(Certificate::acceptor);
        let listener = TcpListener::bind(options.listen).await;
        let listener =
            listener.map_err(|error| ServeError::Listen { address: options.listen, error })?;
        let BoundSocket { listener: socket, name: socket_name } =
            BoundSocket::bind(&options.socket)?;
        Ok(Self { listener, listener_kind, tls, socket: socket.try_into()?, socket_name })
    }

    pub(super) fn url(&self) -> io::Result<String> {
        Ok(format!("{}://{}", self.scheme(), self.listener.local_addr()?))
    }

    /// The URL for a browser on this machine. Browsers refuse `0.0.0.0`, so that becomes
    /// `localhost`.
    pub(super) fn local_url(&self) -> io::Result<String> {
        let address = self.listener.local_addr()?;
        if address.ip().is_unspecified() {
            Ok(format!("{}://localhost:{}", self.scheme(), address.port()))
        } else {
            self.url()
        }
    }

    fn scheme(&self) -> &'static str {
        if self.tls.is_some() { "https" } else { "http" }
    }
}

/// Classifies the TCP address by who can reach it, and refuses a public one without tokens and TLS.
pub(super) fn listener_kind(
    options: &ServerOptions,
    has_tokens: bool,
) -> Result<ListenerKind, ServeError> {
    if options.allow_insecure {
        return Ok(ListenerKind::Insecure);
    }
    if options.listen.ip().is_loopback() {
        return Ok(ListenerKind::Loopback);
    }
    if !has_tokens || options.tls_files.is_none() {
        Err(ServeError::Insecure { address: options.listen, is_new_cluster: false })
    } else {
        Ok(ListenerKind::Network)
    }
}

/// The state that all connections of a listener share. The server waits until every copy is
/// dropped.
#[derive(Clone)]
pub(super) struct ConnectionContext {
    pub(super) server: Arc<Server>,
    pub(super) handler: Arc<RequestHandler>,
    pub(super) tls: Option<TlsAcceptor>,
    pub(super) _shutdown_guard: mpsc::Sender<Infallible>,
}

impl ConnectionContext {
    pub(super) async fn accept_at_socket(self, listener: UnixListener) {
        let shutdown = &self.server.shutdown;
        while let Some(accepted) = shutdown.run_until_cancelled(listener.accept()).await {
            match accepted {
                Ok((stream, _)) => {
                    let place = self.server.connections.place(true).await;
                    spawn(self.clone().serve(stream, place.is_served), place);
                }
                Err(error) => wait_on_shortage(&error).await,
            }
        }
    }

    /// Accepts connections from a TCP address until the server stops. If there is a context
    /// `for_others`, this one serves only the server's own user.
    pub(super) async fn accept_at_address(self, listener: TcpListener, for_others: Option<Self>) {
        let shutdown = &self.server.shutdown;
        while let Some(accepted) = shutdown.run_until_cancelled(listener.accept()).await {
            match accepted {
                Ok((stream, _)) => {
                    // Responses are written at once, so Nagle's algorithm would only delay them.
                    let _ = stream.set_nodelay(true);
                    // Close the connection of a client that does not read, or has disappeared.
                    network::limit_stall(&stream, UNREAD_TIMEOUT);
                    let other = for_others.as_ref().filter(|_| !network::is_from_own_user(&stream));
                    let context = other.unwrap_or(&self).clone();
                    let place = self.server.connections.place(false).await;
                    match self.tls.clone() {
                        Some(tls) => spawn(context.serve_tls(tls, stream, place.is_served), place),
                        None => spawn(context.serve(stream, place.is_served), place),
                    }
                }
                Err(error) => wait_on_shortage(&error).await,
            }
        }
    }

    async fn serve_tls(self, tls: TlsAcceptor, stream: tokio::net::TcpStream, is_served: bool) {
        match tokio::time::timeout(HEAD_TIMEOUT, tls.accept(stream)).await {
            Ok(Ok(stream)) => self.serve(stream, is_served).await,
            Ok(Err(error)) => tracing::debug!(%error, "a client does not speak TLS 1.3"),
            Err(_) => tracing::debug!("a client was too slow to start TLS"),
        }
    }

    /// Answers the requests of a connection. When the server stops, the current request is still
    /// answered.
    async fn serve(
        self,
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        is_served: bool,
    ) {
        if !is_served {
            // Boxed, so that this rarely used future does not enlarge the task of every connection.
            return Box::pin(turn_away(stream, self.server.connections.max)).await;
        }
        let (input, output) = tokio::io::split(stream);
        let input = ClientInput::new(input);
        let stream = tokio::io::join(input.clone(), output);
        let service = service_fn(|request| self.handler.answer(request, &input));
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT);
        builder.max_buf_size(HEAD_BYTES_MAX);
        let connection = builder.serve_connection(TokioIo::new(stream), service);
        let mut connection = std::pin::pin!(connection);
        // Each poll of a cancellation token locks it, so each connection gets a child token of its
        // own.
        let shutdown = self.server.shutdown.child_token();
        let ended = tokio::select! {
            biased;
            ended = connection.as_mut() => ended,
            () = shutdown.cancelled() => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
        if let Err(error) = ended {
            tracing::debug!(%error, "a connection was lost");
        }
    }
}

/// Runs a connection in a task, which holds the connection's permit until it ends.
fn spawn(connection: impl Future<Output = ()> + Send + 'static, place: ConnectionPermit) {
    let limit = if place.is_served { None } else { Some(REFUSAL_TIMEOUT) };
    // Boxed, since the async block below would otherwise store the future twice.
    let connection = Box::pin(connection);
    tokio::spawn(async move {
        match limit {
            None => connection.await,
            Some(limit) => _ = tokio::time::timeout(limit, connection).await,
        }
        drop(place);
    });
}

/// Answers the first request with a 503, and closes the connection.
async fn turn_away(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static, max: usize) {
    let answer = async |_| {
        let detail =
            format!("the server has its {max} connections; retry later, or raise its `ulimit -n`");
        Ok::<_, Infallible>(refuse(&unavailable(detail)))
    };
    let mut builder = http1::Builder::new();
    builder.keep_alive(false);
    let _ = builder.serve_connection(TokioIo::new(stream), service_fn(answer)).await;
}
