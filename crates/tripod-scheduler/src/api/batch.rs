//! The stream adaptor that takes the next piece of work from its source when there is room for it.

use std::fmt;
use std::panic::Location;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, Stream, StreamExt};
use tokio::sync::oneshot;

use crate::api::handle::TaskHandle;
use crate::api::scheduler::TaskScheduler;
use crate::api::task::Task;
use crate::engine::shared::IfFull;
use crate::queue::TaskId;
use crate::reports::error::{SubmitError, TaskError};

/// How many tasks of a batch run at once if the user has set no concurrency. Tasks that need little memory may still hold a
/// file or a socket, and macOS allows a process 256 of these by default.
const RUNNING_MAX: usize = 128;

/// A [`Task`], or a future that becomes a task without options.
pub trait IntoTask {
    /// The result of the task.
    type Output: Send + 'static;

    /// Returns the task.
    fn into_task(self) -> Task<Self::Output>;
}

impl<T: Send + 'static> IntoTask for Task<T> {
    type Output = T;

    fn into_task(self) -> Self {
        self
    }
}

impl<F: Future<Output: Send> + Send + 'static> IntoTask for F {
    type Output = F::Output;

    fn into_task(self) -> Task<F::Output> {
        Task::new(self)
    }
}

/// Why an item of a batch has no result. The batch goes on with its other items.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BatchError {
    /// The scheduler has refused the task.
    #[error(transparent)]
    Submit(#[from] SubmitError),
    /// The task has panicked, or was stopped.
    #[error(transparent)]
    Task(#[from] TaskError),
}

/// Adds [`buffer_within`](Self::buffer_within) to streams of futures and of tasks.
pub trait BatchExt: Stream<Item: IntoTask> + Sized {
    /// Runs as many items at once as the scheduler's memory budget allows, and yields their results as they end.
    ///
    /// - The next item is taken from the source only when the last one has started, and only while the results are read.
    ///   While one item with an input size waits, later items may pass it, until a second item has to wait.
    /// - If the heap is [counted](crate::TaskSchedulerBuilder::count_heap), the items share one forecast, as if they had a
    ///   [kind](Task::kind). If their sizes differ, give each its [`input_bytes`](Task::input_bytes).
    /// - A [concurrency](crate::TaskSchedulerBuilder::concurrency) that you have set applies. Otherwise up to 128 async
    ///   items run at once if the heap is counted against a budget, and one for each processor if it is not.
    /// - As with `tokio::spawn`, items run in parallel, and must own their data. Dropping the stream cancels them.
    ///
    /// # Examples
    /// ```
    /// use futures_util::{StreamExt, TryStreamExt, stream};
    /// use tripod_scheduler::{BatchExt, TaskScheduler};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let squares = stream::iter(1..=3).map(|n| async move { n * n }).buffer_within(&scheduler);
    /// let squares: Vec<u32> = squares.try_collect().await?;
    /// assert_eq!(squares.iter().sum::<u32>(), 14);
    /// # Ok(())
    /// # }
    /// ```
    #[track_caller]
    fn buffer_within(self, scheduler: &TaskScheduler) -> BufferWithin<Self> {
        BufferWithin {
            source: Some(Box::pin(self)),
            scheduler: scheduler.clone(),
            location: Location::caller(),
            starting: Vec::new(),
            tasks: FuturesUnordered::new(),
        }
    }
}

impl<S: Stream<Item: IntoTask>> BatchExt for S {}

type ResultOf<S> = Result<<<S as Stream>::Item as IntoTask>::Output, BatchError>;

/// An item that has not started.
struct Starting {
    /// Resolves when the task starts, and fails if the task ends without a start.
    started: oneshot::Receiver<TaskId>,
    /// Whether the item has an input size, so that there may be room for a smaller item while it waits.
    has_size: bool,
}

/// The stream of [`BatchExt::buffer_within`].
#[must_use = "a stream does nothing unless it is polled"]
pub struct BufferWithin<S: Stream<Item: IntoTask>> {
    /// `None` once the source has ended.
    source: Option<Pin<Box<S>>>,
    scheduler: TaskScheduler,
    location: &'static Location<'static>,
    starting: Vec<Starting>,
    tasks: FuturesUnordered<BoxFuture<'static, ResultOf<S>>>,
}

impl<S: Stream<Item: IntoTask>> BufferWithin<S> {
    /// Whether the next item may be taken from the source. If not, `cx` is woken when a task starts.
    fn has_room(&mut self, cx: &mut Context<'_>) -> bool {
        let shared = self.scheduler.shared();
        let is_bounded_by_heap =
            shared.admission.limits_heap() && shared.state().queue.has_default_concurrency();
        self.starting.retain_mut(|item| {
            let started = Pin::new(&mut item.started).poll(cx);
            if let (Poll::Ready(Ok(id)), true) = (&started, is_bounded_by_heap) {
                shared.change(|state, _| state.queue.free_permit(*id));
            }
            started.is_pending()
        });
        let is_full = is_bounded_by_heap && self.tasks.len() >= RUNNING_MAX;
        !is_full && matches!(self.starting[..], [] | [Starting { has_size: true, .. }])
    }

    fn add(&mut self, item: S::Item) {
        let (start, started) = oneshot::channel();
        let task = item.into_task().submitted_at(self.location).of_batch(start);
        let scheduler = self.scheduler.clone();
        self.starting.push(Starting { started, has_size: task.has_input_size() });
        // Submit at once if possible, because `tasks` may yield many results before it polls this future.
        let submitted =
            task.try_submit_to(scheduler.shared(), IfFull::Refuse).map(TaskHandle::cancel_on_drop);
        self.tasks.push(Box::pin(async move {
            let handle = match submitted {
                Ok(handle) => handle,
                Err((SubmitError::QueueFull { .. }, task)) => {
                    scheduler.submit_when_free(task).await?.cancel_on_drop()
                }
                Err((error, _)) => return Err(error.into()),
            };
            Ok(handle.await?)
        }));
    }
}

impl<S: Stream<Item: IntoTask>> Stream for BufferWithin<S> {
    type Item = ResultOf<S>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        // This is often the thread of `main`, which frees the results, and so must never wait in the allocator.
        tripod_memory::heap::note_async_thread();
        loop {
            // Take an item first, so that the work goes on while the caller handles a result.
            let has_room = self.has_room(cx);
            let next =
                self.source.as_mut().filter(|_| has_room).map(|source| source.poll_next_unpin(cx));
            let has_taken = matches!(next, Some(Poll::Ready(Some(_))));
            match next {
                Some(Poll::Ready(Some(item))) => self.add(item),
                Some(Poll::Ready(None)) => self.source = None,
                Some(Poll::Pending) | None => {}
            }
            match self.tasks.poll_next_unpin(cx) {
                Poll::Ready(Some(result)) => return Poll::Ready(Some(result)),
                Poll::Ready(None) if self.source.is_none() => return Poll::Ready(None),
                _ if has_taken => {}
                _ => return Poll::Pending,
            }
        }
    }
}

impl<S: Stream<Item: IntoTask>> fmt::Debug for BufferWithin<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BufferWithin").field("tasks", &self.tasks.len()).finish_non_exhaustive()
    }
}
