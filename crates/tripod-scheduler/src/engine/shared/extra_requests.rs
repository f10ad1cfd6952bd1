//! Starts [extra](crate::queue) requests while the processors are idle and memory has room.
//!
//! One request starts at a time, and the end of its first poll lets the next one start. So each
//! decision sees what the earlier requests do. The patrol looks again while requests wait for busy
//! processors.
//!
//! No loom model has such requests, so this module uses the atomics of the standard library. They
//! synchronise no other memory.

use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use super::{SchedulerCore, SchedulerState};
use crate::admission::Applicant;
use crate::engine::cell::TaskRef;
use crate::engine::credit::CreditSlot;
use crate::heap::{Heap, Sort};
use crate::queue::TaskId;

#[derive(Debug, Default)]
pub(super) struct ExtraRequests {
    /// How many requests have started, and have not yet shown whether they compute or wait.
    unpolled: AtomicUsize,
    /// Whether the user has set a concurrency, so that no lock is needed to find that out.
    is_forbidden: AtomicBool,
    /// The size of the process when the first request had to wait.
    initial_resident_bytes: OnceLock<u64>,
}

impl SchedulerCore {
    /// Whether the process leaves a processor idle. On a paused clock, computing takes no time.
    pub(super) fn has_idle_processor(&self) -> bool {
        let working = || self.admission.heap.as_ref().map_or(0, Heap::working);
        self.clock.follows_tokio()
            || (self.processors.has_idle_worker(&self.runtime)
                && self.processors.runnable_threads(working) < self.processors.count())
    }

    /// Whether memory and processors decide how many requests and items of a batch run: there is a
    /// budget, and the user has set no concurrency.
    pub(crate) fn allows_extra(&self) -> bool {
        self.admission.limited_heap().is_some() && !self.extra_requests.is_forbidden.load(Relaxed)
    }

    /// Notes that the user has set a concurrency.
    pub(crate) fn forbid_extra(&self) {
        self.extra_requests.is_forbidden.store(true, Relaxed);
    }

    /// Starts a request that waits only for the default concurrency, if there is one and it may
    /// start.
    pub(crate) fn start_extra_request(&self) {
        let Some(heap) = self.admission.limited_heap() else { return };
        let Some(id) = self.first_extra_request() else { return };
        // With a counting allocator, the rule for the heap decides about every request. Without
        // one, it sees only the extra ones, so these leave room for the others.
        let has_room = || {
            if heap.is_counted {
                return heap.is_within_budget() || !self.hands_off_unchecked(id);
            }
            let now_ns = self.clock.now_ns();
            let initial = &self.extra_requests.initial_resident_bytes;
            heap.is_half_empty(*initial.get_or_init(|| heap.resident_bytes(now_ns)), now_ns)
        };
        let may_start = self.extra_requests.unpolled.load(Relaxed) < self.processors.count()
            && has_room()
            && self.has_idle_processor();
        if !may_start {
            return self.watchdog.wake();
        }
        let start = self
            .change(|SchedulerState { queue, effects, .. }, now| queue.start_extra(now, effects));
        let Some(start) = start else { return };
        if let Some(task) = self.live_task(start.id) {
            task.holdings().and_then(|it| it.heap.as_ref()).inspect(|heap| heap.set_extra());
        }
        if let Some(token) = self.begin(&start, self.clock.now_ns()) {
            self.wake(token);
        }
    }

    /// Whether a request waits only for the default concurrency.
    pub(crate) fn has_extra_request(&self) -> bool {
        self.first_extra_request().is_some()
    }

    fn first_extra_request(&self) -> Option<TaskId> {
        self.is_scarce().then(|| self.state_without_recall().queue.first_extra())?
    }

    /// Whether a request is expected to hand off so little work that the rule for the heap lets it
    /// start in any case. If that forecast is wrong, no pause helps, and only the default
    /// concurrency bounds the excess.
    fn hands_off_unchecked(&self, id: TaskId) -> bool {
        let hands_off = |task: TaskRef| {
            let route = task.task_heap()?.route.as_ref()?;
            let class = task.kind_and_class()?.1?.find_route(&route.name)?;
            Some(
                class.hands_off_little(Sort::Request.learned_size(task.input_bytes().unwrap_or(0))),
            )
        };
        self.live_task(id).and_then(hands_off) == Some(true)
    }

    /// Notes that a task has started. A request on credit has not waited, so no other waits for its
    /// first poll.
    pub(super) fn note_unpolled(&self, task: &TaskRef) {
        if let Some(heap) = task.holdings().and_then(|it| it.heap.as_ref())
            && heap.may_be_extra
            && task.place() == CreditSlot::NONE
            && !heap.is_unpolled.swap(true, Relaxed)
        {
            self.extra_requests.unpolled.fetch_add(1, Relaxed);
        }
    }

    /// Notes that a poll of a task has returned, or that the task has ended.
    #[inline]
    pub(super) fn note_polled(&self, task: &TaskRef) {
        if let Some(heap) = task.holdings().and_then(|it| it.heap.as_ref())
            && heap.is_unpolled.load(Relaxed)
            && heap.is_unpolled.swap(false, Relaxed)
        {
            self.extra_requests.unpolled.fetch_sub(1, Relaxed);
            tripod_memory::heap::uncounted(|| self.start_extra_request());
        }
    }
}
