//! Sends a request to one address: over a socket, TCP, or TLS.

use std::fs::File;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{env, io, thread};

use axum::body::{Body, Bytes, to_bytes};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use axum::http::{Method, Request, Response, StatusCode};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::runtime::{self, Handle};
use tokio::sync::oneshot;
use tokio_rustls::TlsConnector;
use tripod_api::{Problem, ProblemKind};
use tripod_os::socket;
use tripod_text::pem::{self, PemError};

use crate::ClientError;
use crate::address::Address;

/// A server counts as unreachable if it does not answer a health check within this time, including
/// the time to connect.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// An idle connection is reused only within this time. Servers and proxies close idle connections
/// much later, so a request is never sent on a connection that they are just closing.
const REUSED_WITHIN: Duration = Duration::from_millis(500);

/// Open connections, and when each was last used. A busy worker would run out of ports with a new
/// one for each request.
///
/// A connection is used only by the runtime that drives it, since that runtime may be blocked while
/// another one sends a request.
type Open = Vec<(http1::SendRequest<Body>, Instant, runtime::Id)>;

/// A single server, or one member of a cluster.
#[derive(Clone, Debug)]
pub(crate) struct Endpoint {
    pub(crate) address: Address,
    pub(crate) token: Option<String>,
    /// Set if the address begins with `https`.
    pub(crate) tls: Option<Arc<ClientConfig>>,
    pub(crate) reads_stale: bool,
    pub(crate) open: Arc<Mutex<Open>>,
}

impl Endpoint {
    /// Sends a request. A response with an error status becomes an error.
    pub(crate) async fn request(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Response<Body>, ClientError> {
        let stale = match (self.reads_stale && method == Method::GET, path.contains('?')) {
            (false, _) => "",
            (true, false) => "?stale=true",
            (true, true) => "&stale=true",
        };
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{path}{stale}", self.address.prefix()))
            .header(HOST, self.address.authority())
            .header(CONTENT_TYPE, "application/json");
        let request = match &self.token {
            Some(token) => request.header(AUTHORIZATION, format!("Bearer {token}")),
            None => request,
        };
        let answer = self.send(request.body(body.into())?).await?;
        match answer.status() {
            status if status.is_success() => Ok(answer),
            status => Err(self.refusal(status, answer.into_body()).await),
        }
    }

    /// Checks that the server is alive.
    pub(crate) async fn probe(&self) -> Result<(), ClientError> {
        let request = Request::get(format!("{}/healthz", self.address.prefix()));
        let request = request.header(HOST, self.address.authority()).body(Body::empty())?;
        let problem = match tokio::time::timeout(PROBE_TIMEOUT, self.send(request)).await {
            Ok(answer) => match answer?.status() {
                // A server error here comes from a proxy whose server is down.
                status if status.is_server_error() => status.to_string(),
                _ => return Ok(()),
            },
            Err(_) => format!("no answer for {} s", PROBE_TIMEOUT.as_secs()),
        };
        Err(ClientError::Unreachable { address: self.address.clone(), problem })
    }

    async fn send(&self, mut request: Request<Body>) -> Result<Response<Body>, ClientError> {
        let runtime = Handle::current().id();
        loop {
            let idle = self
                .open()
                .extract_if(.., |(requests, _, id)| *id == runtime && requests.is_ready())
                .next();
            let (mut requests, is_reused) = match idle {
                Some((requests, ..)) => (requests, true),
                None => (self.handshake().await?, false),
            };
            match requests.try_send_request(request).await {
                Ok(answer) => {
                    self.open().push((requests, Instant::now(), runtime));
                    return Ok(answer.map(Body::new));
                }
                Err(mut error) => match error.take_message().filter(|_| is_reused) {
                    Some(unsent) => request = unsent,
                    None => return Err(self.connection_lost(&error.into_error())),
                },
            }
        }
    }

    fn open(&self) -> MutexGuard<'_, Open> {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.retain(|(requests, used, _)| !requests.is_closed() && used.elapsed() < REUSED_WITHIN);
        open
    }

    async fn handshake(&self) -> Result<http1::SendRequest<Body>, ClientError> {
        let connect = tokio::time::timeout(CONNECT_TIMEOUT, self.connect());
        let connected = connect.await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        let stream = connected.map_err(|error| self.connect_failed(&error))?;
        let (requests, connection) = http1::handshake(TokioIo::new(stream))
            .await
            .map_err(|error| self.connection_lost(&error))?;
        // This task ends when `requests` is dropped, and the last response is read.
        tokio::spawn(connection);
        Ok(requests)
    }

    async fn connect(&self) -> io::Result<Box<dyn Connection>> {
        let (host, port) = match &self.address {
            Address::Socket(path) => return Ok(Box::new(connect_socket(path).await?)),
            Address::Network { host, port, .. } => (host, *port),
        };
        let stream = TcpStream::connect(&*resolve(host, port).await?).await?;
        stream.set_nodelay(true)?;
        let Some(config) = &self.tls else { return Ok(Box::new(stream)) };
        let name = ServerName::try_from(host.clone()).map_err(io::Error::other)?;
        Ok(Box::new(TlsConnector::from(Arc::clone(config)).connect(name, stream).await?))
    }

