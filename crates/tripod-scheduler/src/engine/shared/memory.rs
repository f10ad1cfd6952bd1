//! Connects the engine with [admission](crate::admission).

use std::any::TypeId;
use std::panic::Location;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use tripod_memory::watch::{Ticket, Watcher};
use tripod_model::Priority;

use super::{SchedulerCore, SchedulerState};
use crate::admission::{AdmissionHost, Applicant, Holdings, Route, TaskHeap};
use crate::engine::cell::{TaskPtr, TaskRef};
use crate::engine::current;
use crate::engine::extra::Extra;
use crate::engine::panics::catch;
use crate::heap::{Attempt, Class, Light};
use crate::queue::{Executor, NEVER, Queue, TaskEffect, TaskId};

impl SchedulerCore {
    /// Polls a future as a part of `task`, unless the task is paused.
    #[inline]
    pub(crate) fn poll_within<R>(
        &self,
        task: &TaskRef,
        cx: &mut Context<'_>,
        mut poll: impl FnMut(&mut Context<'_>) -> Poll<R>,
    ) -> Poll<R> {
        self.admission.poll(self, task, cx, |cx| current::within(task, || poll(cx)))
    }

    /// Releases the memory of an attempt that has ended.
    #[inline]
    pub(crate) fn end_attempt(&self, task: &TaskRef) {
        self.admission.end_attempt(self, task);
    }

    /// Serves the tasks that wait for memory, until the scheduler has ended.
    pub(crate) async fn request_memory(self: Arc<Self>) {
        self.admission.request_memory(&*self).await;
    }
}

impl AdmissionHost for SchedulerCore {
    type Payload = TaskPtr;
    type Task = TaskRef;

    #[inline]
    fn now_ns(&self) -> u64 {
        self.clock.now_ns()
    }

    fn instant(&self, at_ns: u64) -> Instant {
        self.clock.instant(at_ns)
    }

    fn is_over(&self) -> bool {
        self.termination.is_over()
    }

    fn read_queue<R>(&self, read: impl FnOnce(&Queue<TaskPtr>) -> R) -> R {
        read(&self.state().queue)
    }

    fn change_queue<R>(
        &self,
        change: impl FnOnce(&mut Queue<TaskPtr>, u64, &mut Vec<TaskEffect<TaskPtr>>) -> R,
    ) -> R {
        self.change(|SchedulerState { queue, effects, .. }, now| change(queue, now, effects))
    }

    fn task(&self, id: TaskId) -> Option<TaskRef> {
        self.live_task(id)
    }

    fn running(&self) -> Vec<TaskRef> {
        Executor::ALL.into_iter().flat_map(|executor| self.running_tasks(executor)).collect()
    }

    fn polled(&self) -> Option<TaskId> {
        let task = current::task()?;
        std::ptr::eq::<Self>(&**task.shared(), self).then(|| task.id())
    }

    fn stop(&self, id: TaskId) {
        self.cancel(id);
    }

    fn resume(&self, attempt: &Attempt) {
        if let Err(panic) = catch(|| attempt.wake()) {
            panic.log("the waker of a paused task");
        }
    }

    fn wake(&self, task: &TaskRef) {
        if let Some(token) = task.wake() {
            self.wake(token);
        }
    }

    fn review_at(&self, due_ns: u64) {
        self.change_without_recall(|state, _| state.review_ns = due_ns);
    }

    /// Resolves the waits of awaited tasks for memory. If one of these tasks fits beside the memory
    /// that the awaiting tasks hold, it goes first. Otherwise the latest task fails, so that the
    /// task that awaits it can continue.
    fn resolve_memory_waits(&self, limit_bytes: u64) {
        self.change(|state, now| {
            let (waiting, holders) = state.queue.awaited_memory();
            let mut held_bytes = 0;
            for payload in holders {
                // SAFETY: the lock is held, and the task has not ended.
                let task = unsafe { payload.share() };
                held_bytes += task.holdings().map_or(0, Holdings::reserved_bytes);
            }
            let free_bytes = limit_bytes.saturating_sub(held_bytes);
            state.queue.resolve_memory_waits(now, free_bytes, &waiting, &mut state.effects);
        });
    }
}

impl Applicant for TaskRef {
    #[inline]
    fn id(&self) -> TaskId {
        Self::id(self)
    }

    #[inline]
    fn holdings(&self) -> Option<&Holdings> {
        self.extra().map(|extra| &extra.holdings)
    }

    fn task_heap_or_new(&self) -> &TaskHeap {
        let extra =
            self.extra_or(|| Extra::of_measured_task(self.light().is_unused(), self.input_bytes()));
        extra
            .holdings
            .heap
            .as_ref()
            .expect("a measured task with options has got it at its submission")
    }

    fn is_counted(&self) -> bool {
        self.shared().admission.counted_heap().is_some()
    }

    #[inline]
    fn light(&self) -> &Light {
        Self::light(self)
    }

    fn priority(&self) -> Priority {
        Self::priority(self)
    }

    fn caller(&self) -> Option<TaskId> {
        self.is_in_place().then(|| self.submitter())
    }

    #[inline]
    fn is_stopping(&self) -> bool {
        self.stop().is_some()
    }

    fn location(&self) -> &'static Location<'static> {
        Self::location(self)
    }

    #[inline]
    fn future_type(&self) -> Option<TypeId> {
        self.site().future
    }

    #[inline]
    fn route(&self) -> Option<&Route> {
        self.site().route.as_ref()
    }

    #[inline]
    fn light_class(&self, priority: Priority) -> Option<&Class> {
        let site = self.site();
        match (self.kind(), &site.route) {
            (None, _) => site.class(Self::location(self), priority),
            (Some(kind), None) => kind.heap.as_deref(),
            // The options of a request can give it another kind than that of its route.
            (Some(kind), Some(route)) => {
                route.class.as_deref().filter(|_| site.kind.iter().any(|it| Arc::ptr_eq(it, kind)))
            }
        }
    }

    #[inline]
    fn kind_and_class(&self) -> Option<(&Arc<str>, Option<&Arc<Class>>)> {
        self.kind().map(|kind| (kind.shared_name(), kind.heap.as_ref()))
    }

    #[inline]
    fn input_bytes(&self) -> Option<u64> {
        self.site().input_bytes(self.extra())
    }

    fn has_timeout(&self) -> bool {
        self.timeout_ns() != NEVER
    }

    fn has_deadline(&self) -> bool {
        self.extra()
            .is_some_and(|it| it.times.total_timeout.is_some() || it.times.deadline.is_some())
    }
}

impl Watcher for SchedulerCore {
    fn note_wait(&self, ticket: Ticket) {
        self.admission.note_wait(self, ticket);
    }

    fn holders(&self) -> Option<String> {
        crate::admission::describe_holders(self)
    }
}
