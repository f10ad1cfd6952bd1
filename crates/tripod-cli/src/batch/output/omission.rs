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
pub(crate) enum Cause {
    /// There is no need to run it; that is no failure.
    Skipped(Skip),
    /// It depends on the task with this number, perhaps through others, and that has failed.
    Failed(u64),
    /// The run was stopped.
    Stopped,
}

#[derive(Debug)]
pub(crate) struct Omission {
    pub(crate) number: u64,
    pub(crate) name: String,
    pub(crate) cause: Cause,
    /// The name of the task in [`Cause::Failed`].
    pub(crate) failed_dependency: Option<String>,
}

impl Omission {
    /// The message for people. Tasks that could not be run are only counted in the summary.
    pub(crate) fn note(&self) -> Option<String> {
        let Cause::Skipped(skip) = self.cause else { return None };
        Some(format!("tripod: {} is {}", one_line(&self.name), skip.in_words()))
    }

    /// Writes the record as one line of JSON.
    ///
    /// # Errors
    /// Those of `out`.
    pub(crate) fn write_json(&self, out: &mut impl Write) -> io::Result<()> {
        #[derive(Serialize)]
        struct Record<'a> {
            v: u32,
            r#type: &'static str,
            number: u64,
            argument: &'a str,
            cause: serde_json::Value,
            failed_dependency: Option<&'a str>,
        }
        let (r#type, cause) = match self.cause {
            Cause::Skipped(skip) => ("skipped", serde_json::to_value(skip)?),
            Cause::Failed(_) => ("not_run", "dependency_failed".into()),
            Cause::Stopped => ("not_run", "stopped".into()),
        };
        let (number, argument) = (self.number, self.name.as_str());
        let failed_dependency = self.failed_dependency.as_deref();
        let record = Record { v: VERSION, r#type, number, argument, cause, failed_dependency };
        serde_json::to_writer(&mut *out, &record)?;
        out.write_all(b"\n")
    }
}
