//! Options and run-time state that only some tasks have.

use std::any::Any;
use std::sync::{Arc, OnceLock};
use std::task::Waker;
use std::time::Duration;

use tokio::sync::SetOnce;
use tripod_model::Priority;

use crate::adaptive::TaskProfile;
use crate::admission::{Holdings, TaskHeap};
use crate::engine::callback::Callback;
use crate::engine::kind::Kind;
use crate::engine::panics::catch;
use crate::engine::spans::Spans;
use crate::engine::times::Times;
use crate::queue::{ColdFields, TaskId};
use crate::reports::status::Progress;
use crate::sync::{AtomicBool, AtomicU32, AtomicU64, Mutex, Ordering, lock};

/// The value of `postponed_ns` while the task does not ask to be postponed.
const NOT_POSTPONED: u64 = u64::MAX;

/// Returns the message of a task's value, if that value is an error.
pub(crate) type DescribeError = fn(&dyn Any) -> Option<String>;

/// Options that are set before a task is submitted, and state that changes while it runs.
#[derive(Debug)]
pub(crate) struct Extra {
    /// How long the task may continue after it was told to stop.
    pub(crate) grace: Duration,
    /// Options for the queue, which takes them when the task is submitted.
    pub(crate) cold: Option<Box<ColdFields>>,
    pub(crate) kind: Option<Arc<Kind>>,
    pub(crate) labels: Vec<Arc<str>>,
    /// The task's features, for schedulers that learn.
    pub(crate) profile: Option<Box<TaskProfile>>,
    pub(crate) callbacks: Vec<Callback>,
    /// Set if the text of an `Err` is known.
    pub(crate) describe_error: Option<DescribeError>,
    pub(crate) times: Times,
    pub(crate) holdings: Holdings,
    /// The waker of the caller, while work in place waits for its start.
    caller: Mutex<Option<Waker>>,
    /// The task's spans, if tracing is on.
    spans: Option<Box<Spans>>,
    /// Whether the task has been polled. Only then does it get its grace period when it is told to
    /// stop.
    has_begun: AtomicBool,
    /// The token that is cancelled when the task is told to stop. It is created on first use.
    stop: OnceLock<Box<SetOnce<()>>>,
    progress: Mutex<Progress>,
    attempt: AtomicU32,
    postponed_ns: AtomicU64,
    has_failed: AtomicBool,
    /// Whether the task was told to stop at its total timeout.
    pub(crate) is_past_end: AtomicBool,
    error: Mutex<Option<Arc<str>>>,
}

impl Default for Extra {
    fn default() -> Self {
        Self {
            grace: Duration::ZERO,
            cold: None,
            kind: None,
            labels: Vec::new(),
            profile: None,
            callbacks: Vec::new(),
            describe_error: None,
            times: Times::default(),
            holdings: Holdings::default(),
            caller: Mutex::new(None),
            spans: None,
            has_begun: AtomicBool::new(false),
            stop: OnceLock::new(),
            progress: Mutex::default(),
            attempt: AtomicU32::new(0),
            postponed_ns: AtomicU64::new(NOT_POSTPONED),
            has_failed: AtomicBool::new(false),
            is_past_end: AtomicBool::new(false),
            error: Mutex::new(None),
        }
    }
}

impl Extra {
    /// The fields for a task without options that needs a full attempt. The task `is_new` if it has
    /// not started yet.
    pub(crate) fn of_measured_task(is_new: bool, body_bytes: Option<u64>) -> Self {
        let mut extra = Self { attempt: AtomicU32::new(u32::from(!is_new)), ..Self::default() };
        extra.holdings.heap.insert(TaskHeap::default()).body_bytes = body_bytes;
        extra
    }

    /// Whether the task has an option that only the queue can honour.
    pub(crate) fn needs_queue(&self) -> bool {
        self.times != Times::default()
            || self.cold.as_ref().is_some_and(|it| !it.is_unconditional())
    }

    /// Whether the task continues for a while after it was told to stop.
    pub(crate) fn has_grace(&self) -> bool {
        !self.grace.is_zero() && self.has_begun.load(Ordering::Relaxed)
    }

