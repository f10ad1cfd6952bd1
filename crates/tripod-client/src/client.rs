//! Sends requests to one server, or to any of several members.
//!
//! The client tries the next member if one refuses the connection, reaches no majority, or stops
//! answering. It resends a change only if the first request certainly had no effect, so no change
//! is made twice.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{Method, Response};
use futures_util::{Stream, StreamExt, stream};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tripod_api::ProblemKind;

use crate::ClientError;
use crate::address::Address;
use crate::endpoint::{Endpoint, tls_config};

/// How often to check that a member is alive while a request waits for its response.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// A server to send requests to, or the members of a cluster.
#[derive(Clone, Debug)]
pub struct Client {
    /// The servers or members to send requests to. Never empty.
    endpoints: Arc<[Endpoint]>,
    /// The index of the endpoint to ask first.
    current: Arc<AtomicUsize>,
}

/// Why a member has not answered a request.
enum MemberFailure {
    /// The request has had no effect.
    NoEffect(ClientError),
    /// The request may have had an effect.
    OutcomeUnknown(ClientError),
    /// Every member would give the same answer.
    Final(ClientError),
}

impl MemberFailure {
    fn classify(error: ClientError) -> Self {
        match &error {
            ClientError::NoServer(_) | ClientError::ForeignSocket(_) => Self::NoEffect(error),
            ClientError::Unreachable { .. } | ClientError::Unexpected { .. } => {
                Self::OutcomeUnknown(error)
            }
            ClientError::Refused(problem) => match problem.kind {
                ProblemKind::NoMajority | ProblemKind::DiskFull => Self::NoEffect(error),
                ProblemKind::Unconfirmed | ProblemKind::Unavailable => Self::OutcomeUnknown(error),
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
        let tls = addresses
            .iter()
            .find(|address| is_tls(address))
            .map(tls_config)
            .transpose()?
            .map(Arc::new);
        let endpoints = addresses.into_iter().map(|address| Endpoint {
            tls: tls.clone().filter(|_| is_tls(&address)),
            address,
            token: token.map(str::to_owned),
            reads_stale,
            open: Arc::default(),
        });
        Ok(Self { endpoints: endpoints.collect(), current: Arc::default() })
    }

    /// The address of the member that answered last, or that will be tried next.
    pub fn address(&self) -> &Address {
        &self.endpoints[self.current.load(Ordering::Relaxed)].address
    }

    /// How many servers or members the client knows.
    pub fn addresses(&self) -> usize {
        self.endpoints.len()
    }

    /// Whether the client knows more than one member.
    pub fn has_failover(&self) -> bool {
        self.endpoints.len() > 1
    }

    /// Sends a GET request; `path` includes the query.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ClientError> {
        self.request_json(Method::GET, path, Bytes::new()).await
    }

    pub async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, ClientError> {
        self.request_json(Method::POST, path, serde_json::to_vec(body)?.into()).await
    }

    pub async fn put<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, ClientError> {
        self.request_json(Method::PUT, path, serde_json::to_vec(body)?.into()).await
    }

    /// Sends a POST request without a body, and ignores the body of the response.
    pub async fn post_empty(&self, path: &str) -> Result<(), ClientError> {
        self.request_unread(Method::POST, path).await.map(drop)
    }

    pub async fn delete(&self, path: &str) -> Result<(), ClientError> {
        self.request_unread(Method::DELETE, path).await.map(drop)
    }

    /// Sends a GET request, and returns the response as a stream.
    pub async fn stream(
        &self,
        path: &str,
    ) -> Result<impl Stream<Item = Result<Bytes, ClientError>> + Unpin + Send + use<>, ClientError>
    {
        let (index, answer) = self.request_unread(Method::GET, path).await?;
        let open = Some((self.clone(), answer.into_body().into_data_stream()));
        Ok(Box::pin(stream::unfold(open, move |open| async move {
            let (client, mut parts) = open?;
            let endpoint = &client.endpoints[index];
            let part = tokio::select! {
                biased;
                part = parts.next() => part?.map_err(|error| endpoint.connection_lost(&error)),
                error = client.until_unresponsive(endpoint) => Err(error),
            };
            if part.is_err() {
                client.skip_member(index);
                return Some((part, None));
            }
            Some((part, Some((client, parts))))
        })))
    }

    pub(crate) async fn request_json<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<T, ClientError> {
        let send = |index: usize| {
            let endpoint = &self.endpoints[index];
            let method = method.clone();
            let body = body.clone();
            async move { endpoint.read(endpoint.request(method, path, body).await?).await }
        };
        self.with_failover(method != Method::GET, send).await
    }

    /// Sends a request without a body. Returns the index of the endpoint that answered, and its
    /// unread response.
    async fn request_unread(
        &self,
        method: Method,
        path: &str,
    ) -> Result<(usize, Response<Body>), ClientError> {
        let send = |index: usize| {
            let answer = self.endpoints[index].request(method.clone(), path, Bytes::new());
            async move { Ok((index, answer.await?)) }
        };
        self.with_failover(method != Method::GET, send).await
    }

    /// Asks one member after the other, each at most once.
    async fn with_failover<T, F: Future<Output = Result<T, ClientError>>>(
        &self,
        is_change: bool,
        send: impl Fn(usize) -> F,
    ) -> Result<T, ClientError> {
        if !self.has_failover() {
            return send(0).await;
        }
        let first = self.current.load(Ordering::Relaxed);
        let mut errors = Vec::new();
        for index in (first..self.endpoints.len()).chain(0..first) {
            self.current.store(index, Ordering::Relaxed);
            match self.attempt(&self.endpoints[index], is_change, send(index)).await {
                Ok(answer) => return Ok(answer),
                Err(MemberFailure::Final(error)) => return Err(error),
                Err(MemberFailure::OutcomeUnknown(error)) if is_change => {
                    self.skip_member(index);
                    return Err(ClientError::OutcomeUnknown(Box::new(error)));
                }
                Err(MemberFailure::NoEffect(error) | MemberFailure::OutcomeUnknown(error)) => {
                    errors.push(error)
                }
            }
        }
        // A refusal is the most useful error: it says, for example, which members are missing.
        match errors.iter().position(|error| matches!(error, ClientError::Refused(_))) {
            Some(index) => Err(errors.swap_remove(index)),
            None => Err(ClientError::NoMember(errors)),
        }
    }

    async fn attempt<T>(
        &self,
        endpoint: &Endpoint,
        is_change: bool,
        answer: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, MemberFailure> {
        // Probe before sending a change. A frozen member would accept the request, and make the
        // change whenever it resumes.
        if is_change {
            endpoint.probe().await.map_err(MemberFailure::NoEffect)?;
        }
        tokio::select! {
            biased;
            answer = answer => answer.map_err(MemberFailure::classify),
            error = self.until_unresponsive(endpoint) => Err(MemberFailure::OutcomeUnknown(error)),
        }
    }

    /// Completes when a member no longer answers probes. Never completes if there is no other
    /// member to try.
    async fn until_unresponsive(&self, endpoint: &Endpoint) -> ClientError {
        while self.has_failover() {
            tokio::time::sleep(PROBE_INTERVAL).await;
            if let Err(error) = endpoint.probe().await {
                return error;
            }
        }
        std::future::pending().await
    }

    /// Makes the next request begin with the member after `index`.
    fn skip_member(&self, index: usize) {
        self.current.store((index + 1) % self.endpoints.len(), Ordering::Relaxed);
    }
}

/// Escapes a name as a path segment (RFC 3986, 2.1).
pub fn path_segment(name: &str) -> String {
    const RESERVED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(name, RESERVED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_escaped_as_one_path_segment() {
        assert_eq!(path_segment("a b/\u{fc}?"), "a%20b%2F%C3%BC%3F");
    }
}
