//! Runs a closure over an iterator on threads, within a budget and without a runtime.
//!
//! Each item is an attempt of the [rule for the heap](crate::heap), as a blocking item of a batch
//! is; items that take only microseconds share an attempt. The threads that wait for memory review
//! the rule themselves, and the calling thread measures the running items while it waits for their
//! results.

mod brief;

use std::cell::{Cell, OnceCell};
use std::collections::{BTreeMap, VecDeque};
use std::iter;
use std::mem::needs_drop;
use std::panic::{AssertUnwindSafe, Location, catch_unwind, resume_unwind};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::thread;
use std::time::Instant;

use tripod_model::Priority;
use tripod_os::fast_clock;

use crate::api::builder::TaskMemory;
use crate::engine::variant::ends_collection;
use crate::engine::watchdog::TICK;
use crate::heap::{
    Attempt, Awaits, BatchPlace, Forecasts, Heap, HeapOptions, Sort, Source, TaskFacts,
};
use crate::queue::{TaskId, nanos};

/// Adds [`map_within`](Self::map_within) to iterators.
pub trait ParallelExt: Iterator<Item: Send> + Send + Sized {
    /// Calls `work` for each item on up to one thread for each processor, as many at once as fit
    /// into memory. It collects the results in the order of the items, as rayon's
    /// `par_iter().map(work).collect()` does, and needs no async runtime.
    ///
    /// - `memory` is [`Container`](crate::Container), or else a
    ///   [`MemoryManager`](tripod_memory::MemoryManager) or one of its budgets.
    /// - The first item runs alone for 20 ms, or for up to half a second if memory is short, and
    ///   shows how much memory an item needs. Later calls from the same place in the source
    ///   remember that. It includes the memory of C libraries.
    /// - A [`CountingAllocator`](tripod_memory::CountingAllocator) is not needed,
    ///   but is more exact, and can hold back an item that is far larger than all before.
    /// - Collect into `()` if there are no results. When you collect into a `Result` or an
    ///   `Option`, no item starts once one has returned `Err` or `None`.
    /// - Threads cost about a millisecond for each call. Once the calls from one place have had
    ///   less work than that, they run on the calling thread.
    ///
    /// # Panics
    /// If `work` or the iterator panics, once the running items have ended. Also if the system
    /// refuses the first thread.
    ///
    /// # Examples
    /// ```
    /// use tripod_scheduler::{Container, ParallelExt};
    ///
    /// let numbers: Result<Vec<u32>, _> = ["1", "2", "3"].iter().map_within(Container, |text| text.parse());
    /// assert_eq!(numbers?, [1, 2, 3]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[track_caller]
    fn map_within<R: Send, C: FromIterator<R>>(
        self,
        memory: impl Into<TaskMemory>,
        work: impl Fn(Self::Item) -> R + Sync,
    ) -> C {
        let (memory, location) = (memory.into(), Location::caller());
        let items = Mutex::new(self.fuse().enumerate());
        // How many items have run on this thread; `None` once there are no more.
        let (done, run) = (Cell::new(Some(0)), OnceCell::new());
        let (is_brief, began_ns) = (brief::is_expected(location), fast_clock::now_ns());
        let in_place = iter::from_fn(|| {
            let work_ns = fast_clock::now_ns().saturating_sub(began_ns);
            if !is_brief || !brief::is_brief(done.get()?, work_ns) {
                return None;
            }
            let next = lock(&items).next();
            done.set(next.as_ref().map(|(index, _)| index + 1));
            next.map(|(_, item)| work(item))
        });
        thread::scope(|scope| {
            let on_threads = iter::once_with(|| {
                let (done, left) = (done.get()?, lock(&items).size_hint().1);
                let processors = thread::available_parallelism().map_or(1, usize::from);
                let run = run.get_or_init(|| Run::new(&memory, processors, location, done));
                let results = Results(run);
                for number in 0..left.map_or(processors, |items| items.min(processors)) {
                    lock(&run.ended).threads += 1;
                    let thread = thread::Builder::new().name("tripod-map".to_owned());
                    let work = || run.work(&items, &work, ends_collection::<C, R>);
                    if let Err(error) = thread.spawn_scoped(scope, work) {
                        lock(&run.ended).threads -= 1;
                        assert!(number > 0, "cannot create a thread: {error}");
                        break;
                    }
                }
                Some(results.flatten())
            });
            in_place.chain(on_threads.flatten().flatten()).collect()
        })
    }
}

impl<I: Iterator<Item: Send> + Send> ParallelExt for I {}

/// An attempt starts no further item after this time.
const ATTEMPT_NS: u64 = 100_000;

/// What earlier calls have learned, by their place in the source.
static LEARNED: Mutex<BTreeMap<&'static Location<'static>, Forecasts>> =
    Mutex::new(BTreeMap::new());

