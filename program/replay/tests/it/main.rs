//! Integration tests of `tripod-replay`.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod limit;
mod replay;
