//! Errors, as problem documents (RFC 9457).

use std::fmt::{self, Write};

use serde::{Deserialize, Serialize};

/// The maximum length of a detail, which may quote the request.
const DETAIL_BYTES_MAX: usize = 4_096;

/// Why a request failed: the body of every response with a status from 400 on.
///
/// # Examples
/// ```
/// use tripod_api::{Problem, ProblemKind};
///
/// let text = r#"{"type": "urn:tripod:problem:queue-full", "title": "The queue is full", "status": 429,
///     "detail": "queue \"mail\" is full: it takes 10 unfinished tasks"}"#;
/// let problem: Problem = serde_json::from_str(text)?;
/// assert_eq!(problem.kind, ProblemKind::QueueFull);
/// # Ok::<(), serde_json::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Problem {
    /// The type, for programs; it does not change between versions.
    #[serde(rename = "type")]
    pub kind: ProblemKind,
    /// A description of the type, for people.
    pub title: String,
    /// The HTTP status. In a request for several tasks: the status that a request for this task
    /// alone would get.
    pub status: u16,
    /// What went wrong, and what to do about it.
    pub detail: String,
}

impl Problem {
    /// Creates a problem. A detail longer than 4 KiB is truncated.
    pub fn new(kind: ProblemKind, detail: impl fmt::Display) -> Self {
        let mut beginning = Beginning(String::new());
        // An error only means that the detail was truncated.
        let _ = write!(beginning, "{detail}");
        let Beginning(detail) = beginning;
        Self { kind, title: kind.title().to_owned(), status: kind.status(), detail }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.detail)
    }
}

impl std::error::Error for Problem {}

/// A text that is truncated at [`DETAIL_BYTES_MAX`].
struct Beginning(String);

impl Write for Beginning {
    fn write_str(&mut self, more: &str) -> fmt::Result {
        let room = DETAIL_BYTES_MAX - self.0.len();
        if more.len() <= room {
            self.0.push_str(more);
            return Ok(());
        }
        const MARK: &str = "...";
        self.0.push_str(&more[..more.floor_char_boundary(room)]);
        self.0.truncate(self.0.floor_char_boundary(DETAIL_BYTES_MAX - MARK.len()));
        self.0.push_str(MARK);
        Err(fmt::Error)
    }
}

