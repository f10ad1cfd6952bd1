//! The requests of the verbs, to one server or to any of several members.
//!
//! A member is given up if it refuses the connection, reaches no majority, or stops answering. A change then goes to the
//! next one only if it is certain to have had no effect, so none is made twice.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{Method, Response};
use futures_util::{Stream, StreamExt, stream};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tripod_api::ProblemKind;

use crate::ClientError;
use crate::address::Address;
use crate::endpoint::{Endpoint, tls_config};

/// How often a member that keeps a request waiting is asked whether it is alive.
const PROBE_EVERY: Duration = Duration::from_secs(1);

/// A server to send requests to, or the members of a cluster.
#[derive(Clone, Debug)]
pub struct Client {
    /// At least one.
    endpoints: Arc<[Endpoint]>,
    /// The one to ask first.
    current: Arc<AtomicUsize>,
}

/// Why a member has not answered a request.
enum Miss {
    /// The request has had no effect.
    Clean(ClientError),
    /// It may have had one.
    Doubtful(ClientError),
    /// Any other member would say the same.
    Final(ClientError),
}

impl Miss {
    fn of(error: ClientError) -> Self {
        match &error {
            ClientError::NoServer(_) | ClientError::ForeignSocket(_) => Self::Clean(error),
            ClientError::Unreachable { .. } | ClientError::Unexpected { .. } => {
                Self::Doubtful(error)
            }
            ClientError::Refused(problem) => match problem.kind {
                ProblemKind::NoMajority | ProblemKind::DiskFull => Self::Clean(error),
                ProblemKind::Unconfirmed | ProblemKind::Unavailable => Self::Doubtful(error),
                _ => Self::Final(error),
            },
            _ => Self::Final(error),
        }
    }
}

impl Client {
    /// A client for at least one address. Only the first request shows whether a server is running.
    ///
    /// With `reads_stale`, a member answers from its own copy, even without a majority.
    pub fn new(
        addresses: Vec<Address>,
        token: Option<&str>,
        reads_stale: bool,
    ) -> Result<Self, ClientError> {
        let is_tls = |address: &Address| matches!(address, Address::Network { is_tls: true, .. });
        let tls =
            addresses.iter().find(|own| is_tls(own)).map(tls_config).transpose()?.map(Arc::new);
        let endpoints = addresses.into_iter().map(|address| Endpoint {
            tls: tls.clone().filter(|_| is_tls(&address)),
            address,
            token: token.map(str::to_owned),
            reads_stale,
        });
        Ok(Self { endpoints: endpoints.collect(), current: Arc::default() })
    }

    pub fn at_socket(socket: PathBuf) -> Self {
        let address = Address::Socket(socket);
        let endpoint = Endpoint { address, token: None, tls: None, reads_stale: false };
        Self { endpoints: Arc::new([endpoint]), current: Arc::default() }
    }

    /// The address that has answered last, or the one to try next.
    pub fn address(&self) -> &Address {
        &self.endpoints[self.current.load(Ordering::Relaxed)].address
    }

    /// Whether there is another member to try.
    pub fn has_several(&self) -> bool {
        self.endpoints.len() > 1
    }

