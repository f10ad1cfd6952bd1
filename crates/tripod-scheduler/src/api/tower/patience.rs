//! Refuses a request whose line has stopped moving, or is longer than its clients will wait. Also
//! keeps requests from waiting needlessly for permits.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep};
use tripod_model::Priority;

use crate::engine::cell::TaskRef;
use crate::engine::credit::CreditSlot;
use crate::engine::panics::catch;
use crate::heap::{BRIEF_NS, Class, Heap, SETTLE_NS, STALL_NS};
use crate::queue::{WaitingLine, nanos};
use crate::reports::error::SubmitError;

/// Watches a request until it has a response. If the watch is dropped before [`end`](Self::end),
/// the client has left.
pub(super) struct StallWatch {
    task: TaskRef,
    /// The `stall_timeout` that the user has set.
    timeout_ns: Option<u64>,
    /// The timer for the next check; `None` as long as nothing can hold the request up.
    next_look: Option<Pin<Box<Sleep>>>,
    /// Whether the request can be refused, and has no timer yet.
    lacks_timer: bool,
    /// When the timer was set.
    arrival_ns: u64,
    /// The line that the request waited in at the last check and the number of times that line had
    /// moved, with the time since which both are unchanged.
    seen: Option<((WaitingLine, u64), Instant)>,
    /// The request's route, once the request was seen waiting for memory.
    crowded_route: Option<Arc<Class>>,
    has_started: bool,
    may_refuse: bool,
}

impl StallWatch {
    pub(super) fn new(task: TaskRef, timeout: Option<Duration>) -> Self {
        raise_if_trivial(&task);
        Self {
            timeout_ns: timeout.map(nanos),
            next_look: None,
            lacks_timer: timeout.is_some() || task.shared().admission.limits_heap(),
            arrival_ns: 0,
            seen: None,
            crowded_route: None,
            has_started: false,
            may_refuse: true,
            task,
        }
    }

    /// Notes that the handler has run, and whether it may still be dropped.
    pub(super) fn note_start(&mut self, may_refuse: bool) {
        (self.has_started, self.may_refuse) = (true, may_refuse);
    }

    /// Notes that the client gets a response.
    pub(super) fn end(&mut self) {
        if let Some(route) = self.crowded_route.take() {
            route.overload().note_waiting_client(self.age_ns());
        }
    }

    fn age_ns(&self) -> u64 {
        self.task.shared().clock.now_ns().saturating_sub(self.arrival_ns)
    }

    /// Returns `Ready` with the error when the request has to be refused.
    #[inline]
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<SubmitError> {
        if self.next_look.is_none() && !(self.lacks_timer && self.can_stall()) {
            return Poll::Pending;
        }
        self.poll_timer(cx)
    }

    fn poll_timer(&mut self, cx: &mut Context<'_>) -> Poll<SubmitError> {
        if self.lacks_timer {
            (self.lacks_timer, self.arrival_ns) = (false, self.task.shared().clock.now_ns());
            // tokio panics here if the runtime was built without timers.
            self.next_look = catch(|| Box::pin(sleep(Duration::from_nanos(BRIEF_NS)))).ok();
        }
        while let Some(next_look) = &mut self.next_look {
            ready!(next_look.as_mut().poll(cx));
            let looked = self.look();
            let after_ns = looked.as_ref().map_or(SETTLE_NS, |ns| (*ns).clamp(BRIEF_NS, SETTLE_NS));
            if let Some(next_look) = &mut self.next_look {
                next_look.as_mut().reset(Instant::now() + Duration::from_nanos(after_ns));
            }
            if let (Err(cause), true) = (looked, self.may_refuse) {
                let shared = self.task.shared();
                if let Some(heap) = &shared.admission.heap {
                    heap.log_refusal(&cause, shared.clock.now_ns());
                }
                return Poll::Ready(SubmitError::Overloaded { cause });
            }
        }
        Poll::Pending
    }

    /// A light request waits in no line, and is polled again before it can be paused. But its
    /// client may keep it from using its permit.
    #[inline]
    fn can_stall(&self) -> bool {
        let light = self.task.light();
        !light.is_on() || light.waits_for_sender()
    }

