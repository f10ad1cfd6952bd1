//! What the futures for reservations and buffers share: a place in the queue, which is given up on drop.

use std::task::{Context, Poll};

use crate::accounting::ledger::Ticket;
use crate::api::budget::Budget;
use crate::api::counting::heap::report_wait;
use crate::engine::waiters::{Outcome, Progress, Request};

pub(super) struct Wait {
    pub(super) budget: Budget,
    pub(super) priority: u8,
    pub(super) stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Idle,
    /// Queued, or ended but not taken; the engine knows which.
    Queued(Request, Ticket),
    Done,
}

impl Wait {
    pub(super) fn new(budget: Budget) -> Self {
        Self { budget, priority: 0, stage: Stage::Idle }
    }

    /// Submits or queries `request`. The caller owns what is granted.
    pub(super) fn poll(&mut self, request: Request, cx: &Context<'_>) -> Poll<Outcome> {
        // Cloned before the lock is taken, because a waker is user code.
        let waker = cx.waker().clone();
        let progress = match self.stage {
            Stage::Queued(_, ticket) => self.budget.engine().poll_ticket(request, ticket, waker),
            _ => self.budget.engine().request(request, self.priority, waker),
        };
        match progress {
            Progress::Waiting(ticket) => {
                if std::mem::replace(&mut self.stage, Stage::Queued(request, ticket)) != self.stage
                {
                    report_wait(&self.budget, ticket);
                }
                Poll::Pending
            }
            Progress::Ended(outcome) => {
                self.stage = Stage::Done;
                Poll::Ready(outcome)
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