    /// Sends a GET request; `path` includes the query.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        self.exchange(Method::GET, path, Bytes::new()).await
    }

    /// Sends a POST request, and returns the response.
    pub async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, ClientError> {
        self.exchange(Method::POST, path, serde_json::to_vec(body)?.into()).await
    }

    /// As [`get`](Self::get); `None` if the server is too old to have the route.
    pub async fn get_if_known<T: DeserializeOwned>(
        &self,
        path: &str,
    ) -> Result<Option<T>, ClientError> {
        match self.get(path).await {
            Err(ClientError::Refused(problem)) if problem.kind == ProblemKind::NoRoute => Ok(None),
            answer => answer.map(Some),
        }
    }

    /// Sends a PUT request, and returns the response.
    pub async fn put<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, ClientError> {
        self.exchange(Method::PUT, path, serde_json::to_vec(body)?.into()).await
    }

    /// Sends a POST request that has no body, and whose response has none.
    pub async fn trigger(&self, path: &str) -> Result<(), ClientError> {
        self.begin(Method::POST, path).await.map(drop)
    }

    /// Sends a DELETE request.
    pub async fn delete(&self, path: &str) -> Result<(), ClientError> {
        self.begin(Method::DELETE, path).await.map(drop)
    }

    /// Sends a GET request, and returns the response as a stream.
    pub async fn stream(
        &self,
        path: &str,
    ) -> Result<impl Stream<Item = Result<Bytes, ClientError>> + Unpin + Send + use<>, ClientError>
    {
        let (place, answer) = self.begin(Method::GET, path).await?;
        let open = Some((self.clone(), answer.into_body().into_data_stream()));
        Ok(Box::pin(stream::unfold(open, move |open| async move {
            let (client, mut parts) = open?;
            let endpoint = &client.endpoints[place];
            let part = tokio::select! {
                biased;
                part = parts.next() => part?.map_err(|error| endpoint.connection_lost(&error)),
                error = client.silence(endpoint) => Err(error),
            };
            if part.is_err() {
                client.give_up(place);
                return Some((part, None));
            }
            Some((part, Some((client, parts))))
        })))
    }

    async fn exchange<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<T, ClientError> {
        let ask = |place: usize| {
            let (endpoint, method, body) = (&self.endpoints[place], method.clone(), body.clone());
            async move { endpoint.read(endpoint.ask(method, path, body).await?).await }
        };
        self.in_turn(method != Method::GET, ask).await
    }

    /// Sends a request without a body, and returns the head of the response with the place of its sender.
    async fn begin(
        &self,
        method: Method,
        path: &str,
    ) -> Result<(usize, Response<Body>), ClientError> {
        let ask = |place: usize| {
            let answer = self.endpoints[place].ask(method.clone(), path, Bytes::new());
            async move { Ok((place, answer.await?)) }
        };
        self.in_turn(method != Method::GET, ask).await
    }

    /// Asks one member after the other, each at most once.
    async fn in_turn<T, F: Future<Output = Result<T, ClientError>>>(
        &self,
        is_change: bool,
        ask: impl Fn(usize) -> F,
    ) -> Result<T, ClientError> {
        if !self.has_several() {
            return ask(0).await;
        }
        let (first, mut errors) = (self.current.load(Ordering::Relaxed), Vec::new());
        for place in (first..self.endpoints.len()).chain(0..first) {
            self.current.store(place, Ordering::Relaxed);
            match self.attempt(&self.endpoints[place], is_change, ask(place)).await {
                Ok(answer) => return Ok(answer),
                Err(Miss::Final(error)) => return Err(error),
                Err(Miss::Doubtful(error)) if is_change => {
                    self.give_up(place);
                    return Err(ClientError::Doubtful(Box::new(error)));
                }
                Err(Miss::Clean(error) | Miss::Doubtful(error)) => errors.push(error),
            }
        }
        // A member that has answered knows more, such as who is missing.
        match errors.iter().position(|error| matches!(error, ClientError::Refused(_))) {
            Some(place) => Err(errors.swap_remove(place)),
            None => Err(ClientError::NoMember(errors)),
        }
    }

    async fn attempt<T>(
        &self,
        endpoint: &Endpoint,
        is_change: bool,
        answer: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, Miss> {
        // A member that hangs would take the request, and carry it out when it wakes.
        if is_change {
            endpoint.probe().await.map_err(Miss::Clean)?;
        }
        tokio::select! {
            biased;
            answer = answer => answer.map_err(Miss::of),
            error = self.silence(endpoint) => Err(Miss::Doubtful(error)),
        }
    }

    /// Completes when a member shows no more sign of life, if there is another.
    async fn silence(&self, endpoint: &Endpoint) -> ClientError {
        while self.has_several() {
            tokio::time::sleep(PROBE_EVERY).await;
            if let Err(error) = endpoint.probe().await {
                return error;
            }
        }
        std::future::pending().await
    }

    fn give_up(&self, place: usize) {
        self.current.store((place + 1) % self.endpoints.len(), Ordering::Relaxed);
    }
}

/// Escapes a name as a path segment (RFC 3986, 2.1).
pub fn segment(name: &str) -> String {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_escaped_as_one_path_segment() {
        assert_eq!(segment("a b/\u{fc}?"), "a%20b%2F%C3%BC%3F");
    }
}
