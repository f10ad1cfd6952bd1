//! Any bytes as the output of a worker of `tripod map --on`. The client finds the same frames
//! however the bytes arrive, and a frame that it has read can be written and read again.
//!
//! Run by `cargo +nightly fuzz run worker_frames`; the inputs to begin with are in `fuzz/seeds`.
#![no_main]

use std::io::Read;

use libfuzzer_sys::fuzz_target;
use tripod_fleet::frame::{Decoder, FrameLimits, FromWorker, encode};

/// The frames up to the first error, written anew, and that error.
fn decode(mut stream: &[u8], step: u64) -> (Vec<u8>, Option<String>) {
    let mut decoder = Decoder::new(FrameLimits::OF_WORKER);
    let mut written = Vec::new();
    while decoder.fill(|room| (&mut stream).take(step).read(room)).unwrap() > 0 {
        loop {
            match decoder.frame::<FromWorker>() {
                Ok(Some((frame, payload))) => encode(&mut written, &frame, payload),
                Ok(None) => break,
                Err(error) => return (written, Some(error.to_string())),
            }
        }
    }
    (written, None)
}

fuzz_target!(|bytes: &[u8]| {
    let at_once = decode(bytes, u64::MAX);
    assert_eq!(at_once, decode(bytes, 1 + bytes.len() as u64 % 7));
    assert_eq!(decode(&at_once.0, u64::MAX), (at_once.0, None));
});
