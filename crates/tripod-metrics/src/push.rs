//! The parts that OTLP and remote-write share: a bounded queue of request bodies with retries, and
//! a transport.
//!
//! Snapshots are encoded and queued, so a push does not wait for the network. A *step*
//! sends one body, on any thread. Undelivered bodies stay in the queue; when it is full, the oldest
//! are dropped and counted. Little is lost, since newer values of cumulative series include the
//! older ones. Time and randomness come from the caller.
//!
//! Nothing is stored on disk, and removed series are not marked.
//!
//! Hosted services need HTTPS and a token. Turn on the feature `https`, and call `bearer_token` or
//! `basic_auth` of the remote writer or the OTLP pusher.

mod http;
mod queue;
mod sender;
#[cfg(feature = "https")]
mod tls;

use std::error::Error;
use std::fmt;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

pub use http::HttpTransport;
pub use queue::QueueLimits;
pub(crate) use sender::Pusher;
pub use sender::{PushError, Step};
#[cfg(feature = "https")]
pub use tls::CertificateError;

/// The response of a receiver.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Response {
    /// The HTTP status.
    pub status: u16,
    /// How long the receiver asks clients to wait (`Retry-After`).
    pub retry_after: Option<Duration>,
    /// The beginning of the body, for error messages.
    pub message: String,
}

/// A request got no response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransportError {
    /// The address of the request.
    pub url: String,
    /// The error message of the transport.
    pub reason: String,
}

impl fmt::Display for TransportError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "no response from {}: {}", self.url, self.reason)
    }
}

impl Error for TransportError {}

/// Sends requests to a receiver.
///
/// [`HttpTransport`] supports HTTP and HTTPS. For proxies or signed requests, implement this trait
/// with your program's HTTP client.
pub trait Transport {
    /// Sends a POST request and waits for the response, of any status. Redirects are not followed.
    ///
    /// # Errors
    /// [`TransportError`] if there was no response; the request is then retried later.
    fn post(
        &mut self,
        url: &str,
        headers: &[(String, String)],
        body: &[u8],
    ) -> Result<Response, TransportError>;
}

/// Splits `url` around its user name and password, as in `("http://", "me:secret", "host/path")`,
/// if it has them.
fn split_at_credentials(url: &str) -> Option<(&str, &str, &str)> {
    let (scheme, rest) = url.split_at(url.find("://").map_or(0, |at| at + 3));
    let at = rest.split(['/', '?']).next()?.rfind('@')?;
    Some((scheme, &rest[..at], &rest[at + 1..]))
}

/// The value of the header `Authorization` for `credentials` in the form `USER:PASSWORD` (RFC
/// 7617).
fn basic_authorization(credentials: impl AsRef<[u8]>) -> String {
    format!("Basic {}", STANDARD.encode(credentials))
}

/// The address `url` for a message, with `***` instead of a user name and password, and instead of
/// a query.
fn without_password(url: &str) -> String {
    let (url, query) = url.split_once('?').map_or((url, ""), |(url, _)| (url, "?***"));
    match split_at_credentials(url) {
        Some((scheme, _, rest)) => format!("{scheme}***@{rest}{query}"),
        None => format!("{url}{query}"),
    }
}
