//! Any bytes as segments of a log and as a snapshot: no panic, no more memory than the bytes
//! justify, and a damaged log can be repaired, and goes on where the damage was. The first byte
//! says which.
//!
//! Run by `cargo +nightly fuzz run queue_log`. That sets `--cfg fuzzing`, under which checksums
//! count as right, so that the fuzzer gets past them. A segment file with a byte 0 put before it is
//! a good seed.
#![no_main]

use libfuzzer_sys::fuzz_target;
use tripod_queue::{log, snapshot};

fuzz_target!(|bytes: &[u8]| {
    let Some((choice, bytes)) = bytes.split_first() else { return };
    match choice % 3 {
        0 => log::fuzz::one_segment(bytes),
        1 => two_segments(bytes),
        _ => snapshot::fuzz(bytes),
    }
});

/// The first two bytes say how long the first segment is, and the first index of the second.
fn two_segments(bytes: &[u8]) {
    let Some(([len, second], records)) = bytes.split_first_chunk::<2>() else { return };
    let (one, other) = records.split_at(records.len().min(usize::from(*len) * 4));
    log::fuzz::two_segments(one, u64::from(*second), other);
}
