//! Which task starts while the heap is counted: learned needs, and starts beyond the budget.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use tripod_memory::Budget;
use tripod_memory::heap::{STEP_BYTES, reserve_in_turn};
use tripod_model::Priority;

use super::{Attempt, Heap, TaskHeap, activity, lock};
use crate::engine::cell::TaskPtr;
use crate::engine::extra::Extra;
use crate::engine::shared::{SchedulerState, Shared};
use crate::queue::lifecycle::State;
use crate::queue::overdraft::{IDLE_NS, REVIEW_NS, Wait};
use crate::queue::{NEVER, Start, TaskId};

/// A task with an unknown need waits for this part of the budget, so that few of them are let in at once. A learned need
/// leaves as much to others.
const PARTS: u64 = 16;
/// Until a similar task has ended, one is expected to need this many times its input. A tree of parsed JSON takes up to
/// ninety times its text, and nothing can stop it while it is parsed.
const GUESS_FACTOR: u64 = 128;
/// A task that has not grown for this long is probably not like the others of its kind.
const YOUNG_NS: u64 = 30 * IDLE_NS;
const UNKNOWN_BLOCKING_GAP: Duration = Duration::from_millis(5);

impl Shared {
    /// Reserves what a task is expected to need.
    ///
    /// # Errors
    /// The bytes that it has to wait for.
    pub(crate) fn reserve_learned(
        &self,
        start: &Start<TaskPtr>,
        extra: &Extra,
        of_task: &TaskHeap,
    ) -> Result<(), u64> {
        let (Some(heap), Some(budget)) = (&self.heap, &self.memory) else { return Ok(()) };
        if of_task.is_forced.load(Relaxed) {
            return Ok(());
        }
        let forecast = self.need_bytes(extra, budget);
        let (granted, need_bytes) = (extra.memory(), forecast.unwrap_or(0));
        // Tasks without a reservation are in the way of nobody while their heap is too small to be charged.
        let is_next = granted.is_some()
            || !start.is_behind_learned
            || (need_bytes == 0 && heap.charged_bytes() == 0);
        // The heap of a blocking task shows there only at its end.
        let is_urgent = start.priority == Priority::Emergency
            && !(of_task.is_blocking && heap.has_blocking())
            && heap.emergency_bytes.load(Relaxed) < budget.limit_bytes() / 4;
        let starts = match granted {
            _ if of_task.is_blocking && forecast.is_none() && !heap.has_blocking_turn() => false,
            _ if is_tiny(forecast, extra, budget) || (forecast.is_none() && is_urgent) => {
                extra.release_memory();
                return Ok(());
            }
            _ if !is_next || budget.overdraft_bytes() > 0 => false,
            _ if !self.fits_group(forecast, extra) => false,
            // It has waited for another amount, if more has been learned since.
            Some(granted) => {
                granted.shrink(granted.bytes().saturating_sub(need_bytes));
                granted.try_grow(need_bytes - granted.bytes()).is_ok()
            }
            None => {
                need_bytes == 0
                    || reserve_in_turn(budget, need_bytes).map(|it| extra.set_memory(it)).is_ok()
            }
        };
        if starts {
            heap.note_room();
            return Ok(());
        }
        extra.release_memory();
        Err(awaited_bytes(forecast, budget))
    }

    /// What to ask of the budget for a task that waits for `bytes`; `None` while the control group has no room for it. If its
    /// need is learned, more may be known than when it began to wait. A task that turns out to be tiny starts at once.
    pub(crate) fn bytes_to_request(&self, id: TaskId, bytes: u64) -> Option<u64> {
        let task = self.heap.as_ref().and_then(|_| self.live_task(id));
        let is_learned = |extra: &&Extra| extra.heap.as_ref().is_some_and(|heap| heap.is_learned);
        let extra = task.as_ref().and_then(|task| task.extra()).filter(is_learned);
        let Some((extra, budget)) = extra.zip(self.memory.as_ref()) else { return Some(bytes) };
        let forecast = self.need_bytes(extra, budget);
        if is_tiny(forecast, extra, budget) {
            self.grant_memory(id, budget.try_reserve(0).ok()?, false);
            self.memory_requester.refresh_soon();
            return None;
        }
        let bytes = awaited_bytes(forecast, budget);
        self.state().queue.set_learned_bytes(id, bytes);
        self.fits_group(forecast, extra).then_some(bytes)
    }

    /// What to reserve for a task that starts; `None` if that is not known.
    fn need_bytes(&self, extra: &Extra, budget: &Budget) -> Option<u64> {
        // Nothing can pause a blocking task, so even without a kind it reserves what others have needed.
        let is_blocking = extra.heap.as_ref().is_some_and(|heap| heap.is_blocking);
        let Some(heap) = self.heap.as_ref().filter(|_| is_blocking && extra.kind.is_none()) else {
            return forecast_bytes(extra, extra.input_bytes(), budget);
        };
        lock(&heap.unnamed_peaks).bytes(None).map(|bytes| reservable_bytes(bytes, budget))
    }

