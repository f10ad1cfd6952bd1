//! One budget for all commands of a machine.
//!
//! - [`rules`] decides which command starts, is paused or is killed. It is pure. [`tuning`] has its
//!   numbers.
//! - [`ledger`] is the file through which the processes of a machine show each other their
//!   commands.
//! - [`estimates`] learns how much memory and time commands need, and [`resources`] names things
//!   such as GPUs.
//!
//! Two drivers measure commands and carry out the decisions: `tripod-share` for one command,
//! `tripod-runner` for many.
#![allow(
    missing_docs,
    clippy::missing_errors_doc,
    clippy::missing_panics_doc,
    reason = "a part of the program `tripod`, without a stable API"
)]

pub mod allocation;
pub mod cargo_config;
pub mod cgroups;
pub mod estimates;
pub mod gauge;
pub mod ledger;
pub mod resources;
pub mod rules;
pub mod thread_variables;
pub mod tuning;