/// The state that the threads of one call share.
struct Run<R> {
    heap: Heap,
    began: Instant,
    location: &'static Location<'static>,
    /// The index of the next result for the caller.
    next_index: Arc<AtomicUsize>,
    /// How many items have run, and how long they have taken in all.
    items: AtomicUsize,
    work_ns: AtomicU64,
    /// Whether no further item may start, because an item has failed, a thread has panicked, or the
    /// caller wants no more results.
    is_over: AtomicBool,
    ended: Mutex<Ended<R>>,
    /// Notified when the next result is there, or a thread has ended.
    has_result: Condvar,
    /// Notified when an item has ended or a result was taken, which may make room.
    has_room: Condvar,
}

struct Ended<R> {
    /// The results of each attempt, by the index of its first item.
    results: BTreeMap<usize, Vec<R>>,
    panic: Option<Box<dyn std::any::Any + Send>>,
    /// How many threads have not ended.
    threads: usize,
}

fn source(location: &'static Location<'static>) -> Source {
    Source { location, future: None, priority: Priority::Normal }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Takes up to `count` items, or fewer if they take time to make, since they may then be large.
fn take<T>(items: &mut impl Iterator<Item = T>, count: usize, taken: &mut VecDeque<T>) {
    let began_ns = fast_clock::now_ns();
    for item in items.take(count) {
        taken.push_back(item);
        if fast_clock::now_ns() >= began_ns + ATTEMPT_NS {
            break;
        }
    }
}

impl<R> Run<R> {
    fn new(
        memory: &TaskMemory,
        processors: usize,
        location: &'static Location<'static>,
        first_index: usize,
    ) -> Self {
        let heap = Heap::new(Some(memory.budget()), HeapOptions::default(), processors);
        let heap = heap.expect("there is a budget");
        let learned = lock(&LEARNED).remove(location).unwrap_or_default();
        *heap.class_of(source(location)).forecasts() = learned;
        Self {
            heap,
            began: Instant::now(),
            location,
            next_index: Arc::new(first_index.into()),
            items: AtomicUsize::new(0),
            work_ns: AtomicU64::new(0),
            is_over: AtomicBool::new(false),
            ended: Mutex::new(Ended { results: BTreeMap::new(), panic: None, threads: 0 }),
            has_result: Condvar::new(),
            has_room: Condvar::new(),
        }
    }

    fn now_ns(&self) -> u64 {
        nanos(self.began.elapsed())
    }

    /// The main loop of a thread. A result that `is_last` ends the run.
    fn work<T>(
        &self,
        items: &Mutex<impl Iterator<Item = (usize, T)>>,
        work: &impl Fn(T) -> R,
        is_last: fn(&R) -> bool,
    ) {
        let initial_resident_bytes = self.heap.resident_bytes(self.now_ns());
        let worked = catch_unwind(AssertUnwindSafe(|| {
            let (mut taken, mut count) = (VecDeque::new(), 1);
            // The caller may be waiting for an item that this thread has taken.
            while !taken.is_empty() || self.wait_for_reader(initial_resident_bytes) {
                if taken.is_empty() {
                    take(&mut *lock(items), count, &mut taken);
                }
                let Some(&(index, _)) = taken.front() else { break };
                let mut results = Vec::with_capacity(taken.len());
                let work = || self.work_off(&mut taken, &mut results, work, is_last);
                let Some(work_ns) = self.attempt(index, work) else { break };
                self.work_ns.fetch_add(work_ns, Relaxed);
                self.items.fetch_add(results.len(), Relaxed);
                results.shrink_to_fit();
                let mut ended = lock(&self.ended);
                // Later items may be slow, so a thread takes only a small part of the work so far.
                let fitting = results.len() * (ATTEMPT_NS / 2) as usize / work_ns.max(1) as usize;
                count = fitting.min(index / (8 * ended.threads)).max(1);
                ended.results.insert(index, results);
                drop(ended);
                if index == self.next_index.load(Relaxed) {
                    self.has_result.notify_one();
                }
            }
        }));
        let mut ended = lock(&self.ended);
        ended.threads -= 1;
        if let Err(panic) = worked {
            self.is_over.store(true, Relaxed);
            ended.panic.get_or_insert(panic);
        }
        self.has_result.notify_one();
    }

    /// Runs the items of one attempt, and returns how long they have taken.
    fn work_off<T>(
        &self,
        taken: &mut VecDeque<(usize, T)>,
        results: &mut Vec<R>,
        work: &impl Fn(T) -> R,
        is_last: fn(&R) -> bool,
    ) -> u64 {
        let (began_ns, mut work_ns) = (fast_clock::now_ns(), 0);
        while work_ns < ATTEMPT_NS
            && !self.is_over.load(Relaxed)
            && let Some((_, item)) = taken.pop_front()
        {
            if is_last(results.push_mut(work(item))) {
                self.is_over.store(true, Relaxed);
            }
            work_ns = fast_clock::now_ns().saturating_sub(began_ns);
        }
        work_ns
    }

    /// Waits while results that the caller has not taken fill half of the memory. Returns whether
    /// the run goes on.
    fn wait_for_reader(&self, initial_resident_bytes: u64) -> bool {
        let is_behind = || {
            // A result can hold much memory only if it has a destructor.
            let has_results = needs_drop::<R>() && {
                let ended = lock(&self.ended);
                ended.results.len() >= ended.threads
            };
            has_results && !self.heap.is_half_empty(initial_resident_bytes, self.now_ns())
        };
        while !self.is_over.load(Relaxed) && is_behind() {
            drop(self.has_room.wait_timeout(lock(&self.ended), TICK));
        }
        !self.is_over.load(Relaxed)
    }

    /// Runs `work` when its first item has room; `None` if the run is over before that.
    fn attempt<T>(&self, index: usize, work: impl FnOnce() -> T) -> Option<T> {
        let attempt =
            self.heap.open(self.facts(index), Priority::Normal, None, None, None, self.now_ns());
        let _closing = Closing(self, &attempt);
        let has_room =
            self.heap.may_start(&attempt, 0, self.now_ns()) || self.wait_for_room(&attempt);
        if !has_room || self.is_over.load(Relaxed) {
            return None;
        }
        let cx = Context::from_waker(Waker::noop());
        let polled = self.heap.poll(&attempt, false, self.now_ns(), &cx, |_| Poll::Ready(work()));
        let Some(Poll::Ready(result)) = polled else { unreachable!("a call is never paused") };
        self.heap.measure(&attempt, 0, false, self.now_ns());
        Some(result)
    }

    fn facts(&self, index: usize) -> TaskFacts {
        TaskFacts {
            id: TaskId::from_number(index as u64),
            kind: None,
            location: self.location,
            future: None,
            sort: Sort::Blocking,
            is_given: false,
            size_bytes: None,
            has_effects: false,
            batch: Some(BatchPlace { index, next_index: Some(Arc::clone(&self.next_index)) }),
            // So the first item runs alone, even without a counting allocator.
            is_extra: true,
            has_deadline: false,
            is_in_place: false,
        }
    }

    /// Waits until the rule starts an attempt; false if the run is over before that. An item cannot
    /// fail, so an attempt that the rule gives up starts too.
    fn wait_for_room(&self, attempt: &Arc<Attempt>) -> bool {
        while !self.is_over.load(Relaxed) {
            let review = self.heap.review(Awaits::default, self.now_ns());
            if !review.started.is_empty() {
                self.has_room.notify_all();
            }
            let is_given_up = review.hopeless.is_some() && attempt.is_next();
            let ended = lock(&self.ended);
            if attempt.has_started() || is_given_up {
                return true;
            }
            drop(self.has_room.wait_timeout(ended, TICK));
        }
        false
    }
}

impl<R> Drop for Run<R> {
    fn drop(&mut self) {
        brief::note(self.location, *self.items.get_mut(), *self.work_ns.get_mut());
        let class = self.heap.class_of(source(self.location));
        lock(&LEARNED).insert(self.location, std::mem::take(&mut class.forecasts()));
    }
}

/// Ends an attempt, even after a panic.
struct Closing<'a, R>(&'a Run<R>, &'a Arc<Attempt>);

impl<R> Drop for Closing<'_, R> {
    fn drop(&mut self) {
        let Self(run, attempt) = self;
        run.heap.close(attempt, attempt.has_started() && !thread::panicking(), run.now_ns());
        run.has_room.notify_all();
    }
}

/// The results of the attempts in the order of the items. Dropping it ends the run.
struct Results<'a, R>(&'a Run<R>);

impl<R> Iterator for Results<'_, R> {
    type Item = Vec<R>;

    fn next(&mut self) -> Option<Vec<R>> {
        let run = self.0;
        loop {
            let mut ended = lock(&run.ended);
            if let Some(results) = ended.results.remove(&run.next_index.load(Relaxed)) {
                run.next_index.fetch_add(results.len(), Relaxed);
                return Some(results);
            }
            if ended.threads == 0 {
                // An item before the one that has failed may never have started.
                let Some(panic) = ended.panic.take() else {
                    return ended.results.pop_first().map(|(_, results)| results);
                };
                drop(ended);
                resume_unwind(panic);
            }
            drop(run.has_result.wait_timeout(ended, TICK));
            run.heap.read_meter(run.now_ns());
            for attempt in run.heap.holders() {
                run.heap.measure(&attempt, 0, true, run.now_ns());
            }
        }
    }
}

impl<R> Drop for Results<'_, R> {
    fn drop(&mut self) {
        self.0.is_over.store(true, Relaxed);
    }
}
