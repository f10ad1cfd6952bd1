//! A task without a result: it was skipped, or could not be run.

use std::io::{self, Write};

use serde::{Deserialize, Serialize};
use tripod_text::printable::one_line;

use super::report::VERSION;

/// Why a task does not have to run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Skip {
    UpToDate,
    /// It is a service, and none of its users has to run.
    NotNeeded,
}

impl Skip {
    pub(crate) fn in_words(self) -> &'static str {
        match self {
            Self::UpToDate => "up to date",
            Self::NotNeeded => "not needed",
        }
    }
}

/// Why a job has no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OmissionCause {
    /// The task does not have to run. This is not a failure.
    Skipped(Skip),
    /// The task with this number has failed, and is a direct or indirect dependency.
    Failed(u64),
    /// The run was stopped.
    Stopped,
}

#[derive(Debug)]
pub(crate) struct Omission {
    pub(crate) number: u64,
    pub(crate) name: String,
    pub(crate) cause: OmissionCause,
    /// The name of the task in [`OmissionCause::Failed`].
    pub(crate) failed_dependency: Option<String>,
}

impl Omission {
    /// The message for people. Tasks that could not be run are only counted in the summary.
    pub(crate) fn note(&self) -> Option<String> {
        let OmissionCause::Skipped(skip) = self.cause else { return None };
        Some(format!("tripod: {} is {}", one_line(&self.name), skip.in_words()))
    }

    /// Writes the record as one line of JSON.
    pub(crate) fn write_json(&self, out: &mut impl Write) -> io::Result<()> {
        #[derive(Serialize)]
        struct OmissionRecord<'a> {
            v: u32,
            r#type: &'static str,
            number: u64,
            argument: &'a str,
            cause: serde_json::Value,
            failed_dependency: Option<&'a str>,
        }
        let (r#type, cause) = match self.cause {
            OmissionCause::Skipped(skip) => ("skipped", serde_json::to_value(skip)?),
            OmissionCause::Failed(_) => ("not_run", "dependency_failed".into()),
            OmissionCause::Stopped => ("not_run", "stopped".into()),
        };
        let (number, argument) = (self.number, self.name.as_str());
        let failed_dependency = self.failed_dependency.as_deref();
        let record =
            OmissionRecord { v: VERSION, r#type, number, argument, cause, failed_dependency };
        serde_json::to_writer(&mut *out, &record)?;
        out.write_all(b"\n")
    }
}
