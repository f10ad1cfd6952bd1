//! The shutdown of a scheduler, and its report.

use std::fmt;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tripod_model::Priority;

use crate::engine::callback::wait::PATIENCE;
use crate::engine::cell::Token;
use crate::engine::panics::catch;
use crate::engine::shared::SchedulerCore;
use crate::engine::termination::{OutcomeCounts, Refusals};
use crate::queue::TaskId;
use crate::queue::drain::Drain;
use crate::queue::lifecycle::LifecycleEnd;
use crate::reports::error::TaskError;

/// Counts how the tasks of a scheduler ended, over its whole life.
///
/// Every task that was ever accepted is in exactly one of the five counts from `finished` to
/// `stuck`.
///
/// # Examples
/// ```
/// use tripod_scheduler::{Drain, Task, TaskScheduler};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let scheduler = TaskScheduler::builder().build()?;
/// let waits = scheduler.submit(Task::new(async { "ran elsewhere" }))?;
///
/// let report = scheduler.shutdown(Drain::FinishRunning).await;
/// assert_eq!(report.to_string(), "1 task: 1 returned");
/// // Unstarted tasks are not lost: polling one resolves its handle.
/// for task in report.unstarted {
///     tokio::spawn(task);
/// }
/// assert_eq!(waits.await?, "ran elsewhere");
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ShutdownReport {
    /// Tasks that ran until they returned, failed, panicked or timed out.
    pub finished: u64,
    /// Tasks that were cancelled, timed out or expired before they started or between two attempts.
    pub cancelled: u64,
    /// Tasks that were cancelled while they ran.
    pub aborted: u64,
    /// Tasks that had not started when the shutdown began, and were given back.
    pub returned: u64,
    /// Tasks that are still running after the [deadline](Shutdown::within) although they were
    /// cancelled, because they block or are in a long poll.
    pub stuck: u64,
    /// Submissions that were refused because of the shutdown, until it returned.
    pub refused: u64,
    /// [Callbacks](crate::Task::on_complete) of ended tasks that had not returned when the shutdown
    /// did. They still run, unless the process ends first.
    pub unfinished_callbacks: u64,
    /// The tasks that were given back. If several calls wait for the shutdown, only the first to
    /// return gets them.
    pub unstarted: Vec<UnstartedTask>,
}

impl ShutdownReport {
    /// Returns the sum of the five counts of tasks: every task that was ever accepted.
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::{Drain, Task, TaskScheduler};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// drop(scheduler.submit(Task::new(async {}))?);
    /// assert_eq!(scheduler.shutdown(Drain::Finish).await.total(), 1);
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub const fn total(&self) -> u64 {
        self.finished + self.cancelled + self.aborted + self.returned + self.stuck
    }
}

/// Writes the number of tasks, and each count that is not 0, such as `3 tasks: 2 finished, 1
/// stuck`.
impl fmt::Display for ShutdownReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let total = self.total();
        write!(f, "{total} {}", if total == 1 { "task" } else { "tasks" })?;
        let counts = [
            (self.finished, "finished"),
            (self.cancelled, "cancelled"),
            (self.aborted, "aborted"),
            (self.returned, "returned"),
            (self.stuck, "stuck"),
            (self.refused, "more refused"),
            (self.unfinished_callbacks, "with unfinished callbacks"),
        ];
        let mut separator = ':';
        for (count, name) in counts.into_iter().filter(|(count, _)| *count > 0) {
            write!(f, "{separator} {count} {name}")?;
            separator = ',';
        }
        Ok(())
    }
}

/// At its deadline, a shutdown drops the running tasks and waits this long for them and their
/// callbacks to end. After that it stops waiting, even if some have not ended.
const WAIT_AFTER_DEADLINE: Duration = Duration::from_millis(100);

const WARN_AFTER: Duration = Duration::from_secs(5);
const WARNINGS_MAX: u32 = 16;

/// A shutdown that begins when it is awaited; created by
/// [`TaskScheduler::shutdown`](crate::TaskScheduler::shutdown).
#[must_use = "a shutdown begins when it is awaited"]
pub struct Shutdown {
    shared: Arc<SchedulerCore>,
    plan: Plan,
    /// The future that carries out the shutdown. The first poll creates it.
    running: Option<Pin<Box<dyn Future<Output = ShutdownReport> + Send>>>,
}

impl Shutdown {
    pub(crate) fn new(shared: Arc<SchedulerCore>, drain: Drain) -> Self {
        let is_of_callback = shared.callback_threads.is_in_callback();
        Self {
            shared,
            plan: Plan { drain, allows_subtasks: true, deadline: None, is_of_callback },
            running: None,
        }
    }

