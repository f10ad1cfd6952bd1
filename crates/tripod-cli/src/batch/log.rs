//! The log of a run: its format, its location, and how it is written and read.
//!
//! The engine writes it and resumes from it through the [`journal`]. `tripod why`, `report` and `replay` read it as
//! a [`RunLog`]. The format is described in `docs/formats/runs.md`.

pub(crate) mod change;
pub(crate) mod event;
pub(crate) mod identity;
pub(crate) mod journal;
mod lanes;
mod lines;
pub(crate) mod location;
pub(crate) mod lock;
pub(crate) mod machines;
pub(crate) mod output;
mod reader;
pub(crate) mod timeline;

pub(crate) use reader::{Details, LoggedAttempt, LoggedCommand, RunLog, RunStatus, find_command};
pub(crate) use timeline::AttemptEnd;
