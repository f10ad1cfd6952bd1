//! The stream adaptor that takes the next piece of work from its source when there is room for it.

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

use crate::api::handle::TaskHandle;
use crate::api::scheduler::TaskScheduler;
use crate::api::task::IntoTask;
#[cfg(doc)]
use crate::api::task::Task;
use crate::engine::shared::IfFull;
use crate::heap::BatchPlace;
use crate::queue::UNLIMITED;
use crate::reports::error::{SubmitError, TaskError};

/// Without a budget, at most this many results wait for an earlier one.
const EARLY_MAX: usize = 128;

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
    /// Runs up to one item for each processor, as many as the scheduler's memory budget allows, and
    /// yields their results as they end.
    ///
    /// - The next item is taken from the source only when the last one has started, and only while
    ///   the results are read. While one item with an input size waits, later items may pass it,
    ///   until a second item has to wait.
    /// - The items share one forecast, as if they had a [kind](Task::kind). It includes the memory
    ///   of C libraries and child processes. If the heap is
    ///   [counted](crate::TaskSchedulerBuilder::count_heap) and the sizes differ, give each item
    ///   its [`input_bytes`](Task::input_bytes).
    /// - If the items mostly wait, as downloads do, ask for more with
    ///   [`concurrency`](BufferWithin::concurrency).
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
        let shared = scheduler.shared();
        let limit = shared.state_without_recall().queue.concurrency();
        let heap = shared.admission.limited_heap();
        BufferWithin {
            source: Some(Box::pin(self)),
            scheduler: scheduler.clone(),
            location: Location::caller(),
            place: BatchPlace::default(),
            starting: Vec::new(),
            tasks: FuturesUnordered::new(),
            early: BTreeMap::new(),
            items_max: if limit == UNLIMITED { shared.processors } else { limit.max(1) as usize },
            initial_resident_bytes: heap.map_or(0, |it| it.resident_bytes(shared.clock.now_ns())),
        }
    }
}

impl<S: Stream<Item: IntoTask>> BatchExt for S {}

type ResultOf<S> = Result<<<S as Stream>::Item as IntoTask>::Output, BatchError>;

/// An item that has not started.
struct Starting {
    /// Resolves when the task starts, and fails if the task ends without a start.
    started: oneshot::Receiver<()>,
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
    /// How many items may run at once. No measurement makes more than one for each processor safe:
    /// items that have only waited so far may all start a process next, or open many files.
    items_max: usize,
    /// The size of the process when the batch was made.
    initial_resident_bytes: u64,
}

// No field is pinned in place: the source and the tasks are boxed.
impl<S: Stream<Item: IntoTask>> Unpin for BufferWithin<S> {}

impl<S: Stream<Item: IntoTask>> BufferWithin<S> {
    /// Sets how many items may run at once, as far as memory allows; default: the scheduler's
    /// [concurrency](crate::TaskSchedulerBuilder::concurrency), or else one for each processor.
    ///
    /// # Panics
    /// If `items` is 0.
    pub fn concurrency(mut self, items: usize) -> Self {
        assert!(items > 0, "a batch with a concurrency of 0 would never end");
        self.items_max = items;
        self
    }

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
        self.starting.retain_mut(|item| Pin::new(&mut item.started).poll(cx).is_pending());
        self.source.is_some()
            && matches!(self.starting[..], [] | [Starting { has_size: true, .. }])
            && self.tasks.len() < self.items_max
            && self.has_room_for_results()
    }

    /// Whether the results that wait for an earlier one leave room for more.
    fn has_room_for_results(&self) -> bool {
        let (shared, early) = (self.scheduler.shared(), self.early.len());
        let Some(heap) = shared.admission.limited_heap() else { return early < EARLY_MAX };
        early == 0
            || self.tasks.len() + early < shared.processors
            || heap.is_half_empty(self.initial_resident_bytes, shared.clock.now_ns())
    }

    fn add(&mut self, item: S::Item) {
        let (start, started) = oneshot::channel();
        let (place, shared) = (self.place.clone(), self.scheduler.shared());
        let (index, location) = (place.index, self.location);
        self.place.index += 1;
        let task = item.into_task().submitted_at(location).of_batch(place, start);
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
