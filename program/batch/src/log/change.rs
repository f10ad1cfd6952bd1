//! Why a task with `inputs` or `outputs` was not up to date.

use std::fmt;

use serde::{Deserialize, Serialize};
use tripod_text::printable::one_line;

/// The name of the variable that stands for the tasks which a script gathers, in their order.
pub(crate) const GATHERED: &str = "$@";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    pub kind: ChangeKind,
    /// The variable, file, pattern or task that has changed.
    pub name: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeKind {
    Forced,
    NoRecord,
    Command,
    Variable,
    InputAdded,
    InputChanged,
    InputRemoved,
    /// A pattern matches no file.
    InputMissing,
    OutputChanged,
    OutputMissing,
    Unreadable,
    /// The fingerprint of a dependency has changed, or the list of dependencies has.
    Dependency,
    /// A dependency has no fingerprint.
    DependencyUnknown,
    /// A kind that a later version has written, and that this version does not know.
    #[serde(other)]
    Other,
}

impl ChangeKind {
    pub fn of(self, name: impl Into<String>) -> Change {
        Change { kind: self, name: Some(name.into()) }
    }
}

impl From<ChangeKind> for Change {
    fn from(kind: ChangeKind) -> Self {
        Self { kind, name: None }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = one_line(self.name.as_deref().unwrap_or("something"));
        match self.kind {
            ChangeKind::Forced => f.write_str("--force was given"),
            ChangeKind::NoRecord => f.write_str("it is new, or its last run did not succeed"),
            ChangeKind::Command => f.write_str("its command has changed"),
            ChangeKind::Variable if name == GATHERED => {
                f.write_str("it gathers other tasks than before")
            }
            ChangeKind::Variable => write!(f, "the variable {name} has changed"),
            ChangeKind::InputAdded => write!(f, "the input {name} is new"),
            ChangeKind::InputChanged => write!(f, "the input {name} has changed"),
            ChangeKind::InputRemoved => write!(f, "the input {name} is gone"),
            ChangeKind::InputMissing => write!(f, "no file matches the input {name}"),
            ChangeKind::OutputChanged => write!(f, "the output {name} has changed"),
            ChangeKind::OutputMissing => write!(f, "the output {name} is missing"),
            ChangeKind::Unreadable => write!(f, "cannot read {name}"),
            ChangeKind::Dependency => write!(f, "its dependency {name} has changed"),
            ChangeKind::DependencyUnknown => write!(f, "its dependency {name} may have changed"),
            ChangeKind::Other => write!(f, "{name} has changed"),
        }
    }
}