    /// Refuses the submissions of running tasks too, which ends tasks that submit their successors
    /// for ever. This holds for all shutdowns of the scheduler from then on.
    pub fn refuse_subtasks(mut self) -> Self {
        self.plan.allows_subtasks = false;
        self
    }

    /// Accepts the [subtasks](crate::TaskScheduler::shutdown) of running tasks, which is the
    /// default.
    pub fn allow_subtasks(mut self) -> Self {
        self.plan.allows_subtasks = true;
        self
    }

    /// Limits how long the shutdown may take; default: no limit.
    ///
    /// After that time all remaining tasks are given back or dropped, without grace. A task that
    /// still does not end, because it blocks its thread, is counted as
    /// [stuck](ShutdownReport::stuck). The limit also applies to the wait for callbacks. The
    /// dropped tasks and all remaining callbacks get another 100 ms.
    ///
    /// # Examples
    /// ```
    /// use std::sync::mpsc;
    /// use std::time::Duration;
    /// use tokio::sync::oneshot;
    /// use tripod_scheduler::{Drain, Task, TaskScheduler};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let (begun, has_begun) = oneshot::channel();
    /// let (go_on, wait) = mpsc::channel::<()>();
    /// let deaf = scheduler.submit(Task::blocking(move |_| {
    ///     _ = begun.send(());
    ///     wait.recv()
    /// }))?;
    /// has_begun.await?;
    /// let report = scheduler.shutdown(Drain::Now).within(Duration::from_millis(10)).await;
    /// assert_eq!((report.stuck, report.total()), (1, 1));
    /// # drop((deaf, go_on));
    /// # Ok(())
    /// # }
    /// ```
    pub fn within(mut self, time: Duration) -> Self {
        self.plan.deadline = Some(time);
        self
    }

    /// Notes that this thread begins the shutdown, for a caller that then awaits it on another
    /// thread.
    #[doc(hidden)]
    pub fn begun_here(mut self) -> Self {
        self.plan.is_of_callback |= self.shared.callback_threads.is_in_callback();
        self
    }

    async fn run(shared: Arc<SchedulerCore>, plan: Plan) -> ShutdownReport {
        if !plan.allows_subtasks {
            shared.state().queue.refuse_subtasks();
        }
        shared.close(plan.drain, true);
        let mut ended = pin!(plan.wait_for_end(&shared));
        match plan.deadline {
            None => ended.await,
            Some(deadline) => {
                if timeout(deadline, &mut ended).await.is_err() {
                    shared.close(Drain::Now, true);
                    shared.abort_all();
                    // The report counts what has still not ended.
                    let _ = timeout(WAIT_AFTER_DEADLINE, ended).await;
                }
            }
        }
        plan.report(&shared)
    }
}

/// Waits until all tasks have ended. The log names them at once, and warns after [`WARN_AFTER`] and
/// then after twice as long each time.
async fn wait_for_tasks(shared: &SchedulerCore) {
    let mut ended = pin!(shared.termination.tally());
    if tracing::enabled!(tracing::Level::INFO)
        && let Some(tasks) = shared.describe_live_tasks()
    {
        tracing::info!("the shutdown waits for {tasks}");
    }
    for doublings in 0..WARNINGS_MAX {
        // tokio panics here if the runtime was built without timers.
        let Ok(timer) = catch(|| sleep(WARN_AFTER * (1 << doublings))) else { break };
        tokio::select! {
            biased;
            _ = &mut ended => return,
            () = timer => {}
        }
        if let Some(tasks) = shared.describe_live_tasks() {
            tracing::warn!("the shutdown still waits for {tasks}; `within` sets how long it waits");
        }
    }
    ended.await;
}

/// The settings of a shutdown.
#[derive(Clone, Copy)]
struct Plan {
    drain: Drain,
    allows_subtasks: bool,
    deadline: Option<Duration>,
    /// Whether a callback has created or begun the shutdown. Such a shutdown waits for no callback,
    /// since the others may be waiting for this one: for its thread, or for a lock that it holds.
    is_of_callback: bool,
}

impl Plan {
    /// Waits until all tasks have ended, and their callbacks have returned.
    async fn wait_for_end(self, shared: &SchedulerCore) {
        wait_for_tasks(shared).await;
        if !self.is_of_callback {
            let patience = if self.deadline.is_some() { Duration::MAX } else { PATIENCE };
            shared.callback_threads.finish(patience).await;
        }
    }

