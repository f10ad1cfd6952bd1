//! Runs the commands of `tripod map --on` and `tripod parallel --sshlogin` on other machines.
//!
//! An *engine* (ssh, Slurm, Kubernetes) starts *workers*, and Tripod packs commands into them. The
//! engine's own program is the *carrier*: a worker talks through its standard input and output, so
//! there is no port, token or installation. The *client*, the process that the user has started,
//! places the commands and learns their needs. A worker enforces its memory budget, and keeps no
//! state.
//!
//! | module | job |
//! |---|---|
//! | [`engine`] | builds the command lines of carriers, and gets a worker running through one |
//! | [`frame`], `files` | the frames and files that the two sides send |
//! | `rules`, `lease` | which command runs where, and which result counts; without clock or I/O |
//! | [`client`] | carries out the rules, and asks engines for workers |
//! | [`worker`] | runs commands with a [`Runner`](tripod_runner::Runner) |
#![allow(
    missing_docs,
    clippy::missing_errors_doc,
    clippy::missing_panics_doc,
    reason = "a part of the program `tripod`, without a stable API"
)]

pub mod client;
pub mod engine;
mod files;
pub mod frame;
mod lease;
mod rules;
pub mod worker;
