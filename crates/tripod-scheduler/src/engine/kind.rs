//! Tasks of one kind: their limits, metrics and callbacks.

use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use tripod_memory::heap::STEP_BYTES;

use crate::adaptive::{ConcurrencyLimit, Sample};
use crate::engine::callback::Callback;
use crate::engine::telemetry::{KindNumbers, seconds};
use crate::heap::Class;
use crate::queue::lifecycle::LifecycleEnd;
use crate::queue::{EndedAttempt, Rate};
use crate::sync::{AtomicBool, Mutex, Ordering, lock};

/// The limits of a kind, and the callbacks for its tasks.
#[derive(Debug)]
pub(crate) struct KindSettings {
    /// How many tasks may run at once, unless that is learned.
    pub(crate) concurrency: u32,
    pub(crate) adaptive: Option<ConcurrencyLimit>,
    pub(crate) rate: Option<Rate>,
    pub(crate) callbacks: Vec<Callback>,
}

/// A kind of task.
#[derive(Debug)]
pub(crate) struct Kind {
    name: Arc<str>,
    limiter: u32,
    /// Whether the kind has limits. If so, it must not be forgotten.
    is_limited: AtomicBool,
    callbacks: RwLock<Arc<[Callback]>>,
    /// Whether `limit` is set. This flag lets kinds without an adaptive limit avoid the lock.
    is_adaptive: AtomicBool,
    limit: Mutex<Option<ConcurrencyLimit>>,
    pub(crate) numbers: KindNumbers,
    /// The heap class of the kind; `None` if memory is not measured.
    pub(crate) heap: Option<Arc<Class>>,
}

impl Kind {
    /// Creates a kind without limits. `limiter` is the index of the kind's limiter in the queue.
    pub(crate) fn new(
        name: Arc<str>,
        limiter: u32,
        numbers: KindNumbers,
        heap: Option<Arc<Class>>,
    ) -> Self {
        Self {
            name,
            limiter,
            is_limited: AtomicBool::new(false),
            callbacks: RwLock::new(Arc::new([])),
            is_adaptive: AtomicBool::new(false),
            limit: Mutex::new(None),
            numbers,
            heap,
        }
    }

    /// Stores the limits, except the concurrency and the rate, which the queue enforces.
    pub(crate) fn set_limits(&self, limits: KindSettings) {
        self.is_limited.store(true, Ordering::Relaxed);
        *self.callbacks.write().unwrap_or_else(PoisonError::into_inner) = limits.callbacks.into();
        self.is_adaptive.store(limits.adaptive.is_some(), Ordering::Relaxed);
        *lock(&self.limit) = limits.adaptive;
    }

    /// Whether the kind has no tasks, no limits and almost no heap.
    pub(crate) fn is_unused(self: &Arc<Self>) -> bool {
        Arc::strong_count(self) == 1
            && !self.is_limited()
            && self.heap.as_ref().is_none_or(|heap| heap.total.bytes() < STEP_BYTES)
    }

    /// Whether the kind has limits or callbacks.
    #[inline]
    pub(crate) fn is_limited(&self) -> bool {
        self.is_limited.load(Ordering::Relaxed)
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn shared_name(&self) -> &Arc<str> {
        &self.name
    }

    pub(crate) fn limiter(&self) -> u32 {
        self.limiter
    }

    pub(crate) fn callbacks(&self) -> Arc<[Callback]> {
        Arc::clone(&self.callbacks.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Records how long a task of this kind waited for its start.
    pub(crate) fn note_start(&self, waited_ns: u64) {
        self.numbers.wait_seconds.observe(seconds(waited_ns));
    }

    pub(crate) fn note_end(&self, ran_ns: u64) {
        self.numbers.run_seconds.observe(seconds(ran_ns));
    }

    #[inline]
    pub(crate) fn is_adaptive(&self) -> bool {
        self.is_adaptive.load(Ordering::Relaxed)
    }

    /// Learns from an attempt how many tasks should run at once; true if that number has changed.
    pub(crate) fn learn(&self, attempt: EndedAttempt, outcome: LifecycleEnd) -> bool {
        let is_success = match outcome {
            LifecycleEnd::Succeeded => true,
            LifecycleEnd::Failed | LifecycleEnd::TimedOut => false,
            // How long the attempt would have taken is unknown, so there is nothing to learn.
            LifecycleEnd::Cancelled | LifecycleEnd::Expired => return false,
        };
        let mut limit = lock(&self.limit);
        let Some(limit) = limit.as_mut() else { return false };
        let before = limit.current();
        let EndedAttempt { ended_ns, ran_ns, of_kind: running } = attempt;
        let ended = Duration::from_nanos(ended_ns);
        let ran = Duration::from_nanos(ran_ns);
        limit.note_end(Sample { ended, ran, running, is_success }) != before
    }

    /// Returns the learned limit, if the kind learns one.
    pub(crate) fn found_limit(&self) -> Option<u32> {
        lock(&self.limit).as_ref().map(ConcurrencyLimit::current)
    }
}
