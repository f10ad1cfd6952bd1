//! Tasks of one kind: their limits, metrics and callbacks.

use std::collections::HashMap;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use tripod_memory::heap::STEP_BYTES;
use tripod_metrics::{Counter, Histogram};

use crate::adaptive::{ConcurrencyLimit, Sample};
use crate::engine::callback::Callback;
use crate::engine::retry_budget::RetryBudget;
use crate::engine::shared::Shared;
use crate::engine::telemetry::seconds;
use crate::heap::{Class, Heap};
use crate::queue::lifecycle::Outcome;
use crate::queue::{EndedAttempt, Rate};
use crate::sync::{AtomicBool, Mutex, Ordering, lock};

/// From this number on, unused kinds are forgotten.
const KINDS_MAX: usize = 1_000;

/// Retries per second that a kind with limited retries always has, so that a quiet one can retry at all.
const RETRIES_PER_S: u32 = 10;

/// The limits of a kind, and the callbacks for its tasks.
#[derive(Debug)]
pub(crate) struct Limits {
    /// How many tasks may run at once, unless that is learned.
    pub(crate) concurrency: u32,
    pub(crate) adaptive: Option<ConcurrencyLimit>,
    pub(crate) rate: Option<Rate>,
    /// How many retries there may be per hundred first attempts; `None` if they are not limited.
    pub(crate) retry_share_percent: Option<u32>,
    pub(crate) callbacks: Vec<Callback>,
}

/// The metrics of a kind.
#[derive(Debug)]
pub(crate) struct KindNumbers {
    pub(crate) run_seconds: Histogram,
    pub(crate) wait_seconds: Histogram,
    pub(crate) long_polls: Counter,
}

/// A kind of task.
#[derive(Debug)]
pub(crate) struct Kind {
    name: Arc<str>,
    limiter: u32,
    /// It has limits, so it must not be forgotten.
    is_limited: AtomicBool,
    callbacks: RwLock<Arc<[Callback]>>,
    /// Set if retries are limited.
    retries: Mutex<Option<RetryBudget>>,
    /// Whether `limit` is set; spares other kinds the lock.
    is_adaptive: AtomicBool,
    limit: Mutex<Option<ConcurrencyLimit>>,
    pub(crate) numbers: KindNumbers,
    /// `None` if the heap is not counted.
    pub(crate) heap: Option<Arc<Class>>,
}

impl Kind {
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

    /// Counts a start.
    pub(crate) fn note_start(&self, now_ns: u64, attempt: u32, waited_ns: u64) {
        if attempt == 1
            && let Some(retries) = &mut *lock(&self.retries)
        {
            retries.note_attempt(now_ns);
        }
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
    pub(crate) fn learn(&self, attempt: EndedAttempt, outcome: Outcome) -> bool {
        let is_success = match outcome {
            Outcome::Succeeded => true,
            Outcome::Failed | Outcome::TimedOut => false,
            // How long it would have taken is unknown.
            Outcome::Cancelled | Outcome::Expired => return false,
        };
        let mut limit = lock(&self.limit);
        let Some(limit) = limit.as_mut() else { return false };
        let before = limit.current();
        let EndedAttempt { ended_ns, ran_ns, of_kind: running } = attempt;
        let (ended, ran) = (Duration::from_nanos(ended_ns), Duration::from_nanos(ran_ns));
        limit.note_end(Sample { ended, ran, running, is_success }) != before
    }

    /// Returns the learned limit, if the kind learns one.
    pub(crate) fn found_limit(&self) -> Option<u32> {
        lock(&self.limit).as_ref().map(ConcurrencyLimit::current)
    }

    pub(crate) fn may_retry(&self, now_ns: u64) -> bool {
        lock(&self.retries).as_mut().is_none_or(|retries| retries.try_retry(now_ns))
    }
}

/// All kinds of a scheduler, by name.
#[derive(Debug, Default)]
pub(crate) struct Kinds(RwLock<HashMap<Arc<str>, Arc<Kind>>>);

impl Kinds {
    /// Finds or creates a kind.
    pub(crate) fn get(&self, name: &Arc<str>, shared: &Shared) -> Arc<Kind> {
        let found = self.0.read().unwrap_or_else(PoisonError::into_inner).get(name).cloned();
        found.unwrap_or_else(|| self.add(name, shared))
    }

    #[cold]
    fn add(&self, name: &Arc<str>, shared: &Shared) -> Arc<Kind> {
        let mut kinds = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(kind) = kinds.get(name) {
            return Arc::clone(kind);
        }
        if kinds.len() >= KINDS_MAX {
            forget_unused(&mut kinds, shared);
        }
        let kind = Arc::new(Kind {
            name: Arc::clone(name),
            limiter: shared.state().queue.add_kind(),
            is_limited: AtomicBool::new(false),
            callbacks: RwLock::new(Arc::new([])),
            retries: Mutex::new(None),
            is_adaptive: AtomicBool::new(false),
            limit: Mutex::new(None),
            numbers: shared.telemetry.of_kind(name),
            heap: shared.heap.as_ref().map(Heap::new_class),
        });
        shared.telemetry.observe_heap(&kind);
        kinds.insert(Arc::clone(name), Arc::clone(&kind));
        kind
    }

    pub(crate) fn limit(&self, name: &Arc<str>, limits: Limits, shared: &Arc<Shared>) {
        let kind = self.get(name, shared);
        kind.is_limited.store(true, Ordering::Relaxed);
        let share_percent = limits.retry_share_percent;
        *lock(&kind.retries) = share_percent.map(|share| RetryBudget::new(share, RETRIES_PER_S));
        *kind.callbacks.write().unwrap_or_else(PoisonError::into_inner) = limits.callbacks.into();
        kind.is_adaptive.store(limits.adaptive.is_some(), Ordering::Relaxed);
        *lock(&kind.limit) = limits.adaptive;
        shared.change(|state, now| {
            let concurrency = kind.found_limit().unwrap_or(limits.concurrency);
            state.queue.limit_kind(now, kind.limiter, concurrency, limits.rate);
        });
        shared.telemetry.observe_limit(name, shared);
    }

    /// Returns how many tasks of a kind may run at once, if that is limited.
    pub(crate) fn concurrency(&self, name: &str, shared: &Shared) -> Option<u32> {
        // Held until the end, so that the kind and its limiter are not removed.
        let kind = self.0.read().unwrap_or_else(PoisonError::into_inner).get(name).cloned()?;
        Some(shared.state().queue.running_max(kind.limiter)).filter(|tasks| *tasks < u32::MAX)
    }

    pub(crate) fn all(&self) -> Vec<Arc<Kind>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).values().cloned().collect()
    }
}

/// Removes kinds without tasks, limits and memory, so that a program can use a new name for each task.
fn forget_unused(kinds: &mut HashMap<Arc<str>, Arc<Kind>>, shared: &Shared) {
    let mut state = shared.state();
    kinds.retain(|_, kind| {
        let is_used = Arc::strong_count(kind) > 1
            || kind.is_limited.load(Ordering::Relaxed)
            || kind.heap.as_ref().is_some_and(|heap| heap.total.bytes() >= STEP_BYTES);
        if !is_used {
            shared.telemetry.forget_heap(kind);
            state.queue.remove_kind(kind.limiter);
        }
        is_used
    });
}
