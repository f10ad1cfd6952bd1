//! The permissions of a caller.

use serde::{Deserialize, Serialize};

/// What the caller may do, and with which server: `GET /v1/access`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Access {
    /// The version of the server.
    pub version: String,
    /// Whether it may add tasks, and cancel, retry, reschedule and delete them.
    pub submits: bool,
    /// Whether it may lease tasks and report their results.
    pub works: bool,
    /// Whether it may change queues and schedules.
    pub manages: bool,
    /// Whether it may run commands on the server's machine, and change tasks that are commands.
    pub runs_commands: bool,
    /// The name of the server, if it is a member of a cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
}

/// A code to sign in to the dashboard with: `POST /v1/access/codes`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SignInCode {
    /// The code, which is good once, for 30 seconds. The page takes it from its address:
    /// `/#code=...`.
    pub code: String,
    /// The address of the server for a browser on its machine.
    pub url: String,
}

/// A request to exchange a code for a token: `POST /v1/access/tokens`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SignIn {
    /// The code.
    #[cfg_attr(feature = "schema", schemars(length(max = crate::limits::NAME_CHARS_MAX)))]
    pub code: String,
}

/// A token that a browser got for a code. It allows what the owner of the server may do, until the
/// server stops.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Session {
    /// The token.
    pub token: String,
    /// For how long it is good.
    pub age_max_ms: u64,
}
