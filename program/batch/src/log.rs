//! The log of a run: its format, its location, and how it is written and read.
//!
//! The engine writes it and resumes from it through the [`journal`]. `tripod why`, `report` and
//! `replay` read it as a [`RunLog`]. The format is described in `docs/formats/runs.md`.

pub mod change;
pub mod event;
pub mod identity;
pub mod journal;
mod lanes;
mod lines;
pub mod location;
pub mod lock;
pub mod machines;
pub mod output;
mod reader;
pub mod timeline;

pub use reader::{Details, LoggedAttempt, LoggedCommand, RunLog, RunStatus, find_command};
pub use timeline::AttemptEnd;
