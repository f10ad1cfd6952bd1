//! Runs work within the budget, and awaits it.

use std::fmt;
use std::panic::Location;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use pin_project_lite::pin_project;
use tokio::task::coop;
use tripod_model::Priority;

use crate::api::guard::Guard;
use crate::api::scheduler::TaskScheduler;
use crate::api::task::{NAME_BYTES_MAX, Task};
use crate::engine::panics::catch;
use crate::engine::shared::site::Site;
use crate::engine::variant;
use crate::reports::error::TaskError;

/// What [`TaskScheduler::run`] accepts: any future, or a [`Task`].
pub trait IntoRun {
    /// The future that `run` returns: a [`Run`] for a future. Its output is the work's result, or a
    /// [`TaskError`].
    type Run: Future;

    #[doc(hidden)]
    fn into_run(self, on: &TaskScheduler, location: &'static Location<'static>) -> Self::Run;
}

impl<F: Future> IntoRun for F {
    type Run = Run<F>;

    #[inline]
    fn into_run(self, on: &TaskScheduler, location: &'static Location<'static>) -> Run<F> {
        let site = on.shared().site_of_source(location, typeid::of::<F>());
        let stage = Stage::New(Task::of_options().submitted_at(location), site);
        Run { future: Some(self), stage }
    }
}

impl<T: Send + 'static> IntoRun for Task<T> {
    type Run = Pin<Box<dyn Future<Output = Result<T, TaskError>> + Send>>;

    fn into_run(self, on: &TaskScheduler, location: &'static Location<'static>) -> Self::Run {
        let (task, shared) = (self.submitted_at(location), Arc::clone(on.shared()));
        Box::pin(async move { task.submit_to(&shared)?.cancel_on_drop().await })
    }
}

pin_project! {
    /// A future that runs within the budget; made by [`TaskScheduler::run`].
    ///
    /// Its options are those of a [`Task`], and have no effect once it has been polled.
    ///
    /// # Panics
    /// If polled again after it has resolved.
    #[must_use = "work runs only while it is awaited"]
    pub struct Run<F> {
        // The future comes first, so that it is dropped before its guard.
        #[pin]
        future: Option<F>,
        stage: Stage,
    }
}

enum Stage {
    New(Task<()>, Arc<Site>),
    Waiting(Guard),
    Running(Guard),
    Ended,
}

impl<F> Run<F> {
    /// Sets the [kind](Task::kind); default: none. Work without a kind learns its memory from the
    /// work that the same line of code has run.
    pub fn kind(mut self, kind: impl AsRef<str>) -> Self {
        let kind = kind.as_ref();
        match &mut self.stage {
            Stage::New(_, site) if kind.len() <= NAME_BYTES_MAX => {
                *site = site.core.site_of_kind(kind);
                self.options(Task::without_kind)
            }
            _ => self.options(|task| task.kind(kind)),
        }
    }

    /// Sets the priority with which the work waits; default: [`Priority::Normal`]. Within a task,
    /// the work has at least the priority of that task.
    pub fn priority(self, priority: Priority) -> Self {
        self.options(|task| task.priority(priority))
    }

    /// Limits [how long](Task::timeout) the work may run, counted from its start; default: no
    /// limit. Unlike `tokio::time::timeout`, this also ends work that is ready, but that its caller
    /// has not polled in time.
    pub fn timeout(self, timeout: Duration) -> Self {
        self.options(|task| task.timeout(timeout))
    }

    /// Sets any other option of a [`Task`], such as its memory, its key or its tenant.
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::TaskScheduler;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let text = "a long document";
    /// let words = scheduler.run(async { text.split(' ').count() });
    /// assert_eq!(words.options(|task| task.input_bytes(text.len() as u64)).await?, 3);
    /// # Ok(())
    /// # }
    /// ```
    #[inline]
    pub fn options(mut self, set: impl FnOnce(Task<()>) -> Task<()>) -> Self {
        if let Stage::New(task, site) = self.stage {
            self.stage = Stage::New(set(task), site);
        }
        self
    }
}

impl Stage {
    /// Returns the guard once the work has started.
    #[inline]
    fn poll_start(&mut self, cx: &mut Context<'_>) -> Poll<Result<&mut Guard, TaskError>> {
        if !matches!(self, Self::Running(_)) {
            ready!(self.poll_admission(cx))?;
        }
        let Self::Running(guard) = self else { unreachable!("the work has started") };
        Poll::Ready(Ok(guard))
    }

    fn poll_admission(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), TaskError>> {
        let mut guard = match std::mem::replace(self, Self::Ended) {
            Self::New(task, site) => Guard::new(task, site)?,
            Self::Waiting(guard) | Self::Running(guard) => guard,
            Self::Ended => panic!("a `Run` was polled after it was ready"),
        };
        let started = guard.poll_start(cx)?;
        *self = if started.is_ready() { Self::Running(guard) } else { Self::Waiting(guard) };
        started.map(Ok)
    }
}

impl<F: Future> Future for Run<F> {
    type Output = Result<F::Output, TaskError>;

    #[inline]
    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        // A caller that runs one piece of work after the other must not keep its worker from all
        // other work. Each pays at its end, so that a crowd of them starts in one go.
        drop(ready!(coop::poll_proceed(cx)));
        let mut this = self.project();
        let result = match ready!(this.stage.poll_start(cx)) {
            Ok(guard) => ready!(poll_within(guard, this.future.as_mut(), cx)),
            Err(error) => Err(error),
        };
        this.future.set(None);
        *this.stage = Stage::Ended;
        _ = coop::poll_proceed(cx).map(|budget| budget.made_progress());
        Poll::Ready(result)
    }
}

/// Polls a future under its guard, and ends the work when the future has returned or panicked.
#[inline]
fn poll_within<F: Future>(
    guard: &mut Guard,
    mut future: Pin<&mut Option<F>>,
    cx: &mut Context<'_>,
) -> Poll<Result<F::Output, TaskError>> {
    // What a poll returns is moved through all layers of the guard, so the outcome stays here.
    let mut outcome = None;
    ready!(guard.poll(cx, |cx| {
        outcome = match catch(|| future.as_mut().as_pin_mut().expect("it has not ended").poll(cx)) {
            Ok(Poll::Pending) => return Poll::Pending,
            Ok(Poll::Ready(value)) => Some(Ok(value)),
            Err(panic) => Some(Err(panic)),
        };
        // So the work itself frees what it has allocated.
        if let Err(panic) = catch(|| future.set(None)) {
            panic.log("the future of a task");
        }
        Poll::Ready(())
    }))?;
    let (result, value) = match outcome.expect("the future has ended") {
        Ok(value) => (Ok(variant::is_err(&value)), Some(value)),
        Err(panic) => (Err(panic), None),
    };
    guard.finish(result)?;
    Poll::Ready(Ok(value.expect("a panic ends the work with an error")))
}

impl<F> fmt::Debug for Run<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Run").finish_non_exhaustive()
    }
}