macro_rules! kinds {
    ($($(#[doc = $doc:literal])+ $name:ident = $text:literal, $status:literal, $title:literal;)+) => {
        /// The type of a [`Problem`].
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
        #[non_exhaustive]
        pub enum ProblemKind {
            $($(#[doc = $doc])+ #[serde(rename = $text)] $name,)+
            /// A type that this version does not know.
            #[serde(other, rename = "about:blank")]
            Other,
        }

        impl ProblemKind {
            /// All types that a server can return.
            pub const ALL: &'static [Self] = &[$(Self::$name),+];

            /// Returns the HTTP status for this type of problem.
            #[must_use]
            pub const fn status(self) -> u16 {
                match self {
                    $(Self::$name => $status,)+
                    Self::Other => 500,
                }
            }

            /// Returns a short description of this type of problem.
            #[must_use]
            pub const fn title(self) -> &'static str {
                match self {
                    $(Self::$name => $title,)+
                    Self::Other => "Something went wrong",
                }
            }
        }
    };
}

kinds! {
    /// The request cannot be parsed: invalid JSON, query or header.
    Malformed = "urn:tripod:problem:malformed", 400, "The request cannot be read";
    /// The request has no token, or an unknown one.
    Unauthorized = "urn:tripod:problem:unauthorized", 401, "A token is needed";
    /// The token does not allow the request, or a page of another site sent it.
    Forbidden = "urn:tripod:problem:forbidden", 403, "This is not allowed";
    /// The path does not exist.
    NoRoute = "urn:tripod:problem:no-route", 404, "There is nothing at this address";
    /// The queue does not exist.
    UnknownQueue = "urn:tripod:problem:unknown-queue", 404, "There is no such queue";
    /// The task does not exist, or is no longer stored.
    UnknownTask = "urn:tripod:problem:unknown-task", 404, "There is no such task";
    /// The schedule does not exist.
    UnknownSchedule = "urn:tripod:problem:unknown-schedule", 404, "There is no such schedule";
    /// The path does not support this method; the header `Allow` lists the supported ones.
    WrongMethod = "urn:tripod:problem:wrong-method", 405, "The address does not take this method";
    /// The body arrived too slowly.
    TooSlow = "urn:tripod:problem:too-slow", 408, "The request came too slowly";
    /// The lease has expired or ended, so the server ignores the worker's request.
    LeaseLost = "urn:tripod:problem:lease-lost", 409, "The lease has ended";
    /// The state of the task does not allow the request.
    WrongState = "urn:tripod:problem:wrong-state", 409, "The task is in another state";
    /// The queue refuses new tasks.
    QueueClosed = "urn:tripod:problem:queue-closed", 409, "The queue is closed";
    /// The queue has tasks, or is used by a schedule.
    QueueInUse = "urn:tripod:problem:queue-in-use", 409, "The queue is in use";
    /// The body, or a text in it, is too long.
    TooLarge = "urn:tripod:problem:too-large", 413, "This is too large";
    /// The `Content-Type` of the body is not JSON.
    NotJson = "urn:tripod:problem:not-json", 415, "The body has to be JSON";
    /// The request can be parsed, but has invalid values.
    Invalid = "urn:tripod:problem:invalid", 422, "The request cannot be done";
    /// The queue is at its limit of unfinished tasks; try again after `Retry-After`.
    QueueFull = "urn:tripod:problem:queue-full", 429, "The queue is full";
    /// The memory for tasks is full; try again after `Retry-After`.
    MemoryFull = "urn:tripod:problem:memory-full", 429, "The memory for tasks is full";
    /// The server is stopping, or its disk has failed.
    Unavailable = "urn:tripod:problem:unavailable", 503, "The server cannot do this now";
    /// The server's disk is full.
    DiskFull = "urn:tripod:problem:disk-full", 507, "The disk of the server is full";
    /// The server reaches no majority of its cluster; nothing has changed.
    NoMajority = "urn:tripod:problem:no-majority", 503, "The cluster has no majority";
    /// The change may or may not have been saved; send it again with the same key or token.
    Unconfirmed = "urn:tripod:problem:unconfirmed", 504, "The cluster has not confirmed this";
    /// The server is not a member of a cluster, or the members cannot be changed like this.
    Membership = "urn:tripod:problem:membership", 409, "The members do not allow this";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_details_are_truncated() {
        for (text, expected) in [
            ("x".repeat(DETAIL_BYTES_MAX), "x".repeat(DETAIL_BYTES_MAX)),
            ("x".repeat(DETAIL_BYTES_MAX + 1), "x".repeat(DETAIL_BYTES_MAX - 3) + "..."),
            ("ü".repeat(DETAIL_BYTES_MAX), "ü".repeat(DETAIL_BYTES_MAX / 2 - 2) + "..."),
        ] {
            assert_eq!(Problem::new(ProblemKind::Invalid, text).detail, expected);
        }
    }

    #[test]
    fn every_kind_round_trips_and_unknown_ones_become_other() {
        for kind in ProblemKind::ALL {
            let text = serde_json::to_string(kind).unwrap();
            assert!(text.starts_with("\"urn:tripod:problem:"), "{text}");
            assert_eq!(serde_json::from_str::<ProblemKind>(&text).unwrap(), *kind);
        }
        let unknown = serde_json::from_str::<ProblemKind>("\"urn:tripod:problem:new\"");
        assert_eq!(unknown.unwrap(), ProblemKind::Other);
    }
}
