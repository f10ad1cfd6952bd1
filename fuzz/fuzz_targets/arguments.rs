//! Any bytes as the input of `tripod map`, `parallel` or `xargs`. However the bytes arrive, the
//! splitter finds the same records, fields and errors as a plain reference. The first three bytes
//! choose the format, the limit and the pieces.
//!
//! Run by `cargo +nightly fuzz run arguments`.
#![no_main]

use libfuzzer_sys::fuzz_target;
use tripod_batch::input::splitter::reference;

fuzz_target!(|bytes: &[u8]| {
    if let Some((choices, input)) = bytes.split_first_chunk() {
        reference::check(*choices, input);
    }
});
