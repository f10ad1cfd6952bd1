//! Tasks and their options.

mod in_place;

use std::fmt;
use std::panic::Location;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use tripod_model::Priority;

use crate::adaptive::TaskProfile;
use crate::api::context::TaskContext;
use crate::api::group::TaskGroup;
use crate::api::handle::TaskHandle;
use crate::api::retry::Retry;
use crate::engine::callback::Callback;
use crate::engine::cell::NewTask;
use crate::engine::current;
use crate::engine::shared::site::Site;
use crate::engine::shared::{IfFull, SchedulerCore};
use crate::engine::spans;
use crate::engine::times::Times;
use crate::queue::{CancelScope, ColdFields, Executor, Rate, SubmitRefusal, TaskId, nanos};
use crate::reports::error::SubmitError;
use crate::reports::status::TaskEnd;

/// The longest key, kind, tenant or label, in bytes.
pub(crate) const NAME_BYTES_MAX: usize = 1024;

/// A piece of work with its options: priority, limits, memory, time limits.
///
/// A task runs only after it is [submitted](crate::TaskScheduler::submit); dropping it earlier
/// drops its work. A task with no options except priority and timeout costs one allocation.
///
/// # Examples
/// ```
/// use std::time::Duration;
/// use tripod_scheduler::{Priority, Task};
///
/// let task = Task::new(async { 6 * 7 })
///     .kind("answer")
///     .priority(Priority::High)
///     .timeout(Duration::from_secs(5));
/// # drop(task);
/// ```
#[must_use = "a task runs only after it is submitted"]
pub struct Task<T> {
    new_task: NewTask<T>,
    executor: Executor,
}

/// A [`Task`], or a future that becomes a task without options.
pub trait IntoTask {
    /// The result of the task.
    type Output: Send + 'static;

    /// Returns the task.
    fn into_task(self) -> Task<Self::Output>;
}

impl<T: Send + 'static> IntoTask for Task<T> {
    type Output = T;

    #[inline]
    fn into_task(self) -> Self {
        self
    }
}

impl<F: Future<Output: Send> + Send + 'static> IntoTask for F {
    type Output = F::Output;

    #[inline]
    #[track_caller]
    fn into_task(self) -> Task<F::Output> {
        Task::new(self)
    }
}

impl<T> Task<T> {
    /// Creates a task from a future.
    ///
    /// A task that returns an `Err` has [failed](crate::TaskStatus::Failed): the metrics count a
    /// failure, [`on_failure`](Self::on_failure) is called, and tasks that [depend](Self::after) on
    /// it do not run. Its handle returns the `Err` like any other value. Only the outermost
    /// `Result` counts, so `Ok(Err(_))` is a success.
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::{Task, TaskScheduler};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// assert_eq!(scheduler.submit(Task::new(async { 6 * 7 }))?.await?, 42);
    /// # Ok(())
    /// # }
    /// ```
    #[track_caller]
    pub fn new<F>(future: F) -> Self
    where
        F: Future<Output = T> + Send + 'static,
    {
        Self { new_task: NewTask::new(future), executor: Executor::Driver }
    }

