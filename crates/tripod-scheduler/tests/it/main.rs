//! Tests of the public API: on a paused clock, and on several threads.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on fails")]

mod admission;
mod awaiting;
mod blocking;
mod callbacks;
mod chains;
mod concurrency;
mod container;
#[cfg(feature = "tower")]
mod credit;
mod dependencies;
mod events;
mod failures;
#[cfg(feature = "tower")]
mod http;
mod input;
mod lifetime;
mod like_tokio;
mod limits;
mod memory_waits;
mod observability;
mod order;
mod panics;
mod paused_clock;
mod permit_waits;
mod polls;
mod retries;
mod run;
mod runtime_end;
mod shutdown;
mod shutdown_callbacks;
mod shutdown_subtasks;
mod status;
mod stopping;
mod stress;
mod support;
mod times;
mod uncounted;