    /// Whether the control group of the process has room for a task with this forecast.
    fn fits_group(&self, forecast: Option<u64>, extra: &Extra) -> bool {
        let unnamed = self.heap.as_ref().filter(|_| extra.kind.is_none());
        let need = forecast.or_else(|| lock(&unnamed?.unnamed_peaks).bytes(None));
        self.has_room_for(need.unwrap_or(0) / STEP_BYTES * STEP_BYTES)
    }

    pub(super) fn has_room_for(&self, need_bytes: u64) -> bool {
        let Some(heap) = self.heap.as_ref().filter(|_| need_bytes > 0) else { return true };
        let (now, promised) = (self.clock.now_ns(), || heap.unnamed.unallocated_bytes());
        let fits = heap.room.as_ref().is_none_or(|room| lock(room).fits(now, need_bytes, promised));
        heap.lacks_room.store(!fits, Relaxed);
        fits
    }

    /// While tasks wait, takes the unused part of learned reservations from those that have stopped growing. A forecast
    /// may be that of another route, or for a length that a client only claims.
    fn release_unused(&self) {
        let (now, mut state) = (self.clock.now_ns(), self.state());
        if !state.queue.has_memory_waiters() || now < state.heap.searched_ns + REVIEW_NS {
            return;
        }
        state.heap.searched_ns = now;
        let has_stopped = |attempt: &&Arc<Attempt>| {
            attempt.polled_ns.load(Relaxed) != NEVER
                && !attempt.has_overdrawn.load(Relaxed)
                && now >= attempt.grown_ns.load(Relaxed) + IDLE_NS
                && attempt.covered_bytes.load(Relaxed) >= STEP_BYTES
        };
        let attempts = Vec::from_iter(state.heap.rules.holders().filter(has_stopped).cloned());
        drop(state);
        for attempt in attempts.iter().filter(|attempt| attempt.release_unused()) {
            attempt.is_unreserved.store(true, Relaxed);
        }
    }

    /// What is charged to the budget only because the heap is counted: learned reservations, and the heap beyond any.
    pub(crate) fn bytes_for_heap(&self) -> u64 {
        let Some(heap) = &self.heap else { return 0 };
        let is_learned =
            |attempt: &&Arc<Attempt>| attempt.of_task().is_some_and(|it| it.is_learned);
        let covered = |attempt: &Arc<Attempt>| attempt.covered_bytes.load(Relaxed);
        let learned_bytes: u64 =
            self.state().heap.rules.holders().filter(is_learned).map(covered).sum();
        heap.charged_bytes() + learned_bytes
    }

    /// Applies the rules to paused and waiting tasks, and plans when to do that again. Only for the memory requester.
    pub(crate) fn review_heap(&self) {
        let (Some(heap), Some(budget)) = (&self.heap, &self.memory) else { return };
        // Allocators return pages only while they are used, so an empty budget is all that the control group can get.
        let is_futile = heap.lacks_room() && budget.used_bytes() == 0;
        self.settle_heap();
        #[cfg(feature = "tower")]
        self.review_inputs();
        self.release_unused();
        // A given need waits for as long as given reservations and buffers are in its way.
        let heap_bytes = self.bytes_for_heap();
        let others_bytes = budget.used_bytes().saturating_sub(heap_bytes);
        let given_bytes_max = match heap_bytes {
            0 => 0,
            _ => budget.limit_bytes().saturating_sub(others_bytes),
        };
        let forced = self.change(|state, now| {
            let forced = heap.choose_forced(state, now, given_bytes_max, is_futile);
            let is_held = state.heap.rules.paused() > 0 || state.queue.has_memory_waiters();
            state.heap.review_ns = if is_held { state.heap.rules.review_ns(now) } else { NEVER };
            forced
        });
        let Some((id, bytes)) = forced else { return };
        if is_futile && !heap.has_warned.swap(true, Relaxed) {
            tracing::warn!(
                "the process is near the memory limit of its control group, so large tasks run one at a time"
            );
        }
        heap.clear_for(bytes);
        self.memory_requester.cancel(id);
        if let Ok(reservation) = budget.try_reserve(0) {
            reservation.grow(bytes);
            self.grant_memory(id, reservation, true);
        }
    }
}

impl Heap {
    /// Spaces the starts of blocking tasks of unknown size, or all would start before the first has allocated.
    fn has_blocking_turn(&self) -> bool {
        let (mut last, now) = (lock(&self.unknown_blocking_start), Instant::now());
        let has_turn = last.is_none_or(|last| now >= last + UNKNOWN_BLOCKING_GAP);
        *last = if has_turn { Some(now) } else { *last };
        has_turn
    }

