//! Runs the requests of a `tower` service as tasks. Requires the feature `tower`.
//!
//! Wrap a service in a [`SchedulerLayer`], and each request waits for its turn like any other task, so urgent requests go
//! first. For an HTTP service, such as a router of `axum`, call [`SchedulerLayer::http`]. The other types are the
//! services and bodies that these layers make.

pub use crate::api::tower::{
    CountedBody, HttpSchedulerLayer, Scheduled, ScheduledBody, ScheduledHttp, SchedulerLayer,
};
