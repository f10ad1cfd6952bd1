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
