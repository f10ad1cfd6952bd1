//! Gives an HTTP request its task: one that starts in place while nothing is scarce, and otherwise
//! one that waits in the queue.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::Request;
use http_body::Body;
use tripod_model::Priority;

use super::SchedulerLayer;
use super::read_ahead::Allowance;
use super::route::LightRoutes;
use crate::adaptive::TaskProfile;
use crate::api::placeholder::{self, Placeholder};
use crate::api::task::{NAME_BYTES_MAX, Task};
use crate::engine::kind::Kind;
use crate::heap::{Heap, Sort};
use crate::reports::error::SubmitError;

/// What all services of one layer share. A server clones its service for each request, so the
/// reference count has a cache line of its own.
#[repr(align(128))]
pub(super) struct LayerState<B> {
    pub(super) tasks: SchedulerLayer<Request<B>>,
    pub(super) allowance: Allowance,
    pub(super) stall_timeout: Option<Duration>,
    /// The layer's kind, from the first request on; `None` if the scheduler would refuse its name.
    kind: OnceLock<Option<Arc<Kind>>>,
    routes: LightRoutes,
}

impl<B> LayerState<B> {
    pub(super) fn new(
        tasks: SchedulerLayer<Request<B>>,
        allowance: Allowance,
        stall_timeout: Option<Duration>,
    ) -> Arc<Self> {
        let (kind, routes) = Default::default();
        Arc::new(Self { tasks, allowance, stall_timeout, kind, routes })
    }

    fn kind(&self) -> Option<&Arc<Kind>> {
        let name = || self.tasks.kind.as_ref().filter(|name| name.len() <= NAME_BYTES_MAX);
        self.kind
            .get_or_init(|| name().map(|name| self.tasks.scheduler.shared().kind(name)))
            .as_ref()
    }

    /// Gives a task the options by which the queue orders it.
    fn for_queue(&self, task: Task<()>, priority: Priority, body_bytes: Option<u64>) -> Task<()> {
        let task = self.tasks.with_own(task, priority);
        match body_bytes {
            Some(bytes) => task.profile(TaskProfile::default().size_bytes(bytes)),
            None => task,
        }
    }
}

impl<B: Body> LayerState<B> {
    /// Starts or queues the task of a request. Also returns its priority.
    pub(super) fn begin(
        &self,
        request: &Request<B>,
        is_grpc: bool,
        has_effects: bool,
    ) -> (Result<Placeholder, SubmitError>, Priority) {
        let (layer, shared) = (&self.tasks, self.tasks.scheduler.shared());
        let body_bytes = request.body().size_hint().exact();
        let has_options = !layer.options.is_empty();
        let priority = (layer.priority)(request);
        let mut task = match has_options {
            true => layer
                .with_options(request, self.for_queue(placeholder::task(), priority, body_bytes)),
            false => layer.with_timeout(placeholder::task().priority(priority)),
        };
        let priority = task.own_priority();
        let kind = self.kind().filter(|kind| task.is_plain_placeholder(kind));
        let heap = shared.admission.measured_heap();
        if heap.is_some() {
            let size_bytes = Sort::Request.learned_size(body_bytes.unwrap_or(0));
            let class = kind.and_then(|kind| kind.heap.as_deref());
            let route = self.routes.of(request, is_grpc, class, size_bytes);
            task = task.on_route(route, has_effects, body_bytes).timed_in_pauses();
        }
        if let Some(kind) = kind.filter(|_| heap.is_none_or(Heap::is_calm)) {
            task = match task.submitted_at(layer.location).start_in_place(shared, kind) {
                Ok(handle) => return (Ok(Placeholder::new(handle)), priority),
                Err(task) => task,
            };
        }
        if !has_options {
            task = self.for_queue(task, priority, body_bytes);
        }
        (layer.submit(task).map(Placeholder::new), priority)
    }
}