    /// Returns the time within which to look again, or the cause of a refusal.
    fn look(&mut self) -> Result<u64, String> {
        let now = Instant::now();
        raise_if_trivial(&self.task);
        let state = self.line();
        self.seen =
            self.seen.filter(|(seen, _)| Some(*seen) == state).or(state.map(|state| (state, now)));
        let lacks_memory = state.is_some_and(|(line, _)| line != WaitingLine::Permits);
        let can_never_fit = lacks_memory && self.timeout_ns.is_none() && self.can_never_fit();
        let timeout_ns = self.timeout_ns.unwrap_or(if lacks_memory { STALL_NS } else { u64::MAX });
        let left_ns = self.time_left_ns(lacks_memory).unwrap_or(u64::MAX);
        match self.seen {
            Some(((line, _), _)) if can_never_fit => Err(self.cause(line)),
            Some(((line, _), since)) if nanos(now - since) >= timeout_ns => Err(self.cause(line)),
            Some(((line, _), _)) if left_ns == 0 => {
                Err(format!("clients leave before their turn comes; {}", self.cause(line)))
            }
            _ => Ok(timeout_ns.min(left_ns)),
        }
    }

    /// Whether the process is near the limit of its container or machine.
    pub(super) fn is_near_limit(&self) -> bool {
        self.task.shared().admission.counted_heap().is_some_and(Heap::is_near_limit)
    }

    fn can_never_fit(&self) -> bool {
        let shared = self.task.shared();
        let attempt = self.task.extra().and_then(|extra| extra.holdings.attempt());
        let waiter = shared.admission.counted_heap().zip(attempt);
        waiter.is_some_and(|(heap, attempt)| heap.can_never_fit(&attempt, shared.clock.now_ns()))
    }

    /// The line in which the request waits, and how often it has moved. A request that has waited
    /// for its client or in a pause gives up its permit here.
    fn line(&self) -> Option<(WaitingLine, u64)> {
        let shared = self.task.shared();
        let attempt = self.task.extra().and_then(|extra| extra.holdings.attempt());
        let is_held_up = self.task.light().waits_for_sender()
            || attempt.as_ref().is_some_and(|it| it.waits_for_sender() || it.is_paused());
        if is_held_up && self.age_ns() >= SETTLE_NS {
            shared.free_permit(&self.task);
        }
        if let (Some(heap), Some(attempt)) = (&shared.admission.heap, attempt) {
            heap.log_excess(shared.clock.now_ns());
            if let Some(moves) = heap.moves_for(&attempt) {
                return Some((WaitingLine::Heap, moves));
            }
        }
        shared.state_without_recall().queue.line_of(self.task.id())
    }

    /// How much longer the request may wait to start, if its route is overloaded.
    fn time_left_ns(&mut self, lacks_memory: bool) -> Option<u64> {
        if lacks_memory && self.crowded_route.is_none() {
            self.crowded_route = route_of(&self.task);
        }
        let age_ns = self.age_ns();
        let mut overload = self.crowded_route.as_ref()?.overload();
        overload.note_waiting_client(age_ns);
        if !lacks_memory || self.has_started {
            return None;
        }
        overload.time_left_ns(age_ns, self.arrival_ns + age_ns)
    }

    fn cause(&self, line: WaitingLine) -> String {
        let attempt = self.task.extra().and_then(|extra| extra.holdings.attempt());
        match (line, &self.task.shared().admission.heap, attempt) {
            (WaitingLine::Permits, ..) => "the limit of concurrent requests is reached".to_owned(),
            (WaitingLine::Heap, Some(heap), Some(attempt)) => heap.shortage(&attempt),
            _ => "the memory that the request reserves is held by others".to_owned(),
        }
    }
}

impl Drop for StallWatch {
    fn drop(&mut self) {
        if let Some(route) = &self.crowded_route {
            route.overload().note_disconnect(self.arrival_ns, self.task.shared().clock.now_ns());
        }
    }
}

/// The class of a request's route; `None` if the heap is not counted.
fn route_of(task: &TaskRef) -> Option<Arc<Class>> {
    Some(task.kind()?.heap.as_ref()?.route(&task.site().route.as_ref()?.name))
}

/// While permits are scarce, raises a request that is known to be very short to `Emergency`, so
/// that it can use an emergency slot.
fn raise_if_trivial(task: &TaskRef) {
    let shared = task.shared();
    let is_trivial = || Some(route_of(task)?.is_trivial(task.extra()?.input_bytes()?));
    if shared.is_scarce()
        && task.place() == CreditSlot::NONE
        && shared.admission.limits_heap()
        && task.priority() >= Priority::Normal
        && shared.state().queue.saturation() >= 1.0
        && is_trivial() == Some(true)
        && matches!(shared.state().queue.line_of(task.id()), Some((WaitingLine::Permits, _)))
    {
        shared.raise(task.id(), Priority::Emergency);
    }
}
