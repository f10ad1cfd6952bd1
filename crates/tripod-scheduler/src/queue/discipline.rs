//! The order in which tasks start.

/// The order in which waiting tasks start, within their limits, memory and deadlines.
///
/// | | between priorities | within one |
/// |---|---|---|
/// | `Fifo` | arrival | arrival |
/// | `Priority` | the highest first | arrival |
/// | `Shadow` | the highest first | arrival, until shortest first would save 5 % |
/// | `Adaptive` | the highest first | shortest first, until that costs 5 % |
///
/// `Shadow` and `Adaptive` keep comparing the mean time from submission to end under both orders,
/// and switch whenever the other order is better. No task waits much longer than twice the longest
/// wait in order of arrival. A decision takes less than a microsecond, and learning from an ended
/// task about two microseconds. `bench/results` has measurements. Without kinds there is nothing to
/// learn, and tasks start in order of arrival.
///
/// # Examples
/// ```
/// use tripod_scheduler::{Discipline, Task, TaskScheduler};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let scheduler = TaskScheduler::builder().discipline(Discipline::Adaptive).build()?;
/// scheduler.submit(Task::new(async {}).kind("thumbnail"))?.await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Discipline {
    /// The oldest task first, whatever its priority.
    Fifo,
    /// The highest priority first, and its oldest task; the default.
    #[default]
    Priority,
    /// Like [`Priority`](Self::Priority), but learns. It switches to the order of
    /// [`Adaptive`](Self::Adaptive) when that pays off.
    Shadow,
    /// The highest priority first, and the task with the shortest forecast.
    Adaptive,
    /// The highest priority first, and always the task with the shortest forecast, so long tasks
    /// can starve. For comparisons only.
    Shortest,
}

impl Discipline {
    /// Whether the order depends on forecasts.
    pub(crate) const fn learns(self) -> bool {
        matches!(self, Self::Shadow | Self::Adaptive | Self::Shortest)
    }
}
