//! Keeps the items of a batch from handing off more work than the processors can do.
//!
//! Many items may wait for a download together, and then each pass its data to `spawn_blocking`.
//! All these jobs would grow at once, and any of them may be far larger than its forecast. So while
//! jobs keep all processors busy, further items wait for their turn to be polled, the oldest first.
//! By then the earlier jobs have been measured.
//!
//! No loom model has a batch, so this module uses the locks of the standard library.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Waker};

use super::SchedulerCore;
use crate::admission::Applicant;
use crate::engine::cell::TaskRef;
use crate::engine::panics::catch;
use crate::heap::{STALL_NS, Seniority};

/// The items that wait for their turn, each with its waker and the time at which it was last
/// polled.
#[derive(Debug, Default)]
pub(super) struct Crowd(Mutex<BTreeMap<Seniority, (Waker, u64)>>);

impl SchedulerCore {
    fn crowd(&self) -> MutexGuard<'_, BTreeMap<Seniority, (Waker, u64)>> {
        self.crowd.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether an item of a batch has to wait for its turn. The item may have time limits of its
    /// own, such as that of a download. So it waits for no more than [`STALL_NS`] in all, and not
    /// at all if the scheduler knows of such a limit.
    pub(super) fn waits_for_turn(&self, task: &TaskRef, cx: &Context<'_>) -> bool {
        let of_task = task.holdings().and_then(|holdings| holdings.heap.as_ref());
        let Some((heap, of_task)) = self.admission.heap.as_ref().zip(of_task) else { return false };
        let Some(attempt) = of_task.attempt() else { return false };
        let now_ns = self.clock.now_ns();
        let waiting = self.crowd().remove(&attempt.seniority);
        if let Some((_, since_ns)) = waiting {
            of_task.crowded_ns.fetch_add(now_ns.saturating_sub(since_ns), Relaxed);
        }
        let may_wait = self.allows_extra()
            && !of_task.is_blocking
            && !(task.is_stopping() || task.has_timeout() || task.has_deadline())
            && of_task.crowded_ns.load(Relaxed) < STALL_NS
            // On a paused clock, computing takes no time.
            && !self.clock.follows_tokio();
        let waits =
            may_wait && self.processors.busy_with(|| heap.working()) >= self.processors.count();
        if waits {
            let waker = cx.waker().clone();
            self.crowd().insert(attempt.seniority, (waker, now_ns));
        }
        waits
    }

    /// Forgets an item that ends, in case it was waiting for its turn.
    pub(super) fn leave_crowd(&self, task: &TaskRef) {
        if let Some(attempt) = task.holdings().and_then(|holdings| holdings.attempt()) {
            let _waiting = self.crowd().remove(&attempt.seniority);
        }
    }

    /// Wakes the oldest item that waits for its turn, so that it looks again; false if none waits.
    pub(crate) fn offer_turn(&self) -> bool {
        let Some(waker) = self.crowd().values().next().map(|(waker, _)| waker.clone()) else {
            return false;
        };
        if let Err(panic) = catch(|| waker.wake()) {
            panic.log("the waker of an item");
        }
        true
    }
}
