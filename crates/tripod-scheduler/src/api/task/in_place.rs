//! Admits the task of work [in place](crate::api::guard).

use std::sync::Arc;

use super::Task;
use crate::api::handle::TaskHandle;
use crate::engine::cell::TaskRef;
use crate::engine::current;
use crate::engine::extra::Extra;
use crate::engine::shared::site::Site;
use crate::engine::shared::{IfFull, SchedulerCore};
use crate::queue::Executor;
use crate::reports::error::SubmitError;

impl Task<()> {
    /// A task that only carries options.
    #[inline]
    pub(crate) fn of_options() -> Self {
        Self::new(std::future::pending())
    }

    pub(crate) fn without_kind(mut self) -> Self {
        if self.new_task.extra().is_some() {
            self.cold_fields().kind_name = None;
        }
        self
    }

    /// Starts the task on this thread if nothing is scarce, and otherwise queues it.
    #[inline]
    pub(crate) fn admit_in_place(
        mut self,
        site: Arc<Site>,
        now_ns: u64,
    ) -> Result<TaskHandle<()>, SubmitError> {
        let shared = &site.core;
        current::with(|awaiter| self.inherit(awaiter, shared));
        self.executor = Executor::Driver;
        self.new_task.set_in_place();
        let needs_queue = self.new_task.extra().is_some_and(Extra::needs_queue);
        let heap = shared.admission.heap.as_ref();
        if !needs_queue && heap.is_none_or(|heap| heap.finds_room_for_tiny(now_ns)) {
            if self.new_task.extra().is_some() {
                self.prepare_extra(shared)?;
            }
            self.new_task = match shared.start_in_place(now_ns, self.new_task, &site) {
                Ok(handle) => return Ok(TaskHandle::new(handle)),
                Err(new_task) => new_task,
            };
        }
        self.queue_in_place(&site)
    }

    /// Makes the work a part of the task that polls it.
    fn inherit(&mut self, awaiter: &TaskRef, shared: &Arc<SchedulerCore>) {
        self.new_task.set_priority(awaiter.priority().max(self.new_task.priority()));
        if Arc::ptr_eq(awaiter.shared(), shared) {
            self.new_task.set_submitter(awaiter.id());
        }
        // The tasks that the work submits go on with the awaiter's chain of spans.
        if let Some(extra) = awaiter.extra().filter(|extra| extra.has_spans()) {
            self.new_task.extra_mut().trace(Some(extra));
        }
    }

    /// Gives the task the options by which the queue orders it. With these it also skips the inbox,
    /// so that only its caller can start it on credit.
    #[cold]
    fn queue_in_place(mut self, site: &Arc<Site>) -> Result<TaskHandle<()>, SubmitError> {
        if let Some(bytes) = site.input_bytes(self.new_task.extra()) {
            self = self.input_bytes(bytes);
        }
        let cold = self.cold_fields();
        if let Some(kind) = &site.kind {
            cold.kind_name.get_or_insert_with(|| Arc::clone(kind.shared_name()));
        }
        self.prepare_extra(&site.core)?;
        self.enqueue(&site.core, Arc::clone(site), IfFull::Overflow).map_err(|(error, _)| error)
    }
}
