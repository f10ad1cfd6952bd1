//! The public items, sorted by topic. These modules contain only documentation and re-exports.

pub mod batches {
    //! Runs a stream of work within the memory budget, instead of `buffer_unordered(n)`.
    //!
    //! Import [`BatchExt`], and call [`buffer_within`](BatchExt::buffer_within) on a stream of
    //! futures or tasks. A program without tokio imports [`ParallelExt`], and calls
    //! [`map_within`](ParallelExt::map_within) on an iterator.

    pub use crate::api::batch::{BatchError, BatchExt, BufferWithin, IntoTask, WithIndex};
    pub use crate::api::parallel::ParallelExt;
}

pub mod inspection {
    //! Shows what a scheduler is doing, and why a task waits.
    //!
    //! | question | call | answer |
    //! |---|---|---|
    //! | How busy is the scheduler? | [`stats`](crate::TaskScheduler::stats) | [`SchedulerStats`] |
    //! | Which tasks does it have? | [`tasks`](crate::TaskScheduler::tasks) | [`TaskInfo`] |
    //! | Why has this task not started? | [`why`](crate::TaskScheduler::why) | [`Why`] |
    //! | What happens to this task? | [`watch`](crate::TaskHandle::watch) | [`TaskWatch`] |
    //! | What happens to all tasks? | [`events`](crate::TaskScheduler::events) | [`TaskEvents`] |
    //!
    //! [`TaskStatus`] shows the life of a task.

    pub use crate::api::events::{EventsError, TaskEvents, TaskWatch};
    pub use crate::api::scheduler::TaskFilter;
    pub use crate::queue::WaitReason;
    pub use crate::reports::stats::{
        HeapStats, KindHeapStats, LongPoll, SchedulerStats, TaskHeapStats,
    };
    pub use crate::reports::status::{Progress, TaskEnd, TaskEvent, TaskInfo, TaskStatus};
    pub use crate::reports::why::Why;
}

pub mod limits_and_order {
    //! Sets which tasks a scheduler accepts, and in which order they start.
    //!
    //! A scheduler works without any of these settings. Most are arguments of
    //! [`TaskSchedulerBuilder`](crate::TaskSchedulerBuilder):
    //!
    //! | question | type |
    //! |---|---|
    //! | What happens to a new task when the queue is full? | [`Overflow`] |
    //! | Which budget do tasks reserve their memory from? | [`TaskMemory`] |
    //! | How is time divided among the priorities? | [`Policy`] |
    //! | In which order do waiting tasks start? | [`Discipline`] |
    //! | Which limits apply to all tasks of one kind? | [`KindLimits`], for [`limit_kind`](crate::TaskScheduler::limit_kind) |

    pub use crate::api::builder::{BuildError, Overflow, TaskMemory};
    pub use crate::api::kind_limits::KindLimits;
    pub use crate::queue::discipline::Discipline;
    pub use crate::queue::policy::Policy;
    pub use crate::reports::error::TelemetryError;
    pub use tripod_model::ParsePriorityError;
}

pub mod recurring {
    //! Runs a task again and again, at an interval or by a cron expression.
    //!
    //! A [`Recurrence`] says when: for example, every 30 seconds, or at nine on weekdays in Berlin.
    //! [`TaskScheduler::repeat`](crate::TaskScheduler::repeat) takes it and returns a
    //! [`RecurringTask`], which runs until it is cancelled. [`MissedRuns`] says what happens to the
    //! times that passed while the task could not start.

    #[allow(deprecated, reason = "the previous name of `MissedRuns`")]
    pub use crate::api::recurrence::Missed;
    pub use crate::api::recurrence::{MissedRuns, Recurrence, RecurrenceError};
    pub use crate::api::recurring::RecurringTask;
}

#[cfg(feature = "tower")]
pub mod request_tasks {
    //! Runs the requests of a `tower` service as tasks. Requires the feature `tower`.
    //!
    //! Wrap a service in a [`SchedulerLayer`], and each request waits for its turn like any other
    //! task, so urgent requests go first. For an HTTP service, such as a router of `axum`, call
    //! [`SchedulerLayer::http`]. The other types are the services and bodies that these layers
    //! make.

    pub use crate::api::tower::{
        CountedBody, HttpSchedulerLayer, Scheduled, ScheduledBody, ScheduledHttp, SchedulerLayer,
    };
}

pub mod stopping {
    //! Shuts a scheduler down, and tells tasks why they must stop.
    //!
    //! [`TaskScheduler::shutdown`](crate::TaskScheduler::shutdown) takes a [`Drain`](crate::Drain),
    //! which says what happens to the tasks that have not ended. It returns a [`Shutdown`], which
    //! does nothing until it is awaited. The result is a [`ShutdownReport`], which counts every
    //! accepted task exactly once.
    //!
    //! A running task that is told to stop, by a shutdown or otherwise, gets a [`StopReason`].

    pub use crate::api::shutdown::{Shutdown, ShutdownReport, UnstartedTask};
    pub use crate::queue::lifecycle::StopReason;
}

pub mod task_handles {
    //! More ways to hold a task than a [`TaskHandle`](crate::TaskHandle).
    //!
    //! | to | use |
    //! |---|---|
    //! | cancel a task when its handle is dropped | [`CancelOnDrop`] |
    //! | await or cancel several tasks together | [`TaskGroup`] |
    //! | await a task that stays on the thread that submitted it | [`LocalTaskHandle`] |

    pub use crate::api::cancel_on_drop::CancelOnDrop;
    pub use crate::api::group::TaskGroup;
    pub use crate::api::local::LocalTaskHandle;
}
