//! Any bytes as an entry of the log of `tripod-queue`: no panic, also not in the table that carries
//! it out, and what can be read comes back from what is written of it.
//!
//! Run by `cargo +nightly fuzz run queue_command`.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| tripod_queue::fuzzing::command(bytes));
