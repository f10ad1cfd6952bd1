//! The wait for a buffer.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use crate::accounting::classes::NO_CLASS;
use crate::api::budget::Budget;
use crate::api::buffer::{AcquireError, Buffer};
use crate::api::counting::heap::report_refusal;
use crate::api::wait::{Stage, Wait};
use crate::engine::waiters::TooLarge;

/// A future that waits for a [`Buffer`]; comes from [`Budget::acquire_when_free`] and
/// [`MemoryManager::acquire_when_free`](crate::MemoryManager::acquire_when_free).
///
/// # Order
/// It waits in the same queue as [`Reserve`](crate::Reserve), by the same rules. When its turn has come, a free slot
/// among buffers in use is enough. Until it is polled, that memory is only offered: a call that does not wait can take it
/// instead, and so can other waiting requests after a second or less. The future keeps its place among the buffers.
/// After a poll that came too late, the next offer lasts longer by twice that delay, except against higher priorities.
///
/// # Cancel-safety
/// It can be dropped at any time; what it was granted but has not taken goes to the next request.
///
/// # Output
/// An error only if waiting would not help: [`AcquireError::Unsatisfiable`], [`AcquireError::TooLong`] or
/// [`AcquireError::OutOfMemory`].
///
/// # Panics
/// If it is polled after completion.
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let memory = MemoryManager::builder().budget_bytes(4096).build()?;
/// let first = memory.acquire(4096)?;
/// let (second, ()) = tokio::join!(memory.acquire_when_free(4096), async { drop(first) });
/// assert_eq!(second?.len(), 4096);
/// # Ok(())
/// # }
/// ```
#[must_use = "a buffer is requested when the future is polled"]
pub struct AcquireWhenFree {
    wait: Wait,
    len: usize,
}

impl AcquireWhenFree {
    pub(crate) fn new(budget: Budget, len: usize) -> Self {
        Self { wait: Wait::new(budget), len }
    }

    /// Sets the priority. Requests with a higher one are served first. Default: 0, the lowest.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let memory = MemoryManager::builder().build()?;
    /// assert_eq!(memory.acquire_when_free(4096).priority(9).await?.len(), 4096);
    /// # Ok(())
    /// # }
    /// ```
    pub fn priority(mut self, priority: u8) -> Self {
        self.wait.priority = priority;
        self
    }

    /// Acquires the buffer without the queue; `None` if there is no room or others may come first.
    fn try_now(&self) -> Option<Result<Buffer, AcquireError>> {
        let budget = &self.wait.budget;
        if self.len > 0 && budget.engine().may_have_queue(budget.node()) {
            return None;
        }
        match budget.acquire(self.len) {
            Err(AcquireError::OverBudget { .. }) => None,
            acquired => Some(acquired),
        }
    }

    fn poll_queue(&mut self, cx: &Context<'_>) -> Poll<Result<Buffer, AcquireError>> {
        let size = self.wait.budget.engine().buffer_size(self.len)?;
        let request = self.wait.budget.engine().buffer_request(self.wait.budget.node(), size);
        let grant = ready!(self.wait.poll(request, cx)).map_err(
            |TooLarge { needed_bytes, budget_bytes, budget }| AcquireError::Unsatisfiable {
                needed_bytes,
                budget_bytes,
                budget,
            },
        )?;
        let budget = &self.wait.budget;
        let slot = budget.engine().redeem(request, grant, self.len);
        let slot = slot.ok_or(AcquireError::OutOfMemory { needed_bytes: size.capacity_bytes })?;
        Poll::Ready(Ok(match size.class {
            NO_CLASS => Buffer::of_mapping(slot, self.len, budget.tag()),
            class => Buffer::new(slot, self.len, class, budget.tag()),
        }))
    }
}

/// Gets a buffer in exchange for bytes that a scheduler has reserved for the current task, on a guess.
///
/// Those cannot be released first, because a waiting request would take them.
#[cold]
pub(super) fn acquire_from_spare(budget: &Budget, len: usize) -> Option<Buffer> {
    let mut found = None;
    report_refusal(budget, &mut |holder, spare_bytes| {
        let (mut request, cx) = (budget.acquire_when_free(len), Context::from_waker(Waker::noop()));
        let mut polled = request.poll_queue(&cx);
        if let Stage::Queued(_, ticket) = request.wait.stage {
            budget.engine().overtake(budget.node(), ticket, holder.node(), spare_bytes);
            polled = request.poll_queue(&cx);
        }
        let Poll::Ready(Ok(buffer)) = polled else { return 0 };
        found = Some(buffer);
        holder.overdraft_bytes().min(spare_bytes)
    });
    found
}

impl Future for AcquireWhenFree {
    type Output = Result<Buffer, AcquireError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        assert!(self.wait.stage != Stage::Done, "`AcquireWhenFree` polled after it was ready");
        let at_once = if self.wait.stage == Stage::Idle { self.try_now() } else { None };
        let acquired = match at_once {
            Some(acquired) => acquired,
            None => ready!(self.poll_queue(cx))
                .inspect_err(|_| self.wait.budget.engine().meter.refused()),
        };
        self.wait.stage = Stage::Done;
        Poll::Ready(acquired)
    }
}

impl fmt::Debug for AcquireWhenFree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AcquireWhenFree")
            .field("len", &self.len)
            .field("budget", &self.wait.budget.path())
            .field("stage", &self.wait.stage)
            .finish()
    }
}
