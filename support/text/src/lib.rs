//! Text that the program `tripod` reads from people and shows to them.
//!
//! For reading, [`units`] parses sizes and durations, [`text_file`] decodes files as editors save
//! them, and `pem` reads certificates and keys. For showing, [`console`](mod@crate::console) has
//! messages and the log, [`failure`] the error that ends a verb, [`no_effect`] warnings about
//! options, [`table`] tables, and [`printable`] escapes untrusted text.
#![allow(
    missing_docs,
    clippy::missing_errors_doc,
    clippy::missing_panics_doc,
    reason = "a part of the program `tripod`, without a stable API"
)]

pub mod console;
pub mod failure;
pub mod no_effect;
#[cfg(feature = "pem")]
pub mod pem;
pub mod printable;
pub mod table;
pub mod text_file;
pub mod units;
