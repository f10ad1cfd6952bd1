//! The parts that OTLP and remote-write share: a bounded queue of request bodies with retries, and a transport.
//!
//! Snapshots are encoded and queued, so a push does not wait for the network. [`Pusher::step`]
//! sends one body, on any thread. Undelivered bodies stay in the queue; when it is full, the oldest
//! are dropped and counted. Little is lost, since newer values of cumulative series include the
//! older ones. Time and randomness come from the caller.
//!
//! Nothing is stored on disk, and removed series are not marked.

mod http;
mod queue;
mod sender;

use std::error::Error;
use std::fmt;
use std::time::Duration;

pub use http::HttpTransport;
pub use queue::{Due, Outcome, QueueLimits, RetryQueue};
pub use sender::{PushError, Pusher, Step};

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
/// [`HttpTransport`] supports plain HTTP. For HTTPS, proxies or signed requests, implement this
/// trait with your program's HTTP client.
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
