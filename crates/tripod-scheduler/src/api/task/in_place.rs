//! Admits the task of work [in place](crate::api::guard).

use std::sync::Arc;

use super::Task;
use crate::api::handle::TaskHandle;
use crate::engine::current;
use crate::engine::extra::Extra;
use crate::engine::shared::IfFull;
use crate::engine::site::Site;
use crate::queue::Executor;
use crate::reports::error::SubmitError;

impl Task<()> {
    /// A task that only carries options.
    #[inline]
    pub(crate) fn of_options() -> Self {
        Self::new(std::future::pending())
    }

    /// Starts the task on this thread if nothing is scarce, and otherwise queues it.
    #[inline]
    pub(crate) fn admit_in_place(
        mut self,
        site: Arc<Site>,
        now_ns: u64,
    ) -> Result<TaskHandle<()>, SubmitError> {
        let shared = &site.core;
        if let Some(priority) = current::with(|awaiter| awaiter.priority()) {
            self.new_task.set_priority(priority.max(self.new_task.priority()));
        }
        self.executor = Executor::Driver;
        self.new_task.set_in_place();
        let needs_queue = self.new_task.extra().is_some_and(Extra::needs_queue);
        if !needs_queue && shared.admission.heap.as_ref().is_none_or(|heap| heap.is_calm()) {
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
