//! Refuses a request whose queue has stopped moving. Also keeps requests from waiting needlessly for permits.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep};
use tripod_model::Priority;

use crate::api::error::SubmitError;
use crate::engine::cell::TaskRef;
use crate::engine::panics::catch;
use crate::queue::{Executor, Line};

/// How often a request without a response is checked. The first check comes sooner, to find out when a standstill
/// began.
const LOOK_EVERY: Duration = Duration::from_secs(1);
const FIRST_LOOK: Duration = Duration::from_millis(100);

pub(super) struct StallWatch {
    task: TaskRef,
    timeout: Duration,
    /// The timer for the next check; `None` if the request is never refused.
    next_look: Option<Pin<Box<Sleep>>>,
    began: Instant,
    /// The queue that the request waited in at the last check and the number of times that queue had moved, with the
    /// time since which both are unchanged.
    seen: Option<((Line, u64), Instant)>,
}

impl StallWatch {
    pub(super) fn new(task: TaskRef, timeout: Option<Duration>) -> Self {
        raise_if_trivial(&task);
        // tokio panics here if the runtime was built without timers.
        let next_look = timeout.and_then(|_| catch(|| Box::pin(sleep(FIRST_LOOK))).ok());
        Self {
            task,
            timeout: timeout.unwrap_or_default(),
            next_look,
            began: Instant::now(),
            seen: None,
        }
    }

    /// Returns `Ready` with the error when the request has to be refused.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<SubmitError> {
        while let Some(next_look) = &mut self.next_look {
            ready!(next_look.as_mut().poll(cx));
            let now = Instant::now();
            next_look.as_mut().reset(now + self.timeout.clamp(FIRST_LOOK, LOOK_EVERY));
            if let Some(cause) = self.look(now) {
                return Poll::Ready(SubmitError::Overloaded { cause });
            }
        }
        Poll::Pending
    }

    fn look(&mut self, now: Instant) -> Option<String> {
        let shared = self.task.shared();
        let id = self.task.id();
        raise_if_trivial(&self.task);
        let counted = shared
            .admission
            .heap
            .as_ref()
            .zip(self.task.extra().and_then(|extra| extra.holdings.attempt()));
        let of_heap = counted.as_ref().and_then(|(heap, attempt)| heap.moves_for(attempt));
        if now - self.began >= LOOK_EVERY
            && counted.as_ref().is_some_and(|(_, it)| it.waits_for_sender() || it.is_paused())
        {
            shared.free_permit(id);
        }
        let state =
            of_heap.map(|moves| (Line::Heap, moves)).or_else(|| shared.state().queue.line_of(id));
        self.seen =
            self.seen.filter(|(seen, _)| Some(*seen) == state).or(state.map(|state| (state, now)));
        let ((line, _), _) = self.seen.filter(|(_, since)| now - *since >= self.timeout)?;
        match line {
            Line::Heap => counted.map(|(heap, attempt)| heap.shortage(&attempt)),
            Line::Memory => {
                Some("the memory that the request reserves is held by others".to_owned())
            }
            Line::Permits => Some("the limit of concurrent requests is reached".to_owned()),
        }
    }
}

/// While permits are scarce, raises a request that is known to be very short to `Emergency`, so that it can use an
/// emergency slot.
fn raise_if_trivial(task: &TaskRef) {
    let shared = task.shared();
    let is_trivial = || {
        let extra = task.extra()?;
        let class = extra.kind.as_ref()?.heap.as_ref()?;
        let route = extra.holdings.heap.as_ref()?.route.as_ref()?;
        Some(class.is_trivial(route, extra.input_bytes()?))
    };
    if shared.is_scarce()
        && shared.admission.limits_heap()
        && task.priority() >= Priority::Normal
        && shared.state().queue.saturation(Executor::Driver) >= 1.0
        && is_trivial() == Some(true)
        && matches!(shared.state().queue.line_of(task.id()), Some((Line::Permits, _)))
    {
        shared.raise(task.id(), Priority::Emergency);
    }
}