    /// The size of the task's input, if that is known.
    #[inline]
    pub(crate) fn input_bytes(&self) -> Option<u64> {
        let of_profile = self.profile.as_ref().and_then(|profile| profile.input_bytes());
        of_profile.or_else(|| self.holdings.heap.as_ref()?.body_bytes)
    }

    /// Chooses the parent of the task's spans. `submitter` belongs to the task that this thread
    /// polls.
    pub(crate) fn trace(&mut self, submitter: Option<&Self>) {
        self.spans = Some(Box::new(Spans::new(submitter.and_then(|extra| extra.spans.as_deref()))));
    }

    pub(crate) fn has_spans(&self) -> bool {
        self.spans.is_some()
    }

    /// Records that the task has been polled.
    #[inline]
    pub(crate) fn note_poll(&self) {
        if !self.has_begun.load(Ordering::Relaxed) {
            self.has_begun.store(true, Ordering::Relaxed);
        }
    }

    /// Notes a poll, and enters the attempt's span if there is one.
    pub(crate) fn enter(&self) -> Option<tracing::span::EnteredSpan> {
        self.note_poll();
        self.spans.as_ref()?.enter()
    }

    /// Lets the start of work in place wake its caller, who must check for the start once more.
    pub(crate) fn await_start(&self, waker: &Waker) {
        // Cloning and dropping a waker is user code, so neither happens under the lock.
        let waker = waker.clone();
        let _previous = lock(&self.caller).replace(waker);
    }

    pub(crate) fn announce_start(&self) {
        let caller = lock(&self.caller).take();
        if let Err(panic) = catch(|| caller.map(Waker::wake)) {
            panic.log("a waker that waits for a start");
        }
    }

    /// Returns a flag that is set when the task is told to stop.
    pub(crate) fn stop_flag(&self) -> &SetOnce<()> {
        self.stop.get_or_init(Box::default)
    }

    /// Wakes futures that wait for a stop request. Must not be called under a lock.
    pub(crate) fn announce_stop(&self) {
        // Setting the flag calls wakers, which may be user code and may panic.
        if let Err(panic) = catch(|| _ = self.stop_flag().set(())) {
            panic.log("a waker that waits for a cancellation");
        }
    }

    pub(crate) fn set_progress(&self, progress: Progress) {
        *lock(&self.progress) = progress;
    }

    pub(crate) fn progress(&self) -> Progress {
        lock(&self.progress).clone()
    }

    /// Counts one more attempt, and creates its span.
    pub(crate) fn begin_attempt(&self, id: TaskId, priority: Priority) {
        let attempt = self.attempt.fetch_add(1, Ordering::Relaxed) + 1;
        if let Some(spans) = &self.spans {
            let kind = self.kind.as_ref().map(|kind| kind.name());
            spans.begin_attempt(id, kind, priority, attempt);
        }
    }

    pub(crate) fn attempt(&self) -> u32 {
        self.attempt.load(Ordering::Relaxed)
    }

    /// Stores the error of a failed attempt. If `is_last`, the task as a whole counts as failed.
    pub(crate) fn fail(&self, error: String, is_last: bool) {
        *lock(&self.error) = Some(error.into());
        self.has_failed.store(is_last, Ordering::Relaxed);
    }

    /// Asks for the task to be postponed after this poll.
    pub(crate) fn postpone(&self, delay: Duration) {
        let delay_ns = crate::queue::nanos(delay).min(NOT_POSTPONED - 1);
        self.postponed_ns.store(delay_ns, Ordering::Relaxed);
    }

    /// Takes the delay in nanoseconds by which the last poll asked to postpone the task, if it did.
    pub(crate) fn take_postponement(&self) -> Option<u64> {
        // `Relaxed` is enough, because this same thread wrote the value during the last poll.
        match self.postponed_ns.load(Ordering::Relaxed) {
            NOT_POSTPONED => None,
            delay_ns => {
                self.postponed_ns.store(NOT_POSTPONED, Ordering::Relaxed);
                Some(delay_ns)
            }
        }
    }

    /// Whether an attempt has returned an error and will not be retried.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    pub(crate) fn error(&self) -> Option<Arc<str>> {
        lock(&self.error).clone()
    }
}
