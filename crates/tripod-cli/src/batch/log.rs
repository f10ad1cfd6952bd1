//! The log of a run: its format, its location, and how to read it.
//!
//! `tripod map` writes it (`map/journal.rs`) and resumes from it; other verbs read it. The format
//! is described in `docs/formats/runs.md`.

pub(crate) mod change;
pub(crate) mod event;
pub(crate) mod journal;
mod lanes;
pub(crate) mod location;
pub(crate) mod output;
pub(crate) mod queue;
mod reader;

pub(crate) use reader::{Attempt, Command, End, Log, LogError, State};
