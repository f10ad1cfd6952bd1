//! Starts the task of a request on the thread that has received the request.

use std::sync::Arc;

use super::Task;
use crate::api::handle::TaskHandle;
use crate::engine::kind::Kind;
use crate::engine::shared::SchedulerCore;

impl Task<()> {
    /// Whether the options that the user has set leave this task a placeholder of `kind` that needs
    /// only a permit.
    pub(crate) fn is_plain_placeholder(&self, kind: &Kind) -> bool {
        self.new_task.extra().is_some_and(|extra| {
            let is_of_kind = |name: &Option<Arc<str>>| name.as_deref() == Some(kind.name());
            extra.caller.is_some()
                && extra
                    .cold
                    .as_ref()
                    .is_none_or(|it| it.is_unconditional() && is_of_kind(&it.kind_name))
        })
    }

    /// Starts a [plain](Self::is_plain_placeholder) placeholder at once, or returns it if the queue
    /// has to decide. If the heap has no room for the request after all, it waits in the queue.
    pub(crate) fn start_in_place(
        mut self,
        shared: &Arc<SchedulerCore>,
        kind: &Arc<Kind>,
    ) -> Result<TaskHandle<()>, Self> {
        if kind.is_limited() || self.prepare(shared).is_err() {
            return Err(self);
        }
        self.new_task.extra_mut().kind.get_or_insert_with(|| Arc::clone(kind));
        let now_ns = shared.clock.now_ns();
        let Self { new_task, executor } = self;
        let (handle, start) = shared
            .start_in_place(now_ns, new_task)
            .map_err(|new_task| Self { new_task, executor })?;
        if let Some(token) = shared.begin(&start, now_ns) {
            shared.poll_here(token, now_ns);
        }
        Ok(TaskHandle::new(handle))
    }
}