    /// Makes the report, and warns of work that may be lost.
    fn report(self, shared: &SchedulerCore) -> ShutdownReport {
        let unstarted = shared.termination.take_unstarted();
        let unstarted = unstarted.into_iter().map(UnstartedTask::new).collect();
        let (OutcomeCounts { finished, cancelled, aborted, returned }, stuck) = shared.tally();
        let Refusals { count: refused, first, of_tasks } = shared.state().refusals;
        if let Some(first) = first {
            tracing::warn!(refused, of_tasks, %first, "the shutdown has refused submissions");
        }
        let unfinished_callbacks = shared.callback_threads.backlog().callbacks;
        if unfinished_callbacks > 0 && !self.is_of_callback {
            tracing::warn!(
                unfinished_callbacks,
                "the shutdown has stopped waiting for callbacks, which are lost if the process ends now; \
                 `within` sets how long it waits"
            );
        }
        ShutdownReport {
            finished,
            cancelled,
            aborted,
            returned,
            stuck,
            refused,
            unfinished_callbacks,
            unstarted,
        }
    }
}

impl Future for Shutdown {
    type Output = ShutdownReport;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<ShutdownReport> {
        let Self { shared, plan, running } = &mut *self;
        let run = || {
            plan.is_of_callback |= shared.callback_threads.is_in_callback();
            Box::pin(Self::run(Arc::clone(shared), *plan)) as _
        };
        running.get_or_insert_with(run).as_mut().poll(cx)
    }
}

impl fmt::Debug for Shutdown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Plan { drain, allows_subtasks, deadline, .. } = &self.plan;
        f.debug_struct("Shutdown")
            .field("drain", drain)
            .field("allows_subtasks", allows_subtasks)
            .field("deadline", deadline)
            .finish_non_exhaustive()
    }
}

/// A task that a shutdown gave back. It is a future that runs the task.
///
/// Polling it to its end resolves the handle of the task: spawn it on tokio, or submit it to
/// another scheduler. Limits, memory, timeout and callbacks of the task no longer apply, because
/// they belong to the scheduler that has ended. If it is dropped before it has ended, the handle
/// resolves to [`TaskError::Cancelled`].
///
/// # Panics
/// If polled after it is ready.
///
/// # Examples
/// ```
/// use tripod_scheduler::{Drain, Task, TaskScheduler};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let old = TaskScheduler::builder().build()?;
/// let new = TaskScheduler::builder().build()?;
/// let handle = old.submit(Task::new(async { 7 }))?;
/// for task in old.shutdown(Drain::FinishRunning).await.unstarted {
///     println!("{} of kind {:?} starts elsewhere", task.id(), task.kind());
///     let priority = task.priority();
///     drop(new.submit(Task::new(task).priority(priority))?);
/// }
/// assert_eq!(handle.await?, 7);
/// # Ok(())
/// # }
/// ```
#[must_use = "dropping it cancels the task"]
pub struct UnstartedTask {
    /// The right to poll the task; `None` once the task has ended.
    token: Option<Token>,
    has_begun: bool,
}

impl UnstartedTask {
    fn new(token: Token) -> Self {
        Self { token: Some(token), has_begun: false }
    }

    fn token(&self) -> &Token {
        self.token.as_ref().expect("an `UnstartedTask` was used after it was ready")
    }

    /// Returns the ID of the task.
    ///
    /// # Panics
    /// If the task has ended.
    #[must_use]
    pub fn id(&self) -> TaskId {
        self.token().task().id()
    }

    /// Returns the kind of the task, or `None` if it has none.
    ///
    /// # Panics
    /// If the task has ended.
    #[must_use]
    pub fn kind(&self) -> Option<&str> {
        self.token().task().extra()?.kind.as_ref().map(|kind| kind.name())
    }

    /// Returns the priority of the task.
    ///
    /// # Panics
    /// If the task has ended.
    #[must_use]
    pub fn priority(&self) -> Priority {
        self.token().task().priority()
    }
}

impl Future for UnstartedTask {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let has_begun = std::mem::replace(&mut self.has_begun, true);
        if self.token().run_elsewhere(cx, has_begun).is_pending() {
            return Poll::Pending;
        }
        if let Some(token) = self.token.take() {
            drop(token.conclude().finalize());
        }
        Poll::Ready(())
    }
}

impl Drop for UnstartedTask {
    fn drop(&mut self) {
        if let Some(token) = self.token.take() {
            drop(token.discard(TaskError::Cancelled, LifecycleEnd::Cancelled).finalize());
        }
    }
}

impl fmt::Debug for UnstartedTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = self.token.as_ref().map(|token| token.task().id());
        f.debug_struct("UnstartedTask").field("id", &id).finish_non_exhaustive()
    }
}
