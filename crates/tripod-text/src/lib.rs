//! Text that the program `tripod` reads from people and shows to them: sizes and durations, text files as editors save
//! them, messages and tables.
#![allow(
    missing_docs,
    clippy::missing_errors_doc,
    clippy::missing_panics_doc,
    reason = "a part of the program `tripod`, without a stable API"
)]

pub mod console;
pub mod failure;
#[cfg(feature = "pem")]
pub mod pem;
pub mod printable;
pub mod table;
pub mod text_file;
pub mod units;
