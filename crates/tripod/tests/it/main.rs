//! Tests of all components together.
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod collectors;
mod debugging;
mod durable;
mod joined;
mod shutdown;
