//! Tripod's calls to the operating system. The crate is internal: the libraries and the program
//! `tripod` use it.
//!
//! Every call of `libc` or `rustix`, and every read of /proc or /sys, belongs here. The crate has
//! no async runtime and prints no results. Features keep the libraries from building what only the
//! program needs.
//!
//! | subject | modules |
//! |---|---|
//! | for the libraries too | [`memory`], [`cgroup`], [`own_process`], [`own_children`], [`disk`], [`replace`], [`fast_clock`], [`host`], [`portable`] |
//! | processes | [`process`], with the [`Tree`](process::tree::Tree) of a command; [`exec`], [`signal`] |
//! | the machine | [`capacity`], [`load`], [`clock`], [`random`], [`network`], [`systemd`] |
//! | files that others must not reach | [`private`], [`secret`], [`socket`], [`rendezvous`], [`user_dirs`] |
//! | other files | [`files`], [`output_file`], [`descriptor`], [`byte_lock`], [`fifo`], [`hidden_input`], [`write_watch`] |
#![allow(
    missing_docs,
    clippy::missing_errors_doc,
    clippy::missing_panics_doc,
    reason = "an internal crate, without a stable API"
)]
#![cfg_attr(
    not(feature = "program"),
    allow(rustdoc::broken_intra_doc_links, reason = "the table lists all modules")
)]

#[cfg(all(
    feature = "program",
    not(any(target_os = "linux", target_os = "macos", target_os = "freebsd"))
))]
compile_error!("the program `tripod` needs Linux, macOS or FreeBSD");

#[macro_use]
pub mod portable;

pub mod cgroup;
pub mod disk;
pub mod fast_clock;
pub mod headroom;
pub mod host;
mod kernel_file;
#[cfg(feature = "memory")]
pub mod memory;
mod mounts;
pub mod own_children;
#[cfg(feature = "own-process")]
pub mod own_process;
pub mod own_threads;
pub mod replace;
pub mod thread_clock;

#[cfg(feature = "program")]
mod attributes;
#[cfg(feature = "program")]
pub mod byte_lock;
#[cfg(feature = "program")]
pub mod capacity;
#[cfg(feature = "program")]
pub mod clock;
#[cfg(feature = "program")]
pub mod descriptor;
#[cfg(feature = "program")]
pub mod exec;
#[cfg(feature = "program")]
pub mod fifo;
#[cfg(feature = "program")]
pub mod files;
#[cfg(feature = "program")]
pub mod hidden_input;
#[cfg(feature = "program")]
pub mod load;
#[cfg(feature = "program")]
pub mod network;
#[cfg(feature = "program")]
pub mod open_watch;
#[cfg(feature = "program")]
pub mod output_file;
#[cfg(feature = "program")]
pub mod private;
#[cfg(feature = "program")]
pub mod process;
#[cfg(feature = "program")]
pub mod random;
#[cfg(feature = "program")]
pub mod rendezvous;
#[cfg(feature = "program")]
pub mod secret;
#[cfg(feature = "program")]
pub mod signal;
#[cfg(feature = "program")]
pub mod socket;
#[cfg(feature = "program")]
pub mod systemd;
#[cfg(feature = "program")]
pub mod user_dirs;
#[cfg(feature = "program")]
pub mod write_watch;
