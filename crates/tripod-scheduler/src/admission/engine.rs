//! The interface through which admission uses the engine.

use std::any::TypeId;
use std::panic::Location;
use std::sync::Arc;
use std::time::Instant;

use tripod_model::Priority;

use super::{Holdings, Route, TaskHeap};
use crate::heap::{Attempt, Class, Light};
use crate::queue::{Queue, TaskEffect, TaskId};

/// The scheduler, as admission sees it.
pub(crate) trait AdmissionHost {
    /// The value that the queue stores for each task.
    type Payload: Copy;
    type Task: Applicant;

    fn now_ns(&self) -> u64;

    fn instant(&self, at_ns: u64) -> Instant;

    /// Whether the scheduler has ended.
    fn is_over(&self) -> bool;

    fn read_queue<R>(&self, read: impl FnOnce(&Queue<Self::Payload>) -> R) -> R;

    /// Changes the queue, and carries out the effects. `change` also gets the time.
    fn change_queue<R>(
        &self,
        change: impl FnOnce(&mut Queue<Self::Payload>, u64, &mut Vec<TaskEffect<Self::Payload>>) -> R,
    ) -> R;

    /// Finds a task, unless it has ended.
    fn task(&self, id: TaskId) -> Option<Self::Task>;

    fn running(&self) -> Vec<Self::Task>;

    /// The task of this scheduler that the calling thread polls.
    fn polled(&self) -> Option<TaskId>;

    fn stop(&self, id: TaskId);

    /// Wakes a task that was paused because its heap had no room.
    fn resume(&self, attempt: &Attempt);

    /// Wakes a task that is not work in place.
    fn wake(&self, task: &Self::Task);

    /// Schedules a check of the tasks that wait for memory at `due_ns`, through
    /// [`Admission::review_soon`](super::Admission::review_soon).
    fn review_at(&self, due_ns: u64);

    /// Ends the waits of tasks whose memory is held by the tasks that await them.
    fn resolve_memory_waits(&self, limit_bytes: u64);
}

/// A task, as admission sees it.
pub(crate) trait Applicant {
    fn id(&self) -> TaskId;

    /// The memory that the task holds; `None` if the task has no options and has needed no full
    /// attempt.
    fn holdings(&self) -> Option<&Holdings>;

    #[inline]
    fn task_heap(&self) -> Option<&TaskHeap> {
        self.holdings()?.heap.as_ref()
    }

    /// The accounting of a task whose memory is measured. A task without options gets it on first
    /// use.
    fn task_heap_or_new(&self) -> &TaskHeap;

    /// Whether the allocator counts the task's heap. If not, only its resident memory is measured.
    fn is_counted(&self) -> bool;

    fn light(&self) -> &Light;

    fn priority(&self) -> Priority;

    /// How many bytes the running attempt has on the heap.
    fn heap_bytes(&self) -> Option<u64> {
        match self.light().is_on() {
            _ if !self.is_counted() => None,
            true => Some(self.light().usage()?.bytes),
            false => self.task_heap()?.bytes(),
        }
    }

    fn running_heap_peak_bytes(&self) -> Option<u64> {
        match self.light().is_on() {
            _ if !self.is_counted() => None,
            true => Some(self.light().usage()?.peak_bytes),
            false => self.task_heap()?.running_peak_bytes(),
        }
    }

    /// The peak of the last attempt that has ended, or 0 if there is none.
    fn ended_heap_peak_bytes(&self) -> u64 {
        let of_light = || Some(self.light().usage()?.peak_bytes);
        self.task_heap().and_then(TaskHeap::peak_bytes).or_else(of_light).unwrap_or(0)
    }

    /// For work in place, the task within whose poll it has begun.
    fn caller(&self) -> Option<TaskId>;

    /// Whether the task has been told to stop.
    fn is_stopping(&self) -> bool;

    /// The place in the source code where the task was submitted.
    fn location(&self) -> &'static Location<'static>;

    fn future_type(&self) -> Option<TypeId>;

    /// The route, if the task serves an HTTP request.
    fn route(&self) -> Option<&Route>;

    /// The class of the task at this priority; `None` if the task cannot be light.
    fn light_class(&self, priority: Priority) -> Option<&Class>;

    /// The name of the task's kind, and the heap class of that kind.
    fn kind_and_class(&self) -> Option<(&Arc<str>, Option<&Arc<Class>>)>;

    fn input_bytes(&self) -> Option<u64>;

    /// Whether the task has a timeout for each attempt.
    fn has_timeout(&self) -> bool;

    /// Whether that timeout runs during pauses, because a client waits for the task.
    fn is_timed_in_pauses(&self) -> bool {
        self.route().is_some() || self.task_heap().is_some_and(|heap| heap.is_timed_in_pauses)
    }

    /// Whether the task has to end by a fixed time.
    fn has_deadline(&self) -> bool;
}