    /// Creates a task from a function that gets a [`TaskContext`] when the task starts.
    ///
    /// Use it for work that cleans up when it is cancelled, reports its progress, or uses its
    /// reservation of memory. A panic of `start` counts as a panic of the task.
    ///
    /// # Examples
    /// ```
    /// use std::time::Duration;
    /// use tripod_scheduler::{Task, TaskScheduler};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let patient = Task::with_context(|context| async move {
    ///     context.cancelled().await;
    ///     // Up to ten seconds to clean up.
    /// })
    /// .cancel_grace(Duration::from_secs(10));
    /// let handle = scheduler.submit(patient)?;
    /// assert!(handle.cancel());
    /// # Ok(())
    /// # }
    /// ```
    #[track_caller]
    pub fn with_context<S, F>(start: S) -> Self
    where
        S: FnOnce(TaskContext) -> F + Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let mut task = Self::new(async move { start(TaskContext::current()).await });
        task.new_task.extra_mut();
        task
    }

    /// Creates a task from code that blocks its thread: files, databases without async, locks.
    ///
    /// It runs on one of the scheduler's [blocking
    /// threads](crate::TaskSchedulerBuilder::blocking_threads), in the same order and under the
    /// same limits as other tasks. Such code cannot be stopped from outside: it has to check
    /// [`is_cancelled`](TaskContext::is_cancelled). A task that was told to stop has the status
    /// [`Cancelling`](crate::TaskStatus::Cancelling), and holds its permits and memory, until its
    /// code returns.
    ///
    /// As with `spawn_blocking`, a runtime that ends waits until the task has returned.
    ///
    /// In a test, tokio's paused clock does not advance by itself while blocking or compute tasks
    /// run. Since a task may be waiting for that clock, it advances again once no such task has
    /// begun or ended for 3 seconds of real time, or after 12 seconds in all. Each time that
    /// happens, both times are halved.
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::{Task, TaskScheduler};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let read = Task::blocking(|_| std::fs::read_to_string("Cargo.toml"));
    /// assert!(!scheduler.submit(read)?.await??.is_empty());
    /// # Ok(())
    /// # }
    /// ```
    #[track_caller]
    pub fn blocking<C>(code: C) -> Self
    where
        C: FnOnce(TaskContext) -> T + Send + 'static,
    {
        Self::called_at(Executor::Blocking, code)
    }

    /// Creates a task from CPU-bound code, which runs on a rayon pool.
    ///
    /// The pool is rayon's global one, or [the
    /// scheduler's](crate::TaskSchedulerBuilder::compute_pool). Within the task, `par_iter` and
    /// `join` use the same threads. At most as many of these tasks run at once as the pool has
    /// threads, so that their order holds. Requires the feature `rayon`.
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::{Task, TaskScheduler};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let sum = Task::compute(|_| (1..=1000_u64).sum::<u64>());
    /// assert_eq!(scheduler.submit(sum)?.await?, 500_500);
    /// # Ok(())
    /// # }
    /// ```
    #[cfg(feature = "rayon")]
    #[track_caller]
    pub fn compute<C>(code: C) -> Self
    where
        C: FnOnce(TaskContext) -> T + Send + 'static,
    {
        Self::called_at(Executor::Compute, code)
    }

    #[track_caller]
    fn called_at<C>(executor: Executor, code: C) -> Self
    where
        C: FnOnce(TaskContext) -> T + Send + 'static,
    {
        Self::new(async move { code(TaskContext::current()) }).called_by(executor)
    }

    /// Makes the task run on the threads of `executor`, which it may block.
    fn called_by(mut self, executor: Executor) -> Self {
        // Code that blocks cannot be dropped from outside, however long it takes.
        self.new_task.extra_mut().grace = Duration::MAX;
        self.executor = executor;
        self
    }

    /// Sets the kind of the task, such as the name of its function; default: none. Tasks without a
    /// kind learn their memory from the tasks that the same line of code has submitted.
    ///
    /// Limits, statistics and searches use the kind; see
    /// [`limit_kind`](crate::TaskScheduler::limit_kind). Use few kinds, and [labels](Self::label)
    /// for details of single tasks.
    ///
    /// # Examples
    /// ```
    /// let task = tripod_scheduler::Task::new(async {}).kind("thumbnail");
    /// # drop(task);
    /// ```
    pub fn kind(mut self, kind: impl Into<Arc<str>>) -> Self {
        self.cold_fields().kind_name = Some(kind.into());
        self
    }

    /// Adds a label, by which the task can be [found](crate::TaskScheduler::tasks); default: none.
    ///
    /// # Examples
    /// ```
    /// let task = tripod_scheduler::Task::new(async {}).label("order 17").label("nightly");
    /// # drop(task);
    /// ```
    pub fn label(mut self, label: impl Into<Arc<str>>) -> Self {
        self.cold_fields().labels.push(label.into());
        self
    }

    /// Sets the priority; default: [`Priority::Normal`].
    ///
    /// # Examples
    /// ```
    /// use tripod_scheduler::{Priority, Task};
    ///
    /// let task = Task::new(async {}).priority(Priority::Critical);
    /// # drop(task);
    /// ```
    pub fn priority(mut self, priority: Priority) -> Self {
        self.new_task.set_priority(priority);
        self
    }

    /// Sets how many bytes of memory are reserved before the task starts, and released when it has
    /// ended; default: 0, which needs no memory budget. If the heap is
    /// [counted](crate::TaskSchedulerBuilder::count_heap), 0 reserves as much as earlier tasks of
    /// its [kind](Self::kind) have needed.
    ///
    /// # Examples
    /// ```
    /// let task = tripod_scheduler::Task::new(async {}).memory_bytes(64 << 20);
    /// # drop(task);
    /// ```
    pub fn memory_bytes(mut self, bytes: u64) -> Self {
        self.cold_fields().memory_bytes = bytes;
        self
    }

    /// Keeps the task from taking [memory](Self::memory_bytes) while a task of higher priority
    /// waits for memory. By default, up to 16 tasks that fit may overtake the waiting task, which
    /// suits only short tasks.
    ///
    /// # Examples
    /// ```
    /// let task = tripod_scheduler::Task::new(async {}).memory_bytes(64 << 20).strict_priority();
    /// # drop(task);
    /// ```
    pub fn strict_priority(mut self) -> Self {
        self.cold_fields().has_strict_priority = true;
        self
    }

    /// Limits how many bytes an attempt may have on the heap; default: no limit.
    ///
    /// No allocation fails. A task that has more at an `await` where it yields is cancelled, and
    /// ends as [`HeapLimit`](crate::TaskError::HeapLimit). A [blocking](Self::blocking) task is
    /// told to stop within a few milliseconds. A collection counts in full for the task that makes
    /// it grow, even if the collection is shared. The task is refused unless the heap is
    /// [counted](crate::TaskSchedulerBuilder::count_heap).
    pub fn heap_limit_bytes(mut self, bytes: u64) -> Self {
        self.new_task.extra_mut().holdings.heap.get_or_insert_default().limit_bytes = Some(bytes);
        self
    }

    /// Limits how long an attempt may run, counted from its start; default: no limit.
    ///
    /// A task that runs longer is stopped like a cancelled one, with the same
    /// [grace](Self::cancel_grace), and ends as [`TimedOut`](crate::TaskError::TimedOut). Time in
    /// the queue does not count, and neither does a pause for
    /// [heap](crate::TaskSchedulerBuilder::count_heap), unless the scheduler cannot end it. The
    /// limit is checked when the future awaits: a future that blocks its thread is not interrupted,
    /// and one that ends at its first poll never times out. With a timeout of zero only such a
    /// future succeeds.
    ///
    /// # Examples
    /// ```
    /// # use std::time::Duration;
    /// # use tripod_scheduler::{Task, TaskError, TaskScheduler};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let timeout = Duration::from_millis(5);
    /// let slow = Task::new(std::future::pending::<()>()).timeout(timeout);
    /// let error = scheduler.submit(slow)?.await;
    /// assert_eq!(error, Err(TaskError::TimedOut { timeout: Some(timeout) }));
    /// # Ok(())
    /// # }
    /// ```
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.new_task.set_timeout_ns(nanos(timeout));
        self
    }

    /// Limits the total time of the task from its submission, including waiting, all attempts and
    /// the time between them; default: no limit.
    ///
    /// # Examples
    /// ```
    /// # use std::time::Duration;
    /// let task = tripod_scheduler::Task::new(async {}).total_timeout(Duration::from_secs(60));
    /// # drop(task);
    /// ```
    pub fn total_timeout(mut self, timeout: Duration) -> Self {
        self.times().total_timeout = Some(timeout);
        self
    }

    /// Drops the task if it has not started within this time; default: no limit.
    ///
    /// For work that is useless when it is late, so that an overloaded scheduler can drop it. It
    /// ends as [`Expired`](crate::TaskError::Expired).
    ///
    /// # Examples
    /// ```
    /// # use std::time::Duration;
    /// let task = tripod_scheduler::Task::new(async {}).expires_in(Duration::from_secs(2));
    /// # drop(task);
    /// ```
    pub fn expires_in(mut self, time: Duration) -> Self {
        self.times().expires_in = Some(time);
        self
    }

    /// Sets when the task should start; default: when it has waited as long as its priority
    /// [allows](crate::TaskSchedulerBuilder::max_wait).
    ///
    /// Within a priority the task with the earliest deadline goes first. A task that misses its
    /// deadline is only overdue, and still runs. A deadline in the past means at once, and one
    /// later than the default has no effect.
    ///
    /// # Examples
    /// ```
    /// # use std::time::{Duration, Instant};
    /// let soon = Instant::now() + Duration::from_millis(20);
    /// let task = tripod_scheduler::Task::new(async {}).deadline(soon);
    /// # drop(task);
    /// ```
    pub fn deadline(mut self, deadline: Instant) -> Self {
        self.times().deadline = Some(deadline);
        self
    }

    /// Delays the task for this time before it is queued; default: no delay.
    ///
    /// # Examples
    /// ```
    /// # use std::time::Duration;
    /// let task = tripod_scheduler::Task::new(async {}).run_after(Duration::from_secs(30));
    /// # drop(task);
    /// ```
    pub fn run_after(mut self, delay: Duration) -> Self {
        self.times().run_after = Some(delay);
        self
    }

    /// Delays the task until the system clock shows `time`, and then queues it; default: no delay.
    /// A time in the past means at once.
    ///
    /// The delay is computed from the system clock when the task is submitted. Setting the clock
    /// later does not change it.
    ///
    /// # Examples
    /// ```
    /// # use std::time::{Duration, SystemTime};
    /// let tomorrow = SystemTime::now() + Duration::from_secs(86_400);
    /// let task = tripod_scheduler::Task::new(async {}).run_at(tomorrow);
    /// # drop(task);
    /// ```
    pub fn run_at(mut self, time: SystemTime) -> Self {
        self.times().run_at = Some(time);
        self
    }

    /// Sets how long a running task may continue after it was told to stop; default: zero.
    ///
    /// With zero the future is dropped where it awaits. Otherwise [`TaskContext::cancelled`]
    /// resolves, and the future is dropped once the grace has passed. Its permits and memory are
    /// released only when it has ended. With [`Duration::MAX`] the future is never dropped. A value
    /// that it returns meanwhile is discarded, and a future that was never polled is dropped at
    /// once.
    ///
    /// # Examples
    /// ```
    /// # use std::time::Duration;
    /// let task = tripod_scheduler::Task::new(async {}).cancel_grace(Duration::from_secs(1));
    /// # drop(task);
    /// ```
    pub fn cancel_grace(mut self, grace: Duration) -> Self {
        if self.executor == Executor::Driver {
            self.new_task.extra_mut().grace = grace;
        }
        self
    }

    /// Limits how many tasks with the same key run at once, to [one](Self::key_limit) by default;
    /// default: no key. Tasks that wait for their key do not delay others.
    ///
    /// # Examples
    /// ```
    /// let task = tripod_scheduler::Task::new(async {}).key("user-7");
    /// # drop(task);
    /// ```
    pub fn key(mut self, key: impl Into<Arc<str>>) -> Self {
        let limit = self.cold_fields().key.take().map_or(1, |(_, limit)| limit);
        self.cold_fields().key = Some((key.into(), limit));
        self
    }

    /// Sets how many tasks with the [key](Self::key) may run at once; default: 1, and 0 counts
    /// as 1. The latest limit applies to all tasks with the key.
    ///
    /// # Examples
    /// ```
    /// let task = tripod_scheduler::Task::new(async {}).key("user-7").key_limit(3);
    /// # drop(task);
    /// ```
    pub fn key_limit(mut self, tasks: u32) -> Self {
        let key = self.cold_fields().key.take().map_or_else(|| "".into(), |(key, _)| key);
        self.cold_fields().key = Some((key, tasks.max(1)));
        self
    }

    /// Limits how often tasks with the [key](Self::key) may start: `tasks` in each `period`, evenly
    /// spread; default: no limit. The latest rate applies to all tasks with the key. A customer,
    /// for example, gets a key and a rate.
    ///
    /// # Examples
    /// ```
    /// # use std::time::Duration;
    /// let task = tripod_scheduler::Task::new(async {}).key("user-7").key_limit(3);
    /// let task = task.key_rate(100, Duration::from_secs(60)).key_burst(10);
    /// # drop(task);
    /// ```
    pub fn key_rate(mut self, tasks: u32, period: Duration) -> Self {
        let burst = self.cold_fields().key_rate.map_or(1, |rate| rate.burst);
        let interval_ns = (nanos(period) / u64::from(tasks.max(1))).max(1);
        self.cold_fields().key_rate = Some(Rate { interval_ns, burst });
        self
    }

    /// Sets how many tasks with the [key](Self::key) may start at once after a pause, if there is a
    /// [rate](Self::key_rate); default: 1, and 0 counts as 1.
    pub fn key_burst(mut self, tasks: u32) -> Self {
        // An interval of 0 is no rate.
        let interval_ns = self.cold_fields().key_rate.map_or(0, |rate| rate.interval_ns);
        self.cold_fields().key_rate = Some(Rate { interval_ns, burst: tasks });
        self
    }

    /// Sets the tenant for whom the task runs; default: none. All tasks without a tenant are
    /// treated as one further tenant.
    ///
    /// The tenants of a priority take turns, so a burst from one tenant does not delay the others.
    ///
    /// # Examples
    /// ```
    /// let task = tripod_scheduler::Task::new(async {}).tenant("a");
    /// # drop(task);
    /// ```
    pub fn tenant(mut self, tenant: impl Into<Arc<str>>) -> Self {
        self.cold_fields().tenant = Some(tenant.into());
        self
    }

    /// Sets features that help to forecast the duration of the task; default: its kind and tenant.
    /// The kind and tenant of `profile` are ignored.
    ///
    /// Only a scheduler that [learns](crate::Discipline) forecasts durations. A scheduler that
    /// counts the [heap](crate::TaskSchedulerBuilder::count_heap) also uses the size of the input,
    /// to forecast the task's memory.
    ///
    /// # Examples
    /// ```
    /// use tripod_scheduler::Task;
    /// use tripod_scheduler::adaptive::TaskProfile;
    ///
    /// let profile = TaskProfile::default().size_bytes(3 << 20);
    /// let task = Task::new(async {}).kind("encode").profile(profile);
    /// # drop(task);
    /// ```
    pub fn profile(mut self, profile: TaskProfile) -> Self {
        self.cold_fields();
        let extra = self.new_task.extra_mut();
        let bytes = profile.input_bytes().or(extra.input_bytes());
        extra.profile = Some(Box::new(bytes.into_iter().fold(profile, TaskProfile::size_bytes)));
        self
    }

    /// Sets the size of the task's input, such as the length of its file; default: none. This is a
    /// part of the task's [profile](Self::profile).
    ///
    /// If the [heap is counted](crate::TaskSchedulerBuilder::count_heap), the forecast grows with
    /// this size. For example, if a file of 1 MiB has needed 10 MiB, a task for a file of 3 MiB
    /// starts when 30 MiB are free.
    ///
    /// # Examples
    /// ```
    /// let task = tripod_scheduler::Task::new(async {}).kind("parse").input_bytes(3 << 20);
    /// # drop(task);
    /// ```
    pub fn input_bytes(mut self, bytes: u64) -> Self {
        let profile = self.new_task.extra_mut().profile.take().unwrap_or_default();
        self.profile(profile.size_bytes(bytes))
    }

    /// Sets how many turns of its [tenant](Self::tenant) the task costs; default: 1, and 0 counts
    /// as 1.
    ///
    /// # Examples
    /// ```
    /// let large = tripod_scheduler::Task::new(async {}).tenant("a").cost(20);
    /// # drop(large);
    /// ```
    pub fn cost(mut self, turns: u32) -> Self {
        self.cold_fields().cost = turns;
        self
    }

    /// Makes the task wait until another task has succeeded, which a task that returns an `Err` has
    /// not. Can be called several times.
    ///
    /// If any dependency does not succeed, this task ends as
    /// [`DependencyFailed`](crate::TaskError::DependencyFailed), unless it [runs
    /// anyway](Self::run_anyway). A task can only depend on tasks that were submitted, so there are
    /// no cycles.
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::{Task, TaskScheduler};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let fetch = scheduler.submit(Task::new(async { /* .. */ }))?;
    /// let index = scheduler.submit(Task::new(async { "indexed" }).after(fetch.id()))?;
    /// assert_eq!(index.await?, "indexed");
    /// # Ok(())
    /// # }
    /// ```
    pub fn after(mut self, task: TaskId) -> Self {
        self.cold_fields().after.push(task);
        self
    }

    /// Runs the task once the tasks that it [depends on](Self::after) have ended, whatever their
    /// outcome.
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::{Task, TaskScheduler};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let work = scheduler.submit(Task::new(async { panic!("broken") }))?;
    /// let tidy_up = Task::new(async { "tidy" }).after(work.id()).run_anyway();
    /// assert_eq!(scheduler.submit(tidy_up)?.await?, "tidy");
    /// # Ok(())
    /// # }
    /// ```
    pub fn run_anyway(mut self) -> Self {
        self.cold_fields().runs_anyway = true;
        self
    }

    /// Adds the task to a group, with which it can be cancelled. Can be called several times.
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::{Task, TaskScheduler};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let import = scheduler.group();
    /// let page = scheduler.submit(Task::new(std::future::pending::<()>()).group(&import))?;
    /// assert_eq!(import.cancel(), 1);
    /// assert!(page.await.is_err());
    /// # Ok(())
    /// # }
    /// ```
    pub fn group(self, group: &TaskGroup) -> Self {
        self.in_family(group.family())
    }

    pub(crate) fn in_family(mut self, family: CancelScope) -> Self {
        self.cold_fields().families.push(family);
        self
    }

    /// Calls `call` once when the task has ended, whatever its outcome. Can be called several
    /// times.
    ///
    /// Callbacks run on threads of their own, after the end is visible. Slow callbacks and panics
    /// do not affect tasks. A [shutdown](crate::TaskScheduler::shutdown) waits for them.
    ///
    /// # Examples
    /// ```
    /// let task = tripod_scheduler::Task::new(async {}).on_complete(|end| {
    ///     println!("task {} {}", end.id, end.status);
    /// });
    /// # drop(task);
    /// ```
    pub fn on_complete(mut self, call: impl FnOnce(&TaskEnd) + Send + 'static) -> Self {
        self.new_task.extra_mut().callbacks.push(Callback::on_complete(Callback::once(call)));
        self
    }

    /// Like [`on_complete`](Self::on_complete), but not if the task succeeds.
    ///
    /// # Examples
    /// ```
    /// let task = tripod_scheduler::Task::new(async {}).on_failure(|end| {
    ///     eprintln!("task {} {}", end.id, end.status);
    /// });
    /// # drop(task);
    /// ```
    pub fn on_failure(mut self, call: impl FnOnce(&TaskEnd) + Send + 'static) -> Self {
        self.new_task.extra_mut().callbacks.push(Callback::on_failure(Callback::once(call)));
        self
    }

    fn cold_fields(&mut self) -> &mut ColdFields {
        self.new_task.extra_mut().cold.get_or_insert_default()
    }

    /// Takes over all options of another task. This task must not have any options yet.
    #[cfg(feature = "tower")]
    pub(crate) fn with_options_of<U>(mut self, other: Task<U>) -> Self {
        self.new_task.take_options(other.new_task);
        self
    }

    #[cfg(feature = "tower")]
    pub(crate) fn own_priority(&self) -> Priority {
        self.new_task.priority()
    }

    /// Sets the length of a request's body. A request without a body and without options needs no
    /// room for that.
    #[cfg(feature = "tower")]
    #[inline]
    pub(crate) fn with_body(mut self, bytes: Option<u64>) -> Self {
        if bytes != Some(0) || self.new_task.extra().is_some() {
            self.new_task.extra_mut().holdings.heap.get_or_insert_default().body_bytes = bytes;
        }
        self
    }

    /// Lets the task's timeout run during pauses, because a client waits for the task.
    #[cfg(feature = "tower")]
    pub(crate) fn timed_in_pauses(mut self) -> Self {
        self.new_task.extra_mut().holdings.heap.get_or_insert_default().is_timed_in_pauses = true;
        self
    }

    pub(crate) fn has_input_size(&self) -> bool {
        self.new_task.extra().is_some_and(|extra| extra.input_bytes().is_some())
    }

    /// Marks the task as an item of a batch. `start` is told when it has its memory and starts.
    pub(crate) fn of_batch(
        mut self,
        place: crate::heap::BatchPlace,
        start: tokio::sync::oneshot::Sender<()>,
    ) -> Self {
        self.new_task.extra_mut().holdings.set_batch(place, start);
        self
    }

    #[inline]
    pub(crate) fn submitted_at(mut self, location: &'static Location<'static>) -> Self {
        self.new_task.set_location(location);
        self
    }

    fn times(&mut self) -> &mut Times {
        self.cold_fields();
        &mut self.new_task.extra_mut().times
    }

    /// Returns how many bytes of memory the task needs.
    pub(crate) fn needed_bytes(&self) -> u64 {
        let cold = self.new_task.extra().and_then(|extra| extra.cold.as_deref());
        cold.map_or(0, |cold| cold.memory_bytes)
    }

    /// Submits the task, or drops it and returns the reason.
    #[inline]
    pub(crate) fn submit_to(
        self,
        shared: &Arc<SchedulerCore>,
    ) -> Result<TaskHandle<T>, SubmitError> {
        self.try_submit_to(shared, IfFull::Overflow).map_err(|(error, _)| error)
    }

    /// Submits the task, or returns it with the reason.
    #[inline]
    pub(crate) fn try_submit_to(
        self,
        shared: &Arc<SchedulerCore>,
        if_full: IfFull,
    ) -> Result<TaskHandle<T>, (SubmitError, Self)> {
        let enqueue = |mut task: Self| {
            if let Err(error) = task.prepare(shared) {
                return Err((error, task));
            }
            let site = shared.site_of_source(task.new_task.location(), task.new_task.future_type());
            task.enqueue(shared, site, if_full)
        };
        if shared.admission.counted_heap().is_none() {
            return enqueue(self);
        }
        // The scheduler's tables outlive the submitting task, so they must not count as that task's
        // heap.
        let submitted = tripod_memory::heap::uncounted(|| enqueue(self));
        crate::heap::note_submission();
        submitted
    }

    #[inline]
    fn enqueue(
        self,
        shared: &Arc<SchedulerCore>,
        site: Arc<Site>,
        if_full: IfFull,
    ) -> Result<TaskHandle<T>, (SubmitError, Self)> {
        let executor = self.executor;
        match shared.submit(self.new_task, site, executor, if_full) {
            Ok(handle) => Ok(TaskHandle::new(handle)),
            Err((refusal, new_task)) => {
                let error = match refusal {
                    SubmitRefusal::Closed => SubmitError::ShuttingDown,
                    SubmitRefusal::Full => SubmitError::QueueFull { limit: shared.queue_limit },
                    SubmitRefusal::Unknown(task) => SubmitError::UnknownDependency { task },
                };
                Err((error, Self { new_task, executor }))
            }
        }
    }

    /// Validates the options, and resolves the names in them.
    #[inline]
    fn prepare(&mut self, shared: &Arc<SchedulerCore>) -> Result<(), SubmitError> {
        if spans::are_enabled() {
            let submitter = current::task();
            self.new_task.extra_mut().trace(submitter.as_ref().and_then(|task| task.extra()));
        }
        if self.new_task.extra().is_some() { self.prepare_extra(shared) } else { Ok(()) }
    }

    fn prepare_extra(&mut self, shared: &Arc<SchedulerCore>) -> Result<(), SubmitError> {
        let needed_bytes = self.needed_bytes();
        shared.admission.check(needed_bytes)?;
        let extra = self.new_task.extra_mut();
        let has_limit = extra.holdings.heap.as_ref().is_some_and(|it| it.limit_bytes.is_some());
        if has_limit && shared.admission.counted_heap().is_none() {
            return Err(SubmitError::HeapNotCounted);
        }
        if shared.admission.heap.is_some() {
            let heap = extra.holdings.heap.get_or_insert_default();
            (heap.is_blocking, heap.is_given) =
                (self.executor != Executor::Driver, needed_bytes > 0);
        }
        let Some(cold) = extra.cold.as_deref_mut() else { return Ok(()) };
        check_names(cold)?;
        extra.times.write_to(cold, &shared.clock);
        if let Some(name) = &cold.kind_name {
            let kind = shared.kind(name);
            cold.kind = Some(kind.limiter());
            extra.kind = Some(kind);
        }
        extra.labels.clone_from(&cold.labels);
        if let Some(learner) = &shared.learner {
            let profile = extra.profile.get_or_insert_default();
            profile.set_names(cold.kind_name.as_ref(), cold.tenant.as_ref());
            cold.expected_ns = learner.expected_ns(profile);
        }
        Ok(())
    }
}

