//! Integration tests of `tripod-queue`.

mod book;
mod concurrency;
mod crash;
mod load;
mod queue;
#[cfg(target_os = "linux")]
mod soak;
mod task_queue;
mod telemetry;
