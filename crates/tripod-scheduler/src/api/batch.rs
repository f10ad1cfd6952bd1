//! The stream adaptor that takes the next piece of work from its source when there is room for it.

mod pace;
mod window;

use std::collections::BTreeMap;
use std::fmt;
use std::panic::Location;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, Stream, StreamExt};
use tokio::sync::oneshot;

use self::pace::BatchPacer;
use crate::api::handle::TaskHandle;
use crate::api::scheduler::TaskScheduler;
use crate::api::task::Task;
use crate::engine::shared::IfFull;
use crate::heap::BatchPlace;
use crate::queue::TaskId;
use crate::reports::error::{SubmitError, TaskError};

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
    /// Runs as many items at once as the scheduler's memory budget allows, and yields their results
    /// as they end.
    ///
    /// - The next item is taken from the source only when the last one has started, and only while
    ///   the results are read. While one item with an input size waits, later items may pass it,
    ///   until a second item has to wait.
    /// - The items share one forecast, as if they had a [kind](Task::kind). It includes the memory
    ///   of C libraries. If the heap is [counted](crate::TaskSchedulerBuilder::count_heap) and the
    ///   sizes differ, give each item its [`input_bytes`](Task::input_bytes).
    /// - A [concurrency](crate::TaskSchedulerBuilder::concurrency) that you have set applies.
    ///   Otherwise one item runs for each processor. With a budget, up to 128 run while the
    ///   processors are idle and memory has room.
    /// - [`in_order`](BufferWithin::in_order) keeps the order of the inputs, and
    ///   [`with_index`](BufferWithin::with_index) says which input a result belongs to.
    /// - As with `tokio::spawn`, items run in parallel, and must own their data. Dropping the
    ///   stream cancels them.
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
            place: BatchPlace::default(),
            starting: Vec::new(),
            tasks: FuturesUnordered::new(),
            early: BTreeMap::new(),
            pace: BatchPacer::new(scheduler.shared()),
        }
    }
}

impl<S: Stream<Item: IntoTask>> BatchExt for S {}

type ResultOf<S> = Result<<<S as Stream>::Item as IntoTask>::Output, BatchError>;

/// An item that has not started.
struct Starting {
    /// Resolves when the task starts, and fails if the task ends without a start.
    started: oneshot::Receiver<TaskId>,
    /// Whether the item has an input size, so that there may be room for a smaller item while it
    /// waits.
    has_size: bool,
}

/// The stream of [`BatchExt::buffer_within`].
#[must_use = "a stream does nothing unless it is polled"]
pub struct BufferWithin<S: Stream<Item: IntoTask>> {
    /// `None` once the source has ended.
    source: Option<Pin<Box<S>>>,
    scheduler: TaskScheduler,
    location: &'static Location<'static>,
    /// The place of the next item from the source.
    place: BatchPlace,
    starting: Vec<Starting>,
    tasks: FuturesUnordered<BoxFuture<'static, (usize, ResultOf<S>)>>,
    /// The results that wait for earlier ones, by their index.
    early: BTreeMap<usize, ResultOf<S>>,
    pace: BatchPacer,
}

// No field is pinned in place: the source and the tasks are boxed.
impl<S: Stream<Item: IntoTask>> Unpin for BufferWithin<S> {}

