//! Limits for the tasks of a kind.

use std::time::Duration;

use crate::adaptive::ConcurrencyLimit;
use crate::engine::callback::Callback;
use crate::engine::kind::KindSettings;
use crate::queue::{Rate, nanos};
use crate::reports::status::TaskEnd;

/// Limits for all tasks of a kind; see
/// [`TaskScheduler::limit_kind`](crate::TaskScheduler::limit_kind).
///
/// # Examples
/// ```
/// use std::time::Duration;
/// use tripod_scheduler::{KindLimits, Task, TaskScheduler};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let scheduler = TaskScheduler::builder().build()?;
/// // At most 4 at once and 100 per second, with bursts of 10.
/// let limits = KindLimits::new().concurrency(4).rate(100, Duration::from_secs(1)).burst(10);
/// scheduler.limit_kind("mail", limits);
/// scheduler.submit(Task::new(async {}).kind("mail"))?.await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "limits hold once they are given to a scheduler"]
pub struct KindLimits {
    concurrency: u32,
    adaptive: Option<ConcurrencyLimit>,
    rate: Option<(u32, Duration)>,
    burst: u32,
    callbacks: Vec<Callback>,
}

impl Default for KindLimits {
    fn default() -> Self {
        Self::new()
    }
}

impl KindLimits {
    /// Creates limits that restrict nothing yet.
    ///
    /// # Examples
    /// ```
    /// let limits = tripod_scheduler::KindLimits::new();
    /// # drop(limits);
    /// ```
    pub fn new() -> Self {
        let callbacks = Vec::new();
        let concurrency = u32::MAX;
        let adaptive = None;
        Self { concurrency, adaptive, rate: None, burst: 1, callbacks }
    }

    /// Sets how many tasks of the kind may run at once; default: no limit. With 0 none starts until
    /// the limit is changed.
    ///
    /// # Examples
    /// ```
    /// let paused = tripod_scheduler::KindLimits::new().concurrency(0);
    /// # drop(paused);
    /// ```
    pub fn concurrency(mut self, tasks: u32) -> Self {
        self.concurrency = tasks;
        self.adaptive = None;
        self
    }

    /// Lets the scheduler find how many tasks of the kind should run at once, instead of a fixed
    /// [`concurrency`](Self::concurrency); default: off.
    ///
    /// This is for tasks that wait for an external service, such as a database. They take longer
    /// when too many run at once, and the limit follows their latency. Timeouts, panics and errors
    /// count as failures. For CPU-bound tasks
    /// use the number of processors. A [concurrency of the
    /// scheduler](crate::TaskSchedulerBuilder::concurrency) still applies.
    /// [`TaskScheduler::kind_concurrency`](crate::TaskScheduler::kind_concurrency) and the metric
    /// `tripod_scheduler_kind_concurrency_limit` show the current limit.
    ///
    /// # Examples
    /// ```
    /// use tripod_scheduler::adaptive::ConcurrencyLimit;
    /// use tripod_scheduler::{KindLimits, TaskScheduler};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let limit = ConcurrencyLimit::between(1, 200);
    /// scheduler.limit_kind("query", KindLimits::new().adaptive(limit));
    /// assert_eq!(scheduler.kind_concurrency("query"), Some(20));
    /// # Ok(())
    /// # }
    /// ```
    pub fn adaptive(mut self, limit: ConcurrencyLimit) -> Self {
        self.adaptive = Some(limit);
        self
    }

    /// Sets how many tasks of the kind may start in each `period`, evenly spread; default: no
    /// limit. 0 counts as 1.
    ///
    /// # Examples
    /// ```
    /// # use std::time::Duration;
    /// let limits = tripod_scheduler::KindLimits::new().rate(600, Duration::from_secs(60));
    /// # drop(limits);
    /// ```
    pub fn rate(mut self, tasks: u32, period: Duration) -> Self {
        self.rate = Some((tasks.max(1), period));
        self
    }

    /// Sets how many tasks may start at once after a pause, if there is a [rate](Self::rate);
    /// default: 1, and 0 counts as 1.
    ///
    /// # Examples
    /// ```
    /// # use std::time::Duration;
    /// let limits = tripod_scheduler::KindLimits::new().rate(10, Duration::from_secs(1)).burst(10);
    /// # drop(limits);
    /// ```
    pub fn burst(mut self, tasks: u32) -> Self {
        self.burst = tasks.max(1);
        self
    }

    /// Calls `call` when a task of the kind has ended, whatever its outcome.
    ///
    /// # Examples
    /// ```
    /// let limits = tripod_scheduler::KindLimits::new().on_complete(|end| println!("{}", end.status));
    /// # drop(limits);
    /// ```
    pub fn on_complete(mut self, call: impl Fn(&TaskEnd) + Send + Sync + 'static) -> Self {
        self.callbacks.push(Callback::on_complete(call));
        self
    }

    /// Calls `call` when a task of the kind has ended without success.
    ///
    /// # Examples
    /// ```
    /// let limits = tripod_scheduler::KindLimits::new().on_failure(|end| eprintln!("{}", end.status));
    /// # drop(limits);
    /// ```
    pub fn on_failure(mut self, call: impl Fn(&TaskEnd) + Send + Sync + 'static) -> Self {
        self.callbacks.push(Callback::on_failure(call));
        self
    }

    pub(crate) fn into_limits(self) -> KindSettings {
        let Self { concurrency, adaptive, rate, burst, callbacks } = self;
        let rate = rate.map(|(tasks, period)| {
            let interval_ns = (nanos(period) / u64::from(tasks)).max(1);
            Rate { interval_ns, burst }
        });
        KindSettings { concurrency, adaptive, rate, callbacks }
    }
}
