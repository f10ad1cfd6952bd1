//! Problems on a server that need attention.

use std::fmt;

use serde::{Deserialize, Serialize};

/// What needs attention: `GET /v1/incidents`, without the severities of [`RatedIncidents`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Incidents {
    /// The incidents, the most urgent first.
    pub incidents: Vec<Incident>,
}

/// What needs attention: `GET /v1/incidents`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Incidents"))]
pub struct RatedIncidents {
    /// The incidents, the most urgent first.
    pub incidents: Vec<RatedIncident>,
}

/// Something that will not go well by itself, and how urgent that is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Incident"))]
#[non_exhaustive]
pub struct RatedIncident {
    /// What is wrong.
    #[serde(flatten)]
    pub incident: Incident,
    /// How urgent it is.
    #[serde(default)]
    pub severity: Severity,
}

/// How urgent an incident is. The most urgent is the least.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Severity {
    /// Work is refused or does not get done, now.
    Critical,
    /// Work goes on, but somebody has to look.
    #[default]
    Warning,
}

/// A problem that needs someone's attention, such as a full disk or a stalled queue. `Display`
/// writes it as one sentence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Incident {
    /// The type, for programs.
    #[serde(rename = "type")]
    pub kind: IncidentKind,
    /// The name of the queue or schedule; omitted if it concerns the server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// A description for people, which follows the name.
    pub detail: String,
    /// The error of its tasks, as in a summary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The ID of the task that shows it, if it is a single one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<u64>,
}

/// The type of an [`Incident`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum IncidentKind {
    /// The disk has no room for new tasks.
    DiskFull,
    /// The memory for tasks is full, or nearly so.
    MemoryFull,
    /// A queue refuses tasks, since it has as many as it may.
    QueueFull,
    /// All or most of the attempts of a queue fail.
    Failing,
    /// Tasks of a queue are due, and nothing runs them.
    Stalled,
    /// The backlog of a queue grows.
    Growing,
    /// A schedule cannot add its task, or its last one has failed.
    Schedule,
    /// A member of the cluster is of no use.
    Member = 8,
    /// The certificate for clients has expired, or will soon.
    Certificate,
    /// The server has as many connections as it can, and refuses more.
    Connections,
    /// A queue has dead tasks.
    Dead,
    /// A worker renews a lease without progress, while other tasks of the queue wait.
    Hung,
    /// A queue has tasks of a kind that none of its workers asks for.
    UnknownKind,
    /// Ended tasks were deleted before their time, because memory or disk space was short.
    DeletedEarly,
    /// A type that this version does not know.
    #[serde(other)]
    Other = 7,
}

impl Incident {
    /// Adds a severity.
    #[must_use]
    pub fn rated(self, severity: Severity) -> RatedIncident {
        RatedIncident { incident: self, severity }
    }
}

impl fmt::Display for Incident {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.kind == IncidentKind::Schedule {
            f.write_str("schedule ")?;
        }
        self.name.iter().try_for_each(|name| write!(f, "{name} "))?;
        f.write_str(&self.detail)?;
        self.error.iter().try_for_each(|error| write!(f, ": {error}"))
    }
}
