//! A task without a result: it was skipped, or could not be run.

use serde::{Deserialize, Serialize};
use tripod_text::printable::one_line;

/// Why a task does not have to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Skip {
    UpToDate,
    /// The task is a service, and none of its users has to run.
    NotNeeded,
}

impl Skip {
    pub fn in_words(self) -> &'static str {
        match self {
            Self::UpToDate => "up to date",
            Self::NotNeeded => "not needed",
        }
    }
}

/// Why a job has no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(into = "&str")]
pub enum OmissionCause {
    /// The task does not have to run. This is not a failure.
    Skipped(Skip),
    /// The task with this number has failed, and is a direct or indirect dependency.
    Failed(u64),
    /// The run was stopped.
    Stopped,
}

impl From<OmissionCause> for &str {
    fn from(cause: OmissionCause) -> Self {
        match cause {
            OmissionCause::Skipped(Skip::UpToDate) => "up_to_date",
            OmissionCause::Skipped(Skip::NotNeeded) => "not_needed",
            OmissionCause::Failed(_) => "dependency_failed",
            OmissionCause::Stopped => "stopped",
        }
    }
}

#[derive(Debug, Serialize)]
pub struct Omission {
    pub number: u64,
    #[serde(rename = "argument")]
    pub name: String,
    pub cause: OmissionCause,
    /// The name of the task in [`OmissionCause::Failed`].
    pub failed_dependency: Option<String>,
}

impl Omission {
    /// The message for people. Tasks that could not be run are only counted in the summary.
    pub fn note(&self) -> Option<String> {
        let OmissionCause::Skipped(skip) = self.cause else { return None };
        Some(format!("tripod: {} is {}", one_line(&self.name), skip.in_words()))
    }
}
