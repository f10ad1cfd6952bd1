//! The members of a cluster.

use serde::{Deserialize, Serialize};

/// A cluster as one of its members sees it: `GET /v1/cluster`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Cluster {
    /// The name of the member that answers.
    pub member: String,
    /// The term of Raft, which grows with each election.
    pub term: u64,
    /// How many more members may fail; null if this one reaches no majority.
    pub spare: Option<u32>,
    /// All members, by name.
    pub members: Vec<Member>,
}

impl Cluster {
    /// Returns a sentence that says how many members can fail before the cluster stops working.
    #[must_use]
    pub fn verdict(&self) -> String {
        match self.spare {
            None => format!(
                "{} reaches no majority, so nothing can be added or changed there.",
                self.member
            ),
            Some(0) => "The cluster works, but stops if a member fails.".to_owned(),
            Some(1) => "The cluster works, and goes on if 1 member fails.".to_owned(),
            Some(spare) => format!("The cluster works, and goes on if {spare} members fail."),
        }
    }
}

/// A server of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Member {
    /// Its name.
    pub name: String,
    /// Where the other members reach it.
    pub address: String,
    /// `leader`, `follower`, or `learner` for a new member that does not vote yet.
    pub role: String,
    /// How many changes it is behind the most advanced member.
    pub behind: u64,
    /// How far its clock is ahead of that of the member that answers.
    pub clock_ahead_ms: i64,
    /// The version of its program; empty if it has not answered yet.
    pub version: String,
    /// Why it is of no use now; null if it works.
    pub trouble: Option<String>,
}

impl Member {
    /// Returns a phrase that describes the member's health, such as "ok".
    #[must_use]
    pub fn health(&self) -> String {
        match (&self.trouble, self.clock_ahead_ms.unsigned_abs() / 1_000) {
            (Some(trouble), _) => trouble.clone(),
            (None, ..2) => "ok".to_owned(),
            (None, seconds) => format!("ok, but its clock differs by {seconds} s"),
        }
    }
}

/// Lets one server join within an hour: `POST /v1/cluster/invitations`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Invitation {
    /// The text for `tripod serve --join`. Whoever joins with it has all rights.
    pub invitation: String,
}
