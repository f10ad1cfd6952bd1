//! Runs the requests of `tower` services as tasks.

mod entrance;
mod failure;
mod http;
mod patience;
mod read_ahead;
mod request_body;
mod response;
mod route;

use std::fmt;
use std::panic::Location;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tripod_model::Priority;

use tower_layer::Layer;
use tower_service::Service;

use crate::api::handle::TaskHandle;
use crate::api::scheduler::TaskScheduler;
use crate::api::task::Task;
use crate::reports::error::SubmitError;

pub use self::http::{HttpSchedulerLayer, ScheduledHttp};
pub use self::request_body::CountedBody;
pub use self::response::ScheduledBody;

/// Sets the options of a request's task.
type Options<R> = Arc<dyn Fn(&R, Task<()>) -> Task<()> + Send + Sync>;

/// Any error, as the layers of `tower` pass them on.
type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Runs each request as a task, so that urgent ones go first. Requires the feature `tower`.
///
/// A request that cannot be queued fails with its [`SubmitError`]; a request that was cancelled or
/// took too long fails with its [`TaskError`](crate::TaskError). If the caller drops a request, its
/// task is cancelled. The inner service must be `Clone`: each request gets a clone, and its task
/// waits until the clone is ready.
///
/// The task ends when the response is ready, and does not see the task-locals of its caller. For
/// axum, tonic and hyper, use [`http`](Self::http), which holds permit and memory until the body is
/// sent.
///
/// # Examples
/// ```
/// use tower::{ServiceBuilder, ServiceExt, service_fn};
/// use tripod_scheduler::{Priority, SchedulerLayer, TaskScheduler};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
/// let scheduler = TaskScheduler::builder().build()?;
/// let layer = SchedulerLayer::new(&scheduler).kind("request").priority(|path: &&str| match *path {
///     "/health" => Priority::Emergency,
///     _ => Priority::Normal,
/// });
/// let echo = service_fn(|path: &'static str| async move { Ok::<_, std::io::Error>(path) });
/// let service = ServiceBuilder::new().layer(layer).service(echo);
/// assert_eq!(service.oneshot("/health").await?, "/health");
/// # Ok(())
/// # }
/// ```
pub struct SchedulerLayer<R> {
    scheduler: TaskScheduler,
    kind: Option<Arc<str>>,
    timeout: Option<Duration>,
    priority: Arc<dyn Fn(&R) -> Priority + Send + Sync>,
    options: Arc<[Options<R>]>,
    /// Where the layer was created. Its tasks report this as the place where they were submitted.
    location: &'static Location<'static>,
}

impl<R> SchedulerLayer<R> {
    /// Creates a layer that runs requests on `scheduler`, with [`Priority::Normal`] and without a
    /// timeout.
    #[must_use]
    #[track_caller]
    pub fn new(scheduler: &TaskScheduler) -> Self {
        let kind = None;
        let timeout = None;
        let priority = Arc::new(|_: &R| Priority::default());
        Self {
            scheduler: scheduler.clone(),
            kind,
            timeout,
            priority,
            options: Arc::new([]),
            location: Location::caller(),
        }
    }

    /// Sets the [kind](Task::kind) of the tasks; default: none.
    #[must_use]
    pub fn kind(mut self, kind: impl Into<Arc<str>>) -> Self {
        self.kind = Some(kind.into());
        self
    }

