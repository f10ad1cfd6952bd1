//! One budget for all commands of a machine.
#![allow(
    missing_docs,
    clippy::missing_errors_doc,
    clippy::missing_panics_doc,
    reason = "a part of the program `tripod`, without a stable API"
)]

pub mod estimates;
pub mod ledger;
