//! Jobs, and the conditions that they wait for before they can start.
//!
//! [`BatchWork`] says what a batch runs: one template for many arguments, or the named tasks that
//! [`file`](mod@file) reads. Each command becomes a [`Job`] and passes through the [`TaskGraph`],
//! where it waits for its dependencies, its up-to-date check and its services. A job of
//! `tripod map` has none of these, and passes at once.

pub use foresight::{Prospect, adopt, prospects};
pub use freshness::{IdleRun, IdleWatch, RecordStore, Request};
pub use graph::{Decision, PortConflict, TaskGraph};
pub use job::Job;
pub use step::EffectOnDependents;
pub use work::{BatchWork, CommandOptions, NamedTask, TaskRole, index_of};

mod checks;
mod dependencies;
pub mod file;
mod foresight;
mod freshness;
mod graph;
mod job;
mod positions;
mod preparation;
mod readiness;
mod script;
mod services;
mod step;
mod temporary;
mod work;