    /// Sets how long a request may run; default: no limit. Unlike with [`Task::timeout`], pauses
    /// for memory count.
    ///
    /// # Examples
    /// ```
    /// # use std::time::Duration;
    /// # use tripod_scheduler::{SchedulerLayer, TaskScheduler};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let layer = SchedulerLayer::<String>::new(&scheduler).timeout(Duration::from_secs(10));
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = Some(timeout);
        self
    }

    /// Sets the priority of each request; default: [`Priority::Normal`].
    #[must_use]
    pub fn priority(mut self, of: impl Fn(&R) -> Priority + Send + Sync + 'static) -> Self {
        self.priority = Arc::new(of);
        self
    }

    /// Sets any other task option depending on the request, such as its tenant, its key or its
    /// memory; default: none. The functions of several calls apply in turn.
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::{SchedulerLayer, TaskScheduler};
    /// struct Upload {
    ///     customer: String,
    ///     bytes: u64,
    /// }
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let layer = SchedulerLayer::new(&scheduler).options(|upload: &Upload, task| {
    ///     task.tenant(&*upload.customer).memory_bytes(upload.bytes)
    /// });
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn options(
        mut self,
        set: impl Fn(&R, Task<()>) -> Task<()> + Send + Sync + 'static,
    ) -> Self {
        self.options = self.options.iter().cloned().chain([Arc::new(set) as Options<R>]).collect();
        self
    }

    /// Creates the task for a request. `serve` makes the future that answers the request.
    fn task<T, F>(&self, request: R, serve: impl FnOnce(R) -> F) -> Task<T>
    where
        F: Future<Output = T> + Send + 'static,
    {
        let priority = (self.priority)(&request);
        if self.options.is_empty() {
            return self.with_own(Task::new(serve(request)), priority);
        }
        let options = self.with_options(&request, self.with_own(Task::of_options(), priority));
        Task::new(serve(request)).with_options_of(options)
    }

    fn with_options(&self, request: &R, task: Task<()>) -> Task<()> {
        self.options.iter().fold(task, |task, set| set(request, task))
    }

    fn submit<T>(&self, mut task: Task<T>) -> Result<TaskHandle<T>, SubmitError> {
        let shared = self.scheduler.shared();
        if shared.admission.measured_heap().is_some() {
            task = task.timed_in_pauses();
        }
        task.submitted_at(self.location).submit_to(shared)
    }

    /// Gives the task of a request its `priority`, and the kind and timeout that are set on this
    /// layer.
    fn with_own<T>(&self, mut task: Task<T>, priority: Priority) -> Task<T> {
        if let Some(kind) = &self.kind {
            task = task.kind(Arc::clone(kind));
        }
        self.with_timeout(task).priority(priority)
    }

    fn with_timeout<T>(&self, task: Task<T>) -> Task<T> {
        match self.timeout {
            Some(timeout) => task.timeout(timeout),
            None => task,
        }
    }
}

impl<R> Clone for SchedulerLayer<R> {
    fn clone(&self) -> Self {
        let Self { scheduler, kind, timeout, priority, options, location } = self;
        let scheduler = scheduler.clone();
        let kind = kind.clone();
        let priority = Arc::clone(priority);
        Self { scheduler, kind, timeout: *timeout, priority, options: options.clone(), location }
    }
}

impl<R> fmt::Debug for SchedulerLayer<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, timeout, .. } = self;
        f.debug_struct("SchedulerLayer")
            .field("kind", kind)
            .field("timeout", timeout)
            .finish_non_exhaustive()
    }
}

impl<S, R> Layer<S> for SchedulerLayer<R> {
    type Service = Scheduled<S, R>;

    fn layer(&self, service: S) -> Scheduled<S, R> {
        Scheduled { service, layer: self.clone() }
    }
}

/// A service whose requests run as tasks; made by a [`SchedulerLayer`].
#[derive(Debug)]
pub struct Scheduled<S, R> {
    service: S,
    layer: SchedulerLayer<R>,
}

impl<S: Clone, R> Clone for Scheduled<S, R> {
    fn clone(&self) -> Self {
        Self { service: self.service.clone(), layer: self.layer.clone() }
    }
}

impl<S, R> Service<R> for Scheduled<S, R>
where
    S: Service<R> + Clone + Send + 'static,
    S::Future: Send,
    S::Response: Send + 'static,
    S::Error: Into<BoxError>,
    R: Send + 'static,
{
    type Response = S::Response;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<S::Response, BoxError>> + Send>>;

    /// Always ready, because requests wait as tasks.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: R) -> Self::Future {
        let mut service = self.service.clone();
        let task = self.layer.task(request, |request| async move {
            std::future::poll_fn(|cx| service.poll_ready(cx)).await.map_err(Into::into)?;
            service.call(request).await.map_err(Into::into)
        });
        // Cancel the task when the returned future is dropped, even if the caller never polls that
        // future.
        let submitted = self.layer.submit(task).map(TaskHandle::cancel_on_drop);
        Box::pin(async move { submitted?.await? })
    }
}
