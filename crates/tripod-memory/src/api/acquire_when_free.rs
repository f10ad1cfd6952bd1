//! The wait for a buffer.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use crate::api::budget::Budget;
use crate::api::buffer::{AcquireError, Buffer};
use crate::api::wait::{BudgetWait, WaitStage};
use crate::engine::waiters::WaitFailure;

/// A future that waits for a [`Buffer`]; comes from [`Budget::acquire_when_free`].
///
/// # Order
/// The buffers of one budget are served by priority, then in the order of their first poll.
/// [`Reserve`](crate::Reserve) says when they pass other requests. A request needs no new memory if
/// its size class has a free slot.
///
/// The future takes its memory only when it is polled. If it is woken and not polled within a
/// second, later requests pass it until its next poll. A smaller buffer of the same priority passes
/// such futures at once, if it leaves room for them. So the body of a loop over a buffered stream
/// does not wait behind the requests of that stream.
///
/// # Cancel-safety
/// The future can be dropped at any time; the next request then has its turn.
///
/// # Output
/// An error only if waiting would not help: [`AcquireError::Unsatisfiable`],
/// [`AcquireError::TooLong`], [`AcquireError::OutOfMemory`], [`AcquireError::Deadlock`], or after a
/// timeout [`AcquireError::Stalled`].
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
    wait: BudgetWait,
    len: usize,
}

impl AcquireWhenFree {
    pub(crate) fn new(budget: Budget, len: usize) -> Self {
        Self { wait: BudgetWait::new(budget), len }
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

    /// Blocks the thread until the buffer is free. It needs the same care as
    /// [`Budget::reserve_blocking`].
    ///
    /// # Errors
    /// The same as [for the future](Self#output).
    ///
    /// # Panics
    /// If the future has already completed.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().budget_bytes(4096).build()?;
    /// let first = memory.acquire(4096)?;
    /// std::thread::spawn(move || drop(first));
    /// assert_eq!(memory.acquire_when_free(4000).wait()?.len(), 4000);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn wait(self) -> Result<Buffer, AcquireError> {
        pollster::block_on(self)
    }

    /// Acquires the buffer; `None` if there is no room.
    fn try_now(&self) -> Option<Result<Buffer, AcquireError>> {
        match self.wait.budget.acquire(self.len) {
            Err(AcquireError::OverBudget { .. }) => None,
            acquired => Some(acquired),
        }
    }

    fn poll_turn(&mut self, cx: &Context<'_>) -> Poll<Result<(), AcquireError>> {
        let engine = self.wait.budget.engine();
        let request = engine.buffer_request(self.wait.budget.node(), engine.buffer_size(self.len)?);
        self.wait.poll(request, cx).map_err(error_of)
    }

    fn poll_buffer(&mut self, cx: &Context<'_>) -> Poll<Result<Buffer, AcquireError>> {
        let budget = &self.wait.budget;
        if self.wait.stage == WaitStage::Idle
            && (self.len == 0 || !budget.engine().may_have_queue(budget.node()))
            && let Some(acquired) = self.try_now()
        {
            return Poll::Ready(acquired);
        }
        ready!(self.poll_turn(cx)).inspect_err(|_| self.wait.budget.engine().meter.refused())?;
        let acquired = self.try_now();
        if let WaitStage::Queued(_, ticket) = self.wait.stage {
            self.wait.budget.engine().end_taking(ticket, acquired.is_some());
        }
        let Some(acquired) = acquired else {
            // Another thread has just taken the memory.
            cx.waker().wake_by_ref();
            return Poll::Pending;
        };
        Poll::Ready(acquired)
    }
}

fn error_of(failure: WaitFailure) -> AcquireError {
    match failure {
        WaitFailure::TooLarge { needed_bytes, budget_bytes, budget } => {
            AcquireError::Unsatisfiable { needed_bytes, budget_bytes, budget }
        }
        WaitFailure::Deadlock { needed_bytes, holders } => {
            AcquireError::Deadlock { needed_bytes, holders }
        }
        WaitFailure::Stalled { needed_bytes, holders } => {
            AcquireError::Stalled { needed_bytes, holders }
        }
    }
}

impl Future for AcquireWhenFree {
    type Output = Result<Buffer, AcquireError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        assert!(self.wait.stage != WaitStage::Done, "`AcquireWhenFree` polled after it was ready");
        let acquired = ready!(self.poll_buffer(cx));
        self.wait.stage = WaitStage::Done;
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
