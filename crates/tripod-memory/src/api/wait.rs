//! The part that the futures for reservations and for buffers have in common: a place in the queue, which is given up
//! on drop.

use std::task::{Context, Poll};

use crate::accounting::queue::{Request, Ticket};
use crate::api::budget::Budget;
use crate::engine::waiters::{Failure, Progress};

pub(super) struct Wait {
    pub(super) budget: Budget,
    pub(super) priority: u8,
    pub(super) stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Idle,
    /// The request is in the queue, or its wait has ended and the future has not taken the result yet. The engine knows
    /// which.
    Queued(Request, Ticket),
    Done,
}

impl Wait {
    pub(super) fn new(budget: Budget) -> Self {
        Self { budget, priority: 0, stage: Stage::Idle }
    }

    /// Puts `request` into the queue on the first call, and checks its progress on later calls. The result is ready
    /// when the request [is next](Progress::Next).
    pub(super) fn poll(&mut self, request: Request, cx: &Context<'_>) -> Poll<Result<(), Failure>> {
        // Cloned before the lock is taken, because a waker is user code.
        let waker = cx.waker().clone();
        let engine = self.budget.engine();
        let ticket = match std::mem::replace(&mut self.stage, Stage::Done) {
            Stage::Queued(_, ticket) => Some(ticket),
            _ => engine.join_queue(request, self.priority)?,
        };
        let Some(ticket) = ticket else { return Poll::Ready(Ok(())) };
        self.stage = Stage::Queued(request, ticket);
        match engine.poll_ticket(ticket, waker) {
            Progress::Waiting => {
                if request.is_buffer() {
                    engine.probe_line(ticket);
                }
                Poll::Pending
            }
            Progress::Next => Poll::Ready(Ok(())),
            Progress::Failed(failure) => {
                self.stage = Stage::Done;
                Poll::Ready(Err(failure))
            }
        }
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        if let Stage::Queued(request, ticket) = self.stage {
            self.budget.engine().cancel(request, ticket);
        }
    }
}
