//! Any bytes as segments of a log and as a snapshot: no panic, no more memory than the bytes
//! justify, and a damaged log can be repaired, and goes on where the damage was. The first byte
//! says which.
//!
//! Run by `cargo +nightly fuzz run queue_log`. That sets `--cfg fuzzing`, under which checksums
//! count as right, so that the fuzzer gets past them. A segment file with a byte 0 put before it is
//! a good seed.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| tripod_queue::fuzzing::files(bytes));
