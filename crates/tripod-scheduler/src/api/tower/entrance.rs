//! Gives an HTTP request its options, its site and its guard.

use std::sync::Arc;
use std::time::Duration;

use http::Request;
use http_body::Body;
use tripod_model::Priority;

use super::SchedulerLayer;
use super::read_ahead::Allowance;
use super::route::Routes;
use crate::api::guard::Guard;
use crate::api::task::{NAME_BYTES_MAX, Task};
use crate::reports::error::SubmitError;

/// What all services of one layer share. A server clones its service for each request, so the
/// reference count has a cache line of its own.
#[repr(align(128))]
pub(super) struct LayerState<B> {
    pub(super) tasks: SchedulerLayer<Request<B>>,
    pub(super) allowance: Allowance,
    pub(super) stall_timeout: Option<Duration>,
    routes: Routes,
}

impl<B> LayerState<B> {
    pub(super) fn new(
        tasks: SchedulerLayer<Request<B>>,
        allowance: Allowance,
        stall_timeout: Option<Duration>,
    ) -> Arc<Self> {
        Arc::new(Self { tasks, allowance, stall_timeout, routes: Routes::default() })
    }
}

impl<B: Body> LayerState<B> {
    /// Starts or queues a request. Also returns its priority.
    pub(super) fn begin(
        &self,
        request: &Request<B>,
        is_grpc: bool,
    ) -> (Result<Guard, SubmitError>, Priority) {
        let (layer, kind) = (&self.tasks, self.tasks.kind.as_deref().unwrap_or("request"));
        if kind.len() > NAME_BYTES_MAX {
            let (bytes, limit) = (kind.len(), NAME_BYTES_MAX);
            return (
                Err(SubmitError::NameTooLong { what: "kind", bytes, limit }),
                Priority::Normal,
            );
        }
        let body_bytes = request.body().size_hint().exact();
        let task = layer.with_timeout(Task::of_options().priority((layer.priority)(request)));
        let task = layer.with_options(request, task).submitted_at(layer.location);
        let site = self.routes.site(layer.scheduler.shared(), kind, request, is_grpc, body_bytes);
        let priority = task.own_priority();
        let mut admitted = Guard::new(task.with_body(body_bytes), site);
        // The server may not poll the request for a long time.
        admitted.iter_mut().for_each(Guard::rest);
        (admitted, priority)
    }
}
