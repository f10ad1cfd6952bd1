//! Any bytes as a snapshot of `tripod-queue`: refused, or a table that carries out any command
//! without a panic and can read its own snapshot. The first byte says whether the others are its
//! blocks, or commands that make one and changes to it.
//!
//! Run by `cargo +nightly fuzz run queue_snapshot`.
#![no_main]

use libfuzzer_sys::fuzz_target;
use tripod_queue::fuzzing;

fuzz_target!(|bytes: &[u8]| match bytes.split_first() {
    Some((0, blocks)) => fuzzing::blocks(blocks),
    Some((_, commands)) => fuzzing::snapshot(commands),
    None => {}
});
