//! The timeout of an attempt, as the scheduler keeps it.
//!
//! It stands still while the handler waits for a server, which may be down. The server keeps the
//! timeout too, and stops the handler at the next renewal of its lease.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tripod_scheduler::TaskContext;

#[derive(Debug)]
pub(super) struct AttemptTimeout {
    context: TaskContext,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// The time that was left at `since`.
    left: Duration,
    since: Instant,
    waits: usize,
}

/// Holds the timeout still until it is dropped.
#[derive(Debug)]
pub(super) struct Wait<'a>(&'a AttemptTimeout);

impl AttemptTimeout {
    pub(super) fn start(context: TaskContext, deadline: Instant) -> Self {
        let since = Instant::now();
        let left = deadline.saturating_duration_since(since);
        context.set_timeout(left);
        Self { context, state: Mutex::new(State { left, since, waits: 0 }) }
    }

    pub(super) fn wait(&self) -> Wait<'_> {
        let mut state = self.lock();
        if state.waits == 0 {
            state.left = state.left.saturating_sub(state.since.elapsed());
            self.context.set_timeout(Duration::MAX);
        }
        state.waits += 1;
        Wait(self)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.waits -= 1;
        if state.waits == 0 {
            state.since = Instant::now();
            self.0.context.set_timeout(state.left);
        }
    }
}
