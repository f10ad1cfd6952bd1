//! The competitors, one file each: how their users record, and how to read the recorded values.

pub(super) mod fast_telemetry;
pub(super) mod measured;
pub(super) mod metrics_exporter;
pub(super) mod opentelemetry;
pub(super) mod prometheus;
pub(super) mod prometheus_client;
