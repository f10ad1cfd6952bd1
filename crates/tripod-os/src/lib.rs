//! What the program `tripod` asks of the operating system: processes, the machine's capacity, and files that other
//! users must not reach.
//!
//! Every call of `libc` or `rustix`, and every read of /proc or /sys, belongs here. The crate has no async runtime and
//! prints no results.
//!
//! | subject | modules |
//! |---|---|
//! | processes | [`process`], with the [`Tree`](process::tree::Tree) of a command; [`exec`], [`signal`] |
//! | the machine | [`capacity`], [`load`], [`clock`], [`random`], [`network`], [`systemd`] |
//! | files that others must not reach | [`private`], [`secret`], [`socket`], [`user_dirs`] |
//! | other files | [`files`], [`output_file`], [`descriptor`], [`byte_lock`], [`fifo`], [`hidden_input`] |
#![allow(
    missing_docs,
    clippy::missing_errors_doc,
    clippy::missing_panics_doc,
    reason = "a part of the program `tripod`, without a stable API"
)]

pub mod byte_lock;
pub mod capacity;
pub mod clock;
pub mod descriptor;
pub mod exec;
pub mod fifo;
pub mod files;
pub mod hidden_input;
mod kernel_file;
pub mod load;
pub mod network;
pub mod output_file;
pub mod private;
pub mod process;
pub mod random;
pub mod secret;
pub mod signal;
pub mod socket;
pub mod systemd;
pub mod user_dirs;
