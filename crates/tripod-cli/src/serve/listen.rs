//! Accepts connections on the Unix socket and on the TCP address.

use std::convert::Infallible;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use rustix::net::sockopt;
use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::mpsc;
use tokio_rustls::TlsAcceptor;
use tripod_os::secret::{self, Exposed};

use super::route::RequestHandler;
use super::server::Server;
use crate::pem::{self, PemError};

/// How long a client may take for the head of a request, and for a TLS handshake.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum size of a request head: 64 KiB each for the URL and the headers.
const HEAD_BYTES_MAX: usize = 128 << 10;

/// How long a client may leave a response unread, in milliseconds.
const UNREAD_MS_MAX: u32 = 60_000;

/// How long to wait if the system has no resources for another connection.
const SHORTAGE_PAUSE: Duration = Duration::from_millis(100);

/// Reads a certificate and its key, for TLS 1.3.
pub(super) fn acceptor(certificate: &Path, key: &Path) -> Result<TlsAcceptor, String> {
    let key_der = secret::open(key, warn_if_exposed).map_err(PemError::from).and_then(pem::key);
    let key_der = key_der
        .map_err(|error| format!("cannot read the private key from {}: {error}", key.display()))?;
    let chain = File::open(certificate).map_err(PemError::from).and_then(pem::certificates);
    let chain = chain.map_err(|error| {
        format!("cannot read certificates from {}: {error}", certificate.display())
    })?;
    let config = ServerConfig::builder_with_provider(Arc::new(
        rustls::crypto::aws_lc_rs::default_provider(),
    ))
    .with_protocol_versions(&[&rustls::version::TLS13])
    .and_then(|config| config.with_no_client_auth().with_single_cert(chain, key_der));
    let config = config.map_err(|error| {
        format!(
            "the certificate {} does not match the key {}: {error}",
            certificate.display(),
            key.display()
        )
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
    pub(super) _is_open: mpsc::Sender<Infallible>,
}

impl ConnectionContext {
    /// Accepts connections from the socket until the server stops.
    pub(super) async fn accept_at_socket(self, listener: UnixListener) {
        while let Some(accepted) = self.unless_stopping(listener.accept()).await {
            match accepted {
                Ok((stream, _)) => drop(tokio::spawn(self.clone().serve(stream))),
                Err(error) => wait_on_shortage(&error).await,
            }
        }
    }

    /// Accepts connections from a TCP address until the server stops.
    pub(super) async fn accept_at_address(self, listener: TcpListener) {
        while let Some(accepted) = self.unless_stopping(listener.accept()).await {
            match accepted {
                Ok((stream, _)) => {
                    // Responses are written at once, so Nagle's algorithm would only delay them.
                    let _ = stream.set_nodelay(true);
                    // Otherwise a client that does not read, or has disappeared, would keep its
                    // connection forever.
                    let _ = sockopt::set_tcp_user_timeout(&stream, UNREAD_MS_MAX);
                    match self.tls.clone() {
                        Some(tls) => drop(tokio::spawn(self.clone().serve_tls(tls, stream))),
                        None => drop(tokio::spawn(self.clone().serve(stream))),
                    }
                }
                Err(error) => wait_on_shortage(&error).await,
            }
        }
    }

    async fn unless_stopping<T>(&self, accept: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            accepted = accept => Some(accepted),
            () = self.server.stopping() => None,
        }
    }

    async fn serve_tls(self, tls: TlsAcceptor, stream: tokio::net::TcpStream) {
        match tokio::time::timeout(HEAD_TIMEOUT, tls.accept(stream)).await {
            Ok(Ok(stream)) => self.serve(stream).await,
            Ok(Err(error)) => tracing::debug!(%error, "a client does not speak TLS 1.3"),
            Err(_) => tracing::debug!("a client was too slow to start TLS"),
        }
    }

    /// Answers the requests of a connection. When the server stops, the current request is still
    /// answered.
    async fn serve(self, stream: impl AsyncRead + AsyncWrite + Unpin) {
        let handler = self.handler;
        let service = service_fn(move |request| {
            let handler = Arc::clone(&handler);
            async move { handler.answer(request).await }
        });
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT);
        builder.max_buf_size(HEAD_BYTES_MAX);
        let connection = builder.serve_connection(TokioIo::new(stream), service);
        let mut connection = std::pin::pin!(connection);
        let stopping = std::pin::pin!(self.server.stopping());
        let ended = match select(connection.as_mut(), stopping).await {
            Either::Left((ended, _)) => ended,
            Either::Right(_) => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
        if let Err(error) = ended {
            tracing::debug!(%error, "a connection was lost");
        }
    }
}

/// Waits if the system lacks resources for another connection. Other errors, such as a client that
/// has disconnected, need no wait.
pub(crate) async fn wait_on_shortage(error: &io::Error) {
    if tripod_os::process::is_shortage(error) {
        tracing::warn!(%error, "cannot accept connections for now");
        tokio::time::sleep(SHORTAGE_PAUSE).await;
    }
}
