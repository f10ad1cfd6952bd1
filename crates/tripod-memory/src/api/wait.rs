//! The part that the futures for reservations and for buffers have in common: a place in the queue,
//! which is given up on drop.

use std::task::{Context, Poll};

use crate::accounting::queue::{MemoryRequest, Ticket};
use crate::api::budget::Budget;
use crate::engine::waiters::{WaitFailure, WaitProgress};

pub(super) struct BudgetWait {
    pub(super) budget: Budget,
    pub(super) priority: u8,
    pub(super) stage: WaitStage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WaitStage {
    Idle,
    /// The request is in the queue, or its wait has ended and the future has not taken the result
    /// yet. The engine knows which.
    Queued(MemoryRequest, Ticket),
    Done,
}

impl BudgetWait {
    pub(super) fn new(budget: Budget) -> Self {
        Self { budget, priority: 0, stage: WaitStage::Idle }
    }

    /// Puts `request` into the queue on the first call, and checks its progress on later calls. The
    /// result is ready when the request [is next](WaitProgress::Next).
    pub(super) fn poll(
        &mut self,
        request: MemoryRequest,
        cx: &Context<'_>,
    ) -> Poll<Result<(), WaitFailure>> {
        // Cloned before the lock is taken, because a waker is user code.
        let waker = cx.waker().clone();
        let engine = self.budget.engine();
        let ticket = match std::mem::replace(&mut self.stage, WaitStage::Done) {
            WaitStage::Queued(_, ticket) => Some(ticket),
            _ => engine.join_queue(request, self.priority)?,
        };
        let Some(ticket) = ticket else { return Poll::Ready(Ok(())) };
        self.stage = WaitStage::Queued(request, ticket);
        match engine.poll_ticket(ticket, waker) {
            WaitProgress::Waiting => {
                if request.is_buffer() {
                    engine.probe_line(ticket);
                }
                Poll::Pending
            }
            WaitProgress::Next => Poll::Ready(Ok(())),
            WaitProgress::Failed(failure) => {
                self.stage = WaitStage::Done;
                Poll::Ready(Err(failure))
            }
        }
    }
}

impl Drop for BudgetWait {
    fn drop(&mut self) {
        if let WaitStage::Queued(request, ticket) = self.stage {
            self.budget.engine().cancel(request, ticket);
        }
    }
}