impl<T, E> Task<Result<T, E>>
where
    T: Send + 'static,
    E: fmt::Display + Send + 'static,
{
    /// Makes the task fail with the text of its `Err`, so that its status and its callbacks show
    /// the error. Without this, they only say that the task has returned an `Err`.
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::{Task, TaskScheduler};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let mut parse = scheduler.submit(Task::new(async { "x".parse::<u8>() }).fail_on_err())?;
    /// assert!((&mut parse).await?.is_err());
    /// assert_eq!(parse.status().to_string(), "failed: invalid digit found in string");
    /// # Ok(())
    /// # }
    /// ```
    pub fn fail_on_err(mut self) -> Self {
        self.new_task.extra_mut().describe_error =
            Some(|value| Some(value.downcast_ref::<Result<T, E>>()?.as_ref().err()?.to_string()));
        self
    }

    /// Creates a task from work that can fail, and is then retried.
    ///
    /// `attempt` is called for each attempt. Between two attempts the task holds no permits and no
    /// memory. If the last one returns an error, the task has
    /// [`Failed`](crate::TaskStatus::Failed), and its handle returns that error. An attempt that
    /// panics or times out is not retried.
    ///
    /// # Examples
    /// ```
    /// use std::time::Duration;
    /// use tripod_scheduler::{Retry, Task, TaskScheduler};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let retry = Retry::attempts(5).backoff(Duration::from_millis(1), Duration::from_millis(10));
    /// let task = Task::retrying(retry, |context| async move {
    ///     if context.attempt() < 3 { Err("not yet") } else { Ok(context.attempt()) }
    /// });
    /// assert_eq!(scheduler.submit(task)?.await?, Ok(3));
    /// # Ok(())
    /// # }
    /// ```
    #[track_caller]
    pub fn retrying<A, F>(retry: Retry, attempt: A) -> Self
    where
        A: FnMut(TaskContext) -> F + Send + 'static,
        F: Future<Output = Result<T, E>> + Send + 'static,
    {
        Self::retrying_if(retry, |_| true, attempt)
    }

    /// Like [`retrying`](Self::retrying), for code that [blocks](Self::blocking) its thread.
    /// Between two attempts it holds no thread.
    ///
    /// # Examples
    /// ```
    /// use std::time::Duration;
    /// use tripod_scheduler::{Retry, Task, TaskScheduler};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let retry = Retry::attempts(5).backoff(Duration::from_millis(1), Duration::from_millis(10));
    /// let task = Task::retrying_blocking(retry, |context| {
    ///     if context.attempt() < 3 { Err("the file is locked") } else { Ok(context.attempt()) }
    /// });
    /// assert_eq!(scheduler.submit(task)?.await?, Ok(3));
    /// # Ok(())
    /// # }
    /// ```
    #[track_caller]
    pub fn retrying_blocking<A>(retry: Retry, mut attempt: A) -> Self
    where
        A: FnMut(TaskContext) -> Result<T, E> + Send + 'static,
    {
        let task = Self::retrying(retry, move |context| std::future::ready(attempt(context)));
        task.called_by(Executor::Blocking)
    }

    /// Like [`retrying`](Self::retrying), but retries only errors for which `is_worth_it` returns
    /// true.
    ///
    /// # Examples
    /// ```
    /// use std::io::{Error, ErrorKind};
    /// use tripod_scheduler::{Retry, Task, TaskScheduler};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let is_worth_it = |error: &Error| error.kind() == ErrorKind::TimedOut;
    /// let task = Task::retrying_if(Retry::attempts(5), is_worth_it, |context| async move {
    ///     Err::<(), _>(Error::other(format!("attempt {}", context.attempt())))
    /// });
    /// let error = scheduler.submit(task)?.await?.unwrap_err();
    /// assert_eq!(error.to_string(), "attempt 1");
    /// # Ok(())
    /// # }
    /// ```
    #[track_caller]
    pub fn retrying_if<W, A, F>(retry: Retry, is_worth_it: W, mut attempt: A) -> Self
    where
        W: Fn(&E) -> bool + Send + 'static,
        A: FnMut(TaskContext) -> F + Send + 'static,
        F: Future<Output = Result<T, E>> + Send + 'static,
    {
        Self::with_context(move |context| async move {
            let mut next = context;
            loop {
                let context = next.clone();
                match attempt(next).await {
                    Ok(value) => return Ok(value),
                    Err(error) => {
                        let delay = context.retry_delay(&retry, || is_worth_it(&error));
                        if !context.fail(error.to_string(), delay).await {
                            return Err(error);
                        }
                    }
                }
                next = TaskContext::current();
            }
        })
    }
}

fn check_names(cold: &ColdFields) -> Result<(), SubmitError> {
    let key = cold.key.as_ref().map(|(key, _)| key);
    let names = [("kind", cold.kind_name.as_ref()), ("key", key), ("tenant", cold.tenant.as_ref())];
    let labels = cold.labels.iter().map(|label| ("label", Some(label)));
    for (what, name) in names.into_iter().chain(labels) {
        let bytes = name.map_or(0, |name| name.len());
        if bytes > NAME_BYTES_MAX {
            return Err(SubmitError::NameTooLong { what, bytes, limit: NAME_BYTES_MAX });
        }
    }
    Ok(())
}

impl<T> fmt::Debug for Task<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Task")
            .field("priority", &self.new_task.priority())
            .field("options", &self.new_task.extra())
            .finish_non_exhaustive()
    }
}
