//! The periodic look at the waiting tasks, which starts and resumes them, and handles standstills.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use tripod_memory::heap::outside_bytes;

use super::{Attempt, Awaits, Heap, SETTLE_NS, STALL_NS};
use crate::queue::TaskId;

/// The shortest interval between two reviews. Reviews are periodic, because nothing announces that
/// memory was freed outside of a task. The interval is an eighth of the time for which nothing has
/// changed, but at least this long.
const REVIEW_NS: u64 = 10_000_000;

/// What the caller of a review has to do.
#[derive(Debug, Default)]
pub(crate) struct Review {
    pub(crate) started: Vec<Arc<Attempt>>,
    /// The tasks that leave a [backlog](super::backlog).
    pub(crate) recalled: Vec<TaskId>,
    /// The paused tasks that have to be woken.
    pub(crate) woken: Vec<Arc<Attempt>>,
    /// A task that has to fail, because the container or the machine cannot hold the bytes that it
    /// needs.
    pub(crate) hopeless: Option<(Arc<Attempt>, u64)>,
    pub(crate) next_ns: Option<u64>,
}

impl Heap {
    /// Checks which of the tasks that wait for room for their heap may start or continue now, and
    /// grants them their memory.
    pub(crate) fn review(&self, awaits: impl FnOnce() -> Awaits, now_ns: u64) -> Review {
        let review = self.review_lines(awaits, now_ns);
        let (recalled, has_more) = self.recall();
        let next_ns = if has_more { Some(now_ns + REVIEW_NS) } else { review.next_ns };
        Review { recalled, next_ns, ..review }
    }

    fn review_lines(&self, awaits: impl FnOnce() -> Awaits, now_ns: u64) -> Review {
        let mut review = Review::default();
        self.read_meter(now_ns);
        let first_wait = self.first_wait(now_ns);
        self.make_room(first_wait.map(|(lacking_bytes, _)| lacking_bytes));
        let Some((_, since_ns)) = first_wait else {
            self.is_at_safe_limit.store(false, Relaxed);
            return review;
        };
        let is_standstill = now_ns >= since_ns + STALL_NS;
        if is_standstill {
            self.log_standstill(since_ns, now_ns);
        }
        if now_ns >= since_ns + REVIEW_NS {
            self.review_holders(now_ns);
        }
        let awaits = awaits();
        let mut gate = self.gate();
        let mut exempt_task = None;
        while let Some(grant) = self.decide(now_ns, gate.held_bytes(), |at| gate.next(at, &awaits))
        {
            let list = if grant.task.is_paused() { &mut review.woken } else { &mut review.started };
            self.carry_out(&mut gate, &grant, now_ns);
            if grant.is_beyond {
                exempt_task = Some(Arc::clone(&grant.task));
            }
            list.push(grant.task);
        }
        let is_at_safe_limit = is_standstill
            && self
                .decide(now_ns, gate.held_bytes(), |at| Some(gate.is_at_safe_limit(&awaits, at)))
                == Some(true);
        let is_news = self.is_at_safe_limit.swap(is_at_safe_limit, Relaxed) != is_at_safe_limit;
        if is_news {
            // The timeouts of paused tasks run only at the safe limit.
            review.woken.extend(gate.waiters().filter(|it| it.is_paused()).cloned());
        }
        if is_at_safe_limit {
            review.hopeless =
                self.decide(now_ns, gate.held_bytes(), |at| gate.take_task_to_fail(&awaits, at));
        }
        let unchanged_ns = now_ns.saturating_sub(gate.changed_ns());
        let still_ns = if review.started.is_empty() {
            now_ns.saturating_sub(since_ns).min(unchanged_ns.max(SETTLE_NS))
        } else {
            0
        };
        drop(gate);
        exempt_task.inspect(|attempt| self.log_exemption(attempt, now_ns));
        if is_news && is_at_safe_limit {
            self.log_safe_limit(now_ns);
        }
        review.next_ns = Some(now_ns + (still_ns / 8).max(REVIEW_NS));
        review
    }

    /// Asks pools and caches to shrink by the bytes that the first waiter lacks, if a task waits.
    fn make_room(&self, lacking_bytes: Option<u64>) {
        let Some((load, _)) = &self.budget else { return };
        let Some(lacking_bytes) = lacking_bytes else { return load.set_wanted(0) };
        // If the control group is full, the room that is left in the budget cannot be used, so it
        // is added to the wanted bytes.
        let useless = self.lacks_room().then(|| load.now());
        let useless_bytes =
            useless.map_or(0, |it| it.limit_bytes.saturating_sub(it.used_bytes + it.outside_bytes));
        load.set_wanted(useless_bytes.saturating_add(lacking_bytes.max(1)));
    }

    /// Releases the memory that idle tasks have reserved by forecast but not taken, and notes the
    /// work whose caller neglects it.
    fn review_holders(&self, now_ns: u64) {
        let lacks_heap = self.gate().is_outside_unused(outside_bytes());
        let is_working = self.working() > 0;
        for attempt in &self.holders() {
            let mut state = attempt.state();
            attempt.note_neglect(&mut state, is_working, now_ns);
            attempt.release_if_idle(&mut state, lacks_heap, now_ns);
            self.report(attempt, state, None);
        }
    }
}
