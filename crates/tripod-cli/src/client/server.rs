//! Sends requests to the server: over its socket, TCP, or TLS, with a new connection for each.

use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{env, io};

use axum::body::{Body, Bytes};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use axum::http::{Method, Request, Response, StatusCode};
use futures_util::{Stream, StreamExt, TryStreamExt};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tripod_api::{Problem, ProblemKind, Search, Task, TaskPage};

use super::ClientError;
use super::address::{Address, ServerArgs};
use crate::pem::{self, PemError};
use crate::socket;

/// How long connecting may take.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The certificates that the system trusts: Debian and Alpine, Fedora, SUSE.
const TRUSTED: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
];

/// A server to send requests to.
#[derive(Clone, Debug)]
pub(crate) struct Server {
    address: Address,
    token: Option<String>,
    /// For an address with `https`.
    tls: Option<Arc<ClientConfig>>,
    reads_stale: bool,
}

impl Server {
    /// Finds the address and the token. The first request shows whether the server is running.
    pub(crate) fn find(args: &ServerArgs) -> Result<Self, ClientError> {
        let (address, token) = (args.address()?, args.token()?);
        let tls = match &address {
            Address::Network { is_tls: true, .. } => Some(Arc::new(tls_config(&address)?)),
            _ => None,
        };
        Ok(Self { address, token, tls, reads_stale: args.stale })
    }

    pub(super) const fn at(socket: PathBuf) -> Self {
        Self { address: Address::Socket(socket), token: None, tls: None, reads_stale: false }
    }

    pub(super) const fn address(&self) -> &Address {
        &self.address
    }

    /// Sends a GET request; `path` includes the query.
    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        self.read(self.ask(Method::GET, path, Body::empty()).await?).await
    }

    /// Sends a POST request, and returns the response.
    pub(super) async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, ClientError> {
        self.read(self.ask(Method::POST, path, json(body)?).await?).await
    }

    /// As [`get`](Self::get); `None` if the server is too old to have the route.
    pub(super) async fn get_if_known<T: DeserializeOwned>(
        &self,
        path: &str,
    ) -> Result<Option<T>, ClientError> {
        match self.get(path).await {
            Err(ClientError::Refused(problem)) if problem.kind == ProblemKind::NoRoute => Ok(None),
            answer => answer.map(Some),
        }
    }

    /// Sends a PUT request, and returns the response.
    pub(super) async fn put<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, ClientError> {
        self.read(self.ask(Method::PUT, path, json(body)?).await?).await
    }

    /// Sends a POST request that has no body, and whose response has none.
    pub(super) async fn trigger(&self, path: &str) -> Result<(), ClientError> {
        self.ask(Method::POST, path, Body::empty()).await.map(drop)
    }

    /// Sends a DELETE request.
    pub(super) async fn delete(&self, path: &str) -> Result<(), ClientError> {
        self.ask(Method::DELETE, path, Body::empty()).await.map(drop)
    }

    /// Sends a GET request, and returns the response as a stream.
    pub(super) async fn stream(
        &self,
        path: &str,
    ) -> Result<impl Stream<Item = Result<Bytes, ClientError>> + Unpin + Send + use<>, ClientError>
    {
        let answer = self.ask(Method::GET, path, Body::empty()).await?;
        let server = self.clone();
        Ok(answer
            .into_body()
            .into_data_stream()
            .map_err(move |error| server.connection_lost(&error)))
    }

    /// Returns all details of a task.
    pub(super) async fn task(&self, id: u64) -> Result<Task, ClientError> {
        self.get(&format!("/v1/tasks/{id}")).await
    }

    /// Returns a page of the tasks that match.
    pub(super) async fn tasks(&self, search: &Search) -> Result<TaskPage, ClientError> {
        self.get(&format!("/v1/tasks?{}", search.to_query())).await
    }

    /// Sends a request; a problem in the response is an error.
    async fn ask(
        &self,
        method: Method,
        path: &str,
        body: Body,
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
        let request = request.body(body).map_err(|error| ClientError::Usage(error.to_string()))?;
        let answer = self.send(request).await?;
        match answer.status() {
            status if status.is_success() => Ok(answer),
            status => Err(self.refusal(status, answer.into_body()).await),
        }
    }

    async fn send(&self, request: Request<Body>) -> Result<Response<Body>, ClientError> {
        let connect = tokio::time::timeout(CONNECT_TIMEOUT, self.connect());
        let connected = connect.await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        let stream = connected.map_err(|error| self.unreachable_server(&error))?;
        let (mut requests, connection) = http1::handshake(TokioIo::new(stream))
            .await
            .map_err(|error| self.connection_lost(&error))?;
        // This task ends after the response.
        tokio::spawn(connection);
        let answer =
            requests.send_request(request).await.map_err(|error| self.connection_lost(&error))?;
        Ok(answer.map(Body::new))
    }

    async fn connect(&self) -> io::Result<Box<dyn Duplex>> {
        let (host, port) = match &self.address {
            Address::Socket(path) => return Ok(Box::new(socket::connect(path).await?)),
            Address::Network { host, port, .. } => (host, *port),
        };
        let stream = TcpStream::connect((host.as_str(), port)).await?;
        stream.set_nodelay(true)?;
        let Some(config) = &self.tls else { return Ok(Box::new(stream)) };
        let name = ServerName::try_from(host.clone()).map_err(io::Error::other)?;
        Ok(Box::new(TlsConnector::from(Arc::clone(config)).connect(name, stream).await?))
    }

    async fn read<T: DeserializeOwned>(&self, answer: Response<Body>) -> Result<T, ClientError> {
        let body = self.collect(answer.into_body()).await?;
        serde_json::from_slice(&body).map_err(|error| self.unexpected(error.to_string()))
    }

    async fn collect(&self, body: Body) -> Result<Vec<u8>, ClientError> {
        let mut parts = body.into_data_stream();
        let mut all = Vec::new();
        while let Some(part) = parts.next().await {
            all.extend_from_slice(&part.map_err(|error| self.connection_lost(&error))?);
        }
        Ok(all)
    }

    async fn refusal(&self, status: StatusCode, body: Body) -> ClientError {
        let body = self.collect(body).await.unwrap_or_default();
        match serde_json::from_slice::<Problem>(&body) {
            Ok(problem) if problem.kind == ProblemKind::Unauthorized && self.token.is_none() => {
                ClientError::NoToken
            }
            Ok(problem) => ClientError::Refused(problem),
            // The response may come from a proxy.
            Err(_) => self.unexpected(status.to_string()),
        }
    }

    fn unreachable_server(&self, error: &io::Error) -> ClientError {
        let address = self.address.clone();
        match error.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => {
                ClientError::NoServer(address)
            }
            // rustls reports certificate errors with this kind.
            io::ErrorKind::InvalidData => {
                let problem = format!("{error}; set SSL_CERT_FILE to the certificates to trust");
                ClientError::Unreachable { address, problem }
            }
            _ => ClientError::Unreachable { address, problem: error.to_string() },
        }
    }

    /// An error of an established connection.
    fn connection_lost(&self, error: &dyn std::error::Error) -> ClientError {
        let cause = error.source().map(|cause| format!(": {cause}")).unwrap_or_default();
        ClientError::Unreachable {
            address: self.address.clone(),
            problem: format!("{error}{cause}"),
        }
    }

    fn unexpected(&self, problem: String) -> ClientError {
        ClientError::Strange { address: self.address.clone(), problem }
    }
}

