//! The log of a run: its format, its location, and how to read it.
//!
//! `tripod map` writes it (`map/journal.rs`) and resumes from it; other verbs read it. The format
//! is described in `docs/formats/runs.md`.

pub(crate) mod change;
pub(crate) mod event;
mod lanes;
mod log;
pub(crate) mod output;
pub(crate) mod place;
pub(crate) mod queue;

pub(crate) use log::{Attempt, Command, End, Log, LogError, State};