    /// Notes that a task has got its memory within the budget.
    pub(crate) fn note_room(&self) {
        self.is_stuck.store(false, Relaxed);
    }

    /// Returns a task that starts beyond the budget now, and its need.
    fn choose_forced(
        &self,
        state: &mut SchedulerState,
        now: u64,
        given_bytes_max: u64,
        is_futile: bool,
    ) -> Option<(TaskId, u64)> {
        let SchedulerState { queue, heap, .. } = state;
        let (task, bytes, max_wait_ns) = queue.next_beyond_budget(given_bytes_max)?;
        let previous = queue.see(now, heap.forced).map(|seen| seen.state);
        let runs = matches!(previous, Some(State::Running | State::Stopping(_)));
        let is_futile = is_futile || (self.is_stuck.load(Relaxed) && !runs);
        let wait = Wait { task, max_wait_ns, is_awaited: queue.is_awaited(task), is_futile };
        // Those that wait for memory themselves end only after the task that awaits this one.
        let activity = |attempt: &Arc<Attempt>| {
            let is_blocked =
                wait.is_awaited && !runs && heap.waiting_for_memory.contains(&attempt.task.id());
            activity(queue)(attempt).filter(|_| !is_blocked)
        };
        if previous == Some(State::Queued) || !heap.rules.starts_beyond_budget(now, wait, activity)
        {
            return None;
        }
        heap.forced = task;
        self.is_stuck.store(true, Relaxed);
        Some((task, bytes))
    }
}

impl TaskHeap {
    pub(crate) fn set_forced(&self, is_forced: bool) {
        self.is_forced.store(is_forced, Relaxed);
    }
}

impl Attempt {
    /// Whether it may be about to allocate as much as others of its kind unexpectedly have, while the budget is overdrawn.
    pub(super) fn may_follow_its_kind(self: &Arc<Self>) -> bool {
        let budget = self.shared().memory.as_ref().filter(|_| self.is_unknown.load(Relaxed));
        let overdrawn = budget.filter(|budget| budget.overdraft_bytes() > 0).zip(self.task.extra());
        let follows = overdrawn.is_some_and(|(budget, extra)| {
            !is_small_kind(extra, budget) && self.is_underrated(extra)
        });
        if follows {
            self.make_known();
        }
        follows
    }

    /// Whether it has started without a forecast, or lately with one that has doubled since.
    fn is_underrated(&self, extra: &Extra) -> bool {
        let of_kind = extra.kind.as_ref().and_then(|kind| kind.heap.as_ref());
        let Some((expected_bytes, kind)) = self.expected_bytes.zip(of_kind) else { return true };
        let is_young = self.shared().clock.now_ns() < self.grown_ns.load(Relaxed) + YOUNG_NS;
        let now_bytes = lock(&kind.forecast).bytes(extra.input_bytes());
        is_young && now_bytes > Some(expected_bytes.saturating_mul(2).max(STEP_BYTES))
    }
}

fn is_tiny(forecast: Option<u64>, extra: &Extra, budget: &Budget) -> bool {
    forecast == Some(0) && is_small_kind(extra, budget)
}

fn is_small_kind(extra: &Extra, budget: &Budget) -> bool {
    let of_kind = extra.kind.as_ref().and_then(|kind| kind.heap.as_ref());
    of_kind.is_some_and(|kind| kind.total.bytes() < budget.limit_bytes() / PARTS)
}

fn awaited_bytes(forecast: Option<u64>, budget: &Budget) -> u64 {
    forecast.filter(|bytes| *bytes > 0).unwrap_or(budget.limit_bytes() / PARTS).max(1)
}

/// What to reserve for a task; `None` if that is not known.
pub(super) fn forecast_bytes(
    extra: &Extra,
    input_bytes: Option<u64>,
    budget: &Budget,
) -> Option<u64> {
    let learned = lock(&extra.kind.as_ref()?.heap.as_ref()?.forecast).bytes(input_bytes);
    // Two large guesses do not fit together, but one fits beside tasks that never end.
    let guess_bytes_max = budget.limit_bytes() / 2 + STEP_BYTES;
    let guessed = || {
        Some(input_bytes?.saturating_mul(GUESS_FACTOR).min(guess_bytes_max))
            .filter(|bytes| *bytes >= STEP_BYTES)
    };
    learned.or_else(guessed).map(|bytes| reservable_bytes(bytes, budget))
}

fn reservable_bytes(bytes: u64, budget: &Budget) -> u64 {
    let most_bytes = budget.limit_bytes() - budget.limit_bytes() / PARTS;
    (bytes / STEP_BYTES * STEP_BYTES).min(most_bytes.max(1))
}