fn json(body: &impl Serialize) -> Result<Body, ClientError> {
    serde_json::to_vec(body).map(Body::from).map_err(|error| ClientError::Usage(error.to_string()))
}

/// Escapes a name as a path segment (RFC 3986, 2.1).
pub(super) fn segment(name: &str) -> String {
    let mut segment = String::with_capacity(name.len());
    for byte in name.bytes() {
        match byte {
            b'-' | b'.' | b'_' | b'~' => segment.push(char::from(byte)),
            _ if byte.is_ascii_alphanumeric() => segment.push(char::from(byte)),
            _ => segment.push_str(&format!("%{byte:02X}")),
        }
    }
    segment
}

trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// Trusts the certificates of the system, or those in `SSL_CERT_FILE`.
fn tls_config(address: &Address) -> Result<ClientConfig, ClientError> {
    let asked = env::var_os("SSL_CERT_FILE").filter(|path| !path.is_empty()).map(PathBuf::from);
    let usual = || TRUSTED.map(PathBuf::from).into_iter().find(|path| path.exists());
    let path = asked.or_else(usual).ok_or_else(|| {
        ClientError::Usage(
            "this system has no trusted certificates; install ca-certificates, or set \
             SSL_CERT_FILE"
                .to_owned(),
        )
    })?;
    let trusted = File::open(&path).map_err(PemError::from).and_then(pem::certificates);
    let trusted = trusted.map_err(|error| match error {
        // Without certificates, no server can be trusted.
        PemError::NoCertificate => {
            let problem = format!("{}: {error}; set SSL_CERT_FILE to another file", path.display());
            ClientError::Unreachable { address: address.clone(), problem }
        }
        error => {
            ClientError::Usage(format!("cannot read certificates from {}: {error}", path.display()))
        }
    })?;
    let mut roots = RootCertStore::empty();
    // Some certificates of the system may be too old to parse; skip them.
    roots.add_parsable_certificates(trusted);
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|error| ClientError::Usage(error.to_string()))?;
    Ok(config.with_root_certificates(roots).with_no_client_auth())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_escaped_as_one_path_segment() {
        assert_eq!(segment("a b/\u{fc}?"), "a%20b%2F%C3%BC%3F");
    }
}