    pub(crate) async fn read<T: DeserializeOwned>(
        &self,
        answer: Response<Body>,
    ) -> Result<T, ClientError> {
        let body = to_bytes(answer.into_body(), usize::MAX).await;
        let body = body.map_err(|error| self.connection_lost(&error))?;
        serde_json::from_slice(&body).map_err(|error| self.unexpected(error.to_string()))
    }

    async fn refusal(&self, status: StatusCode, body: Body) -> ClientError {
        let body = to_bytes(body, usize::MAX).await.unwrap_or_default();
        match serde_json::from_slice::<Problem>(&body) {
            Ok(problem) if problem.kind == ProblemKind::Unauthorized && self.token.is_none() => {
                ClientError::NoToken
            }
            Ok(problem) => ClientError::Refused(problem),
            // A body that is not a problem document may come from a proxy.
            Err(_) => self.unexpected(status.to_string()),
        }
    }

    fn connect_failed(&self, error: &io::Error) -> ClientError {
        let address = self.address.clone();
        match error.kind() {
            _ if error.get_ref().is_some_and(|inner| inner.is::<ForeignSocket>()) => {
                ClientError::ForeignSocket(address)
            }
            io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => {
                ClientError::NoServer(address)
            }
            _ if has_expired(error) => {
                let problem =
                    format!("its certificate has expired, or this clock is wrong ({error})");
                ClientError::Unreachable { address, problem }
            }
            // rustls reports certificate errors with this kind.
            io::ErrorKind::InvalidData => {
                let problem = format!("{error}; set SSL_CERT_FILE to the certificates to trust");
                ClientError::Unreachable { address, problem }
            }
            _ => ClientError::Unreachable { address, problem: error.to_string() },
        }
    }

    /// Converts an error of an established connection.
    pub(crate) fn connection_lost(&self, error: &dyn std::error::Error) -> ClientError {
        let cause = error.source().map(|cause| format!(": {cause}")).unwrap_or_default();
        ClientError::Unreachable {
            address: self.address.clone(),
            problem: format!("{error}{cause}"),
        }
    }

    fn unexpected(&self, problem: String) -> ClientError {
        ClientError::Unexpected { address: self.address.clone(), problem }
    }
}

#[derive(Debug, thiserror::Error)]
#[error("the socket may belong to another user")]
struct ForeignSocket;

/// Resolves a host name on a thread of its own. Tokio would use a thread too, but panics if the
/// system has none left.
async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = host.parse() {
        return Ok(vec![SocketAddr::new(address, port)]);
    }
    let name = (host.to_owned(), port);
    let (sender, found) = oneshot::channel();
    let look_up = move || drop(sender.send(name.to_socket_addrs().map(Vec::from_iter)));
    thread::Builder::new().name("look-up".to_owned()).spawn(look_up)?;
    found.await.map_err(io::Error::other)?
}

/// Connects to a socket. At the default path, which the user has not chosen, the server must belong
/// to a trusted user.
async fn connect_socket(path: &Path) -> io::Result<UnixStream> {
    if path != socket::client_path() {
        return UnixStream::connect(path).await;
    }
    let owner = socket::trusted_owner()?.ok_or_else(|| io::Error::other(ForeignSocket))?;
    let stream = UnixStream::connect(path).await?;
    // Check the user of the server too, since the directory may have been replaced since the first
    // check.
    if stream.peer_cred()?.uid() == owner {
        Ok(stream)
    } else {
        Err(io::Error::other(ForeignSocket))
    }
}

trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

fn has_expired(error: &io::Error) -> bool {
    use rustls::CertificateError::{Expired, ExpiredContext};
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
    matches!(inner, Some(rustls::Error::InvalidCertificate(Expired | ExpiredContext { .. })))
}

/// Trusts the certificates of the system, or those in `SSL_CERT_FILE`.
///
/// `rustls-native-certs` would find no certificates in a file with a byte-order mark or indented
/// lines, which [`pem`] accepts.
pub(crate) fn tls_config(address: &Address) -> Result<ClientConfig, ClientError> {
    let chosen = env::var_os("SSL_CERT_FILE").filter(|path| !path.is_empty()).map(PathBuf::from);
    let path =
        chosen.or_else(|| openssl_probe::probe().cert_file).ok_or(ClientError::NoCertificates)?;
    let trusted = File::open(&path).map_err(PemError::from).and_then(pem::certificates);
    let trusted = trusted.map_err(|error| match error {
        // Without certificates, no server can be trusted.
        PemError::NoCertificate => {
            let problem = format!("{}: {error}; set SSL_CERT_FILE to another file", path.display());
            ClientError::Unreachable { address: address.clone(), problem }
        }
        error => ClientError::Certificates { path, error },
    })?;
    let mut roots = RootCertStore::empty();
    // Some certificates of the system may be too old to parse; skip them.
    roots.add_parsable_certificates(trusted);
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("the provider supports TLS 1.3");
    Ok(config.with_root_certificates(roots).with_no_client_auth())
}
