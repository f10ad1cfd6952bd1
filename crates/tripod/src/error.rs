//! One error type for all components.

#[cfg(feature = "durable")]
use crate::queue;
use crate::{memory, metrics, scheduler};

/// Any error of [`Tripod`](crate::Tripod) or its components.
///
/// All component errors convert into it, so that `?` works; their messages are unchanged.
///
/// # Examples
/// ```
/// use tripod::{Error, MemoryManager, Priority};
///
/// fn setup() -> Result<(), Error> {
///     let memory = MemoryManager::builder().size_classes([512]).budget_bytes(1000).build()?;
///     let _held = memory.try_reserve(600)?;
///     let _priority: Priority = "urgent".parse()?;
///     Ok(())
/// }
/// assert!(matches!(setup(), Err(Error::ParsePriority(_))));
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A memory manager could not be built.
    #[error(transparent)]
    BuildMemory(#[from] memory::BuildError),
    /// A budget could not be created.
    #[error(transparent)]
    Budget(#[from] memory::BudgetError),
    /// A buffer could not be acquired.
    #[error(transparent)]
    Acquire(#[from] memory::AcquireError),
    /// Memory could not be reserved.
    #[error(transparent)]
    Reserve(#[from] memory::ReserveError),
    /// A metric could not be registered.
    #[error(transparent)]
    Register(#[from] metrics::RegisterError),
    /// A series could not be looked up.
    #[error(transparent)]
    Label(#[from] metrics::LabelError),
    /// Stored metrics could not be opened or written.
    #[error(transparent)]
    Resume(#[from] metrics::ResumeError),
    /// A scheduler could not be built.
    #[error(transparent)]
    BuildScheduler(#[from] scheduler::BuildError),
    /// A task was refused.
    #[error(transparent)]
    Submit(#[from] scheduler::SubmitError),
    /// A task has no result.
    #[error(transparent)]
    Task(#[from] scheduler::TaskError),
    /// A recurrence is invalid.
    #[error(transparent)]
    Recurrence(#[from] scheduler::RecurrenceError),
    /// The task events ended or some were missed.
    #[error(transparent)]
    Events(#[from] scheduler::EventsError),
    /// A string is not a priority.
    #[error(transparent)]
    ParsePriority(#[from] scheduler::ParsePriorityError),
    /// The directory of durable tasks could not be opened.
    #[cfg(feature = "durable")]
    #[error(transparent)]
    OpenQueue(#[from] queue::OpenError),
    /// No directory for durable tasks is set.
    #[cfg(feature = "durable")]
    #[error(transparent)]
    NotDurable(#[from] NotDurable),
    /// An operation of a durable queue failed.
    #[cfg(feature = "durable")]
    #[error(transparent)]
    Queue(#[from] queue::QueueError),
    /// A durable task has no result.
    #[cfg(feature = "durable")]
    #[error(transparent)]
    Result(#[from] queue::ResultError),
}

/// The error of [`Tripod::queue`](crate::Tripod::queue) if no directory for durable tasks is set.
///
/// # Examples
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), tripod::Error> {
/// let error = tripod::Tripod::builder().build()?.queue().unwrap_err();
/// assert!(error.to_string().contains("TripodBuilder::durable"));
/// # Ok(())
/// # }
/// ```
#[cfg(feature = "durable")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no directory for durable tasks; set one with TripodBuilder::durable")]
#[non_exhaustive]
pub struct NotDurable;
