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
