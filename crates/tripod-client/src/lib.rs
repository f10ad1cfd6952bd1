//! The client of a task server, or of the members of a cluster.
//!
//! A [`Client`] sends each request to one of its [`Address`]es, and tries the next when a member
//! fails. The crate prints nothing, and knows neither options nor exit codes.
//!
//! The module `client` does the fail-over, and `endpoint` sends a request to one address. On top of
//! them, `tasks` has the common requests, `events` decodes the stream of events, and `download`
//! reads a long response.
//!
//! With the feature `queue`, a client is the transport of `tripod::queue::RemoteQueue`.
#![allow(
    missing_docs,
    clippy::missing_errors_doc,
    clippy::missing_panics_doc,
    reason = "a part of the program `tripod`, without a stable API"
)]

pub use address::{Address, InvalidAddress};
pub use client::{Client, path_segment};
pub use download::Download;
pub use error::ClientError;
pub use events::Event;
pub use tasks::{TaskPages, retry_during_outage};

mod address;
mod client;
mod download;
mod endpoint;
mod error;
mod events;
mod tasks;
#[cfg(feature = "queue")]
mod transport;

#[cfg(all(doctest, feature = "queue"))]
#[doc = include_str!("../../../docs/guide/steps.md")]
mod guide {}