impl<S: Stream<Item: IntoTask>> BufferWithin<S> {
    /// Yields the results in the order of the inputs, as `buffered` does.
    ///
    /// Results that wait for a slow earlier item count against the budget. While they fill half of
    /// it, no further item is taken, and no item goes beyond the budget but the one whose result is
    /// next.
    ///
    /// # Panics
    /// If the stream has already taken an item.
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
    /// assert_eq!(squares.in_order().try_collect::<Vec<u32>>().await?, [1, 4, 9]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn in_order(mut self) -> Self {
        assert_eq!(self.place.index, 0, "`in_order` was called on a batch that has begun");
        self.place.next_index = Some(Arc::default());
        self
    }

    /// Yields each result with the index of its input, counted from 0. This tells which item has
    /// panicked or was stopped.
    ///
    /// # Examples
    /// ```
    /// use futures_util::{StreamExt, stream};
    /// use tripod_scheduler::{BatchExt, TaskScheduler};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let (scheduler, divisors) = (TaskScheduler::builder().build()?, [4, 0, 2]);
    /// let tasks = stream::iter(divisors).map(|n| async move { 100 / n });
    /// let mut results = tasks.buffer_within(&scheduler).with_index();
    /// while let Some((index, result)) = results.next().await {
    ///     assert_eq!(result.is_err(), divisors[index] == 0);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn with_index(self) -> WithIndex<S> {
        WithIndex(self)
    }

    /// Whether the next item may be taken from the source. If not, `cx` is woken when that may have
    /// changed.
    fn has_room(&mut self, cx: &mut Context<'_>) -> bool {
        let shared = self.scheduler.shared();
        let allows_extra = shared.allows_extra();
        self.starting.retain_mut(|item| {
            let started = Pin::new(&mut item.started).poll(cx);
            if let (Poll::Ready(Ok(id)), true) = (&started, allows_extra) {
                shared.change(|state, _| state.queue.free_permit(*id));
            }
            started.is_pending()
        });
        self.source.is_some()
            && matches!(self.starting[..], [] | [Starting { has_size: true, .. }])
            && self.pace.has_room(shared, self.tasks.len(), self.early.len(), cx)
    }

    fn add(&mut self, item: S::Item) {
        let (start, started) = oneshot::channel();
        let (place, shared) = (self.place.clone(), self.scheduler.shared());
        let (index, location) = (place.index, self.location);
        self.place.index += 1;
        let mut task = item.into_task().submitted_at(location).of_batch(place, start);
        if shared.admission.limited_heap().is_some() {
            let is_beyond_default = self.tasks.len() >= shared.processors.count();
            task = task.measured(is_beyond_default && shared.allows_extra());
        }
        let scheduler = self.scheduler.clone();
        self.starting.push(Starting { started, has_size: task.has_input_size() });
        // Submit at once if possible, because `tasks` may yield many results before it polls this
        // future.
        let submitted = task.try_submit_to(shared, IfFull::Refuse).map(TaskHandle::cancel_on_drop);
        let result = async move {
            let handle = match submitted {
                Ok(handle) => handle,
                Err((SubmitError::QueueFull { .. }, task)) => {
                    scheduler.submit_when_free(task).await?.cancel_on_drop()
                }
                Err((error, _)) => return Err(error.into()),
            };
            Ok(handle.await?)
        };
        self.tasks.push(Box::pin(async move {
            let result = result.await.inspect_err(|error: &BatchError| {
                // The shutdown reports its refusals itself.
                if *error != BatchError::Submit(SubmitError::ShuttingDown) {
                    tracing::warn!(index, %location, "an item of a batch has no result: {error}");
                }
            });
            (index, result)
        }));
    }

    /// The result that is next in the order of the inputs, if its item has ended.
    fn take_next(&mut self) -> Option<(usize, ResultOf<S>)> {
        let next_index = self.place.next_index.as_ref()?;
        let next = self.early.remove_entry(&next_index.load(Relaxed))?;
        next_index.fetch_add(1, Relaxed);
        Some(next)
    }

    fn poll_indexed(&mut self, cx: &mut Context<'_>) -> Poll<Option<(usize, ResultOf<S>)>> {
        // This is often the thread of `main`, which frees the results, and so must never wait in
        // the allocator.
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
            if let Some(next) = self.take_next() {
                return Poll::Ready(Some(next));
            }
            match self.tasks.poll_next_unpin(cx) {
                Poll::Ready(Some((index, result))) if self.place.next_index.is_some() => {
                    self.early.insert(index, result);
                }
                Poll::Ready(Some(ended)) => return Poll::Ready(Some(ended)),
                Poll::Ready(None) if self.source.is_none() => return Poll::Ready(None),
                _ if has_taken => {}
                _ => return Poll::Pending,
            }
        }
    }
}

impl<S: Stream<Item: IntoTask>> Stream for BufferWithin<S> {
    type Item = ResultOf<S>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_indexed(cx).map(|next| next.map(|(_, result)| result))
    }
}

impl<S: Stream<Item: IntoTask>> fmt::Debug for BufferWithin<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BufferWithin").field("tasks", &self.tasks.len()).finish_non_exhaustive()
    }
}

/// The stream of [`BufferWithin::with_index`].
#[derive(Debug)]
#[must_use = "a stream does nothing unless it is polled"]
pub struct WithIndex<S: Stream<Item: IntoTask>>(BufferWithin<S>);

impl<S: Stream<Item: IntoTask>> Stream for WithIndex<S> {
    type Item = (usize, ResultOf<S>);

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_indexed(cx)
    }
}
