//! Opens the Unix socket and the TCP address, and accepts their connections.

use std::convert::Infallible;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::mpsc;
use tokio_rustls::TlsAcceptor;
use tripod_os::network;
use tripod_os::secret::{self, Exposed};
use tripod_os::socket::{BoundSocket, SocketName};
use tripod_text::pem::{self, PemError};

use crate::access::ListenerKind;
use crate::http::input::ClientInput;
use crate::routes::RequestHandler;
use crate::server::Server;
use crate::{Options, ServeError, TlsError, wait_on_shortage};

/// How long a client may take for the head of a request, and for a TLS handshake.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum size of a request head: 64 KiB each for the URL and the headers.
const HEAD_BYTES_MAX: usize = 128 << 10;

/// How long a client may leave a response unread.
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
    pub(super) async fn open(options: &Options, has_tokens: bool) -> Result<Self, ServeError> {
        let listener_kind = listener_kind(options, has_tokens)?;
        let files = options.tls_files.as_ref();
        let tls = files.map(|(certificate, key)| acceptor(certificate, key)).transpose()?;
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

    /// The URL for a browser on this machine. Browsers refuse `0.0.0.0`, so that becomes `localhost`.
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
    options: &Options,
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

/// Reads a certificate and its key, for TLS 1.3.
fn acceptor(certificate: &Path, key: &Path) -> Result<TlsAcceptor, TlsError> {
    let key_der = secret::open(key, warn_if_exposed).map_err(PemError::from).and_then(pem::key);
    let key_der = key_der.map_err(|error| TlsError::Key { path: key.into(), error })?;
    let chain = File::open(certificate).map_err(PemError::from).and_then(pem::certificates);
    let chain = chain.map_err(|error| TlsError::Certificate { path: certificate.into(), error })?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .and_then(|config| config.with_no_client_auth().with_single_cert(chain, key_der));
    let config = config.map_err(|error| TlsError::Mismatch {
        certificate: certificate.into(),
        key: key.into(),
        error,
    })?;
    Ok(TlsAcceptor::from(Arc::new(config)))
}

/// Logs that other users may know the key of the certificate, unless it belongs to root and a
/// group: servers often share a key like that.
fn warn_if_exposed(exposed: Exposed) {
    if !matches!(exposed, Exposed::ReadableByGroupOfRoot { .. }) {
        tracing::warn!("{exposed}");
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
                Ok((stream, _)) => drop(tokio::spawn(self.clone().serve(stream))),
                Err(error) => wait_on_shortage(&error).await,
            }
        }
    }

    /// Accepts connections from a TCP address until the server stops.
    pub(super) async fn accept_at_address(self, listener: TcpListener) {
        let shutdown = &self.server.shutdown;
        while let Some(accepted) = shutdown.run_until_cancelled(listener.accept()).await {
            match accepted {
                Ok((stream, _)) => {
                    // Responses are written at once, so Nagle's algorithm would only delay them.
                    let _ = stream.set_nodelay(true);
                    // Close the connection of a client that does not read, or has disappeared.
                    network::limit_stall(&stream, UNREAD_TIMEOUT);
                    match self.tls.clone() {
                        Some(tls) => drop(tokio::spawn(self.clone().serve_tls(tls, stream))),
                        None => drop(tokio::spawn(self.clone().serve(stream))),
                    }
                }
                Err(error) => wait_on_shortage(&error).await,
            }
        }
    }

    async fn serve_tls(self, tls: TlsAcceptor, stream: tokio::net::TcpStream) {
        match tokio::time::timeout(HEAD_TIMEOUT, tls.accept(stream)).await {
            Ok(Ok(stream)) => self.serve(stream).await,
            Ok(Err(error)) => tracing::debug!(%error, "a client does not speak TLS 1.3"),
            Err(_) => tracing::debug!("a client was too slow to start TLS"),
        }
    }

    /// Answers the requests of a connection. When the server stops, the current request is still answered.
    async fn serve(self, stream: impl AsyncRead + AsyncWrite + Send + 'static) {
        let (input, output) = tokio::io::split(stream);
        let input = ClientInput::new(input);
        let stream = tokio::io::join(input.clone(), output);
        let service = service_fn(|request| self.handler.answer(request, &input));
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT);
        builder.max_buf_size(HEAD_BYTES_MAX);
        let connection = builder.serve_connection(TokioIo::new(stream), service);
        let mut connection = std::pin::pin!(connection);
        // Each poll locks the token, so connections on different processors must not share one.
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
